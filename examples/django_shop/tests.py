"""The tests of the shop. Each has an empty journal in memory."""

# ruff: noqa: PT009 - Django's runner does not explain a plain assert

from django.conf import settings
from django.db import connection
from django.test import TransactionTestCase

from calliope.domain import Relay
from examples.django_shop.events import OrderPlaced, journal
from examples.django_shop.management.commands.worker import relay, sales
from examples.django_shop.views import STOCK


class Orders(TransactionTestCase):  # a relay sees only committed rows
    def setUp(self) -> None:
        self.assertEqual(settings.JOURNAL, "memory://")  # before anything opens the real one
        self.enterContext(journal)  # opens an empty journal, and closes it after the test
        with connection.cursor() as cursor:  # Django empties only the tables of models
            cursor.execute("DELETE FROM calliope_outbox")
            cursor.execute("UPDATE calliope_outbox_state SET journal_id = NULL")

    def test_an_order_is_counted(self) -> None:
        self.client.post("/orders", {"product": "tea"})
        journal.attach(relay).call(Relay.catch_up)
        journal.projection(sales).catch_up()
        self.assertEqual(self.client.get("/sales").json(), {"tea": 1})

    def test_an_order_that_is_refused_leaves_no_event(self) -> None:
        answers = [self.client.post("/orders", {"product": "jam"}) for _ in range(STOCK + 1)]
        self.assertEqual(answers[-1].status_code, 409)
        journal.attach(relay).call(Relay.catch_up)
        self.assertEqual([each.data for each in journal.records(event_type=OrderPlaced)], [OrderPlaced("jam")] * STOCK)
