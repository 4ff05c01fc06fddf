"""The answer of list_machines: which machines it shows, and what it fetches for them."""
