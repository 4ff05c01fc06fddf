"""Choose the address in PROXMOX_URL that a call asks: one that has quorum, if any has it."""

from collections.abc import Collection

from ..models import ProxmoxError
from .api import Api
from .connection import CONNECT_TIMEOUT
from .endpoint import Source
from .endpoints import HA_STATUS, NODES, STATUS
from .reader import View, is_node
from .values import flag, text


def open_view(
    api: Api, seconds: float, sources: Collection[Source], only: str | None = None
) -> View:
    """Choose an address, and ask for /nodes and these sources: from `only` one node, if given.

    Raises ProxmoxError if /nodes fails.
    """
    prefer_quorum(api)
    view = View(api, seconds)
    view.ask(NODES)
    # Do not wait for /nodes if another call has told which nodes there are.
    view.ask(*sources, nodes=[n for n in api.last_nodes if only is None or is_node(n, only)])
    if error := view.error(NODES):
        raise error
    view.nodes = {str(row["node"]): row for row in view.rows(NODES)}
    view.offline = {name for name, row in view.nodes.items() if row.get("status") == "offline"}
    api.last_nodes[:] = view.online
    view.ask(*sources, nodes=[n for n in view.online if only is None or is_node(n, only)])
    return view


def prefer_quorum(api: Api) -> None:
    """If PROXMOX_URL has several addresses, ask one that has quorum from now on.

    A node that is cut off calls all the others offline.
    """
    if len(api.settings.urls) > 1:
        find_quorum(api)


def find_quorum(api: Api) -> bool:
    """Go on with an address in PROXMOX_URL that answers, and has quorum if one has it.

    Returns whether it has, and raises ProxmoxError if no address answers.
    """
    answering, failures = [], []
    for url in list(api.urls):
        view = View(api, CONNECT_TIMEOUT + 1, url)
        error = view.error(STATUS)
        if error and (error.status >= 500 or not error.status):
            failures.append(error)
        # Without Sys.Audit, it tells nothing. Then Proxmox decides.
        elif not error and read_quorum(view)[1] is False:
            answering.append(url)
        else:
            api.prefer(url)
            return True
    if not answering:
        causes = " ".join(failure.cause for failure in failures)
        raise ProxmoxError(causes, failures[0].advice)
    api.prefer(answering[0])
    return False


def read_quorum(view: View) -> tuple[str | None, bool | None]:
    """Return the cluster's name and whether it has quorum, both None for a single host.

    A node on which corosync does not run looks like a single host. But then HA has no quorum.
    """
    for row in view.rows(STATUS):
        if row.get("type") == "cluster":
            return text(row.get("name")), flag(row.get("quorate"))
    return None, False if any(row.get("quorate") == 0 for row in view.rows(HA_STATUS)) else None
