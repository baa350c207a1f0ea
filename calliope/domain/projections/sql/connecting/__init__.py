"""The connections of one view."""
