"""Building a view again, and the requests for that."""
