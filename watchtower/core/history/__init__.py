"""The history that the peers share: uptime and resolved incidents."""
