"""Puts a peer on a host: the bundle of its files, their places, and the systemd unit."""
