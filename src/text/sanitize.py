"""Make untrusted text, such as guest names, tags and logs, safe to show to a language model."""

import re

ANSI_ESCAPE = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")
LONG_QUOTED_NAME = re.compile(r"'[^'\s]{40,}'")
# Phrases that name the cause of an error, as opposed to the step that failed.
CAUSE_PHRASE = re.compile(
    "not enough|insufficient|no space|out of (space|memory)|quota exceeded|no such|not exist"
    "|not found|already exists|denied|not permitted|read-only|refused|no route|timed out"
    "|input/output error|is busy|is invalid",
    re.IGNORECASE,
)


def sanitize(value: object, max_chars: int = 200) -> str:
    """Return a value as one line of limited length, without control characters."""
    line = str(value)
    if not line.isprintable():
        line = ANSI_ESCAPE.sub("", shorten(line, 4 * max_chars))
        line = "".join(char if char.isprintable() else " " for char in line)
    return shorten(" ".join(line.split()), max_chars)


def shorten(line: str, max_chars: int) -> str:
    """Shorten a long line by removing its middle.

    The end is kept, because an error message often ends with its cause. If only the middle
    names a cause, that part is kept instead of the end.
    """
    if len(line) <= max_chars:
        return line
    tail_chars = max_chars // 2
    head = line[: max_chars - tail_chars - 3]
    tail = line[-tail_chars:]
    if not CAUSE_PHRASE.search(f"{head}...{tail}") and (cause := CAUSE_PHRASE.search(line)):
        start = max(0, cause.start() - tail_chars // 4)
        tail = f"{line[start : start + tail_chars - 3]}..."
    return f"{head}...{tail}"


def quote(text: str) -> str:
    """Wrap untrusted text in double quotes. Double quotes inside the text become single quotes.

    Long single-quoted names in the text are shortened, because they could hide instructions to the
    language model.
    """
    text = LONG_QUOTED_NAME.sub(lambda name: shorten(name[0], 40), text)
    return '"' + text.replace('"', "'") + '"'


def quote_proxmox(message: str) -> str:
    """Quote a message and attribute it to Proxmox."""
    return f"Proxmox says: {quote(message)}"
