"""Talks to a server. Journals, key stores, views and relays all reach it through this folder.

These files work with every driver, and import none: `url.py` reads a URL, `drivers.py` connects to it, `lent.py`
connects as the application does, `hosts.py` remembers the primary, `following.py` finds out when it was replaced, and
`outages.py` tells which errors pass. `probes.py` and `takeover.py` serve `following.py`. Views and relays
use it through `failover_watch.py`, and get connections of their own from `plain.py`. The other files
serve journals and key stores, which need psycopg 3; start at `address.py`.
"""
