"""Runs every command, with arguments generated from COMMAND DOCS, inside a workspace. It must be refused, or answer as on a dedicated
server. Keys of the same names outside and in another workspace must stay unread and unchanged."""
import functools
import itertools
import random
import struct

import pytest

from moonlib.pair import DEBUG
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.workspaces import MODES, Workspace

KEYS = ["a", "b"]
SEEDS = {"list": "RPUSH @ 1 2", "set": "SADD @ 1 2", "sorted-set": "ZADD @ 1 1 2 2", "hash": "HSET @ 1 1", "geo": "GEOADD @ 1 1 1",
         "hyperloglog": "PFADD @ 1", "stream": "XADD @ 2-1 f v; XGROUP CREATE @ 1 0", "vector_set": "VADD @ VALUES 1 1 1",
         "graph": "GRAPH.CREATE @; GRAPH.ADDNODE @ L", "search": "FT.SUGADD @ 1 1", "generic": "RPUSH @ 1 2",
         "bf": "BF.ADD @ 1", "cf": "CF.ADD @ 1", "cms": "CMS.INITBYDIM @ 9 2", "topk": "TOPK.RESERVE @ 2", "tdigest": "TDIGEST.CREATE @",
         "timeseries": "TS.ADD @ 1 1 LABELS 1 1",
         "json": "JSON.SET @ $ {\"1\":[1]}", "array": "ARSET @ 1 1 2", "queue": "MQ CREATE @; MQ PUSH @ f v"}
REFUSED_WITH_KEYS = {"site|digest", "site|place", "migrate", "backup.apply", "backup.load", "cdc.apply", "pfdebug", "restore-asking", "debug|object", "debug|digest-value"}
CHANGES_CONNECTION = ("subscribe", "quit", "reset", "hello", "multi", "select", "client|reply", "client|tracking", "wait", "txn",
                      "himport|prepare")
BY_CHANCE_OR_CLOCK = ("rand", "spop", "xadd", "xinfo", "memory", "graph.info", "xclaim", "xautoclaim", "vlinks", "vinfo",
                      "slowlog", "idletime", "mq|p", "mq|info", "ts.incrby", "ts.decrby")


@pytest.fixture(scope="module")
def servers():
    with start_moon(shards=3, args=DEBUG) as shared, start_moon() as alone:
        yield shared, alone


@functools.cache
def table(server):
    """Maps each command's name to whether it has keys, and to its documentation."""
    client = server.client(resp=3)
    docs = client.call("COMMAND", "DOCS")
    docs.update({name: sub for doc in docs.values() for name, sub in doc.get(b"subcommands", {}).items()})
    return {row[0].decode(): (any(b"not_key" not in spec[b"flags"] for spec in row[8]), docs[row[0]])
            for top in client.call("COMMAND") for row in top[9] or [top]}


def names_a_key(arguments):
    return any(a[b"type"] == b"key" or names_a_key(a.get(b"arguments", [])) for a in arguments)


def words(arguments, rng, keys, optional):
    for a in arguments:
        if b"optional" in a.get(b"flags", []) and rng.random() >= optional:
            continue
        if b"token" in a:
            yield a[b"token"]
        if a[b"type"] in (b"block", b"oneof"):
            yield from words(a[b"arguments"] if a[b"type"] == b"block" else [rng.choice(a[b"arguments"])], rng, keys, optional)
        elif a[b"type"] != b"pure-token":
            yield next(keys) if a[b"type"] == b"key" else 60000 if a.get(b"token") == b"TIMEOUT" else 1


def calls(name, doc):
    rng = random.Random(name)
    return dict.fromkeys((*name.split("|"), *words(doc.get(b"arguments", []), rng, itertools.cycle(KEYS), optional))
                         for optional in [0, 1, *[0.4] * (20 if FULL else 1)])


WAYS = {  # Each way to run a call has its commands, and the index of the one that carries the call's reply.
    "plain": lambda call: ([call], 0),
    "txn": lambda call: ([["TXN", "BEGIN"], call, ["TXN", "COMMIT"]], 1),
    "script": lambda call: ([["EVAL", "return redis.pcall(unpack(ARGV))", 0, *call]], 0),
    "multi": lambda call: ([["MULTI"], call, ["EXEC"]], 2),
}


