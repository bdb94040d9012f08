"""What a message says: from the ledger to a Message. The top of `render` says where each text comes from."""
