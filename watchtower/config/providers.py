"""What the URL of a channel says about its provider.

apprise would have to load all its plugins to answer that. A test compares these tables with them.
"""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import unquote, urlsplit

from watchtower.core.secret import Secret

DOMAINS: Final = {
    "46elks": r"46elks\.com",
    "anypush": r"anypush\.app",
    "callmebot": r"callmebot\.com",
    "cliq": r"cliq\.zoho(cloud)?(\.[a-z]+){1,2}",
    "discord": r"discord(app)?\.com",
    "firehydrant": r"firehydrant\.com",
    "flock": r"flock\.com",
    "fluxers": r"fluxer\.app",
    "gchat": r"chat\.googleapis\.com",
    "guilded": r"guilded\.gg",
    "ifttt": r"ifttt\.com",
    "incidentio": r"incident\.io",
    "kook": r"kookapp\.cn",
    "lametrics": r"lametric\.com",
    "lark": r"larksuite\.com",
    "lfg": r"lfg\.gm",
    "matrixs": r"t2bot\.io",
    "nextmsg": r"nextmsg\.app",
    "noticas": r"notica\.us",
    "notificos": r"tkte\.ch",
    "notifyapp": r"getnotifyapp\.com",
    "ntfys": r"ntfy\.sh",
    "opush": r"opu\.sh",
    "pushplus": r"pushplus\.plus",
    "qq": r"zendee\.cn",
    "ryver": r"ryver\.com",
    "slack": r"slack(-gov)?\.com",
    "spike": r"spike\.sh",
    "splunk": r"victorops\.com",
    "spugpush": r"spug\.dev",
    "squadcast": r"squadcast\.com",
    "stackfield": r"stackfield\.com",
    "webex": r"ciscospark\.com|webexapis\.com",
    "wecombot": r"weixin\.qq\.com",
    "workflows": r"logic\.azure\.[a-z]+|(power|apps)platform(\.[a-z0-9-]+){1,3}",
    "wpush": r"wpush\.cn",
    "xmatters": r"xmatters\.com",
    "youlmk": r"youlmk\.com",
    "zoom": r"zoom\.us",
}
"""For the scheme of each plugin that takes a pasted http(s) URL, the domain of such URLs."""
_SERVER: Final = r"(?P<tls>s?)://(?P<server>[^?#]+?)"
_HOST: Final = r"(?P<tls>s?)://(?P<host>[^/?#@]+)"
_PASTED: Final = {
    r"https://(?:ptb\.|canary\.)?discord(?:app)?\.com/api/(?:v\d+/)?webhooks/(?P<key>[^?]+?)(?:/slack)?":
        "discord://{key}",
    rf"(?:http|mmost){_SERVER}/hooks/(?P<key>[a-z0-9]{{26}})": "mmost{tls}://{server}/{key}",
    rf"http{_HOST}/hooks/(?P<key>\w{{17,24}}/\w{{40,}})": "rocket{tls}://{host}/?webhook={key}",
    rf"http{_SERVER}/message\?token=(?P<key>A[\w.-]{{14,22}})": "gotify{tls}://{server}/{key}",
    r"http(?P<tls>s?)://(?P<topic>(?:[^/?#]*@)?ntfy\.(?!sh/)[^?]+?)": "ntfy{tls}://{topic}",
    r"https://api\.telegram\.org/bot(?P<key>[\w:-]+)/sendMessage\?chat_id=(?P<chat>[\w@-]+)":
        "tgram://{key}/{chat}",
    r"https://events\.pagerduty\.com/integration/(?P<key>\w+)/enqueue": "pagerduty://{key}",
    r"https://events\.eu\.pagerduty\.com/integration/(?P<key>\w+)/enqueue": "pagerduty://{key}?region=eu",
}  # fmt: skip
"""URLs that providers show and apprise does not take, and what it takes instead.

A provider that is self-hosted is told from somebody's own webhook by the form of its key.
"""
_RINGING: Final = {
    "betterstack": r"^betterstack://[^@/?.]*([/?]|$)",  # with a host, it writes to a log
    "callmebot": r"/start\.php\?|[?&;]mode=c",
    "lfg": "",
    "pushplus": r"[?&;](channel|mode)=voice([&;]|$)",
    "spike": "",
    "twilio": r"[?&;]method=c",
    "xmatters": "",
}


def apprise_url(url: str) -> str:
    """The URL that apprise takes for a pasted one, with its options. Any other is returned as it is."""
    for pattern, form in _PASTED.items():
        if found := re.fullmatch(rf"{pattern}/?(?:[?&](?P<options>.*))?", url):
            address, options = form.format(**found.groupdict()), found["options"] or ""
            options = re.sub(r"\b(?:message_)?thread_id=", "thread=", options)
            return f"{address}{'&' if '?' in address else '?'}{options}" if options else address
    return url


def plugin_scheme(written: str, url: Secret) -> str:
    """The scheme of the plugin that sends to a URL with the scheme `written`."""
    if written not in ("http", "https"):
        return written
    host = f".{urlsplit(url.reveal()).hostname}"
    return next((scheme for scheme, domain in DOMAINS.items() if re.search(rf"\.({domain})$", host)), written)


def always_rings(scheme: str, url: Secret) -> bool:
    """True if every message is a phone call or a new page, so that a recovery cannot be quiet."""
    return scheme in _RINGING and re.search(_RINGING[scheme], unquote(url.reveal()).lower()) is not None
