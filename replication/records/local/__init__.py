"""The backend of records in the process that runs the node."""
