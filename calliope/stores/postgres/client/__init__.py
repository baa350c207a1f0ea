"""Talks to a server: addresses, connections, poolers, errors, and rows sent as arrays. Start at `address.py`."""
