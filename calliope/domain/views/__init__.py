"""The SQL behind `SqlView`. Start reading at `../sql_view.py`.

Each folder imports only later ones: `orm/`, `batch/`, `access/`, `switching/`, `tables/`, `engines/`.
"""
