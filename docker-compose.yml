# Runs the server in a hardened container, with the settings from the .env next to this file.
# To build the image and check the setup:
# docker compose build
# docker compose run --rm -T mcp-proxmox --check
# An MCP client starts the server from another directory, so give it the path of this file:
# docker compose -f /path/to/docker-compose.yml run --rm -T mcp-proxmox
services:
  mcp-proxmox:
    build: .
    image: mcp-proxmox
    env_file: .env
    stdin_open: true
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    networks: [proxmox]

# A dedicated network isolates the server from other containers.
networks:
  proxmox: {}
