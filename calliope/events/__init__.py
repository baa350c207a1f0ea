"""Converts events to bytes, and bytes to events.

Start reading at `codec.py`. `payload.py` encodes one class, `upcasting.py` reads older schema versions,
`defaults/` refuses wrong defaults, and `recorded_event.py` defines what readers receive. `layouts.py` describes the
stored fields of a class, and `stored_names.py` applies `StoredAs` to them.
"""
