"""The public import path for payloads: `decode_plain` decodes the stored payload of an event."""

from calliope.stores.plain_payloads import decode_untyped as decode_plain

__all__ = ["decode_plain"]
