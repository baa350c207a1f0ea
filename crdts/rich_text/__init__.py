"""`RichText` and its parts. Start reading at `rich_text.py`, and then `spans.py`."""

lazy from crdts.rich_text.rich_text import UNMARKED, Format, RichText

__all__ = ["UNMARKED", "Format", "RichText"]
