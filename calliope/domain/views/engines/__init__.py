"""Engines, drivers and pools for SQLite and PostgreSQL. Start reading at `engine.py`."""
