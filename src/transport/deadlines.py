"""How long each kind of call waits, in seconds. MCP clients commonly give up after 60.

The server reports progress against these, so this module must not import the HTTP libraries.
"""

LIST_TIMEOUT = 10.0
LONGER_LIST_TIMEOUT = 25.0  # a tool call with `since` or `details` sends many more requests
REBOOT_CHECK_TIMEOUT = 10.0  # for all requests that show whether a guest could start again
POWER_TIMEOUT = 45.0  # a power action begins no new round of polling after this time
CALL_TIMEOUT = 50.0  # a power action awaits no response after this time
