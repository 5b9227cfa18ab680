"""client.temporal. Times are Unix milliseconds on the server's clock."""

from dataclasses import dataclass
from typing import Any, Literal

from ._operation import Namespace, Runner, Steps, operation, several_commands
from ._search import as_dataclass, as_map, decode, option


@dataclass(frozen=True)
class RetentionRule:
    """A rule for keeping history. `horizon_ms` is the earliest time that can be read. `index` is the search index that owns the rule."""

    prefix: str
    retain_ms: int
    horizon_ms: int
    index: str | None


@dataclass(frozen=True)
class KeyChange:
    """One entry of a key's history. `args` are the command's arguments without the key."""

    time_ms: int
    command: str
    args: list[Any]


class TemporalCommands[R: Runner](Namespace[R]):
    @operation
    def retain(self, prefix: str, retain_ms: int) -> Steps[None]:
        """Keeps the history of the keys that begin with `prefix`, from now on. 0 removes the rule and its history."""
        yield ["TEMPORAL.RETAIN", prefix, retain_ms]

    @operation
    def rules(self) -> Steps[list[RetentionRule]]:
        return [as_dataclass(RetentionRule, rule) for rule in (yield ["TEMPORAL.RULES"])]

    @operation
    def snapshot_at(self) -> Steps[int]:
        """Returns a time for `as_of` that includes all earlier writes and no later ones."""
        return int((yield ["TEMPORAL.SNAPSHOT_AT"]))

    @operation
    def get(self, key: str, as_of: int) -> Steps[Any]:
        """The value at that time, or None. A collection has the shape of the protocol's reply; see also hgetall()."""
        return decode((yield ["TEMPORAL.GET", key, "AS_OF", as_of]))

    @operation
    def hgetall(self, key: str, as_of: int) -> Steps[dict[str, Any]]:
        """The fields of a hash at that time."""
        reply = yield ["TEMPORAL.GET", key, "AS_OF", as_of]
        if isinstance(reply, bytes):
            raise TypeError(f"{key!r} was not a hash at that time: use get()")
        return as_map(reply or [])

    @operation
    def history(
        self, key: str, *, start: int | None = None, end: int | None = None, count: int | None = None, reverse: bool = False
    ) -> Steps[list[KeyChange]]:
        """The changes of a key, oldest first."""
        options = [*option("FROM", start), *option("TO", end), *option("COUNT", count), *(["REV"] if reverse else [])]
        return [KeyChange(time, command, args) for time, command, *args in decode((yield ["TEMPORAL.HISTORY", key, *options]))]

    @operation
    def restore(self, key: str, as_of: int) -> Steps[bool]:
        """Restores the key's value as of that time, without expiry. If the key was absent then, changes nothing and returns False."""
        yield several_commands
        payload = yield ["TEMPORAL.GET", key, "AS_OF", as_of, "DUMP"]
        if payload is not None:
            yield ["RESTORE", key, 0, payload, "REPLACE"]
        return payload is not None

    @operation
    def invalidate(self, kind: Literal["node", "edge"], entity_id: int, graph: str, *, at: int | None = None) -> Steps[None]:
        """Ends the valid time of a node or edge, by default now."""
        yield ["TEMPORAL.INVALIDATE", entity_id, kind, graph, *option("AT", at)]
