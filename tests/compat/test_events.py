"""Keyspace events beside redis-server: commands are drawn as for the differential tests, and after each of them a listener must
have heard the same on both. On several shards the events of one command may come in another order."""
import pytest

import families
import generators
from moonlib.resp import Disconnected, encode, parse
from moonlib.setups import usually

LENGTH = 400
MARK = b"is that all?"
CLASSES = "KEAmn"
# Looks without an event; and what makes consumers since 7.2 also if there is nothing for them.
APART = {"PFDEBUG", "XCLAIM", "XAUTOCLAIM"}


class Ear:
    """One client that sends commands, one that hears of all events."""

    def __init__(self, server):
        self.speaker, self.listener = server.client(), server.client(resp=3)
        self.speaker.call("FLUSHALL")
        self.speaker.call("CONFIG", "SET", "notify-keyspace-events", CLASSES)
        self.listener.call_raw("PSUBSCRIBE", "__key*")

    def run(self, command):
        """Its reply, and what was told until it had run everywhere."""
        return self.speaker.call_raw(*command), self.heard()

    def heard(self):
        self.speaker.call("DBSIZE")
        self.listener.send(encode(["PING", MARK]))
        told = []
        while (node := parse(self.listener.read_raw())).held != MARK:
            told.append((node.held[2].held, node.held[3].held))
        return told

    def close(self):
        self.speaker.call("CONFIG", "SET", "notify-keyspace-events", "")
        self.speaker.close()
        self.listener.close()


def hear_both(ears, command, index):
    try:
        return [ear.run(command) for ear in ears]
    except (Disconnected, ValueError) as error:
        pytest.fail(f"command {index} {command}: {error}", pytrace=False)


@pytest.mark.parametrize("shards", usually(1, 4, of=(1, 2, 4)))
@pytest.mark.parametrize("family", list(generators.FAMILIES))
def test_same_events(family, shards, oracle, moons):
    moon = moons.get(shards)
    by_chance = APART | set(families.mapping("ALONE")) | set(families.mapping("COMING")) | set(families.mapping("NOT_IN_REFERENCE"))
    names = [name for name in generators.FAMILIES[family] if name not in by_chance and not generators.is_blocking(name)]
    if not names:
        pytest.skip("nothing of it is told, or all by chance")
    ears = [Ear(oracle), Ear(moon)]
    try:
        for index, command in enumerate(generators.draw_sequence(f"events {family}", LENGTH, [*names, "SET", "EXPIRE"])):
            (theirs, told_there), (ours, told_here) = hear_both(ears, command, index)
            if ours != theirs or len(told_here) < len(told_there):
                # A shard answers before it sends its events, and the listener's shard takes those in when its next pass begins.
                told_here += ears[1].heard() + ears[1].heard()
            if ours != theirs:
                continue  # replies have tests of their own, which know where they differ
            if shards > 1:
                told_there.sort()
                told_here.sort()
            assert told_here == told_there, f"command {index} {command}: {ours!r}"
    finally:
        for ear in ears:
            ear.close()
