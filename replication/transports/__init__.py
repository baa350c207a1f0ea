"""Connections between replicas: over WebSockets, in memory, or over a transport of your own.

Start reading at `protocol.py`, which says what every transport promises.
"""

lazy from replication.transports import memory, protocol, websocket  # noqa: F401 - public modules
lazy from replication.transports.protocol import Accept, Connection, Transport

__all__ = ["Accept", "Connection", "Transport"]
