"""How a node finds its peers (`discovery.py`), dials them (`links.py`) and serves their connections (`serving.py`).

Start reading at `links.py`.
"""
