"""Keeps the states of aggregates and processes apart from each other, and from their callers."""
