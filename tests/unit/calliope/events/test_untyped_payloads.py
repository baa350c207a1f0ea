"""Payloads whose keys are objects are decoded part by part. That must not make a damaged payload readable."""

import msgspec
import pytest

from calliope.stores.plain_payloads import decode_untyped


def test_an_object_can_be_the_key_of_a_nested_map():
    [counts] = decode_untyped(b"\x91\x81\x81\xa3row\x07\x02")
    assert list(counts.items()) == [({"row": 7}, 2)]


@pytest.mark.parametrize(
    "payload", [b"", b"\x81", b"\xde\x00", b"\xdf\xff\xff\xff\xff", b"\x91\xc1", b"\x81\x80\x01\x01"], ids=bytes.hex
)
def test_a_malformed_payload_raises_an_error(payload):
    with pytest.raises(msgspec.DecodeError):
        decode_untyped(payload)
