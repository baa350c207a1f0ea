"""The refusal of trio by the parts whose libraries support only asyncio: aiohttp and SQLAlchemy."""

from calliope.runtime.which_loop import in_trio


def check_asyncio(what: str) -> None:
    """Raise a `RuntimeError` that names `what` if the caller runs on trio."""
    if in_trio():
        raise RuntimeError(f"{what} needs asyncio, but this program runs on trio")
