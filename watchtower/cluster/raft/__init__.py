"""Raft by pysyncobj, with its thread and the corrections that it needs. Start at node.py."""
