"""What the journal knows of the erasures of views."""
