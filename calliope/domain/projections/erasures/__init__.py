"""Erases forgotten people from views, and reports that in the journal."""
