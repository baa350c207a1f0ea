"""The objects of mapped classes in a `SqlView`: how they are loaded, and how each change is stored or refused."""
