"""Chromium follows feeds through nginx while the worker that runs the node is killed."""

import pytest

from tests.acceptance.browser import opened_page
from tests.helpers.asgi_server import WAITING_SECONDS
from tests.helpers.nginx import nginx
from tests.integration.web.node_clients import API, TOKEN, kill_worker_of_node, order, service

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root

FOLLOW = """async ([api, token]) => {
    const answer = await fetch(`${api}/ticket`, {method: "POST", headers: {Authorization: `Bearer ${token}`}});
    if (!answer.ok) throw new Error(await answer.text());
    window.seen = {forwarded: [], own: [], visits: []};
    window.lost = 0;
    for (const [name, url] of [["forwarded", `${api}/streams/orders/feed`], ["own", "orders"], ["visits", "visits"]]) {
        const source = new EventSource(url);
        source.onmessage = (message) => seen[name].push(JSON.parse(message.data).data ?? JSON.parse(message.data));
        source.onerror = () => { if (name === "forwarded") lost += 1; };
    }
}"""


def test_a_browser_misses_and_repeats_nothing_when_the_worker_of_the_node_is_killed(tmp_path):
    with (
        service(tmp_path, "fastapi", workers=3) as (server, client),
        nginx(server.url, path="/shop") as url,
        opened_page(f"{url}/", WAITING_SECONDS) as page,
    ):
        page.evaluate(FOLLOW, [API.lstrip("/"), TOKEN])
        for last in (10, 20, 30):
            if last > 10:
                kill_worker_of_node(server)
            for number in range(last - 9, last + 1):  # these are written while the browser is away
                order(client, number)
                assert client.post(f"/visit/{number}").json()["visits"] == number
            page.wait_for_function("last => Object.values(seen).every(each => each.at(-1) === last)", arg=last)
        seen = page.evaluate("seen")
        assert seen["forwarded"] == seen["own"] == list(range(1, 31))
        assert seen["visits"] == sorted(seen["visits"])  # a feed of a key may skip values
        assert page.evaluate("lost") >= 2
        server.stop()
        assert "Traceback" not in server.log