@pytest.mark.parametrize("mode, way", itertools.product(MODES, WAYS) if FULL else [("TAGGED", "plain"), ("SPREAD", "script")])
@pytest.mark.heavy
def test_every_command_stays_inside(servers, mode, way):
    shared, alone = servers
    own = Workspace(shared, mode, *(["KEYS", 100] if mode == "SPREAD" else []))
    neighbour = Workspace(shared, mode)
    for client in own.admin, neighbour.client():
        client.call("MSET", "a", "foreign", "b", "foreign", 1, "foreign", "foreign", "foreign")
    outside, inside, reference, refused = own.admin.call("DEBUG", "DIGEST"), own.client(), alone.client(), set()
    for name, (has_keys, doc) in table(shared).items():
        assert not has_keys or names_a_key(doc[b"arguments"]), f"COMMAND DOCS names no key of {name}"
        if any(word in name for word in CHANGES_CONNECTION):
            continue
        seed = [line.replace("@", key).split() for key in KEYS for line in SEEDS.get(doc[b"group"].decode(), "SET @ 1").split(";")]
        for call in calls(name, doc):
            commands, at = WAYS[way](call)
            script, at = [*seed, *commands, ["FLUSHALL"]], len(seed) + at
            replies = inside.pipeline_raw(script)
            got, said = replies[at], b"".join(replies)
            assert b"foreign" not in got or name.startswith("command"), call
            assert own.prefix not in got and neighbour.id not in got, call
            if b"not allowed in a workspace" in said:
                refused.add(name if has_keys else None)
            elif has_keys:
                wanted = reference.pipeline_raw(script)[at]
                if b"cannot tell the keys" in said:
                    assert b"-ERR" in wanted, call
                    continue
                loosely = any(word in name for word in BY_CHANCE_OR_CLOCK)
                assert got[0] == wanted[0] if loosely else got == wanted, (call, got, wanted)
        assert own.admin.call("DEBUG", "DIGEST") == outside, name
    assert refused - {None} == REFUSED_WITH_KEYS or way != "plain"
    assert (own.info()["keys"], own.info()["bytes"]) == (0, 0)


def vector(x):
    return struct.pack("2f", x, 0)


def fill(client, text, links):
    client.call("FT.CREATE", "ix", "PREFIX", 1, "doc:", "FILTER", "@__key != 'doc:9'", "SCHEMA", "text", "TEXT", "n", "NUMERIC", "to", "TAG",
                "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
    client.call("FT.CREATE", text, "SCHEMA", "text", "TEXT")
    client.call("FT.DICTADD", "words", text + "s")
    client.call("GRAPH.QUERY", "g", f"CREATE ({{_key: 'doc:1'}})-[:R]->({{_key: 'doc:{links}'}})")
    for n in range(10):
        client.call("HSET", f"doc:{n}", "text", text, "n", n, "to", f"doc:{links}", "v", vector(n * n))
    for index in "ix", text:
        until(lambda index=index: (info := client.call("FT.INFO", index))[info.index(b"indexing") + 1] == 0)


@pytest.mark.parametrize("mode", MODES)
def test_search_and_graphs_answer_as_on_a_server_of_their_own(servers, mode):
    own = Workspace(servers[0], mode)
    inside, neighbour, reference = own.client(), Workspace(servers[0], mode).client(), servers[1].client()
    for client, text, links in (own.admin, "mind", 5), (neighbour, "mint", 6), (inside, "mine", 7), (reference, "mine", 7):
        client.call("HELLO", 2)
        client.call("SELECT", 1 + MODES.index(mode))
        fill(client, text, links)
    near, params = "*=>[KNN 2 @v $q]", ["PARAMS", 2, "q", vector(1)]
    for command in [
        "FT._LIST", "GRAPH.LIST", "FT.SEARCH ix * SORTBY n", "FT.SEARCH mine * LIMIT 0 0", "FT.SEARCH ix * INKEYS 1 doc:3", "FT.ALIASADD al ix",
        "FT.AGGREGATE al * LOAD 1 @__key SORTBY 1 @n", "FT.RECOMMEND ix POSITIVE doc:3 K 2", "FT.EXPAND ix doc:1 DEPTH 1", "FT.TAGVALS ix to",
        "FT.EXPAND ix doc:1 DEPTH 1 GRAPH g", "FT.SPELLCHECK ix mins TERMS INCLUDE words", "FT.DICTDUMP words", ["FT.SEARCH", "ix", near, *params],
        ["FT.NAVIGATE", "ix", near, "LINKS", "to", *params], ["FT.CACHESEARCH", "ix", "doc:2", near, "THRESHOLD", 100, *params],
    ]:
        command = command.split() if isinstance(command, str) else command
        assert inside.call(*command) == reference.call(*command), command
    assert inside.call_raw("FT.SEARCH", "mint", "*") == b"-mint: no such index\r\n"
    assert own.prefix not in inside.call_raw("FT.INFO", "ix")
    cursor = inside.call("FT.AGGREGATE", "ix", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 1)[1]
    assert neighbour.call_raw("FT.CURSOR", "READ", "ix", cursor) == b"-Cursor not found\r\n"
    assert inside.call("FT.CURSOR", "DEL", "ix", cursor) == b"OK"
    inside.call("FT.DROPINDEX", "mine", "DD")
    assert (inside.call("DBSIZE"), neighbour.call("DBSIZE")) == (1, 11)
    own.admin.call("WS", "DROP", own.id)
    assert len(own.admin.call("FT._LIST")) == 4 and own.admin.call("FT.DICTDEL", own.prefix + b"words", "mines") == 0
