"""`RichText` and its parts. Start reading at `rich_text.py`, and then `spans.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from crdts.rich_text.rich_text import UNMARKED, Format, RichText

_offer(__name__, {".rich_text": "UNMARKED Format RichText"})

__all__ = ["UNMARKED", "Format", "RichText"]
