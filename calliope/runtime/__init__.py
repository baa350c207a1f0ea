"""Small parts that several folders use: tasks, wake-ups, forks, caches, times, spans, type hints, t-strings, URLs.

Start reading at `event_loop.py`, through which the threads of a store reach their callers.
"""
