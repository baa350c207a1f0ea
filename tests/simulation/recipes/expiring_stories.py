"""Stories for the recipes of "Let keys expire". Each check quotes a promise of that page."""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass
from math import inf
from types import ModuleType

from replication import QuorumTimeoutError, UnconfirmedExpiryError
from tests.simulation.recipes.world import NAMES, SETTLING_SECONDS, Story, World

STEPS = 60

LIFE_SECONDS = 40
"""Replaces the times to live of the cache and the session, so that keys often expire."""

AT_ONCE_SECONDS = 0.1

CALL_SECONDS_MAX = 11
"""A request of the session makes two calls, and each can take its timeout."""


async def call_locally(story: Story, world: World, name: str, function, *arguments):
    """Make a call that must need no other replica."""
    began = time.monotonic()
    result = await world.call(name, function, *arguments)
    story.check(not isinstance(result, Exception), "no call fails")
    story.check(time.monotonic() < began + AT_ONCE_SECONDS, "no call waits for another replica")
    return result


async def cache_story(story: Story, shop: ModuleType) -> None:
    shop.SECONDS, shop.database = LIFE_SECONDS, {"tea": 0, "jam": 0}
    changed_at: dict[tuple[str, int], float] = {}  # by product and old price
    invalidated_on: dict[tuple[str, int], str] = {}

    async def change(name: str, product: str) -> None:
        old = product, shop.database[product]
        shop.database[product] += 1
        changed_at[old] = time.monotonic()
        if await call_locally(story, world, name, shop.invalidate, product) is None:
            invalidated_on[old] = name

    async def read(name: str, product: str) -> None:
        price = await call_locally(story, world, name, shop.price_of, product)
        if isinstance(price, BaseException) or price == shop.database[product]:
            return
        story.happened["an old price"] += 1
        now, old = time.monotonic(), (product, price)
        age_max = LIFE_SECONDS + world.skew_seconds + AT_ONCE_SECONDS
        story.check(now < changed_at[old] + age_max, "an old price is served for at most the time to live")
        if (origin := invalidated_on.get(old)) and not world.skew_seconds:
            is_linked = world.is_connected(name, now) and world.is_connected(origin, now)
            has_arrived = name == origin or (is_linked and now > changed_at[old] + 1)
            story.check(not has_arrived, "an invalidation replaces all earlier entries")

    async with World(story) as world:
        for _ in range(STEPS):
            await world.pause()
            act = change if story.random.random() < 0.3 else read
            await act(story.random.choice(world.running), story.random.choice(list(shop.database)))
        await world.check_that_all_keys_go("price/", 2 * LIFE_SECONDS)
        for name in NAMES:
            for product in shop.database:
                await read(name, product)


@dataclass
class Session:
    """What the story knows of a session whose login has returned.

    Attributes:
        lasts_until: until when it is valid at least, unless a logout has begun.
        renewed_at: the latest time at which a call can have renewed it.
        logout_timed_out_at: when a logout raised `QuorumTimeoutError`.
    """

    key: str
    lasts_until: float
    renewed_at: float
    has_logout_begun: bool = False
    has_logout_returned: bool = False
    logout_timed_out_at: float = inf


