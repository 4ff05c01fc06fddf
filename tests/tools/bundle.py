"""Build the MCPB bundle for Claude Desktop: `python3 -m tests.bundle`.

This writes mcp-proxmox.mcpb, with the source and a manifest, to the current directory. Claude
Desktop asks for the settings in a form and runs the server with uv, which provides Python and the
dependencies.
"""

import asyncio
import json
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

from src import server
from tests.support.process import ROOT

FILE_NAME = "mcp-proxmox.mcpb"
# uv needs these files in addition to the modules.
PROJECT_FILES = ("pyproject.toml", "requirements.txt", "src/constraints.txt", "README.md")
URL_HELP = "Example: https://10.0.0.10:8006. Separate several nodes with commas."
CERTIFICATE_HELP = (
    "Proxmox's CA certificate, as text or as a file path. Enter true if a public CA signed the "
    "certificate, or false to skip verification (only in a lab)."
)
# The form's fields: title, description, default. Claude Desktop treats a required value as missing
# until the form is saved, even if it has a default.
SETTINGS_FORM_FIELDS = {
    "PROXMOX_URL": ("URL", URL_HELP, None),
    "PROXMOX_USER": ("User", "The user who owns the API token, including the realm.", "mcp@pve"),
    "PROXMOX_TOKEN_ID": ("Token ID", "The name of the API token.", "mcp-token"),
    "PROXMOX_TOKEN_SECRET": ("Secret", "The secret shown when you created the token.", None),
    "PROXMOX_VERIFY_SSL": ("Certificate", CERTIFICATE_HELP, "true"),
}


def build_manifest() -> dict[str, Any]:
    """Return the bundle's manifest, as specified in MCPB's MANIFEST.md."""
    form: dict[str, dict[str, Any]] = {}
    for name, (title, description, default) in SETTINGS_FORM_FIELDS.items():
        entry = {"type": "string", "title": f"{title} ({name})", "description": description}
        requirement = {"required": True} if default is None else {"default": default}
        form[name.lower()] = entry | requirement
    form["proxmox_token_secret"]["sensitive"] = True
    form["read_only"] = {  # Claude Desktop saves the user's choice under this key
        "type": "boolean",
        "title": "Read-only",
        "description": "Disable the tools that start, stop and reboot machines.",
        "default": False,
    }
    form["notes"] = {
        "type": "boolean",
        "title": "Show notes",
        "description": "Send the machines' notes to the assistant, with any passwords in them.",
        "default": False,
    }
    arguments = ["run", "--extra", "tested", "--directory", "${__dirname}", "src/server.py"]
    arguments += ["--watch-only=${user_config.read_only}", "--notes=${user_config.notes}"]
    tools = asyncio.run(server.mcp.list_tools())
    return {
        "manifest_version": "0.4",
        "name": "mcp-proxmox",
        "display_name": server.mcp.title,
        "version": server.mcp.version,
        "description": server.mcp.description,
        "author": {"name": "mcp-proxmox"},
        "server": {
            "type": "uv",
            "entry_point": "src/server.py",
            "mcp_config": {
                "command": "uv",
                "args": arguments,
                "env": {name: f"${{user_config.{name.lower()}}}" for name in SETTINGS_FORM_FIELDS},
            },
        },
        "tools": [{"name": tool.name, "description": tool.description} for tool in tools],
        "compatibility": {"platforms": ["darwin", "win32", "linux"]},
        "user_config": form,
    }


def write_bundle(path: Path) -> None:
    """Write the .mcpb bundle for Claude Desktop. The file is reproducible byte for byte."""
    texts = {"manifest.json": json.dumps(build_manifest(), indent=2)}
    for file in (*PROJECT_FILES, *sorted((ROOT / "src").rglob("*.py"))):
        texts[(ROOT / file).relative_to(ROOT).as_posix()] = (ROOT / file).read_text("utf-8")
    with ZipFile(path, "w", ZIP_DEFLATED) as bundle:
        for name, text in texts.items():
            entry = ZipInfo(name)  # dated 1980
            entry.compress_type, entry.external_attr = ZIP_DEFLATED, 0o644 << 16
            bundle.writestr(entry, text)


def main() -> None:
    write_bundle(Path(FILE_NAME))
    print(
        f"Wrote {FILE_NAME}. "
        "Install it in Claude Desktop: Settings > Extensions > Advanced settings."
    )
