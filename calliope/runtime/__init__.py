"""Small parts that several folders use: owned tasks, bounded caches, times, spans, type hints, URLs without secrets."""
