"""Keep the fact that a response has `changes` beside its `data`, which proxmoxer would drop.

The field is a diff of a configuration file and its pending version. Its text is never kept, because
it can hold a password.
"""

import json
from typing import Any

from requests import Response


class PendingRows(list[Any]):
    """The rows of a configuration that has not been applied yet."""


class Serializer:
    """Wraps proxmoxer's serializer. A subclass would need an import that a mock package lacks."""

    def __init__(self, original: Any) -> None:
        self._original = original
        self.loads_errors = original.loads_errors

    def loads(self, response: Response) -> Any:
        data = self._original.loads(response)
        may_have_changes = isinstance(data, list) and b'"changes"' in response.content
        if may_have_changes and json.loads(response.content).get("changes"):
            return PendingRows(data)
        return data
