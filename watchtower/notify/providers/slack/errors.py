"""Slack's error codes, each with its scope, its permanence and a remedy.

The table has those of incoming webhooks, chat.postMessage, chat.update, conversations.list, .history and
.replies, and users.lookupByEmail: https://docs.slack.dev/reference/methods
"""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Final

from msgspec import Struct


class Scope(StrEnum):
    """What an error concerns. A channel has one recipient, so a recipient's error affects the channel."""

    MESSAGE = "message"
    THREAD = "thread"
    RECIPIENT = "recipient"
    CHANNEL = "channel"


class Course(StrEnum):
    """Whether the same request can succeed later. UNCERTAIN is temporary, and may have succeeded."""

    LASTING = "lasting"
    PASSING = "passing"
    UNCERTAIN = "uncertain"


class ErrorClass(Struct, frozen=True):
    """How to treat an error."""

    scope: Scope
    course: Course
    remedy: str


CODE: Final = re.compile(r"[a-z][a-z0-9_]{0,59}")
"""The form of an error code. Other text from a response is not shown as one."""
UNKNOWN: Final = ErrorClass(Scope.MESSAGE, Course.LASTING, "look this code up at docs.slack.dev")
"""An unknown code sends the alert to the fallback at once, but does not mark the channel as broken."""

_AGAIN: Final = "it will be retried"
_REPORT: Final = "upgrade watchtower, or report this"
_TABLE: Final = {
    (Scope.MESSAGE, Course.LASTING): {
        "shorten the channel's template": """
            attachment_payload_limit_exceeded msg_blocks_too_long msg_too_long""",
        "check the channel's template and the service's links": """
            invalid_attachments invalid_blocks invalid_blocks_format invalid_payload no_text""",
        "use a bot token (xoxb-...)": "metadata_must_be_sent_from_app",
        "remove the link to a file in Slack, or ask an admin to allow it": """
            blocked_file_type file_deleted file_is_deleted file_not_found file_share_limit_reached
            max_file_sharing_exceeded missing_file_data slack_connect_blocked_file_type
            slack_connect_canvas_sharing_blocked slack_connect_clip_sharing_blocked
            slack_connect_file_link_sharing_blocked slack_connect_file_upload_sharing_blocked
            slack_connect_lists_sharing_blocked unable_to_share_files""",
        "ask an admin to let the app edit its messages": "cant_update_message edit_window_closed",
        _REPORT: """
            block_mismatch draft_already_deleted draft_already_sent draft_has_conflict draft_not_found
            duplicate_channel_not_found duplicate_message_not_found invalid_arg_name invalid_arguments
            invalid_array_arg invalid_limit invalid_metadata_filter_keys invalid_metadata_format
            invalid_metadata_schema invalid_ts_latest invalid_ts_oldest markdown_text_conflict
            metadata_too_large no_dual_broadcast_content_update too_many_attachments
            too_many_contact_cards""",
    },
    (Scope.MESSAGE, Course.PASSING): {_AGAIN: "invalid_cursor streaming_state_conflict update_failed"},
    (Scope.THREAD, Course.LASTING): {
        "the thread is gone; check the URL if it names one": """
            invalid_thread_ts message_not_found thread_not_found""",
        "ask an admin to allow replies": """
            cannot_reply_to_message cant_broadcast_message restricted_action_non_threadable_channel
            restricted_action_thread_locked""",
    },
    (Scope.THREAD, Course.PASSING): {_AGAIN: "list_record_comment_fetch_failed"},
    (Scope.RECIPIENT, Course.LASTING): {
        "check the name or write the id, and invite the app to a private channel": "channel_not_found",
        "invite the app to the channel": "channel_is_limited_access no_permission not_in_channel",
        "unarchive the channel, or use another": "channel_is_archived is_archived is_inactive",
        "write the address of the person's Slack profile, or the member id": "user_not_found users_not_found",
        "ask an admin to let the app post there, or use another channel": """
            app_access_restricted ekm_access_denied posting_to_channel_denied
            posting_to_general_channel_denied restricted_action restricted_action_read_only_channel""",
        "specify a thread in the URL, or use another channel": "restricted_action_thread_only_channel",
        "turn on the Messages tab in the app's settings": "messages_tab_disabled",
        "write the channel's id instead of its name": "missing_argument team_not_found",
        "use another channel": "method_not_supported_for_channel_type",
    },
    (Scope.RECIPIENT, Course.PASSING): {_AGAIN: "external_channel_migrating"},
    (Scope.CHANNEL, Course.LASTING): {
        "install the app again, and put its new token into the URL": """
            account_inactive invalid_auth not_authed token_revoked""",
        "use the token of an app without token rotation": "token_expired",
        "use the bot token (xoxb-...) of an app in this workspace": """
            as_user_not_supported enterprise_is_restricted is_bot not_allowed_token_type
            send_on_behalf_not_allowed team_access_not_granted two_factor_setup_required""",
        "add the scope to the app, and install it again": "invalid_types missing_scope",
        "create a new webhook, and use its URL": """
            invalid_token no_active_hooks no_service no_service_id no_team team_disabled""",
        "ask an admin to allow the app": "access_denied action_prohibited",
        "the workspace has reached its message limit; ask an admin": "message_limit_exceeded",
        _REPORT: """
            deprecated_endpoint invalid_charset invalid_form_data invalid_post_type method_deprecated
            missing_post_type unknown_method""",
    },
    (Scope.CHANNEL, Course.PASSING): {
        # Another peer may be on a network that is allowed.
        "add the address of every peer to the app's allowed IP ranges": "accesslimited",
        "if this is frequent, lower the channel's `rate`": "rate_limited ratelimited",
        _AGAIN: "org_login_required request_timeout rollup_error service_unavailable team_added_to_org",
    },
    (Scope.CHANNEL, Course.UNCERTAIN): {_AGAIN: "fatal_error internal_error"},
}
CLASSES: Final = {
    code: ErrorClass(scope, course, remedy)
    for (scope, course), remedies in _TABLE.items()
    for remedy, codes in remedies.items()
    for code in codes.split()
}
