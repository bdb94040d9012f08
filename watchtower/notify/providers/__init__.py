"""A file or folder for each kind of channel that needs more than apprise. `catalog` has the common ones."""
