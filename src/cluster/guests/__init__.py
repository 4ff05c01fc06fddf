"""VMs and containers: their status, configuration, guest agents, starts and unwanted stops."""
