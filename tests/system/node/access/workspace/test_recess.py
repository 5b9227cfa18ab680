"""Between a workspace's long commands, every worker serves its other clients."""
import re
import signal

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon, start_process
from moonlib.setups import crossing
from moonlib.together import until
from moonlib.workspaces import Workspace

POOL = 24
# Each takes over twice RECESS_AFTER_NS. Shorter commands would share a recess.
LONG = {
    "script": [("EVAL", "redis.call('LLEN', KEYS[1]) while true do end", 1, "k")],
    "roaming": [("EVAL", "while true do redis.call('KEYS', 'x*') end", 0)],
    "multi": [("MULTI",), ("EVAL", "while true do end", 1, "k"), ("EXEC",)],
    "command": [("SORT_RO", "k", "ALPHA", "LIMIT", 100_000, 1)],
    "indexing": [("HINCRBY", "document", "title", 1)],
}


@pytest.mark.parametrize("kind, shards", crossing(LONG, [4, 1]))
def test_an_operator_is_served_between_the_long_commands_of_a_pool(kind, shards):
    with start_process(shards=shards, args=["--busy-reply-threshold", 100, "--shard-threads", "all"]) as node:
        hog = Workspace(node)
        pool, counts = [hog.client() for _ in range(POOL)], []
        pool[0].call("RPUSH", "k", *range(450_000 if kind == "command" else 1))
        if kind == "indexing":
            pool[0].call("FT.CREATE", "i", "SCHEMA", "title", "TEXT", "body", "TEXT")
            pool[0].call("HSET", "document", "body", " ".join(f"w{n}" for n in range(180_000)))
        node.signal(signal.SIGSTOP)  # The requests then arrive in one batch.
        for c in pool:
            c.send(b"".join(map(encode, LONG[kind])))
        # The node paces the operator's polls, because this process may get no CPU during a long command.
        polls = [("BLPOP", "nothing", 0.001), ("LLEN", hog.prefix + b"k"), ("INFO", "commandstats", "errorstats")] * 4 * POOL
        while max(counts, default=0) < POOL:
            hog.admin.send(b"".join(map(encode, polls)))
            node.signal(signal.SIGCONT)
            for stats in [hog.admin.read_raw() for _ in polls][2::3]:
                counts.append(sum(map(int, re.findall(rb"(?:errorstat_ERR:count|sort_ro:calls|hincrby:calls)=(\d+)", stats))))
        assert len(set(counts)) > POOL / 3


def test_the_writes_of_clients_that_have_left_run_once_and_in_order():
    with start_moon(shards=4, args=["--shard-threads", "all"]) as node:
        tenant = Workspace(node)
        pool, reader = [tenant.client() for _ in range(8)], tenant.client()
        reader.call("RPUSH", "k", *range(20_000))
        for key, c in enumerate(pool):
            c.send(b"".join(encode(["SORT", "k", "ALPHA", "STORE", "out"]) + encode(["APPEND", key, n]) for n in range(4)))
            c.close()
        until(lambda: reader.call("MGET", *range(8)) == [b"0123"] * 8, seconds=60)


@pytest.mark.parametrize("request_", [("GET", "k"), ("FLUSHALL",)])
def test_pipelines_of_flushes_starve_no_other_connection(request_):
    with start_process(shards=2) as node:
        admin, tenant = node.client(), Workspace(node, "SPREAD")
        admin.call("MSET", *range(40_000))  # A flush looks through these in slices.
        flushers, others = [tenant.client() for _ in range(4)], [tenant.client() for _ in range(2)]
        listener = tenant.client()
        listener.call("SUBSCRIBE", "done")
        for c in flushers:
            c.send((encode(["SET", "k", 1]) + encode(["FLUSHDB"])) * 200 + encode(["PUBLISH", "done", "flushes"]))
        for c in others * 4:
            c.call(*request_)
        others[0].call("PUBLISH", "done", "others")
        assert b"others" in listener.read_raw()
