"""Try the server with real MCP clients: `python -m tests.clients`."""

from tests.tools.clients.run import main

if __name__ == "__main__":
    main()
