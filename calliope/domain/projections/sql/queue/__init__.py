"""The queue of `rows.write`: it keeps its values, and sends its statements together."""
