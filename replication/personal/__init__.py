"""A node's part in personal data: `exchange.py` shares keys, `confirming.py` reports finished erasures.

`calliope.shared_keys` has the protocol.

Start reading at `exchange.py`.
"""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from replication.personal.confirming import Confirming

# It loads the projections, which a node without personal data does not need.
_offer(__name__, {".confirming": "Confirming"})

__all__ = ["Confirming"]
