"""Importing this module imports the MCP SDK quickly, so `server` imports it first.

The SDK creates about 100,000 objects that are never freed. The garbage collector would scan them
repeatedly, which takes a tenth of the start-up time.
"""

import gc
from importlib import import_module

if gc.isenabled():
    gc.disable()
    import_module("mcp.server.mcpserver")
    gc.freeze()  # exclude the imported objects from later collections too
    gc.enable()
