"""Compares keyspace events with redis-server's. Commands are generated as for the differential tests, and after each one a listener must
have received the same events from both. On several shards the events of one command may come in another order."""
import functools

import pytest

import families
import generators
from moonlib.resp import Disconnected, encode, parse
from moonlib.setups import usually

LENGTH, BATCH = 400, 50
MARK = b"is that all?"
CLASSES = "KEAmn"
# These are left out. PFDEBUG changes a value without an event, and since Redis 7.2 the claim commands create a consumer even if they claim
# nothing.
APART = {"PFDEBUG", "XCLAIM", "XAUTOCLAIM"}


class Ear:
    """A pair of clients: one sends commands, and the other subscribes to all keyspace events."""

    def __init__(self, server):
        self.speaker, self.listener = server.client(), server.client(resp=3)
        self.speaker.call("FLUSHALL")
        self.speaker.call("CONFIG", "SET", "notify-keyspace-events", CLASSES)
        self.listener.call_raw("PSUBSCRIBE", "__key*")

    def __enter__(self):
        return self

    def run_all(self, commands):
        """Returns (reply, events) for each command, on a server with one thread. A message after each command separates their events."""
        for at in range(0, len(commands), BATCH):
            some = commands[at:at + BATCH]
            replies = self.speaker.pipeline_raw([words for command in some for words in (command, ("PUBLISH", "__key", MARK))])
            for reply in replies[::2]:
                yield reply, list(iter(lambda: event_of(parse(self.listener.read_raw())), (b"__key", MARK)))

    def run(self, command, expected):
        """Returns (reply, events) for one command on a server with several shards. A shard replies before it sends its events, and the
        listener's shard receives them in its next iteration, so late events take more round trips."""
        reply, _ = self.speaker.pipeline_raw([command, ["DBSIZE"]])
        told = self.heard()
        if reply != expected[0] or len(told) < len(expected[1]):
            told += self.rest()
        return reply, told

    def rest(self):
        told = []
        for _ in range(3):
            self.speaker.call("DBSIZE")
            told += self.heard()
        return told

    def heard(self):
        self.listener.send(encode(["PING", MARK]))
        told = []
        while (node := parse(self.listener.read_raw())).held != MARK:
            told.append(event_of(node))
        return told

    def __exit__(self, *_):
        self.speaker.call("CONFIG", "SET", "notify-keyspace-events", "")
        self.speaker.close()
        self.listener.close()


def event_of(node):
    return node.held[2].held, node.held[3].held


@functools.cache
def drawn_and_told(oracle, family, names):
    """Returns random commands with the reference's replies and events. They are the same for every number of shards."""
    commands = generators.draw_sequence(f"events {family}", LENGTH, [*names, "SET", "EXPIRE"])
    with Ear(oracle) as ear:
        return commands, list(ear.run_all(commands))


@pytest.mark.parametrize("shards", usually(1, 4, of=(1, 2, 4)))
@pytest.mark.parametrize("family", list(generators.FAMILIES))
def test_same_events(family, shards, oracle, moons):
    moon = moons.get(shards)
    by_chance = APART | set(families.mapping("ALONE")) | set(families.mapping("COMING")) | set(families.mapping("NOT_IN_REFERENCE"))
    names = [name for name in generators.FAMILIES[family] if name not in by_chance and not generators.is_blocking(name)]
    if not names:
        pytest.skip("nothing of it is told, or all by chance")
    commands, expected = drawn_and_told(oracle, family, tuple(names))
    with Ear(moon) as ear:
        found = ear.run_all(commands) if shards == 1 else map(ear.run, commands, expected)
        for index, (command, (theirs, told_there)) in enumerate(zip(commands, expected)):
            try:
                ours, told_here = next(found)
            except (Disconnected, ValueError) as error:
                pytest.fail(f"command {index} {command}: {error}", pytrace=False)
            if ours != theirs:
                continue  # Replies have their own tests, which know where they differ.
            if shards > 1:
                told_there, told_here = sorted(told_there), sorted(told_here)
            assert told_here == told_there, f"command {index} {command}: {ours!r}"
        assert not ear.rest()
