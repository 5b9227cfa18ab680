"""One value that takes half of a container's memory is loaded from an RDB without a second copy."""
import itertools
import json
import os
import random
import struct

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import start_process
from moonlib.together import until

MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--enable-debug-command", "yes", "--save", ""]
ADD_SAMPLES = "for i = 1, 20000 do redis.call('TS.ADD', KEYS[1], ARGV[1] * 20000 + i, math.random(1e9)) end"


def draw_texts():
    return [os.urandom(500).hex() for _ in range(200)]


GROW = {
    "JSON": lambda i: ("JSON.ARRAPPEND", "k", "$.a", json.dumps(draw_texts())) if i else ("JSON.SET", "k", "$", '{"a":[]}'),
    "stream": lambda i: ("XADD", "k", "*", "f", os.urandom(200_000)),
    "string": lambda i: ("SETRANGE", "k", 75 * MIB, os.urandom(MIB)),
    "list": lambda i: ("RPUSH", "k", *draw_texts()),
    "hash": lambda i: ("HSET", "k", *draw_texts()),
    "array": lambda i: ("ARSET", "k", i * 1000, *draw_texts()),
    "filter": lambda i: ("BF.INSERT", "k", "CAPACITY", 58_000_000, "ITEMS", *draw_texts()),
}
GROW_SLOWLY = {
    "series": lambda i: ("EVAL", ADD_SAMPLES, 1, "k", i) if i else ("TS.CREATE", "k", "ENCODING", "UNCOMPRESSED"),
    "graph": lambda i: ("GRAPH.QUERY", "k", f"UNWIND {draw_texts()} AS t CREATE (:A {{t: t}})-[:R]->(:B)"),
    "vectors": lambda i: ("VADD", "k", "VALUES", 2, i, 1, i, "SETATTR", json.dumps({"a": draw_texts()})),
}


def grow(client, command, megabytes):
    for i in itertools.count():
        client.call(*command(i))
        if client.call("MEMORY", "USAGE", "k") >= megabytes * MIB:
            break
    client.call("EXPIRE", "k", 100_000)


def describe(node):
    return node.client().pipeline([("DEBUG", "DIGEST"), ("PEXPIRETIME", "k")])


def follow(replica, primary, meanwhile=("PING",)):
    c = replica.client()
    c.call("REPLICAOF", "127.0.0.1", primary.port)
    until(lambda: c.call_raw(*meanwhile) and b"master_link_status:up" in c.call("INFO", "replication"))


@pytest.mark.full
@pytest.mark.parametrize("kind", GROW)
def test_a_large_value_is_loaded_within_the_limit(kind, tmp_path_factory):
    dumped, copied = (str(tmp_path_factory.mktemp("node")) for _ in range(2))
    limited = {"args": [*SETTINGS, "--maxmemory", "128mb"], "appendonly": "yes", "prefix": in_container(LIMIT)}
    with start_process(args=SETTINGS, folder=dumped) as primary, start_process(folder=copied, **limited) as replica:
        grow(primary.client(), GROW[kind], 75)
        expected = describe(primary)
        follow(replica, primary)
        assert peak_bytes(replica) < LIMIT and describe(replica) == expected
        primary.client().call("SAVE")
    for folder in (copied, dumped, dumped):
        with start_process(folder=folder, **limited) as node:
            assert peak_bytes(node) < LIMIT and describe(node) == expected


@pytest.mark.full
@pytest.mark.parametrize("command", [lambda: ("SET", "k", os.urandom(90 * MIB)), lambda: ("CMS.INITBYDIM", "k", 5_500_000, 4)], ids=["string", "sketch"])
def test_one_block_of_over_half_the_limit_reaches_a_replica(command):
    with start_process(args=[*SETTINGS, "--rdbcompression", "no"]) as primary, start_process(args=SETTINGS, prefix=in_container(LIMIT)) as replica:
        primary.client().call(*command())
        follow(replica, primary)
        assert peak_bytes(replica) < LIMIT and describe(replica) == describe(primary)


