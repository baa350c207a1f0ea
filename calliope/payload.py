"""The public import path for payloads: `decode_plain` decodes the stored payload of an event."""

from calliope.stores.record import decode_plain

__all__ = ["decode_plain"]
