"""Alerting while there is no majority. Start at sender.py."""
