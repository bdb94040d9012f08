"""The stages of `decide` that turn statuses into incidents and notifications.

Start at next_message.py for which message a channel gets, incidents.py for transitions,
`announce.mute_reason` for muting, and delivery.py for retries.
"""
