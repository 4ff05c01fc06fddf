"""Lift the product's timeouts in a subprocess whose PYTHONPATH has this folder.

Python imports this module at startup. Each module is changed only when the server imports it, so
the server's command and the order of its imports stay as they are for users.
"""

import sys
from importlib.machinery import PathFinder

from lifted_timeouts import REPLACEMENTS_BY_MODULE


class ReplacingFinder:
    @staticmethod
    def find_spec(name, path, target=None):
        replacements = REPLACEMENTS_BY_MODULE.get(name.replace("mcp_proxmox.", "src."))
        if not replacements:
            return None
        spec = PathFinder.find_spec(name, path)
        execute = spec.loader.exec_module

        def execute_and_replace(module):
            execute(module)
            vars(module).update(replacements)

        spec.loader.exec_module = execute_and_replace
        return spec


sys.meta_path.insert(0, ReplacingFinder)
