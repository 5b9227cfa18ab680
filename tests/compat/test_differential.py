"""The same commands on redis-server and on Moon: every reply and all stored data must agree. Moon runs on
one, two and four shards, over the I/O it chooses (io_uring where the kernel lets it) and over epoll.

    build/venv/bin/pytest tests/compat                    short, fixed seeds
    build/venv/bin/pytest tests/compat --full             long
    MOON_COMPAT_SEED=7 … -k zsets                         another seed, for one family
"""
import binascii
import os

import pytest

import compare
import families
import generators
from moonlib.reference import reference_version
from moonlib.setups import usually
from pair import Pair
from shrink import find_failures

SEED = int(os.environ.get("MOON_COMPAT_SEED", "1"))
LENGTH = 600
FULL_FACTOR = 20
SETUPS = [(1, None, 2), (2, None, 3), (4, "epoll", 2)]
BATCHES = {1: {2: 64, 3: 7}, 2: {2: 500, 3: 64}, 4: {2: 64, 3: 500}}  # This is the number of commands sent at once, by shards and protocol.

NOT_IN_REFERENCE, TESTED_ELSEWHERE, COMING = map(families.mapping, ("NOT_IN_REFERENCE", "TESTED_ELSEWHERE", "COMING"))
# These commands have no key arguments, but still read or write data.
KEYLESS_DATA_COMMANDS = {"KEYS", "SCAN", "RANDOMKEY", "DBSIZE", "FLUSHDB", "FLUSHALL", "SWAPDB"}
MOVABLE_KEYS = b"movablekeys"


@pytest.mark.parametrize("family", ["all", *(name for name, drawn in generators.FAMILIES.items() if not set(drawn) <= set(COMING))])
@pytest.mark.parametrize("shards, io, resp", usually(*SETUPS, of=[*SETUPS, (4, None, 3)]))
def test_same_replies(oracle, moons, full, shards, io, resp, family):
    names = list(generators.GENERATORS if family == "all" else generators.FAMILIES[family])
    names += [] if family == "all" else getattr(families.modules()[family], "BESIDE", [])
    lacking = lacks(moons.get(shards, io), with_data(names))
    seed = f"{SEED} {family} {resp} {shards} {io}"
    length = LENGTH * (2 if family == "all" else 1) * (FULL_FACTOR if full else 1)
    commands = generators.draw_sequence(seed, length, with_data(names), exclude=lacking)
    # A command that this random sequence happens to lack is still sent once. It comes early, because it may empty the database.
    drawn = {"|".join(map(str, words[:count])).upper() for words in commands for count in (1, 2)}
    for name in sorted(set(generators.FAMILIES.get(family, ())) - drawn - lacking):
        commands[100:100] = generators.draw_sequence(seed, 1, [name])
    pair = Pair(oracle, moons.get(shards, io), resp, start_subject=lambda: moons.get(shards, io), batch=BATCHES[shards][resp])
    failures = find_failures(pair, commands)
    pair.close()
    if failures:
        pytest.fail(f"{len(failures)} kinds of failure, seed '{seed}':\n\n" + "\n\n".join(failures), pytrace=False)


def with_data(names):
    """Returns a family's commands, plus a few that create other keys and set TTLs."""
    return list(dict.fromkeys([*names, "SET", "DEL", "EXPIRE", "RENAME", "COPY", "OBJECT|ENCODING", "TTL"]))


def lacks(server, names):
    """Returns the command names that the server does not know. Their errors would hide all other findings."""
    with server.client() as c:
        replies = c.pipeline_raw([name.split("|") for name in names])
        c.call("SELECT", 0)
    return {name for name, raw in zip(names, replies) if raw.startswith((b"-ERR unknown command", b"-ERR unknown subcommand"))}


def test_moon_has_every_command(moons):
    lacking = lacks(moons.get(1), generators.GENERATORS)
    unexcused = sorted(lacking - set(COMING))
    assert not unexcused, f"Moon lacks {' '.join(unexcused)}"
    came = sorted(set(COMING) - lacking)
    assert not came, f"Moon does have {' '.join(came)}: no longer of COMING in its family, nor of docs/reference/compatibility"


def test_every_data_command_has_a_generator(moons):
    with moons.get(1).client() as c:
        missing = sorted(data_commands(c) - set(generators.GENERATORS) - set(NOT_IN_REFERENCE) - set(TESTED_ELSEWHERE))
    assert not missing, f"commands without a generator in their file of tests/compat/families: {' '.join(missing)}"


def data_commands(client):
    names = {name.decode().upper() for name in client.call("COMMAND", "LIST")}
    infos = client.call("COMMAND", "INFO", *sorted(names))
    with_keys = {info[0].decode().upper() for info in infos
                 if info is not None and (info[3] > 0 or MOVABLE_KEYS in info[2])}
    return with_keys | (names & KEYLESS_DATA_COMMANDS)


def test_lists_of_exceptions_are_true(oracle):
    """Every command that is excused as newer than the reference must really be unknown to it."""
    with oracle.client() as o:
        known = [n for n, info in zip(NOT_IN_REFERENCE, o.call("COMMAND", "INFO", *NOT_IN_REFERENCE)) if info is not None]
    too_early = [n for n in known if not NOT_IN_REFERENCE[n][0].isdigit() or tuple(map(int, NOT_IN_REFERENCE[n].split("."))) > reference_version()]
    assert not too_early, f"the reference does have {too_early}"