async def session_story(story: Story, web: ModuleType) -> None:
    web.IDLE = LIFE_SECONDS
    sessions: list[Session] = []

    async def call(name: str, function, *arguments):
        began = time.monotonic()
        result = await world.call(name, function, *arguments)
        if isinstance(result, QuorumTimeoutError | UnconfirmedExpiryError):
            story.check(not world.is_connected(name, began), "calls succeed while a majority answers")
        elif isinstance(result, Exception):
            story.broken.add(f"no call raises {result!r}")
        return result

    async def log_in(name: str) -> None:
        key, began = f"session/{story.random.getrandbits(64)}", time.monotonic()
        if await call(name, web.log_in, key, "admin") is None:
            sessions.append(Session(key, began + LIFE_SECONDS - world.skew_seconds, time.monotonic()))

    async def log_out(name: str, session: Session) -> None:
        session.has_logout_begun = True
        result = await call(name, web.log_out, session.key)
        session.has_logout_returned |= result is None
        if isinstance(result, QuorumTimeoutError):
            session.logout_timed_out_at = min(session.logout_timed_out_at, time.monotonic())

    async def request(name: str, session: Session) -> None:
        began, was_logged_out, was_renewed_at = time.monotonic(), session.has_logout_returned, session.renewed_at
        has_healed = all(world.is_connected(each, began) for each in NAMES)
        has_late_logout_arrived = has_healed and began > session.logout_timed_out_at + SETTLING_SECONDS
        session.renewed_at = max(session.renewed_at, began + CALL_SECONDS_MAX)
        roles = await call(name, web.roles_of, session.key)
        is_in_time = time.monotonic() < session.lasts_until
        if roles == {"admin"}:
            story.happened["admitted"] += 1
            story.check(not was_logged_out, "once a logout has returned, no replica admits the session")
            story.check(not has_late_logout_arrived, "a logout that has timed out takes effect later")
            story.check(began < was_renewed_at + LIFE_SECONDS + world.skew_seconds, "an idle session ends")
            if is_in_time:
                session.lasts_until = max(session.lasts_until, began + LIFE_SECONDS - world.skew_seconds)
        elif not isinstance(roles, BaseException):
            story.happened["refused after a logout"] += was_logged_out
            story.check(not roles, "a request gets the roles of its login, or none")
            story.check(
                session.has_logout_begun or not is_in_time, "once a login has returned, every replica admits it"
            )

    async with World(story) as world:
        async with asyncio.TaskGroup() as calls:
            for _ in range(STEPS):
                await world.pause()
                name, kind = story.random.choice(world.running), story.random.random()
                if kind < 0.17 or not sessions:
                    calls.create_task(log_in(name))
                else:
                    session = story.random.choice(sessions[-2:] if story.random.random() < 0.9 else sessions)
                    calls.create_task((log_out if kind < 0.29 else request)(name, session))
            await world.heal()
        await story.sleep(SETTLING_SECONDS + 1)
        for session in sessions:
            await request(story.random.choice(NAMES), session)
        await world.check_that_all_keys_go("session/", LIFE_SECONDS)


async def limiter_story(story: Story, web: ModuleType) -> None:
    begun = Counter[int]()  # by minute
    allowed = Counter[tuple[str, int]]()  # by node and minute
    allowed_at: dict[int, list[tuple[str, float]]] = {}

    async def is_allowed(keys) -> tuple[int, bool]:
        now = time.time()  # on the clock of the node
        begun[int(now // 60)] += 1
        return int(now // 60), await web.is_allowed(keys, "ann", now)

    async def request(name: str) -> None:
        result = await call_locally(story, world, name, is_allowed)
        if isinstance(result, BaseException):
            return
        (minute, answer), now = result, time.monotonic()
        story.happened["allowed" if answer else "limited"] += 1
        if not answer:
            story.check(begun[minute] > web.PER_MINUTE, "a user below the limit is allowed")
            return
        allowed[name, minute] += 1
        story.check(allowed[name, minute] <= web.PER_MINUTE, "a replica allows at most the limit")
        earlier = allowed_at.setdefault(minute, [])
        heard = [each for each, at in earlier if at < now - 1 and world.is_connected(each, now)]
        story.check(
            len(heard) < web.PER_MINUTE or not world.is_connected(name, now), "connected replicas share a limit"
        )
        earlier.append((name, now))

    async with World(story) as world:
        for _ in range(STEPS):
            await world.pause()
            await asyncio.gather(*map(request, story.random.choices(world.running, k=story.random.choice([1, 1, 2]))))
        await world.check_that_all_keys_go("requests/", 120)
