"""Random commands on a primary must leave its replicas equal. Moon and redis-server take either role, also in chains. MOON_REFERENCE_BIN
may name a newer Redis, or Valkey."""
import random
from contextlib import ExitStack

import pytest

from generators import FAMILIES, draw_sequence, is_blocking
from moonlib.contents import contents
from moonlib.psync import AT_ONCE, assert_equal, follow, syncs
from moonlib.reference import reference_has_fault
from moonlib.server import start_moon, start_oracle
from moonlib.setups import FULL

ROUNDS = 30 if FULL else 3
DATA = [name for family, names in FAMILIES.items() for name in names if family not in ("server", "pubsub", "search")]
LATER_MS = 4102444800000


def newer_commands(rng):
    """Returns commands that no generator draws, because redis-server 7.0 lacks them."""
    key, field, entry = f"h{rng.randint(1, 3)}", f"f{rng.randint(1, 3)}", f"{rng.randint(1, 6)}-0"
    refs = rng.choice(["KEEPREF", "DELREF", "ACKED"])
    return [("HSETEX", key, "PXAT", LATER_MS + rng.randint(0, 9), "FIELDS", 2, field, 1, "f4", 2), ("HINCRBY", key, field, 1),
            ("HSETEX", key, "KEEPTTL", "FIELDS", 1, field, 5), ("HINCRBYFLOAT", key, field, 0.5), ("HPERSIST", key, "FIELDS", 1, "f4"),
            ("COPY", key, "timed", "REPLACE"), ("DEL", "new"), ("XGROUP", "CREATE", "new", "g", 0, "MKSTREAM"),
            *[("XADD", "new", f"{i}-0", "f", i) for i in range(1, 9)], ("XREADGROUP", "GROUP", "g", "a", "COUNT", 4, "STREAMS", "new", ">"),
            ("XTRIM", "new", "MAXLEN", 7, refs), ("XREADGROUP", "GROUP", "g", "b", "COUNT", 5, "CLAIM", 0, "STREAMS", "new", ">"),
            ("XACKDEL", "new", "g", refs, "IDS", 1, entry), ("XDELEX", "new", refs, "IDS", 2, "3-0", "8"),
            ("XADD", "new", "IDMP", "p", "i", "*", "f", "v")]


def write(client, seed, exclude=()):
    """Sends random commands. Blocking ones go inside MULTI, where they do not wait."""
    rng = random.Random(seed)
    commands = [("SELECT", rng.choice([0, 0, 3]))]
    drawn = draw_sequence(seed, 500, DATA, exclude) + draw_sequence(seed, 120, FAMILIES["stream"])
    for at in range(0, len(drawn), 4):
        some = drawn[at:at + 4]
        together = rng.random() < 0.1 or any(is_blocking(words[0].upper()) for words in some)
        commands += [("MULTI",), *some, ("EXEC",)] if together else some
    commands += [("XADD", "trimmed", "MAXLEN", "~", 0, "LIMIT", 9, "*", "f", 1), ("XADD", "trimmed", "*", "f", 2),
                 ("XTRIM", "trimmed", "MAXLEN", "~", 0, "LIMIT", 9),
                 ("EVAL", "for i = 1, 8 do redis.call('RPUSH', 'script' .. i, math.random(99)) end", 0),
                 ("FUNCTION", "LOAD", "REPLACE", f"#!lua name=l{seed % 3}\nredis.register_function('f{seed % 3}', function() return {seed} end)"),
                 ("FUNCTION", "FLUSH") if seed % 5 == 4 else ("FUNCTION", "DELETE", "l1")]
    newer = [words for words in newer_commands(rng) if words[0] != "HINCRBYFLOAT" or not reference_has_fault("increment-drops-ttl")]
    client.pipeline_raw(commands + newer)


def without_field_times(client):
    found = contents(client)
    for entry in found.values():
        if isinstance(entry, dict):
            entry.pop("field-expires", None)
    return found


def as_redis_replicates(client):
    """Drops what redis-server does not replicate: how much a group has read, rereads of pending entries, and consumers that got nothing.
    Each server also decides for itself when a HyperLogLog turns dense."""
    found = contents(client)
    for name, entry in found.items():
        if isinstance(entry, dict) and entry["type"] == "string" and entry["value"].startswith("HYLL"):
            db, key = name.split("/", 1)
            entry["value"] = client.pipeline_raw([("SELECT", db), ("PFCOUNT", key, key), ("SELECT", 0)])[1]
        if isinstance(entry, dict) and entry["type"] == "stream":
            for group in entry["value"]["groups"].values():
                group.update(read=None, consumers=None, pending=[pending[:2] for pending in group["pending"]])
    return found


@pytest.mark.parametrize("shards, log", [(3, "no"), *[pytest.param(*setup, marks=pytest.mark.full) for setup in [(1, "yes"), (4, "yes")]]])
def test_replicas_of_moon(shards, log):
    with ExitStack() as stack:
        nodes = [stack.enter_context(start()) for start in
                 (lambda: start_moon(shards=shards, appendonly=log), lambda: start_moon(shards=2), start_oracle)]
        primary, moon, redis = (node.client() for node in nodes)
        read = contents if redis.call("COMMAND", "INFO", "HPEXPIREAT") != [None] else without_field_times
        write(primary, 1000)
        follow(moon, nodes[0].port)
        follow(redis, nodes[0].port)
        types = set()
        for seed in range(ROUNDS):
            types |= {entry["type"] for entry in assert_equal(primary, moon).values() if isinstance(entry, dict)}
            assert_equal(primary, redis, read=read)
            write(primary, seed)
        assert len(types) == 6 and syncs(primary) == (2, 0)


@pytest.mark.parametrize("diskless, shards, log", [("yes", 3, "yes"), pytest.param("no", 1, "no", marks=pytest.mark.full)])
def test_moon_between_two_of_redis(diskless, shards, log):
    with start_oracle([*AT_ONCE, "--repl-diskless-sync", diskless]) as first, start_moon(shards=shards, appendonly=log) as middle, \
            start_oracle() as last:
        primary, moon, redis = (node.client() for node in (first, middle, last))
        write(primary, 2000)
        follow(moon, first.port)
        assert_equal(primary, moon)
        primary.pipeline([("SELECT", 5), ("SET", "in", "five"), ("WAIT", 1, 0)])
        follow(redis, middle.port)
        primary.call("SET", "still in", "five")  # No SELECT precedes this command in the stream.
        for seed in range(ROUNDS):
            assert_equal(primary, moon, redis, read=as_redis_replicates)
            write(primary, 100 + seed, exclude={"SORT"})  # redis-server may refuse a SORT by chance, even as a replica. See families/sort.py.
        assert syncs(primary) == syncs(moon) == (1, 0)
