"""Changes of the configuration on all peers at once: editing, proposing and following revisions."""
