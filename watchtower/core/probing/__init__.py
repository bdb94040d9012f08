"""What the result of a probe means: its conditions, lost redundancy and DNS failovers."""
