"""TTLs of members, BLESS, ZMOVE and the conditions of EXEC give the same replies and data in every way as plain commands on one node."""
import random

import pytest

from moonlib.cluster import start_cluster
from moonlib.offload import ALL_COLD
from moonlib.server import start_moon
from moonlib.workspaces import Workspace

LATER = 4_000_000_000_000
SETS, ZSETS, TEXTS = ([f"{kind}:{name}" for name in ("a", "b", "c", "d", "{a}e")] for kind in "szt")
KEYS = SETS + ZSETS + TEXTS
SCRIPT = """local at = 1
while at <= #ARGV do
    local count = tonumber(ARGV[at])
    redis.pcall(unpack(ARGV, at + 1, at + count))
    at = at + count + 1
end"""


def draw(rng):
    (s, s2), (z, z2), (k, k2) = rng.choices(SETS, k=2), rng.choices(ZSETS, k=2), rng.choices(rng.choice((SETS, ZSETS, TEXTS)), k=2)
    few, many = [rng.randrange(8) for _ in range(3)], range(rng.choice((4, 8, 1500)))
    return rng.choice([
        ("SADD", s, *many), ("SADD", s, *few), ("SREM", s, *few), ("SMOVE", s, s2, few[0]), ("SMOVE", s, s2, few[0]), ("SUNIONSTORE", s, s2, s), ("SDIFFSTORE", s, s2),
        ("SPEXPIREAT", s, LATER + few[0], "MEMBERS", 3, *few), ("SPEXPIREAT", s, rng.choice((1, LATER)), rng.choice(("NX", "XX", "GT", "LT")), "MEMBERS", 3, *few),
        ("SPERSIST", s, "MEMBERS", 1, few[0]), ("SPEXPIRETIME", s, "MEMBERS", 3, *few), ("SCARD", s),
        ("SADDEX", s, *rng.choice(((), ("MNX",), ("MXX",))), *rng.choice(((), ("KEEPTTL",), ("PXAT", 1), ("PXAT", LATER))), "MEMBERS", 3, *few),
        ("ZMOVEMEMBER", z, z2, "MEMBERS", 3, *few, "XX"), ("ZADD", z, *(word for i in many for word in (i % 9, i))), ("ZMOVE", z, z2, "MIN"), ("ZMOVE", z, z2, "MAX", "COUNT", 200), ("ZMOVE", z, z2, "BYSCORE", 2, "(4"),
        ("ZMOVEMEMBER", z, z2, *rng.choice(((), ("NX",), ("XX",))), "MEMBERS", 3, *few), ("ZUNIONSTORE", z, 1, z2), ("ZRANGESTORE", z, z2, 0, 5),
        ("SET", rng.choice(TEXTS), few[0]), ("APPEND", rng.choice(TEXTS), "x" * 300), ("MSET", rng.choice(TEXTS), 1, rng.choice(TEXTS), 2),
        ("BITOP", "NOT", *rng.choices(TEXTS, k=2)), ("BLESS", "SET", k, "NO-EVICT"), ("BLESS", "SET", k, "NO-EVICT"), ("BLESS", "CLEAR", k, "NO-EVICT"), ("BLESS", "GET", k),
        ("RENAME", k, k2), ("RENAMENX", k, k2), ("COPY", k, k2, "REPLACE"), ("DEL", k), ("PEXPIREAT", k, LATER), ("PERSIST", k)])


def script(commands):
    return "EVAL", SCRIPT, 1, commands[0][2 if commands[0][0] in ("BLESS", "BITOP") else 1], *(word for words in commands for word in (len(words), *words))


def state(c):
    reads = [words for key in KEYS for words in (("TYPE", key), ("BLESS", "GET", key), ("PEXPIRETIME", key))]
    reads += [words for key in SETS for words in (("SCARD", key), ("SPEXPIRETIME", key, "MEMBERS", 8, *range(8)))]
    reads += [("ZRANGE", key, 0, -1, "WITHSCORES") for key in ZSETS] + [("GET", key) for key in TEXTS]
    return dict(zip(reads, c.pipeline_raw(reads)))


def run(c, way, commands, expected):
    if way == "plain":
        assert c.pipeline_raw(commands) == expected
    elif way == "MULTI":
        assert c.pipeline_raw([("MULTI",), *commands, ("EXEC", "NX", "none", "IFNE", "other", 1)])[-1] == b"*%d\r\n" % len(commands) + b"".join(expected)
    elif way == "script":
        c.call(*script(commands))
    elif way == "TXN":
        assert c.pipeline_raw([("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")])[1:] == [*expected, b"+OK\r\n"]
    else:
        txn = c.call("TXN", "BEGIN", "WITHID")
        assert c.pipeline_raw([*(("TXN", "DO", txn, *words) for words in commands), ("TXN", "COMMIT", txn)]) == [*expected, b"+OK\r\n"]


def compare(c):
    rng = random.Random(1)
    with start_moon() as reference:
        plain = reference.client()
        for _ in range(150):
            commands = [draw(rng) for _ in range(rng.randint(1, 5))]
            c.pipeline([("TXN", "BEGIN"), *commands, ("TXN", "ABORT"), ("MULTI",), *commands, ("EXEC", "XX", "none")])
            expected = plain.pipeline_raw(commands)
            way = rng.choice(["plain", "MULTI", "script", "TXN", "id"][:3 if any(raw.startswith(b"-") for raw in expected) else 5])
            run(c, way, commands, expected)
            assert state(c) == state(plain), (way, [words[:8] for words in commands])


@pytest.mark.parametrize("how", ["memory", "offloaded", "history"])
def test_on_one_node(tmp_path, how):
    options = {"shards": 3, "folder": tmp_path, "appendonly": "yes", "args": ALL_COLD if how == "offloaded" else []}
    with start_moon(**options) as node:
        c = node.client()
        if how == "history":
            c.pipeline([("TEMPORAL.RETAIN", prefix, 600_000) for prefix in ("s:", "z:", "t:")])
        compare(c)
        before = state(c)
    with start_moon(**options) as node:
        assert state(node.client()) == before


@pytest.mark.parametrize("mode", [None, "SPREAD"])
def test_at_the_one_address(mode):
    with start_cluster(primaries=3, shards=2, appendonly="yes", args=["--cluster-mode", "proxy"]) as cluster:
        c = (Workspace(cluster.nodes[0], mode) if mode else cluster.nodes[0]).client()
        compare(c)
        before = state(c)
        for node in cluster.nodes:
            node.stop()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ok()
        assert mode or state(cluster.nodes[0].client()) == before
