"""Replacing the tables of a view with rebuilt ones, and erasing deleted rows. Each database has its switch."""
