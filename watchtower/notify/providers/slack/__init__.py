"""Slack, by webhook or as a bot. Start at channel.py."""
