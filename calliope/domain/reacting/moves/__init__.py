"""How a follower moves to another journal. `../home.py` uses all of this; start reading at `marks.py`.

`claims.py` says which journal has the progress. That journal reports its progress in marks (`reporting.py`).
`taking_over.py` claims it for another journal. `resuming.py` works out what the marks mean there, and `finished.py`
keeps the result. `deleted.py` allows for deleted events, and `restating.py` lets old marks be deleted.

Progress is reported all the time, but used only on request. A mail outlives its disk, but a search index may be lost
together with its checkpoint. Both can be the same program, so only the operator knows whether to resume.
"""
