"""A point of sale: two tills, a hub, and a back office with live totals. See README.md."""
