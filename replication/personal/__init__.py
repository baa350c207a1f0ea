"""A node's part in personal data: `exchange.py` shares keys, `confirming.py` reports finished erasures.

`calliope.shared_keys` has the protocol.

Start reading at `exchange.py`.
"""

# It loads the projections, which a node without personal data does not need.
lazy from replication.personal.confirming import Confirming

__all__ = ["Confirming"]
