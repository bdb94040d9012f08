"""Alertmanager's API v2, to which Prometheus sends its alerts."""
