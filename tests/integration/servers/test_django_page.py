"""The settings on the page about Django let concurrent requests read, write and add events."""

import subprocess
import sys

import pytest

from tests.helpers.asgi_server import ROOT

pytestmark = pytest.mark.slow

REQUESTS = """
from concurrent.futures import ThreadPoolExecutor

def request(number):
    try:
        with transaction.atomic():
            Sale.objects.count()  # a transaction that reads first cannot wait for the lock later
            Sale.objects.create(event_id=number, product="jam")
            outbox.add(connection, f"order-{number}", OrderPlaced("jam"))
    finally:
        connection.close()

with SyncJournal.open("journal.db") as journal, journal.running(relay), ThreadPoolExecutor(16) as threads:
    list(threads.map(request, range(150)))
    journal.attach(relay).call(Relay.catch_up)
    print(len(list(journal.records(event_type=OrderPlaced))))
"""


def test_concurrent_requests_succeed_beside_the_relay(tmp_path):
    page = (ROOT / "docs/programs/django.md").read_text(encoding="utf-8")
    program = page.partition("```python\n")[2].partition("```")[0] + REQUESTS
    done = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, timeout=120)
    assert (done.stdout, done.stderr) == ("tea\n151\n", "")
