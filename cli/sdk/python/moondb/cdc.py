"""client.cdc"""

import base64
import json
from dataclasses import dataclass
from typing import Any

from ._operation import Namespace, Runner, Steps, block_steps, operation
from ._search import as_dataclass, decode, option


@dataclass(frozen=True)
class ChangeEvent:
    """`op` is r (snapshot), c, u or d. `command` with `args` repeats the change. `envelope` is the whole JSON event."""

    op: str
    time_ms: int
    db: int
    key: str | bytes | None
    command: str
    args: list[str | bytes]
    envelope: dict[str, Any]


@dataclass(frozen=True)
class ChangeBatch:
    """The next read starts at `cursor`, also if there are no events."""

    cursor: str
    events: list[ChangeEvent]


@dataclass(frozen=True)
class SlotInfo:
    """`state` is snapshot, active or broken."""

    name: str
    state: str
    lag_bytes: int
    cursor: str


def _word(value: Any) -> Any:
    return base64.b64decode(value["_b64"]) if isinstance(value, dict) else value


def _event(text: bytes) -> ChangeEvent:
    event = json.loads(text)
    after = event["after"]
    args = [_word(arg) for arg in after["args"]]
    return ChangeEvent(event["op"], event["ts_ms"], event["source"]["db"], _word(after["key"]), after["command"], args, event)


class CdcCommands(Namespace[Runner]):
    @operation
    def read(
        self,
        cursor: str = "0",
        *,
        limit: int | None = None,
        block_ms: int | None = None,
        prefix: str | None = None,
        db: int | None = None,
        shard: int | None = None,
    ) -> Steps[ChangeBatch]:
        """Changes after `cursor`: that of a batch, "0" (all data), "$" (now) or "@slot". `block_ms` 0 waits for ever."""
        options = [*option("LIMIT", limit), *option("MATCH", prefix), *option("DB", db)]
        for block in block_steps(block_ms):
            cursor, *events = yield ["CDC.READ", "*" if shard is None else shard, cursor, *options, *block]
            if events:
                break
        return ChangeBatch(decode(cursor), [_event(event) for event in events])

    @operation
    def create_slot(self, name: str, cursor: str = "0") -> Steps[None]:
        """Stores a cursor on the server, which keeps the log after it."""
        yield ["CDC.SLOT", "CREATE", name, cursor]

    @operation
    def advance_slot(self, name: str, cursor: str) -> Steps[None]:
        """Call it with the cursor of a batch once you have handled its events."""
        yield ["CDC.SLOT", "ADVANCE", name, cursor]

    @operation
    def drop_slot(self, name: str) -> Steps[None]:
        yield ["CDC.SLOT", "DROP", name]

    @operation
    def list_slots(self) -> Steps[list[SlotInfo]]:
        return [as_dataclass(SlotInfo, slot) for slot in (yield ["CDC.SLOT", "LIST"])]
