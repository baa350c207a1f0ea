"""The manual's recipes with times or progress keep their promises, and the stories find the mistakes that tempt."""

from collections import Counter

import pytest

from tests.helpers.manual import module_of, program_with, replaced
from tests.helpers.scale import scaled
from tests.simulation.recipes.expiring_stories import cache_story, limiter_story, session_story
from tests.simulation.recipes.progress_stories import export_story, read_model_story
from tests.simulation.recipes.world import tell

QUICK_SEEDS = 2
SOAK_SEEDS = 200

KEYS_PAGE = "docs/replicas/expiring-keys.md"
CACHE, SESSION, LIMITER = (program_with(f"def {name}(", KEYS_PAGE) for name in ("price_of", "log_out", "is_allowed"))
FOLLOW_ONCE = program_with("def follow(", "docs/reference/details/restores.md")
READ_MODEL = replaced(FOLLOW_ONCE, "break  # a real reader goes on", "")
EXPORT = program_with("def export(", "docs/events/sources-flows-and-sinks.md")

FAULTS = {"cut", "all apart", "stop", "crash", "CancelledError"}
RECIPES = {  # the story, the program, and what must happen in some stories
    "cache": (cache_story, CACHE, {*FAULTS, "an old price"}),
    "session": (session_story, SESSION, {*FAULTS, "admitted", "refused after a logout", "QuorumTimeoutError"}),
    "limiter": (limiter_story, LIMITER, {*FAULTS, "allowed", "limited"}),
    "read model": (read_model_story, READ_MODEL, {"TimeoutError", "RuntimeError"}),
    "export": (export_story, EXPORT, {"TimeoutError", "restore"}),
}


@pytest.mark.parametrize("seed", range(QUICK_SEEDS))
@pytest.mark.parametrize("name", RECIPES)
def test_a_recipe_keeps_its_promises(name, seed):
    plot, program, _ = RECIPES[name]
    assert tell(plot, module_of(program), seed).broken == set()


@pytest.mark.soak
@pytest.mark.parametrize("name", RECIPES)
def test_a_recipe_keeps_its_promises_in_many_more_stories(name):
    (plot, program, expected), happened = RECIPES[name], Counter()
    for seed in range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)):
        story = tell(plot, module_of(program), seed)
        assert story.broken == set(), f"seed {seed}"
        happened += story.happened
    assert expected <= set(happened)


DELETING_CACHE = """
async def price_of(keys, product):
    cached = (await keys.get(f"price/{product}", LWWRegister)).value
    if cached is not None:
        return cached
    cents = database[product]
    await keys.delete(f"price/{product}")
    await keys.update(f"price/{product}", LWWRegister, lambda price: price.assign(cents))
    return cents

async def invalidate(keys, product):
    await keys.delete(f"price/{product}")
"""

LOCAL_READ = """
async def roles_of(keys, session):
    if await keys.find(session) is not None:
        await keys.update(session, ORSet, lambda roles: None, expires_after=IDLE, replicas="majority")
    return set((await keys.get(session, ORSet)).value)
"""

DELETING_LOGOUT = """
async def log_out(keys, session):
    await keys.delete(session)
    await keys.expire(session, 0)
"""

MISTAKES = {  # the story, the wrong program, and the promise that it breaks
    "a cache that invalidates with delete, and sets no time": (
        cache_story,
        CACHE + DELETING_CACHE,
        "an old price is served for at most the time to live",
    ),
    "a logout with delete": (
        session_story,
        SESSION + DELETING_LOGOUT,
        "once a logout has returned, no replica admits the session",
    ),
    "a session that is read locally": (
        session_story,
        SESSION + LOCAL_READ + DELETING_LOGOUT,
        "once a login has returned, every replica admits it",
    ),
    "a limiter with one key for each user": (
        limiter_story,
        replaced(LIMITER, "/{int(now // 60)}", ""),
        "a user below the limit is allowed",
    ),
    "a read model that does not compare its bookmark": (
        read_model_story,
        replaced(READ_MODEL, "WHERE bookmark = ?", "WHERE ? IS NOT NULL"),
        "the read model has each event once, in order",
    ),
    "an export with positions as keys": (
        export_story,
        replaced(EXPORT, "record.unique_id", "record.position"),
        "no payment gets the key of another",
    ),
    "an export that saves positions out of order": (
        export_story,
        replaced(EXPORT, "map_async(send", "map_async_unordered(send"),
        "the warehouse gets every payment",
    ),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", MISTAKES)
def test_the_stories_find_a_mistake(name):
    plot, program, promise = MISTAKES[name]
    assert any(promise in tell(plot, module_of(program), seed).broken for seed in range(60))
