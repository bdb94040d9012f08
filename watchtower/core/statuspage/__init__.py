"""The parts of status pages that the ledger records: rows, announced maintenance and posts."""
