"""Reduce Markdown with embedded HTML, as in a machine's notes, to one line of plain text."""

import re
from html import escape
from html.parser import HTMLParser

from .sanitize import sanitize

MARKDOWN_IMAGE = re.compile(r"!\[[^\[\]]*\]\([^()]*\)")
MARKDOWN_LINK = re.compile(r"\[([^\[\]]*)\]\([^()]*\)")
# What HTMLParser would drop or fail on, although it is text: a "<" that opens neither a tag nor a
# comment, as in <ops@example.com>, and a number that is too long for a character reference.
FALSE_MARKUP = re.compile(r"<(?!/?[A-Za-z][\w-]*(\s[^<>]*)?/?>|!--)|&(?=#\d{8})")
TAG_WITHOUT_ATTRIBUTES = re.compile(r"<([A-Za-z][\w-]*)(?:\s[^<>=]*)?>")
TAGS_WITHOUT_END = ("br", "hr", "img", "li", "p", "td", "th", "tr")
HIDDEN_TAGS = ("script", "style")
INLINE_TAGS = ("b", "code", "em", "i", "span", "strong", "u")  # all others separate words


class _TextCollector(HTMLParser):
    """Collects the visible text of an HTML fragment in `parts`."""

    def __init__(self) -> None:
        super().__init__()
        self.parts: list[str] = []
        self._is_hidden = False

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self._is_hidden = tag in HIDDEN_TAGS
        self._separate_words(tag)

    def handle_endtag(self, tag: str) -> None:
        self._is_hidden = False
        self._separate_words(tag)

    def handle_data(self, data: str) -> None:
        if not self._is_hidden:
            self.parts.append(data)

    def _separate_words(self, tag: str) -> None:
        if tag not in INLINE_TAGS:
            self.parts.append(" ")


def strip_markup(markup: str) -> str:
    """Return all words as one sanitised line, without tags, comments, images and link targets."""
    markup = FALSE_MARKUP.sub(lambda match: escape(match[0]), markup)
    markup = TAG_WITHOUT_ATTRIBUTES.sub(_escape_placeholder, markup)
    collector = _TextCollector()
    collector.feed(markup)
    collector.close()
    text = MARKDOWN_IMAGE.sub("", "".join(collector.parts))
    text = MARKDOWN_LINK.sub(r"\1", text)
    return sanitize(text, max_chars=len(text))


def _escape_placeholder(tag: re.Match[str]) -> str:
    """Keep what looks like a tag but is never closed. Example: ssh <user>@host."""
    name = tag[1].lower()
    is_tag = name in TAGS_WITHOUT_END or f"</{name}>" in tag.string.lower()
    return tag[0] if is_tag else escape(tag[0])
