"""`examples/task_board`: a tree on three replicas that go offline."""

import anyio
import pytest

from examples.task_board import main


@pytest.mark.slow
def test_a_card_that_two_people_move_is_in_one_column_and_has_the_edit_of_a_third(tmp_path, capsys):
    anyio.run(main, tmp_path)
    assert capsys.readouterr().out.splitlines() == [
        "Ana sets up the board:",
        "  ana   todo: Paint the fence, Buy brushes | doing: - | done: -",
        "  ben   todo: Paint the fence, Buy brushes | doing: - | done: -",
        "  cleo  todo: Paint the fence, Buy brushes | doing: - | done: -",
        "Offline, Ana and then Ben move the first card, and Cleo edits it:",
        "  ana   todo: Buy brushes | doing: Paint the fence | done: -",
        "  ben   todo: Buy brushes | doing: - | done: Paint the fence",
        "  cleo  todo: Paint the fence blue, Buy brushes | doing: - | done: -",
        "Connected again:",
        "  ana   todo: Buy brushes | doing: - | done: Paint the fence blue",
        "  ben   todo: Buy brushes | doing: - | done: Paint the fence blue",
        "  cleo  todo: Buy brushes | doing: - | done: Paint the fence blue",
    ]
