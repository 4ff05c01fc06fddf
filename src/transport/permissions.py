"""Check the token's privileges, and build the pveum commands that grant missing ones."""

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


def find_missing_privileges(
    permissions: Permissions | ProxmoxError, required: dict[str, str]
) -> dict[str, str]:
    """Return the required privileges that the token lacks, by ACL path.

    If the token lacks an audit privilege, Proxmox omits rows instead of returning an error.
    """
    if not isinstance(permissions, dict):
        return {}  # the token's privileges are unknown
    return {
        path: name for path, name in required.items() if not has_privilege(permissions, path, name)
    }


def has_privilege(permissions: Permissions, path: str, privilege: str) -> bool:
    """Return True if the token has a privilege on a path.

    On a top-level path such as /vms, the privilege must also propagate to the paths below it.
    """
    propagates = permissions.get(path, {}).get(privilege)
    return bool(propagates) if re.fullmatch(r"/\w+", path) else propagates is not None


def can_audit_all_guests(permissions: Permissions) -> bool:
    """Whether the token has VM.Audit on /vms, and no role on a guest's own path takes it away.

    `permissions` lacks a path on which the token has no privilege at all. The role NoAccess on a
    guest is in /access/acl, which we do not read, so that guest is missing from sums unnoticed.
    """
    guest_paths = (path for path in permissions if path.startswith("/vms/"))
    return all(has_privilege(permissions, path, "VM.Audit") for path in ("/vms", *guest_paths))


def format_audit_grant_commands(permissions: Permissions, settings: Settings) -> list[str]:
    """Return the pveum commands that grant the missing read-only privileges."""
    grants: dict[str, str] = {}
    for path, privilege in find_missing_privileges(permissions, AUDIT_PRIVILEGES).items():
        # A grant on / is normally enough. If the token already has the privilege on /, a role on
        # the lower path overrides it, so the grant must go on the lower path.
        grants.setdefault(path if permissions.get("/", {}).get(privilege) else "/", privilege)
    return format_grant_commands(grants, settings)


def format_privileges(privileges: dict[str, str]) -> str:
    """Format privileges with their paths. Example: "Sys.Audit on /, VM.Audit on /vms"."""
    return ", ".join(f"{privilege} on {path}" for path, privilege in privileges.items())


def build_missing_privilege_error(path: str, privilege: str, settings: Settings) -> ProxmoxError:
    """Build the error for a missing privilege, with instructions for granting it."""
    base = "/vms" if privilege.startswith("VM.") else "/"
    commands = format_grant_commands(
        {path if privilege == POWER_PRIVILEGE else base: privilege}, settings
    )
    advice = f"To grant it, run as root on a node: {'; '.join(commands)}"
    if privilege == "VM.GuestAgent.Audit":  # the token may see the machine only through a pool
        advice = (
            "Unless that is intended, grant the PVEAuditor role to the token and its user on the "
            "same path as their other roles: /vms, or the machine's /pool/NAME."
        )
    message = f"The token {settings.token_id} lacks the privilege {privilege}"
    return ProxmoxError(message, advice, 403, privilege=privilege)


def format_grant_commands(privileges: dict[str, str], settings: Settings) -> list[str]:
    """Return the pveum commands that grant privileges to the token and to its user.

    `privileges` maps each ACL path to the privilege that is needed on that path.
    """
    user = shlex.quote(settings.user)
    token = shlex.quote(settings.token_id)
    commands = []
    for path, privilege in privileges.items():
        # A role on a path replaces inherited roles. PVEAuditor is therefore always granted, so that
        # the token keeps read access.
        roles = "PVEAuditor"
        if privilege == POWER_PRIVILEGE:
            roles += ",McpPower"
            commands.append(f"pveum role add McpPower --privs {POWER_PRIVILEGE}")
        # A user's own role replaces the roles of the user's groups, so a user who already has the
        # privilege is left unchanged. pveum marks a propagating privilege with an asterisk.
        user_check = f"pveum user permissions {user} --path {path} | grep -qF '{privilege} (*)'"
        commands += [
            f"pveum acl modify {path} --tokens {token} --roles {roles}",
            f"{user_check} || pveum acl modify {path} --users {user} --roles {roles}",
        ]
    return [*commands[:-1], f"{commands[-1]}  # overrides roles from groups"]
