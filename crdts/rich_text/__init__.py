"""`RichText` and its parts. Start reading at `rich_text.py`, and then `spans.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from crdts.rich_text.rich_text import UNMARKED, RichText

_offer(__name__, {".rich_text": "UNMARKED RichText"})

__all__ = ["UNMARKED", "RichText"]
