from base64 import b64decode

import pytest

from replication.transports.proxies import Proxies, Proxy, parsed_proxy

PROXY = Proxy("proxy", 3128)


@pytest.mark.parametrize(
    ("url", "shown", "credentials"),
    [
        ("http://proxy:3128", "http://proxy:3128", None),
        ("proxy:3128", "http://proxy:3128", None),
        (" HTTP://proxy/\n", "http://proxy:80", None),
        ("https://proxy", "https://proxy:443", None),
        ("http://[::1]:8080/", "http://[::1]:8080", None),
        ("ada:pw@proxy:3128", "http://proxy:3128", "ada:pw"),
        ("http://ada@proxy:3128", "http://proxy:3128", "ada:"),
        ("http://ACME%5Cada:p%40ss%25@proxy:3128", "http://proxy:3128", "ACME\\ada:p@ss%"),
        ("http://ada:p@s/s#w?r:d ä@proxy:3128", "http://proxy:3128", "ada:p@s/s#w?r:d ä"),
        ("http://ada:a%0D%0AX: y@proxy:3128", "http://proxy:3128", "ada:a\r\nX: y"),
    ],
)
def test_a_url_names_a_proxy_and_its_credentials(url, shown, credentials):
    proxy = parsed_proxy("proxy", url)
    assert str(proxy) == shown
    assert b64decode(proxy.authorization.removeprefix("Basic "), validate=True).decode() == (credentials or "")
    assert "Basic" not in repr(proxy)


@pytest.mark.parametrize(
    "url",
    [
        "",
        "socks5://ada:hunter2@proxy:1080",
        "http://ada:hunter2",
        "http://ada:hunter2@",
        "http://ada:hunter2@proxy:0",
        "http://ada:hunter2@proxy/wpad.dat",
        "http://ada:hunter2\0@proxy",
        "http://ada:hunter2\udcff@proxy",
        "http://ada:hunter2@" + "p" * 5000,
    ],
    ids=range(9),
)
def test_an_invalid_argument_is_refused_without_quoting_the_password(url):
    with pytest.raises(ValueError, match="proxy must be a URL such as") as refusal:
        Proxies(url, {})
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize("choice", [True, 0, b"http://proxy"])
def test_a_proxy_of_another_type_is_refused(choice):
    with pytest.raises(TypeError, match="proxy must be a URL as str, False or None"):
        Proxies(choice, {})


def test_the_argument_wins_over_the_variables_and_lower_case_over_upper_case():
    variables = {"HTTPS_PROXY": "upper:1", "https_proxy": "lower:1"}
    assert Proxies("given:1", variables).to("hub.test", 443) == Proxy("given", 1)
    assert Proxies(None, variables).to("hub.test", 443) == Proxy("lower", 1)
    assert Proxies(None, {"HTTPS_PROXY": "upper:1"}).to("hub.test", 443) == Proxy("upper", 1)
    assert Proxies(None, variables | {"https_proxy": ""}).to("hub.test", 443) is None
    assert Proxies(False, variables).to("hub.test", 443) is None


@pytest.mark.parametrize("host", ["localhost", "LOCALHOST.", "a.localhost", "127.0.0.1", "127.9.9.9", "::1", "0.0.0.0"])
def test_this_machine_is_never_dialled_through_a_proxy(host):
    assert Proxies("proxy:3128", {}).to(host, 7401) is None


@pytest.mark.parametrize(
    ("entries", "exempt", "proxied"),
    [
        ("acme.test", ["acme.test", "a.b.ACME.test", "acme.test."], ["notacme.test", "acme.test.evil"]),
        (".acme.test", ["acme.test", "a.acme.test"], ["notacme.test"]),
        ("*.acme.test", ["a.acme.test"], ["notacme.test"]),
        ("x, Acme.test:443 ,", ["acme.test", "x"], ["y"]),
        ("acme.test:444", [], ["acme.test"]),
        ("192.0.2.0/24 198.51.100.7", ["192.0.2.9", "198.51.100.7"], ["198.51.100.70", "2001:db8::1", "hub"]),
        ("2.9", [], ["192.0.2.9"]),
        ("2001:db8::1,[2001:db8::2],[2001:db8::3]:443", ["2001:db8::1", "2001:db8::2", "2001:db8::3"], ["2001:db8::4"]),
        ("a,*", ["hub.test", "192.0.2.9"], []),
        (". / <local>", [], ["hub.test"]),
    ],
)
@pytest.mark.parametrize("choice", [None, "proxy:3128"])
def test_no_proxy_exempts_domains_addresses_and_networks(choice, entries, exempt, proxied):
    proxies = Proxies(choice, {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": entries})
    found = {host: proxies.to(host, 443) for host in exempt + proxied}
    assert found == dict.fromkeys(exempt) | dict.fromkeys(proxied, PROXY)


@pytest.mark.parametrize(
    ("choice", "variables", "host", "expected"),
    [
        (None, {}, "hub.test", Proxy("system", 1)),
        (None, {"NO_PROXY": "other.test"}, "hub.test", Proxy("system", 1)),
        (None, {"NO_PROXY": "hub.test"}, "hub.test", None),
        (None, {}, "office", None),
        (None, {}, "127.0.0.1", None),
        (None, {"HTTPS_PROXY": ""}, "hub.test", None),
        (None, {"https_proxy": "proxy:3128"}, "office", PROXY),
        ("proxy:3128", {}, "office", PROXY),
        (False, {}, "hub.test", None),
    ],
)
def test_the_proxy_of_the_system_stands_in_for_the_variable(monkeypatch, choice, variables, host, expected):
    monkeypatch.setattr("replication.transports.proxies._system_proxies", lambda: {"https": "http://system:1"})
    monkeypatch.setattr("replication.transports.proxies._system_exempts", lambda host: host == "office")
    assert Proxies(choice, variables).to(host, 443) == expected


def test_the_settings_of_the_system_are_not_read_for_an_exempt_peer(monkeypatch):
    monkeypatch.delattr("replication.transports.proxies._system_proxies")
    monkeypatch.delattr("replication.transports.proxies._system_exempts")
    assert Proxies(None, {"no_proxy": "*"}).to("hub.test", 443) is None
    assert Proxies(None, {}).to("127.0.0.1", 443) is None
