"""Compare the tools' answers with generated histories whose truth is known.

`cluster` generates a history, `proxmox` renders it as API responses, and `checks` compares an
answer with it. Proxmox's behaviour comes from recordings and from its sources, never from src.
"""
