"""The rules for planning, running and evaluating experiments."""
