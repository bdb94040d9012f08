"""What a peer reports about its own host, for `watchtower doctor` and the audit."""
