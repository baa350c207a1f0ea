"""The web page at `/ui`: events, what reacts to them, and replicas. `routes.py` lists what it serves.

The page itself is in `files/`: plain HTML, CSS and JavaScript with lit-html, so it needs no build step.

Start reading at `routes.py`.
"""
