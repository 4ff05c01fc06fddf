"""The parts of a configuration option's value."""

type Properties = dict[str, str]  # the parts of a configuration option's value
MAX_VALUE_CHARS = 80


def parse_properties(value: object) -> Properties:
    """Parse "key=value,key=value". Text without "=" is a value with an empty key."""
    parts = (part.partition("=") for part in str(value).split(","))
    return dict((key, text) if equals else ("", key) for key, equals, text in parts)
