"""Importing this module imports the MCP SDK quickly, so `server` imports it first.

The SDK creates about 100,000 objects that are never freed. The garbage collector would scan them
repeatedly, which takes a tenth of the start-up time.
"""

import gc
from importlib import import_module

if gc.isenabled() and not gc.get_freeze_count():
    gc.disable()
    import_module("mcp.server.mcpserver")
    # This moves all objects to the oldest generation without scanning them. They stay collectable,
    # because the importing program owns some of them. `cli.run` freezes them for good.
    gc.freeze()
    gc.unfreeze()
    gc.enable()
