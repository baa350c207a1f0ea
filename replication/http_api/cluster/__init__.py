"""What a node tells about itself over HTTP: members, homes, health, metrics, OpenAPI. Start at `cluster_routes.py`."""
