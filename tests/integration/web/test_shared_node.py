"""A shared node in FastAPI, Litestar and Django, under uvicorn and under gunicorn with `--preload`."""

from contextlib import ExitStack
from functools import partial
from tempfile import TemporaryDirectory

import pytest

from tests.helpers.postgres import new_schema
from tests.integration.web.node_clients import API, contents, kill_worker_of_node, order, service


@pytest.mark.parametrize(
    ("framework", "options"), [("fastapi", {}), ("litestar", {}), ("django", {"workers": 3, "preload": True})]
)
def test_the_api_the_keys_and_the_feeds_work_and_sigterm_ends_them(tmp_path, framework, options):
    with service(tmp_path, framework, **options) as (server, client), ExitStack() as stack:
        change = {"type": "ORSet", "method": "add", "arguments": ["tea"]}
        client.post(f"{API}/keys/a%2Fb", json=change).raise_for_status()
        assert client.get(f"{API}/key", params={"name": "a/b"}).json()["value"] == ["tea"]
        assert "<html" in client.get(f"{API}/ui", follow_redirects=True).text
        assert client.get(f"{API}/keys", headers={"Authorization": "", "Host": "localhost"}).status_code == 401
        assert [client.post(f"/visit/{name}").json()["visits"] for name in "abbc"] == [1, 2, 2, 3]
        for number in (1, 2):
            order(client, number)
        assert client.get("/orders", headers={"Last-Event-ID": "x"}).status_code == 400

        headers = {"Last-Event-ID": "1", "Accept": "text/event-stream"}
        paths = ("/orders", f"{API}/streams/orders/feed", "/visits")
        responses = [stack.enter_context(client.stream("GET", path, headers=headers)) for path in paths]
        assert {each.headers["Content-Type"].partition(";")[0] for each in responses} == {"text/event-stream"}
        own, forwarded, visits = map(contents, responses)
        assert (next(own)["data"], next(forwarded)["data"], next(visits)) == (2, 2, 3)
        client.post("/visit/d")
        assert next(visits) == 4

        server.stop()
        assert [*own, *forwarded, *visits] == []
        assert "Traceback" not in server.log
        assert server.log.count("Application shutdown complete") == options.get("workers", 1)


def test_without_a_token_only_python_code_reaches_the_node(tmp_path):
    with service(tmp_path, "django", {"NO_TOKEN": "yes"}) as (_, client):
        refused = client.get(f"{API}/keys", headers={"Host": "localhost"})
        assert (refused.status_code, "has no token" in refused.json()["error"]) == (403, True)
        assert client.post("/visit/a").json()["visits"] == 1


def test_a_worker_takes_over_a_node_on_postgres(tmp_path, postgres_url):
    journal = f"{postgres_url}{'&' if '?' in postgres_url else '?'}schema={new_schema()}"
    with TemporaryDirectory() as folder:
        worker = partial(service, tmp_path, "django", {"JOURNAL": journal, "TMPDIR": folder})
        with worker() as (first, _), worker() as (_, client):
            assert client.post("/visit/a").json()["visits"] == 1
            first.process.kill()
            assert [client.post(f"/visit/{name}").json()["visits"] for name in "ab"] == [1, 2]


def test_feeds_have_a_limit_and_end_when_a_worker_stops_without_a_signal(tmp_path):
    environment = {"FEEDS_MAX": "1", "GUNICORN_CMD_ARGS": "--max-requests 2"}
    with service(tmp_path, "fastapi", environment, preload=True) as (server, client), ExitStack() as stack:
        headers = {"Accept": "text/event-stream"}
        paths = ("/orders", f"{API}/feed?prefix=orders")
        responses = [stack.enter_context(client.stream("GET", path, headers=headers)) for path in paths]
        assert "1 feeds are open" in client.get(f"{API}/feed").json()["error"]
        client.get("/")  # the limit counts answers that are complete
        assert [list(contents(each)) for each in responses] == [[], []]
        server.wait_until(lambda: len(server.workers) == 2)
        assert client.get(f"{API}/health").status_code == 200


def test_a_child_of_the_killed_worker_does_not_hold_up_the_takeover(tmp_path):
    with service(tmp_path, "fastapi", preload=True) as (server, client):
        assert client.post("/visit/a").json()["visits"] == 1
        client.post("/fork").raise_for_status()
        kill_worker_of_node(server)
        assert client.post("/visit/b").json()["visits"] == 2
        assert client.get(f"{API}/health").status_code == 200
