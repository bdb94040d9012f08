"""The files in a peer's data folder. Start at folder.py."""
