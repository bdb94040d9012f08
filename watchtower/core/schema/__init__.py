"""The types of the sections of the configuration. settings.py combines them into the Settings."""
