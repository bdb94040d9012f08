"""The replicated log: pysyncobj with our own transport, storage and thread, and the alerting lease.

Only this package imports pysyncobj. Start at `Cluster` in raft/node.py, which submits commands and exposes
the applied State. The design is in docs/internals/cluster.md.
"""
