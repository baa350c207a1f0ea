"""The transaction of a batch: it keeps queued values, sends statements together, and notices its early end."""
