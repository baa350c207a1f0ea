"""Projections: views that follow the events of a journal.

Start reading at `projection.py`, the public interface. `running.py` starts and stops it, and `standing.py` says how far
it has come. `run.py` is its loop: `feed.py` reads records, and `batches.py` calls the handlers and commits the offset.
`stored_view.py` keeps what a view reflects, and `upkeep.py` and `erasing.py` act on that.
`handled.py` notices a new handler. `target.py` says what a view must offer, and `../views/` keeps views in a
database.
"""
