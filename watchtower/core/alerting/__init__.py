"""The stages of `decide` that turn statuses into incidents and notifications."""
