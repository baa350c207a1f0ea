"""A node's part in personal data: `exchange.py` shares keys, `confirming.py` reports finished erasures.

`calliope.shared_keys` has the protocol.
"""
