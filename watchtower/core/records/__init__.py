"""The types that each feature stores in the ledger. model.py combines them into the State."""