@pytest.mark.parametrize("kind", ["JSON", "list", *GROW_SLOWLY])
def test_checkpoints_during_a_full_sync_lose_no_part_of_a_value(kind, tmp_path):
    options = {"args": [*SETTINGS, "--repl-diskless-load", "swapdb"], "appendonly": "yes", "folder": str(tmp_path)}
    with start_process(args=SETTINGS) as primary, start_process(**options) as replica:
        grow(primary.client(), (GROW | GROW_SLOWLY)[kind], 30 if kind in GROW else 8)
        expected = describe(primary)
        follow(replica, primary, meanwhile=("BGREWRITEAOF",))
    with start_process(**options) as node:
        assert describe(node) == expected


@pytest.mark.full
@pytest.mark.parametrize("command", [GROW["stream"], lambda i: ("SADD", "k", *range(i * 20_000, (i + 1) * 20_000))], ids=["long", "swells"])
def test_a_value_that_does_not_fit_fails_only_the_sync(command, tmp_path):
    log, limit = tmp_path / "messages", 64 * MIB
    with start_process(args=SETTINGS) as primary, start_process(args=["--logfile", log], prefix=in_container(limit)) as replica:
        grow(primary.client(), command, 65)
        c = replica.client()
        c.call("SET", "old", 1)
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: "does not fit into memory" in log.read_text())
        assert c.call("GET", "old") == b"1" and peak_bytes(replica) < limit


@pytest.mark.parametrize("kind", ["JSON", "list"])
def test_a_cancelled_sync_leaves_no_part_of_a_value(kind, tmp_path):
    options = {"args": [*SETTINGS, "--auto-aof-rewrite-percentage", 0], "appendonly": "yes", "folder": str(tmp_path)}
    with start_process(args=SETTINGS) as primary, start_process(**options) as replica:
        grow(primary.client(), GROW[kind], 60)
        c = replica.client()
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: int(c.call("INFO", "persistence").split(b"aof_current_size:")[1].split()[0]) > MIB)
        c.call("REPLICAOF", "NO", "ONE")
        primary.client().pipeline([("DEL", "k"), ("SET", "other", 1)])
        follow(replica, primary)
    with start_process(**options) as node:
        assert node.client().call("KEYS", "*") == [b"other"]


def draw_json(rng, size):
    """Returns a text with white space, names that occur twice, and brackets in strings."""
    if size < 30 or (size < 100_000 and rng.random() < 0.1):
        return json.dumps(rng.choice([None, 1.5, [], {}, '],"é{\\' * (size // 10)]))
    count = rng.choice([1, 2, 3, min(size // 15, 60)])
    items = [draw_json(rng, rng.randrange(size // 2, size) * 4 // (3 * count + 1)) for _ in range(count)]
    if rng.random() < 0.5:
        return "[ " + " ,\n".join(items) + " ]"
    return "{" + ",".join(json.dumps('"[' * rng.randrange(2 * count)) + " : " + item for item in items) + "\t}"


def test_a_long_text_is_read_as_json_set_reads_it(tmp_path):
    long, gap = json.dumps(["x" * 100] * 3000), " " * 300_000
    texts = [gap + draw_json(random.Random(seed), 1_000_000) for seed in range(12)]
    texts += ["[" * depth + long + "]" * depth for depth in (127, 128)]
    texts += [f'{{"a":1,"b":2,"a":{long}}}', f"[[{gap}]]", f'"{gap}"', gap, long[:-1], long + "1", long[:-1] + "}",
              f"[{long},]", f"[{long} 1]", f"[{gap},1]", f"[1{gap},]", f"{{{long}}}", f"[1 {long}]"]
    with start_process(args=SETTINGS) as node:
        c = node.client()
        c.pipeline([("JSON.SET", f"{i:02}", "$", text) for i, text in enumerate(texts)])
        c.call("SET", "packed", long * 9)
        expected, head, packed = describe(node), c.call("DUMP", "00")[:11], c.call("DUMP", "packed")[1:-10]
    assert len(packed) < len(long)
    keys = [b"%b\2%02d%b\x80%b%b\0" % (head[:1], i, head[1:], struct.pack(">I", len(text)), text.encode()) for i, text in enumerate(texts)]
    (tmp_path / "dump.rdb").write_bytes(b"REDIS0009" + b"".join(keys) + b"\0\6packed" + packed + b"\xff" + bytes(8))
    with start_process(args=[*SETTINGS, "--import-skip-refused", "yes"], folder=str(tmp_path)) as node:
        assert describe(node) == expected
