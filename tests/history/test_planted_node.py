"""Tests the checkers on a real node: one with a planted bug (shard/base/planted.h) must fail, and the same node without it must pass.
crash/test_halves.py covers the WAL bugs that need a crash at the right moment."""
import itertools
import os
import threading
import time

import pytest

import campaign
from campaign import Campaign, Settings, Violation, start_drawn_moon
from moonlib.pair import DEBUG, Pair, has_reply
from moonlib.planted import fixture_plant  # noqa: F401 (fixture)
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.slots import key_on
from moonlib.together import until
from workload import EVERYTHING

# On two idle cores each bug shows within 20,000 operations. On a busy machine it takes 30,000 to 60,000, and they run slower too, so the
# limit is a number of operations and not a time.
OPERATIONS_MAX = int(os.environ.get("MOON_PLANTED_OPERATIONS", "600000"))
# For each mistake, these are the kinds of operations that would show it, and the numbers of shards.
MISTAKES = {
    "lose-part": ({"owned"}, (2, 4)),
    "watch-unchecked": ({"bank", "counter"}, (1, 4)),
}


def laps_of(folder, kinds, shards):
    places = {kind: place if kind in kinds | {"register"} else None for kind, place in EVERYTHING.items()}

    def settings(rng):
        return Settings(rng.choice(shards), rng.choice(["uring", "epoll"]), rng.choice(["always", "everysec"]))

    return Campaign(1, folder / "data", places, start_drawn_moon, settings, (0.3, 0.6), ("kill", "stay"))


@pytest.mark.timeout(900)
@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_planted_mistake_is_found(plant, tmp_path, monkeypatch, mistake):
    plant(mistake)
    monkeypatch.setattr(campaign, "FAILED_FOLDER", str(tmp_path / "failed"))
    laps = laps_of(tmp_path, *MISTAKES[mistake])
    with pytest.raises(Violation, match="not linearizable|cycle") as found:
        laps.run(0, OPERATIONS_MAX)
    print(f"{laps.summary()}\n{found.value}")


def test_without_one_nothing_is_found(plant, tmp_path):
    plant(None)
    laps = laps_of(tmp_path, {"tuple", "versions", "rename", "owned", "bank", "counter"}, (1, 2, 4))
    laps.run(1)  # At least three laps run.
    print(laps.summary())


# ---- The order of one pipeline's writes, which the checkers do not treat as a transaction

def seen_ahead(node, duration):
    """Returns how often a reader saw the second of two pipelined writes, on another shard, without the first."""
    pairs, seen, stop = [(key_on(a, 2, f"{n}a"), key_on(1 - a, 2, f"{n}b")) for a in (0, 1) for n in range(3)], [], time.monotonic() + duration

    def write(pair):
        with node.client() as c:
            for first in itertools.count(0, 20):
                if time.monotonic() > stop:
                    return
                c.pipeline([["SET", key, i] for i in range(first, first + 20) for key in pair])

    def read(pair):
        with node.client() as c:
            while time.monotonic() < stop:
                later, earlier = [int(value or 0) for value in c.pipeline([["GET", key] for key in reversed(pair)])]
                seen.extend([(later, earlier)] if later > earlier else [])

    threads = [threading.Thread(target=work, args=(pair,)) for pair in pairs for work in (write, read)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return seen


def test_writes_of_one_pipeline_are_seen_in_order(plant):
    plant(None)
    with start_moon(shards=2, args=["--shard-lending", "no"]) as node:
        assert not seen_ahead(node, 1)


def overtakes(pair):
    """Returns whether the second write of a pipeline runs while the first one's shard still sleeps. INFO shows that without needing a
    shard."""
    writer, reader = pair.on(1), pair.on(1)
    reader.call("DEL", pair.a, pair.b)
    sleeper = pair.stop(0)
    writer.send(b"".join(encode(["SET", key, 1]) for key in (pair.a, pair.b) * 20))
    seen = False
    while not seen and not has_reply(sleeper, 0.01):
        seen = b"db0:keys=1," in reader.call("INFO", "keyspace") and not has_reply(sleeper, 0.1)
    assert [writer.read_raw() for _ in range(40)] == [b"+OK\r\n"] * 40
    return seen


@pytest.mark.parametrize("mistake", [None, "order-ignored"])
def test_a_write_waits_for_the_shard_of_the_one_before_it(plant, mistake):
    plant(mistake)
    with start_moon(shards=2, args=[*DEBUG, "--shard-lending", "no"]) as node:
        pair = Pair(node)
        tries = 20 if mistake else 1  # On a busy machine the sleep may end before the reader has asked.
        assert any(overtakes(pair) for _ in range(tries)) == (mistake is not None)


# ---- The order in which blocked clients are served, which a history does not reveal

def served(node):
    """Blocks five clients in turn, pushes five elements, and returns which client got which."""
    with node.client() as control:
        waiting = []
        for _ in range(5):
            waiting.append(node.client())
            waiting[-1].send(encode(["BLPOP", "queue", 0]))
            until(lambda: b"blocked_clients:%d\r" % len(waiting) in control.call("INFO", "clients"))
        control.call("RPUSH", "queue", *range(5))
        return [int(client.read_raw().split(b"\r\n")[4]) for client in waiting]


@pytest.mark.parametrize("mistake", [None, "last-waiter-first"])
def test_those_who_wait_are_served_in_turn(plant, mistake):
    plant(mistake)
    with start_moon(shards=2) as node:
        turns = served(node)
    assert turns == (list(range(5)) if mistake is None else list(reversed(range(5))))
