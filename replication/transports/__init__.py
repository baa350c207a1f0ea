"""Connections between replicas: over WebSockets, in memory, or over a transport of your own.

Start reading at `protocol.py`, which says what every transport promises.
"""

lazy import replication.transports.memory
lazy import replication.transports.protocol
lazy import replication.transports.websocket  # noqa: F401 - public modules
lazy from replication.transports.protocol import Accept, Connection, Transport

__all__ = ["Accept", "Connection", "Transport"]
