"""Quote each Proxmox message only once in an answer's text.

One failure can appear in a machine's row, in several findings and in the timeline.
"""

import re

# A message is a quotation of several words after a colon. Quoted names never follow a colon.
MESSAGE_PATTERN = re.compile(r': "([^"\n ]* [^"\n]*)"')
# Both the first quotation and the reference gain a number, so a smaller saving is none.
MIN_SAVED_CHARS = 10


def quote_messages_once(text: str) -> str:
    """Number the messages that the text repeats, and replace each repetition with a reference.

    Example: `"storage 'usb' is disabled" [1]`, and later `see message [1]`. The result is never
    longer than `text`.
    """
    later_messages = MESSAGE_PATTERN.findall(text)
    numbered: list[str] = []

    def replace(match: re.Match[str]) -> str:
        message = later_messages.pop(0)
        for number, earlier in enumerate(numbered, 1):
            if reference := _format_reference(message, earlier):
                return f": {reference} [{number}]"
        if not any(_format_reference(later, message) for later in later_messages):
            return match[0]
        numbered.append(message)
        return f"{match[0]} [{len(numbered)}]"

    return MESSAGE_PATTERN.sub(replace, text)


def _format_reference(message: str, earlier: str) -> str:
    """Describe `message` in terms of an earlier message, or return "" if that is not shorter.

    Proxmox adds a prefix when it passes an error on, such as "could not activate storage 'nas': ".
    """
    if message == earlier:
        reference = "see message"
    elif message.endswith(f": {earlier}"):
        reference = f'"{message.removesuffix(earlier).rstrip()}" followed by message'
    elif earlier.endswith(f": {message}"):
        reference = f'what follows "{earlier.removesuffix(message).rstrip()}" in message'
    else:
        return ""
    return reference if len(message) - len(reference) >= MIN_SAVED_CHARS else ""
