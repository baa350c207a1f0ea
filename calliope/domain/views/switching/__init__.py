"""Replacing the tables of a view with rebuilt ones, and erasing deleted rows. Each database has its switch.

Start reading at `sqlite_switch.py` or `postgres_switch.py`. `purging.py` erases the deleted rows.
"""
