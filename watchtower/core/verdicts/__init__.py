"""Turns votes into statuses: eligibility, majority, heartbeats and peers. Start at evaluate.py."""
