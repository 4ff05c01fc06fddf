"""Use version 1 of the Python SDK to list the tools and call them.

The server command and the tool calls are read from stdin as JSON.
"""

import asyncio
import json
import sys
from typing import Any

from mcp import ClientSession, StdioServerParameters, stdio_client


async def main(server: list[str], calls: list[Any]) -> None:
    launch = StdioServerParameters(command=server[0], args=server[1:])
    async with stdio_client(launch) as streams, ClientSession(*streams) as session:
        await session.initialize()
        tools = [tool.name for tool in (await session.list_tools()).tools]
        results = [await session.call_tool(*call) for call in calls]
    print(json.dumps([tools, [[result.isError, result.content[0].text] for result in results]]))


asyncio.run(main(*json.load(sys.stdin)))
