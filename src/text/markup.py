"""Remove the decoration from Markdown with embedded HTML, as in a machine's notes.

The decoration is images, comments, scripts, styles, and HTML's layout and emphasis tags.
"""

import re
from html import unescape
from html.entities import html5

from .sanitize import sanitize

EMPHASIS_TAGS = {"b", "code", "em", "font", "i", "small", "span", "strong", "u"}
TAGS_WITHOUT_END = {"br", "hr", "img", "li", "p", "td", "th", "tr"}
LAYOUT_TAGS = {"a", "blockquote", "center", "div", "ol", "pre", "table", "tbody", "thead", "ul"}
HEADING_TAGS = {"h1", "h2", "h3", "h4", "h5", "h6"}
ATTRIBUTES = r"(?:\s+[\w-]+\s*=[^<>]*|\s*/?)"  # a placeholder such as <a port> has no "="
IMAGE = r"!\[[^\[\]]*\]\([^()]*\)"
# No pattern reads on past the next place where it could begin, which keeps the time linear.
DECORATION = (  # each with its replacement
    (r"<!--(?:(?!<!--).)*?-->", ""),
    (rf"<(script|style){ATTRIBUTES}>(?:(?!<\1).)*?</\1>", " "),
    (rf"\[(?:\s*(?:{IMAGE}|<img{ATTRIBUTES}>))+\s*\]\([^()]*\)|{IMAGE}", ""),
    (r"^(?=[^\n]*\|)(?=[^\n]*--)[-|: \t\r]+$", ""),  # the rule of a table: | --- | :-: |
)
TAG = re.compile(rf"</?(\w+){ATTRIBUTES}>")
ENTITY = re.compile(r"&(#[0-9]{1,7};|#[xX][0-9a-fA-F]{1,6};|\w+;)")


def strip_markup(markup: str) -> str:
    """Return a text without its decoration, as one sanitised line. The rest stays as typed."""
    text = markup
    for pattern, replacement in DECORATION:
        text = re.sub(pattern, replacement, text, flags=re.IGNORECASE | re.DOTALL | re.MULTILINE)
    text = ENTITY.sub(_decode_entity, _remove_tags(text))
    return sanitize(text, max_chars=len(text))


def _remove_tags(text: str) -> str:
    """A bare tag that is never closed is a placeholder. Example: mysqldump db <table>."""
    in_use = {tag[1].lower() for tag in TAG.finditer(text) if "/" in tag[0] or "=" in tag[0]}
    separators = TAGS_WITHOUT_END | (in_use & (LAYOUT_TAGS | HEADING_TAGS))
    replacements = dict.fromkeys(separators, " ") | dict.fromkeys(in_use & EMPHASIS_TAGS, "")
    return TAG.sub(lambda tag: replacements.get(tag[1].lower(), tag[0]), text)


def _decode_entity(entity: re.Match[str]) -> str:
    """`unescape` would also decode the start of an unknown name, such as "&reg" in "&region;"."""
    name = entity[1]
    return unescape(entity[0]) if name.startswith("#") else html5.get(name, entity[0])
