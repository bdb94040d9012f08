"""Audits whether Route 53 failovers would work. Evidence is collected first, then pure rules evaluate it."""
