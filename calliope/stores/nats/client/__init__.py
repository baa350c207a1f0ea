"""The client side of NATS: connections to servers, the thread that uses them, and the servers' errors.

Start reading at `connection.py`, which repeats a request until a server answers. `thread_calls.py` passes calls from
the journal's event loop to the thread that communicates with NATS.
"""
