"""What the token may see and do, and how to grant what it lacks."""

import re
import shlex

from ..models import ProxmoxError
from ..settings import Settings
from .endpoints import Permissions

POWER_PRIVILEGE = "VM.PowerMgmt"
# The privilege that the lists need on each path. PVEAuditor on / has them all.
AUDIT_PRIVILEGES = {
    "/": "Sys.Audit",
    "/nodes": "Sys.Audit",
    "/vms": "VM.Audit",
    "/storage": "Datastore.Audit",
}


def missing_privileges(
    permissions: Permissions | ProxmoxError, required: dict[str, str]
) -> dict[str, str]:
    """Return those of the wanted privileges that the token lacks, from access/permissions.

    Without them, Proxmox leaves out rows, which looks as if there were none.
    """
    if not isinstance(permissions, dict):
        return {}  # it is unknown what the token has
    return {
        path: name for path, name in required.items() if not has_privilege(permissions, path, name)
    }


def has_privilege(permissions: Permissions, path: str, privilege: str) -> bool:
    """Return whether the token has a privilege on a path, and on all below one like /vms.

    Proxmox tells 0 if the privilege counts on the path alone.
    """
    propagates = permissions.get(path, {}).get(privilege)
    return bool(propagates) if re.fullmatch(r"/\w+", path) else propagates is not None


def audit_grant_commands(permissions: Permissions, settings: Settings) -> list[str]:
    """Return the commands that grant what the token lacks to watch.

    That is PVEAuditor on /, unless it is there already: then other roles on a path replace it.
    """
    grants: dict[str, str] = {}
    for path, privilege in missing_privileges(permissions, AUDIT_PRIVILEGES).items():
        grants.setdefault(path if permissions.get("/", {}).get(privilege) else "/", privilege)
    return grant_commands(grants, settings)


def format_privileges(privileges: dict[str, str]) -> str:
    """Sys.Audit on /, VM.Audit on /vms"""
    return ", ".join(f"{privilege} on {path}" for path, privilege in privileges.items())


def missing_privilege_error(path: str, privilege: str, settings: Settings) -> ProxmoxError:
    """Say how to grant the token what it lacks on a path."""
    base = "/vms" if privilege.startswith("VM.") else "/"
    commands = grant_commands({path if privilege == POWER_PRIVILEGE else base: privilege}, settings)
    advice = f"To grant it, run on a node as root: {'; '.join(commands)}"
    if privilege == "VM.GuestAgent.Audit":  # it sees the machine, maybe through a pool alone
        advice = (
            "Add the role PVEAuditor to the token and its user where they have their other "
            "roles: on /vms, or on the machine's /pool/NAME."
        )
    message = f"The token {settings.token_id} lacks the privilege {privilege}"
    return ProxmoxError(message, advice, 403, privilege=privilege)


def grant_commands(privileges: dict[str, str], settings: Settings) -> list[str]:
    """Return the commands that grant privileges, by their path, to the token and to its user.

    A role on a path replaces those inherited from above, and a user's own role those of its
    groups. So a user who has the privilege gets no role, and McpPower comes with PVEAuditor.
    """
    user, token = shlex.quote(settings.user), shlex.quote(settings.token_id)
    commands = []
    for path, privilege in privileges.items():
        roles = "PVEAuditor"
        if privilege == POWER_PRIVILEGE:
            roles += ",McpPower"
            commands.append(f"pveum role add McpPower --privs {POWER_PRIVILEGE}")
        # The asterisk marks what counts below the path, too.
        user_check = f"pveum user permissions {user} --path {path} | grep -qF '{privilege} (*)'"
        commands += [
            f"pveum acl modify {path} --tokens {token} --roles {roles}",
            f"{user_check} || pveum acl modify {path} --users {user} --roles {roles}",
        ]
    return [*commands[:-1], f"{commands[-1]}  # replaces roles from its groups"]
