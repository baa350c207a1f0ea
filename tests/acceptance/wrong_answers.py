"""Natural wrong answers to the exercises of the notebooks, each as a change of the solution."""

from typing import NamedTuple


class Mistake(NamedTuple):
    """A text of the solution, what a student writes in its place, and words that the check must then print."""

    right: str
    wrong: str
    hint: str


NEW_MESSAGE = 'my_story.send("cleo", "ana")  # the new message'
REMOVAL = 'removal = my_diagram.change("ana", "remove milk", "remove", "milk")'

MISTAKES: dict[str, list[list[Mistake]]] = {  # for each lesson, one list for each exercise
    "three_replicas": [
        [
            Mistake("prediction = set()", 'prediction = {"milk"}', "end with another list"),
            Mistake("Diagram(RWSet)", "Diagram(ORSet)", "not of the type RWSet"),
            Mistake('my_diagram.deliver(addition, "cleo", "ana")', "", "deliver all three changes"),
            Mistake(
                'my_diagram.deliver(removal, "ben", "cleo")',
                'my_diagram.deliver(removal, "ben", "cleo")\n' + REMOVAL,
                "Ana must add and remove milk",
            ),
        ],
        [
            Mistake("gets_majority = True", "gets_majority = False", "with replicas='majority'"),
            Mistake("gets_all_three = True", "gets_all_three = False", "with replicas=3"),
            Mistake('"ben"', '"cleo"', "a link to both"),
        ],
    ],
    "causality": [
        [
            Mistake("(2, 1, 2)", "(1, 1, 2)", "count the change itself"),
            Mistake(NEW_MESSAGE, 'my_story.send("ana", "cleo")', 'has not seen "price 12"'),
            Mistake(NEW_MESSAGE, "", "one more `send`"),
        ],
        [
            Mistake("stored_events = 5", "stored_events = 1", "`stored_events` is wrong"),
            Mistake("latest_events = 1", "latest_events = 4", "`latest_events` is wrong"),
            Mistake("await latest.resolve", "latest.resolve", "has written no event"),
            Mistake("tea, price 12", "something else", 'has written "something else"'),
            Mistake("    records = ", '    return await ana.persist(Changed("tea, price 12"))  # ', "still concurrent"),
        ],
    ],
    "write_a_crdt": [
        [
            Mistake("max(self.score, score)", "score", "rule: `_effect`"),
            Mistake("max(self.score, other.score)", "other.score", "rule: `_join`"),
            Mistake("max(", "min(", "after the writes [3] they show 0"),
        ],
        [
            Mistake('"ana": 6, "ben": 6', '"ana": 4, "ben": 4', "during the partition"),
            Mistake("after_healing = 9", "after_healing = 6", "after healing"),
        ],
        [
            Mistake("max((", "min((", "differ in this story"),
            Mistake(", default=0", "", "for the scores [], your specification raises ValueError"),
            Mistake("default=0", "default=None", "gives None without any call"),
            Mistake("return max(", "return lambda value: True or max(", "always shows 0"),
        ],
    ],
    "bank": [
        [
            Mistake("command.amount > LIMIT", "False", "sending 250.00 of 1000.00 must raise"),
            Mistake("> LIMIT", ">= LIMIT", "Decimal('200.00')) must give Sent"),
            Mistake("isinstance(command, SendMoney)", 'hasattr(command, "amount")', "must give Received"),
            Mistake("command, SendMoney)", "command, SendMoney | TakeBack)", "must give Returned"),
            Mistake("isinstance(command, SendMoney)", "not isinstance(command, Receive | TakeBack)", "AttributeError"),
            Mistake("return decide(", "decide(", "but gives None"),
        ],
        [
            Mistake("record.data.sender", "record.stream_id", "counts {'x': 2, 'y': 1}"),
            Mistake("on(Refused)", "on(Sent)", "counts {'ada': 2, 'grace': 2}"),
            Mistake("return projection", "", "must return the projection"),
        ],
    ],
}
