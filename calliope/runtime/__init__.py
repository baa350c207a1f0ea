"""Small parts that several folders use: tasks, wake-ups, forks, caches, times, spans, type hints, shown URLs."""
