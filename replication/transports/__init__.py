"""Connections between replicas: over WebSockets, in memory, or over a transport of your own.

Start reading at `protocol.py`, which says what every transport promises.
"""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from replication.transports.protocol import Accept, Connection, Transport

_offer(__name__, {".protocol": "Accept Connection Transport"})

__all__ = ["Accept", "Connection", "Transport"]
