"""Everything besides `server` that knows MCP or the terminal."""
