"""A stand-in for proxmoxer's ProxmoxAPI that answers from a table. See the fixture `proxmox`."""

from functools import partial
from unittest.mock import MagicMock

from proxmoxer import ResourceException

from tests.support.secret import SECRET

ENVIRON = {
    "PROXMOX_URL": "https://pve.lan:8006",
    "PROXMOX_USER": "mcp@pve",
    "PROXMOX_TOKEN_ID": "mcp-token",
    "PROXMOX_TOKEN_SECRET": SECRET,
    "PROXMOX_VERIFY_SSL": "false",
}


class MockProxmox:
    """Answers each request with the data for its path, ignoring the query. An exception is raised.

    Attributes:
        responses: The data by path. Other paths fail, and the lists name them as not checked.
        after_post: The responses that change when a POST is sent.
        posts: The path of each POST.
        options: The arguments that ProxmoxAPI was created with.
    """

    def __init__(self):
        self.responses = {}
        self.after_post = {}
        self.posts = []
        self.options = {}

    def connect(self, host, **options):
        self.options = {"host": host, **options}
        return MagicMock(side_effect=self._open_resource)

    def _open_resource(self, path):
        return MagicMock(get=partial(self._respond, "GET", path), post=partial(self._post, path))

    def _post(self, path, **_):
        self.posts.append(path)
        self.responses |= self.after_post
        return self._respond("POST", path)

    def _respond(self, method, path):
        unknown = ResourceException(
            501, "Not Implemented", f"Method '{method} /{path}' not implemented"
        )
        response = self.responses.get(path.partition("?")[0], unknown)
        if isinstance(response, Exception):
            raise response
        return response
