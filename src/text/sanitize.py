"""Make untrusted text safe to show to a model."""

import re

ANSI_ESCAPE = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


def sanitize(value: object, most: int = 200) -> str:
    """Return one short line without control characters: a guest's owner may have written it."""
    line = str(value)
    if not line.isprintable():
        line = ANSI_ESCAPE.sub("", shorten(line, 4 * most))
        line = "".join(c if c.isprintable() else " " for c in line)
    return shorten(" ".join(line.split()), most)


def shorten(line: str, most: int) -> str:
    """Leave out the middle of a long line: its end often has the reason."""
    if len(line) <= most:
        return line
    end = most // 2
    return f"{line[: most - end - 3]}...{line[-end:]}"


def quote(words: str) -> str:
    """Put another's words into quotes that they cannot end themselves.

    Long names in them are cut: somebody may have written one for the model to obey.
    """
    words = re.sub(r"'[^'\s]{40,}'", lambda name: shorten(name[0], 40), words)
    return '"' + words.replace('"', "'") + '"'


def quote_proxmox(words: str) -> str:
    """Quote Proxmox."""
    return f"Proxmox says: {quote(words)}"
