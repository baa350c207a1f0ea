"""Gets the interpreter to the library's threads when the process is busy with other work. Start at `calls.py`.

A thread gives up the GIL at each system call and SQL statement, and must win it back each time.

* From a busy thread it gets the GIL only after Python's switch interval of 5 ms. `switch_interval.py` lowers that.
* From a busy event loop it may never get it. The loop releases the GIL in each turn, and has it again before the
  waiting thread is awake. That restarts the thread's interval, so no interval helps against very short turns. Instead
  the loop pauses (`calls.py`).

Neither happens in a process that is not busy. While many journals of one loop are busy, their threads also take turns
(`floor.py`).
"""
