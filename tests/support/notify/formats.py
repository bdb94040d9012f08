"""Formats within a number of characters. Providers have limits in their own units."""

from watchtower.notify.formats.text_formats import UNLIMITED, markdown_within
from watchtower.notify.message import Message


def markdown(message: Message, limit: int = UNLIMITED) -> str:
    return markdown_within(message, lambda text: len(text) <= limit)
