"""client.json

Command names are bytes, so that the reply callbacks which redis-py's client.json() installs do not apply to them.
"""

import json
from collections.abc import Sequence
from typing import Any

from ._operation import Namespace, Runner, Steps, operation
from ._search import names


def _dump(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False, allow_nan=False)


def _load(text: bytes | None) -> Any:
    return None if text is None else json.loads(text)


class JsonCommands[R: Runner](Namespace[R]):
    """Values are what json.loads() gives. A path is a JSONPath, which begins with `$` and may match several values."""

    def __init__(self, runner: R, of_redis_py: Any) -> None:
        super().__init__(runner)
        self._of_redis_py = of_redis_py

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """client.json() still gives redis-py's own JSON commands."""
        return self._of_redis_py(*args, **kwargs)

    @operation
    def set(self, key: str, value: Any, *, path: str = "$", nx: bool = False, xx: bool = False) -> Steps[bool]:
        """`nx` only creates and `xx` only replaces. Returns False if nothing was set."""
        return (yield [b"JSON.SET", key, path, _dump(value), *(["NX"] if nx else []), *(["XX"] if xx else [])]) is not None

    @operation
    def get(self, key: str) -> Steps[Any]:
        """The whole document, or None if there is none."""
        return _load((yield [b"JSON.GET", key]))

    @operation
    def select(self, key: str, path: str) -> Steps[list[Any]]:
        """All values that the path matches."""
        return list(_load((yield [b"JSON.GET", key, _checked(path)])) or [])

    @operation
    def mget(self, keys: Sequence[str]) -> Steps[list[Any]]:
        """The whole document of each key, or None."""
        return [_load(text) for text in (yield [b"JSON.MGET", *names(keys), "."])] if keys else []

    @operation
    def merge(self, key: str, patch: Any, *, path: str = "$") -> Steps[None]:
        """Applies a merge patch (RFC 7396): members are added or replaced, and None removes one."""
        yield [b"JSON.MERGE", key, path, _dump(patch)]

    @operation
    def delete(self, key: str, *, path: str = "$") -> Steps[int]:
        """Returns how many values were deleted."""
        return int((yield [b"JSON.DEL", key, path]))

    @operation
    def append(self, key: str, path: str, *values: Any) -> Steps[list[int | None]]:
        """Appends to each matching array. Returns their new lengths, with None for a match that is not an array."""
        return list((yield [b"JSON.ARRAPPEND", key, _checked(path), *map(_dump, values)]))

    @operation
    def increment(self, key: str, path: str, by: float = 1) -> Steps[list[float | None]]:
        """Adds to each matching number. Returns the new values, with None for a match that is not a number."""
        reply = yield [b"JSON.NUMINCRBY", key, _checked(path), _dump(by)]
        return list(reply if isinstance(reply, list) else _load(reply))


def _checked(path: str) -> str:
    """Requires a path that begins with `$`. The server answers other paths in the legacy form, without the list of matches."""
    if not path.startswith("$"):
        raise ValueError(f"the path {path!r} must begin with $, as in $.name")
    return path
