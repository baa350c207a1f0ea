"""Lists and plain texts: `RGA`, `Text` and `ORList`. Start reading at `rga.py`; `runs/` has what they share."""
