"""Files that records refer to. Their bytes travel beside the log, never in it.

    file, folder         the value in a record, and the bytes on the disk
    references           which files a record refers to
    stock, collecting    what a node holds and needs, and when it deletes a file
    messages, peer       questions and answers on one connection
    exchange, pulling    what peers tell each other, and how the bytes move
    backlog              what a hub reports of the files that it lacks

A *keeper* wants every file that its records refer to: a hub, a node that listens, or one with `keep_files=True`.
`replication/operation/files.py` has the calls of users.

Start reading at `file.py`, then `exchange.py`.
"""
