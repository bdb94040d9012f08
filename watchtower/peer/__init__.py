"""A running peer: the loops that connect probes, Raft, the core and delivery. Start at peer.py."""
