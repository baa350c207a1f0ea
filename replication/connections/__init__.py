"""How a node finds its peers (`discovery.py`) and stays connected to them (`links.py`).

Start reading at `links.py`.
"""
