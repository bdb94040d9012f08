"""Sends notifications. The only package that imports apprise.

`delivery` claims a notification, `messages` turns it into a Message, `formats` lays that out, and one of the
`providers`, or any other apprise plugin, sends it. `channels` builds the plugin from a channel's URL.
"""
