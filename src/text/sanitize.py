"""Make untrusted text, such as guest names, tags and logs, safe to show to a language model."""

import re

ANSI_ESCAPE = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")
LONG_QUOTED_NAME = re.compile(r"'[^'\s]{40,}'")


def sanitize(value: object, max_chars: int = 200) -> str:
    """Return a value as one line of limited length, without control characters."""
    line = str(value)
    if not line.isprintable():
        line = ANSI_ESCAPE.sub("", shorten(line, 4 * max_chars))
        line = "".join(char if char.isprintable() else " " for char in line)
    return shorten(" ".join(line.split()), max_chars)


def shorten(line: str, max_chars: int) -> str:
    """Shorten a long line by removing its middle.

    The end is kept, because an error message often ends with its cause.
    """
    if len(line) <= max_chars:
        return line
    tail = max_chars // 2
    return f"{line[: max_chars - tail - 3]}...{line[-tail:]}"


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
