"""Compare the tools' answers with generated histories whose truth is known.

`cluster` generates a history, `proxmox` renders it as API responses, and `checks` compares an
answer with it. Proxmox's behaviour comes from recordings and from its sources, never from src.

False statements, omissions, qualifiers without missing evidence, and statements that the checks
cannot parse each fail the test, and are reported separately. The renderer is checked against the
recordings.
"""
