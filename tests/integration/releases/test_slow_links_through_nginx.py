"""Devices reach their hubs over 20 kbit/s, through an nginx with TLS and the configuration of the manual.

The stories mostly wait, so all run at the same time, each with its own processes. They count bytes and connections, not
seconds. So a busy machine only makes them slower.
"""

import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import product
from pathlib import Path

import pytest
import trustme

from tests.helpers.narrow_link import NarrowLink, narrow_link
from tests.helpers.nginx import nginx
from tests.helpers.waiting import eventually
from tests.integration.releases.backlogs import (
    BYTES_A_SECOND,
    DEFAULTS,
    FORMS,
    ROUND_TRIP_SECONDS,
    holds,
    started_hub,
    write_backlog,
)
from tests.integration.releases.driver import THIS_RELEASE, Replica, Site, site_in

BACKLOG_BYTES = 100_000
"""Needs 40 seconds."""

CUT_AT_BYTES = 50_000

HANDSHAKE_BYTES_MAX = 5000
"""A connection that has carried less is not counted: on a busy machine, a handshake can fail."""

NGINX_SILENCE_SECONDS = 60
"""The default of `proxy_read_timeout`."""

HANGING_SECONDS = 400

_starting = threading.Semaphore(3)  # so that the stories that run already get some CPU time


@contextmanager
def way_to(hub: Replica, authority: trustme.CA) -> Iterator[tuple[NarrowLink, str]]:
    """Yield the link, and the URL for the device."""
    manual = (THIS_RELEASE / "docs/replicas/running-a-hub.md").read_text()
    [lines] = re.findall(r"\n *location /sync/ \{\n *proxy_pass .*\n([^}]*)\}", manual)
    with (
        nginx(f"http://{hub.address}", path="/sync", authority=authority, lines=lines) as url,
        narrow_link(url.split("/")[2], BYTES_A_SECOND, ROUND_TRIP_SECONDS) as link,
    ):
        yield link, f"wss://{link.address}/sync/"


def a_backlog_arrives(site: Site, authority: trustme.CA, ours: Path, hubs: Path, sends: str, form: str) -> None:
    """The link is cut once. That loses the part of a message that has arrived, and nothing else."""
    site.expected_warnings.append("within one message")
    with _starting:
        hub = started_hub(site, hubs)
        device = site.device("till", hub)
        sender, receiver = (hub, device) if sends == "hub" else (device, hub)
        if sender is device:
            device.start(ours, offline=True, peers=[])
        held = write_backlog(sender, form, BACKLOG_BYTES)
        if sender is device:
            device.stop()
    with way_to(hub, authority) as (link, url):
        link.cut_at_bytes = CUT_AT_BYTES
        with _starting:
            device.start(ours, peers=[url], settings=DEFAULTS)
        # About 1.3 times the backlog travels.
        bytes_max = 1.6 * BACKLOG_BYTES + (CUT_AT_BYTES if form == "event" else 0)
        deadline = time.monotonic() + HANGING_SECONDS
        while not holds(receiver, held):
            assert len(carrying(link)) <= 2
            assert sum(carrying(link)) < bytes_max
            assert time.monotonic() < deadline, link.connections
            time.sleep(1)
        sender.do("count", 2, 2)  # these writes would wait behind repetitions
        assert sum(carrying(link)) < bytes_max
        assert len(carrying(link)) == 2
        assert receiver.do("attachments") == sender.do("attachments") != []
        assert receiver.has_logged("snapshot") == (form == "snapshot")
        device.stop()


def an_idle_device_stays_connected(site: Site, authority: trustme.CA) -> None:
    hub = started_hub(site, THIS_RELEASE)
    with way_to(hub, authority) as (link, url):
        device = site.device("till", hub).start(THIS_RELEASE, peers=[url], settings=DEFAULTS)
        device.do("count", 1, 2)

        def is_silent() -> None:
            before = link.bytes
            time.sleep(8)
            assert link.bytes == before

        eventually(is_silent)
        connections, before = len(link.connections), link.bytes
        time.sleep(NGINX_SILENCE_SECONDS + 10)
        assert 0 < link.bytes - before < 500
        hub.do("count", 1, 2)
        assert device.do("get", "counter", "GCounter") == 2
        assert len(link.connections) == connections
        device.stop()


def carrying(link: NarrowLink) -> list[int]:
    return [size for size in link.connections if size > HANDSHAKE_BYTES_MAX]


@pytest.mark.release_check  # it waits for real timeouts; tests/integration/lines has shorter ones
@pytest.mark.soak(seconds=120)
def test_backlogs_arrive_despite_a_cut_and_an_idle_device_stays_connected(old, new, tmp_path, monkeypatch):
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "authority.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "authority.pem"))
    pairs = {"both new": (new, new), "old device": (old, new), "old hub": (new, old)}
    stories = {"idle": an_idle_device_stays_connected} | {
        f"{pair}, {form} from the {sends}": partial(
            a_backlog_arrives, ours=pairs[pair][0], hubs=pairs[pair][1], sends=sends, form=form
        )
        for form, pair, sends in product(reversed(FORMS), pairs, ("hub", "device"))
    }

    def tell(name: str, story: Callable[[Site, trustme.CA], None]) -> None:
        (folder := tmp_path / name.replace(" ", "-").replace(",", "")).mkdir()
        try:
            with site_in(folder) as site:
                story(site, authority)
        except Exception as error:
            error.add_note(f"in the story: {name}")
            raise

    with ThreadPoolExecutor(len(stories)) as threads:
        told = [threads.submit(tell, name, story) for name, story in stories.items()]
    if errors := [error for each in told if (error := each.exception())]:
        raise ExceptionGroup("stories have failed", errors)
