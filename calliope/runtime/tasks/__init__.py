"""Tasks that an object owns, on asyncio and trio, and their cancellation. Start with `host.py`."""
