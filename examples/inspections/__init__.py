"""A field application on records: offline tablets, photos, and a report on the hub. Start at `__main__.py`."""
