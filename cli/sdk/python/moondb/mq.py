"""client.mq: message queues with leases and dead letters."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._operation import Namespace, Runner, Steps, block_steps, operation, several_commands
from ._search import as_dataclass, as_map, counted, decode, option

Fields = Mapping[str, str | bytes | float]


@dataclass(frozen=True)
class Message:
    """A queued message. `id` is the same in all its deliveries, and `receipt` identifies this delivery. Only pop() sets `receipt` and
    `deliveries`."""

    id: str
    fields: dict[str, Any]
    receipt: str | None = None
    deliveries: int | None = None


@dataclass(frozen=True)
class QueueInfo:
    length: int
    ready: int
    delayed: int
    in_flight: int
    exhausted: int
    dead_letters: int
    oldest_age_ms: int
    max_delivery: int
    max_length: int
    lease_ms: int
    dedup_window_ms: int
    debounce_ms: int
    trigger: str


def _messages(reply: Any) -> list[Message]:
    return [Message(message_id, as_map(fields), *delivery) for message_id, fields, *delivery in decode(reply)]


def _body(fields: Fields, delay_ms: int, dedup: str) -> list[Any]:
    if not fields:
        raise ValueError("a message needs at least one field")
    # Always send both options, so that message fields named "delay" or "dedup" are not mistaken for them.
    return [*(word for pair in fields.items() for word in pair), "DELAY", delay_ms, "DEDUP", dedup]


def _settle(verb: str, queue: str, messages: Sequence[Message | str], *options: Any) -> Steps[int]:
    receipts = [(message.receipt or message.id) if isinstance(message, Message) else message for message in messages]
    return int((yield ["MQ", verb, queue, *receipts, *options])) if receipts else 0


class QueueCommands[R: Runner](Namespace[R]):
    @operation
    def create(
        self,
        queue: str,
        *,
        max_delivery: int | None = None,
        lease_ms: int | None = None,
        max_length: int | None = None,
        dedup_window_ms: int | None = None,
    ) -> Steps[None]:
        """Creates a queue, or changes the given settings of one."""
        limits = [*option("MAXDELIVERY", max_delivery), *option("MAXLEN", max_length)]
        yield ["MQ", "CREATE", queue, *limits, *option("LEASE", lease_ms), *option("DEDUPWINDOW", dedup_window_ms)]

    @operation
    def drop(self, queue: str, *, force: bool = False) -> Steps[None]:
        """Deletes an empty queue. `force` deletes messages and dead letters too."""
        yield ["MQ", "DROP", queue, *(["FORCE"] if force else [])]

    @operation
    def push(self, queue: str, fields: Fields, *, delay_ms: int = 0, dedup: str = "") -> Steps[str]:
        """Returns the message's id. If `dedup` was seen before, adds nothing and returns the id of the first message."""
        return str(decode((yield ["MQ", "PUSH", queue, *_body(fields, delay_ms, dedup)])))

    @operation
    def publish(self, queue: str, fields: Fields, *, delay_ms: int = 0, dedup: str = "") -> Steps[None]:
        """In a transaction: pushes at the commit, without conflicting with other producers or consumers."""
        yield ["MQ", "PUBLISH", queue, *_body(fields, delay_ms, dedup)]

    @operation
    def pop(self, queue: str, count: int = 1, *, block_ms: int | None = None, lease_ms: int | None = None) -> Steps[list[Message]]:
        """Leases up to `count` messages. Waits up to `block_ms` for the first; 0 waits for ever."""
        if block_ms is not None:
            yield several_commands
        for block in block_steps(block_ms):
            if reply := (yield ["MQ", "POP", queue, "COUNT", count, *block, *option("LEASE", lease_ms), "WITHRECEIPTS"]):
                return _messages(reply)
        return []

    @operation
    def ack(self, queue: str, *messages: Message | str) -> Steps[int]:
        """Deletes leased messages and returns how many. Fails with LEASEEXPIRED if one was delivered again."""
        return _settle("ACK", queue, messages)

    @operation
    def nack(self, queue: str, *messages: Message | str, delay_ms: int | None = None) -> Steps[int]:
        """Gives leased messages back. The delivery counts towards `max_delivery`."""
        return _settle("NACK", queue, messages, *option("DELAY", delay_ms))

    @operation
    def extend(self, queue: str, *messages: Message | str, lease_ms: int | None = None) -> Steps[int]:
        """Extends the messages' leases, counting from now."""
        return _settle("EXTEND", queue, messages, *option("LEASE", lease_ms))

    @operation
    def peek(self, queue: str, count: int = 1) -> Steps[list[Message]]:
        """What pop() would return, without leasing it."""
        return _messages((yield ["MQ", "PEEK", queue, "COUNT", count]))

    @operation
    def info(self, queue: str) -> Steps[QueueInfo]:
        return as_dataclass(QueueInfo, (yield ["MQ", "INFO", queue]))

    @operation
    def dlq_len(self, queue: str) -> Steps[int]:
        return int((yield ["MQ", "DLQLEN", queue]))

    @operation
    def dlq_read(self, queue: str, count: int = 100) -> Steps[list[Message]]:
        """The oldest dead letters."""
        return _messages((yield ["MQ", "DLQ", "READ", queue, "COUNT", count]))

    @operation
    def dlq_replay(self, queue: str, count: int = 100) -> Steps[int]:
        """Pushes the oldest dead letters as new messages and returns how many."""
        return int((yield ["MQ", "DLQ", "REPLAY", queue, "COUNT", count]))

    @operation
    def trigger(self, queue: str, action: str | Sequence[Any], *, debounce_ms: int | None = None) -> Steps[None]:
        """When messages become ready, a string is published on mq:trigger:<queue>, and a list is run as a command. "" removes it."""
        words = [action] if isinstance(action, str) else counted("CMD", action)
        yield ["MQ", "TRIGGER", queue, *words, *option("DEBOUNCE", debounce_ms)]
