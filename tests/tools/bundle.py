"""Write the bundle that Claude Desktop installs with a form: `python3 -m tests.bundle`.

mcp-proxmox.mcpb, in the current folder, has the package's source and a manifest. Claude Desktop
runs it with uv, which brings Python and the packages.
"""

import asyncio
import json
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile, ZipInfo

from src import server
from src.version import VERSION
from tests.support.process import ROOT

NAME = "mcp-proxmox.mcpb"
PROJECT_FILES = (
    "pyproject.toml",
    "requirements.txt",
    "README.md",
)  # what uv needs beside the source
CERTIFICATE_HELP = (
    "The text of Proxmox's CA certificate, or the path of its file; true for a public certificate; "
    "false, only in a lab, for no check"
)
# What the form asks for: title, description, default. Claude Desktop counts a required value as
# missing until the form is saved, even if it has a default.
FORM = {
    "PROXMOX_URL": ("Address", "https://10.0.0.10:8006; several nodes with commas between", None),
    "PROXMOX_USER": ("User", "The token's owner with the realm", "mcp@pve"),
    "PROXMOX_TOKEN_ID": ("Token ID", "The token's name", "mcp-token"),
    "PROXMOX_TOKEN_SECRET": ("Secret", "What Proxmox showed when you created the token", None),
    "PROXMOX_VERIFY_SSL": ("Certificate", CERTIFICATE_HELP, "true"),
}


def manifest() -> dict[str, Any]:
    """Return what the client shows, asks for and runs, as MANIFEST.md of MCPB defines it."""
    form: dict[str, dict[str, Any]] = {}
    for name, (title, description, default) in FORM.items():
        entry = {"type": "string", "title": f"{title} ({name})", "description": description}
        requirement = {"required": True} if default is None else {"default": default}
        form[name.lower()] = entry | requirement
    form["proxmox_token_secret"]["sensitive"] = True
    form["read_only"] = {
        "type": "boolean",
        "title": "Read only",
        "description": "Offer only the lists, and no tool that starts or stops a machine",
        "default": False,
    }
    tools = asyncio.run(server.mcp.list_tools())
    return {
        "manifest_version": "0.4",
        "name": "mcp-proxmox",
        "display_name": server.mcp.title,
        "version": VERSION,
        "description": server.mcp.description,
        "author": {"name": "mcp-proxmox"},
        "server": {
            "type": "uv",
            "entry_point": "src/server.py",
            "mcp_config": {
                "command": "uv",
                "args": [
                    *("run", "--directory", "${__dirname}", "src/server.py"),
                    "--read-only=${user_config.read_only}",
                ],
                "env": {name: f"${{user_config.{name.lower()}}}" for name in FORM},
            },
        },
        "tools": [{"name": tool.name, "description": tool.description} for tool in tools],
        "compatibility": {"platforms": ["darwin", "win32", "linux"]},
        "user_config": form,
    }


def write(path: Path) -> None:
    """Write the bundle. The same source gives the same bytes."""
    texts = {"manifest.json": json.dumps(manifest(), indent=2)}
    for file in (*PROJECT_FILES, *sorted((ROOT / "src").rglob("*.py"))):
        texts[(ROOT / file).relative_to(ROOT).as_posix()] = (ROOT / file).read_text("utf-8")
    with ZipFile(path, "w", ZIP_DEFLATED) as bundle:
        for name, text in texts.items():
            entry = ZipInfo(name)  # dated 1980
            entry.compress_type, entry.external_attr = ZIP_DEFLATED, 0o644 << 16
            bundle.writestr(entry, text)


def main() -> None:
    write(Path(NAME))
    print(f"Wrote {NAME}. Install it in Claude Desktop: Settings > Extensions > Advanced settings.")
