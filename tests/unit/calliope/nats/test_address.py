import pytest

from calliope.stores.nats.client.address import NatsAddress


def test_an_address_contains_servers_name_and_credentials():
    address = NatsAddress.parse("nats://anna:p%40ss@one,two:4223,[::1]:4224/orders-2?replicas=3&timeout=1.5&tls=yes")
    assert address.servers == ("nats://one:4222", "nats://two:4223", "nats://[::1]:4224")
    assert (address.name, address.replicas, address.timeout_seconds, address.encrypted) == ("orders-2", 3, 1.5, True)
    assert (address.user, address.password, address.token) == ("anna", "p@ss", None)


def test_a_user_without_a_password_is_a_token():
    address = NatsAddress.parse("nats://s3cret@one/orders")
    assert (address.user, address.password, address.token) == (None, None, "s3cret")


@pytest.mark.parametrize("who", ["anna:s3cret@", "s3cret@"])
def test_the_shown_address_contains_no_secret(who: str):
    address = NatsAddress.parse(f"nats://{who}one:4222/orders?replicas=3")
    assert "s3cret" not in address.shown
    assert address.shown.endswith("one:4222/orders?replicas=3")


def test_a_minimal_address_uses_defaults():
    address = NatsAddress.parse("nats://one/orders")
    assert address == NatsAddress(("nats://one:4222",), "nats://one/orders", "orders")
    assert (address.replicas, address.timeout_seconds, address.encrypted, address.credentials) == (1, 30.0, False, None)


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("nats:///orders", "must name its servers as host or host:port, not ''"),
        ("nats://one,/orders", "must name its servers"),
        ("nats://one:x/orders", "must name its servers"),
        ("nats://one:0/orders", "must name its servers"),
        ("nats://one:-1/orders", "must name its servers"),
        ("nats://one", "letters, digits, '_' and '-', not ''"),
        ("nats://one/a/b", "not 'a/b'"),
        ("nats://one/ä", "not 'ä'"),
        (f"nats://one/{'a' * 65}", "must have 1 to 64 letters"),
        ("nats://one/orders?replicas=6", "replicas must be from 1 to 5, not '6'"),
        ("nats://one/orders?replicas=", "replicas must be from 1 to 5, not ''"),
        ("nats://one/orders?timeout=0", "timeout must be in seconds, above 0"),
        ("nats://one/orders?timeout=nan", "timeout must be in seconds"),
        ("nats://one/orders?timeout=1e9", "at most 3600, not '1e9'"),
        ("nats://one/orders?tls=1", "tls must be 'yes' or 'no', not '1'"),
        ("nats://one/orders?max_bytes=0", "max_bytes must be a number of bytes above 0"),
        ("nats://one/orders?max_bytes=1GB", "without a unit, not '1GB'"),
        ("nats://one/orders?stream=x", "'stream' is not a parameter"),
        ("nats://one/orders#x", "must not have a fragment"),
        (":x@one/orders", "must name its servers"),
    ],
)
def test_an_invalid_address_is_rejected_and_the_error_says_why(url: str, reason: str):
    with pytest.raises(ValueError, match=reason):
        NatsAddress.parse(url)