def shard_of(key, shards):
    """Returns the key's shard as shard/base/slot.h does, which assigns blocks of 32 slots in turn."""
    key = key.encode() if isinstance(key, str) else key
    tag = key[key.index(b"{") + 1:key.index(b"}")] if b"{" in key else key
    return binascii.crc_hqx(tag, 0) % 16384 // 32 % shards


@pytest.mark.parametrize("shards", [2, 4])
@pytest.mark.parametrize("name", sorted(families.listing("SPREAD_FREELY")))
def test_keys_of_several_shards_are_drawn(name, shards):
    """Commands whose keys may be anywhere must reach every shard, and often several at once."""
    keys_of = [words[1::2 if name.startswith("MSET") else 1] for words in generators.draw_sequence(f"spread {name}", 300, [name])]
    owners = [{shard_of(key, shards) for key in keys if isinstance(key, str)} for keys in keys_of]
    assert set().union(*owners) == set(range(shards))
    assert sum(len(o) > 1 for o in owners) > len(owners) / 4
    assert sum(len(o) == shards for o in owners) > len(owners) / 20


APART = [  # Each pair of keys is on two shards, whatever the number of shards.
    ["RENAME", "s1", "s2"], ["RENAMENX", "s1", "s2"], ["COPY", "s1", "s2"], ["MSETNX", "s1", "a", "s2", "b"],
    ["LCS", "s1", "s2"], ["SMOVE", "t1", "t2", "1"], ["LMOVE", "l1", "l2", "LEFT", "LEFT"], ["RPOPLPUSH", "l1", "l2"],
    ["ZRANGESTORE", "z1", "z2", "0", "-1"], ["SINTER", "t1", "t2"], ["SUNION", "u1", "u2"], ["SDIFF", "t1", "t2"],
    ["SINTERCARD", "2", "t1", "t2"], ["SINTERSTORE", "t1", "t2"], ["SUNIONSTORE", "t1", "t2"], ["SDIFFSTORE", "t1", "t2"],
    ["ZINTER", "2", "z1", "z2"], ["ZUNION", "2", "z1", "z2"], ["ZDIFF", "2", "z1", "z2"], ["ZINTERCARD", "2", "z1", "z2"],
    ["ZINTERSTORE", "z1", "1", "z2"], ["ZUNIONSTORE", "z1", "1", "z2"], ["ZDIFFSTORE", "z1", "1", "z2"],
    ["LMPOP", "2", "l1", "l2", "LEFT"], ["ZMPOP", "2", "z1", "z2", "MIN"], ["LMPOP", "2", "none", "l1", "RIGHT"],
    ["BITOP", "XOR", "s1", "s1", "s2"], ["SORT", "l1", "BY", "s*", "ALPHA", "GET", "s*", "GET", "#", "STORE", "l2"], ["SORT_RO", "l1", "DESC", "GET", "s*"],
]
# No later reply may contain two members of a set: their order is undefined, but inside EXEC it would be compared.
FILL = [["SET", "s1", "one"], ["SET", "s2", "two"], ["SADD", "t1", "1", "2"], ["SADD", "t2", "2", "3"], ["SADD", "u1", "7"], ["SADD", "u2", "7"],
        ["RPUSH", "l1", "1", "2"],
        ["RPUSH", "l2", "3"], ["ZADD", "z1", "1", "a", "2", "b"], ["ZADD", "z2", "3", "b", "4", "c"]]
HOLDS = {"s": ["GET"], "t": ["SMEMBERS"], "l": ["LRANGE", "0", "-1"], "z": ["ZRANGE", "0", "-1", "WITHSCORES"]}


@pytest.mark.parametrize("in_multi", [False, True], ids=["plain", "in multi"])
@pytest.mark.parametrize("command", APART, ids=lambda command: " ".join(command[:3]))
@pytest.mark.parametrize("shards", [2, 4])
def test_keys_of_several_shards(oracle, moons, shards, command, in_multi):
    """Runs each multi-shard command across shards at least once from every worker, and reads back its results."""
    assert all(shard_of(kind + "1", shards) != shard_of(kind + "2", shards) for kind in "stlzu")
    for _ in range(shards):  # Connections are assigned to the workers in turn.
        pair = Pair(oracle, moons.get(shards), 2)
        pair.reset()
        commands = [["MULTI"], command, ["EXEC"]] if in_multi else [command]
        reads = [[HOLDS[k][0], k + n, *HOLDS[k][1:]] for k in HOLDS for n in "12"]
        try:
            assert pair.run([*FILL, *commands, *reads]) is None
            assert pair.compare_data() is None
        finally:
            pair.close()


def test_known_differences_are_met(full):
    """Checks that every known difference really occurred. It runs last, and only the long run is long enough to show that an entry is
    unneeded."""
    unused = [difference.name for difference in compare.unused_differences()]
    if not full:
        pytest.skip("only with --full")
    assert not unused, f"no longer needed in DIFFERENCES of its family: {unused}"
