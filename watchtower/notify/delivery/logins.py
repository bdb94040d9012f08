"""Recognizes the requests with which apprise's plugins log in, look something up or log out.

Neither the method nor the path identifies them: some plugins send by GET, and a webhook may end in /login.
They are identified by the plugin function that makes the request. Any request that is not listed here may
carry the message.
"""

from __future__ import annotations

import inspect
import traceback
from typing import Final

PACKAGE: Final = "apprise.plugins."
FUNCTIONS: Final = {
    "bluesky": ("login", "get_identifier"),
    "emby": ("login", "sessions", "logout"),
    "fcm.oauth": ("access_token",),
    "kakaotalk": ("login",),
    "mastodon": ("_whoami",),
    "mattermost": ("_channel_lookup",),
    "nextcloud": ("users_by_group", "all_users"),
    "office365": ("authenticate",),
    "reddit": ("login",),
    "ringcentral": ("login", "logout"),
    "rocketchat": ("login", "logout"),
    "sendpulse": ("login",),
    "simplepush": ("_get_json",),
    "slack": ("lookup_userid",),
    "telegram": ("detect_bot_owner",),
    "teltonika": ("login", "find_modem"),
    "twist": ("login", "get_workspaces", "get_channels", "logout"),
    "twitter": ("_whoami", "_user_lookup"),
    "vikunja": ("_list", "_label_ids"),
    "wechat": ("_get_access_token",),
}  # fmt: skip
"""The functions of each module that do not receive the message."""
_BODIES: Final = {"sns": "Action=CreateTopic&", "github": '{"query": "query('}
"""The prefix of a lookup's body, for plugins in which one function both looks up and sends."""


def is_preparation(body: object) -> bool:
    """True if the request that this thread is making, with this body, surely does not carry the message."""
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        module = str(frame.f_globals.get("__name__")).partition(PACKAGE)[2]
        if frame.f_code.co_name in FUNCTIONS.get(module, ()):
            return True
        if module in _BODIES and isinstance(body, str) and body.startswith(_BODIES[module]):
            return True
    return False
