"""Nothing that one workspace does may cost the others their keys or their time."""
import hashlib
import itertools
import time

import pytest

from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import let_pass, together, until
from moonlib.watch import used_at_rest
from moonlib.workspaces import MODES, Workspace, refusal

CACHE = ["--maxmemory", "24mb", "--maxmemory-policy", "allkeys-lru"]


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("quota", [("BYTES", "1mb"), ("KEYS", 800)], ids=["bytes", "keys"])
def test_at_its_quota_a_workspace_evicts_its_own_keys(mode, quota):
    with start_moon(shards=2, args=CACHE) as node:
        busy, quiet = Workspace(node, mode, *quota), Workspace(node, mode).client()
        quiet.pipeline([("SET", i, "x" * 100) for i in range(500)])
        c = busy.client()
        assert c.pipeline([("SET", i, "x" * 1000) for i in range(5000)]).count(b"OK") == 5000
        assert 700 < c.call("DBSIZE") < 1050 and quiet.call("DBSIZE") == 500
        if quota[0] == "BYTES":
            assert "quota" in refusal(c, "SET", "large", "x" * 2000000) and c.call("DBSIZE") > 700


@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("command", [
    ("BITFIELD", "k", "SET", "u8", 8 * 30000000, 1),
    ("GRAPH.QUERY", "g", "WITH reduce(s = 'x', i IN range(1, 16) | s + s) AS s UNWIND range(1, 60) AS i CREATE (:N {s: s})")], ids=["bits", "graph"])
def test_one_large_write_costs_no_neighbour_a_key(shards, command):
    with start_moon(shards=shards, args=CACHE) as node:
        greedy, quiet = Workspace(node, "BYTES", "1mb"), Workspace(node, "SPREAD").client()
        quiet.pipeline([("SET", i, "x" * 100) for i in range(500)])
        greedy.client().call_raw(*command)
        quiet.call("SET", 0, "x")
        until(lambda: greedy.info()["bytes"] < 1 << 20)
        used_at_rest(greedy.admin)
        assert quiet.call("DBSIZE") == 500


def test_a_tagged_cache_always_finds_a_key_to_evict():
    with start_moon(args=CACHE) as node:
        c = Workspace(node, "TAGGED", "KEYS", 8000).client()
        for first in range(0, 100_000, 2000):
            assert c.pipeline([("SET", i, "x") for i in range(first, first + 2000)]).count(b"OK") == 2000


def test_a_quota_evicts_neither_named_keys_nor_more_than_a_write_needs():
    with start_moon(args=CACHE) as node:
        one = Workspace(node, "KEYS", 1).client()
        one.call("RPUSH", "a", 1, 2)
        assert "quota" in refusal(one, "LMOVE", "a", "b", "LEFT", "LEFT") and one.call("LLEN", "a") == 2
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.pipeline([("HSET", i, "t", " ".join(f"w{i}x{j}" for j in range(50))) for i in range(600)])
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        until(lambda: tenant.info()["bytes"] > 1200000)
        assert "quota" in refusal(c, "SET", "x", "y") and c.call("DBSIZE") == 600


@pytest.mark.parametrize("quota", [("BYTES", "100kb"), ("KEYS", 80)], ids=["bytes", "keys"])
def test_a_write_that_stores_nothing_evicts_nothing(quota):
    with start_moon(args=CACHE) as node:
        c, text = Workspace(node, *quota).client(), "y" * 2000
        c.pipeline([("SET", i, "x" * 1000) for i in range(200)])
        kept = set(c.call("KEYS", "*"))
        some = min(kept)
        replies = c.pipeline([("SET", "new", text, "XX"), ("SET", some, text, "NX"), ("MSETNX", "new", text, some, 1), ("LPUSHX", "new", text),
                              ("ZADD", "new", "XX", 1, text), ("SET", "new", text, "EX", "never"), ("HSET", some, "wrong type", text)])
        assert replies[:5] == [None, None, 0, 0, 0] and set(c.call("KEYS", "*")) == kept
        assert c.call("SET", "new", text) == b"OK" and c.call("DBSIZE") <= len(kept)


def test_padding_a_value_of_another_type_evicts_nothing():
    with start_moon(args=CACHE) as node:
        c = Workspace(node, "BYTES", "100kb").client()
        c.pipeline([*[("SET", i, "x" * 1000) for i in range(80)], ("RPUSH", "list", 1)])
        for command in (("SETRANGE", "list", 60_000, "x"), ("SETBIT", "list", 480_000, 1)):
            assert "WRONGTYPE" in refusal(c, *command) and c.call("DBSIZE") == 81


@pytest.mark.heavy
def test_a_workspace_pushes_out_only_its_own_scripts():
    def script(name, size):
        return f"return '{name}' --".ljust(size, "x")

    with start_moon() as node:
        greedy, other, admin = Workspace(node).client(), Workspace(node).client(), node.client()
        both = greedy.call("SCRIPT", "LOAD", script("both", 100))
        loaded = [greedy.call("SCRIPT", "LOAD", script(i, 1 << 20)) for i in range(40)]
        kept = [other.call("SCRIPT", "LOAD", script(name, size)) for name, size in [("both", 100), ("other", 1 << 20)]]
        for c, name in (other, "sent"), (admin, "admin"):
            c.call("EVAL", script(name, 100), 0)
            kept.append(hashlib.sha1(script(name, 100).encode()).hexdigest())
        loaded += [greedy.call("SCRIPT", "LOAD", script(i, 1 << 20)) for i in range(40, 70)]
        greedy.pipeline([("EVAL", f"return {i}", 0) for i in range(600)])
        assert admin.call("SCRIPT", "EXISTS", both, *kept, loaded[-1], loaded[0]) == [1] * 6 + [0]


def test_unread_replies_count_toward_the_budget_of_their_workspace():
    def figure(name):
        return int(admin.call("INFO").split(name + b":")[1].split()[0])

    with start_moon(args=["--maxmemory-work", "32mb"]) as node:
        c, admin = Workspace(node).client(), node.client()
        c.call("SET", "big", bytes(500_000))
        c.send(encode(["GET", "big"]) * 200)
        until(lambda: figure(b"work_memory_refusals") > 0)
        assert figure(b"used_memory_clients") < 48 << 20
        assert all(len(c.read_raw()) > 500_000 for _ in range(200))
        until(lambda: figure(b"work_memory_held") == 0)


def test_a_workspace_never_makes_the_node_busy():
    endless = "UNWIND range(1, 100000) AS x UNWIND range(1, 1000000) AS y RETURN count(x + y)"
    with start_moon(args=["--busy-reply-threshold", 100]) as node:
        c = Workspace(node).client()
        assert "busy-reply-threshold" in refusal(c, "EVAL", "redis.call('SET', 'k', 1) while true do pcall(function() end) end", 0)
        many = [("GRAPH.QUERY", "g", endless, "TIMEOUT", 86400000), ("EVAL", "while true do end", 0)] * 100
        replies = c.pipeline([("MULTI",), *many, ("EXEC",)])[-1]
        assert all("timed out" in str(r) for r in replies[::2]) and all("busy-reply" in str(r) for r in replies[1::2])


SLOW_STEPS = {
    "call": "while not redis.call('LPOS', KEYS[1], 'done') do end",
    "hash": "local s = ('x'):rep(1e6) while true do redis.sha1hex(s) end",
    "collection": "local t = {} for i = 1, 5e4 do t[i] = {} end while true do collectgarbage() end",
}


@pytest.mark.parametrize("step", SLOW_STEPS)
def test_a_loop_of_slow_steps_ends_in_time(step):
    with start_moon(args=["--busy-reply-threshold", 100]) as node:
        c = Workspace(node).client(timeout=10)
        c.call("RPUSH", "l", *range(300_000))
        assert "busy-reply-threshold" in refusal(c, "EVAL", SLOW_STEPS[step], 1, "l")


@pytest.mark.parametrize("slow", [("LPOS", "l", "x"), ("LREM", "l", 1, "x")])
def test_a_long_multi_skips_its_rest(slow):
    with start_moon(args=["--busy-reply-threshold", 100]) as node:
        c = Workspace(node, "BYTES", "64mb").client()
        c.call("RPUSH", "l", *range(300_000))
        first, *_, last = c.pipeline([("MULTI",), ("SET", "k", 1), *[slow] * 3000, ("DEL", "l"), ("EXEC",)])[-1]
        assert first == b"OK" and "busy-reply-threshold" in str(last) and c.call("EXISTS", "k", "l") == 2


def test_slow_commands_get_their_share_only_beside_a_neighbour():
    slow = ("EVAL", "for i = 1, 2e6 do end", 0)
    with start_moon() as node:
        hog, quiet = Workspace(node).client(), Workspace(node).client()
        quiet.call("SET", "k", 1)
        hog.send(encode(slow) * 10 + encode(["SET", "done", 1]))
        with node.client() as admin:
            answers = until_counted(lambda: quiet.call("GET", "k") and admin.call("DBSIZE") == 2)
        assert answers > 10
        assert [hog.read_raw() for _ in range(11)][-1] == b"+OK\r\n"


@pytest.mark.parametrize("idle_s", [0, 1.1])
def test_the_runaway_scripts_of_a_pool_do_not_run_back_to_back(idle_s):
    with start_moon(shards=4, args=["--busy-reply-threshold", 100, "--shard-threads", "all"]) as node:
        hog, quiet = Workspace(node), Workspace(node, "SPREAD").client()
        pool, keys = [hog.client() for _ in range(40)], range(20)
        pool[0].call("SET", "runs", 0)
        let_pass(0.02, "the node notes one workspace in 10 ms")
        quiet.call("MGET", *keys)
        let_pass(idle_s, "the neighbour counts as active for a second")
        for c in pool:
            c.send(encode(["EVAL", "redis.call('INCR', KEYS[1]) while true do end", 1, "runs"]))
        for key in keys:
            quiet.call("GET", key)
        assert int(hog.admin.call("GET", hog.prefix + b"runs")) < 15


@pytest.mark.full
def test_scripts_that_hold_all_shards_leave_time_to_a_neighbour():
    with start_moon(shards=8, args=["--busy-reply-threshold", 150, "--shard-threads", "all"]) as node:
        hog, quiet = Workspace(node, "SPREAD"), Workspace(node, "SPREAD").client()
        pool = [hog.client() for _ in range(30)]
        pool[0].call("SET", "runs", 0)
        quiet.call("GET", "k")
        for c in pool:
            c.send(encode(["EVAL", "redis.call('INCR', 'runs') for i = 1, 1e9 do redis.call('GET', i) end", 0]) * 2)
        for key in range(30):
            let_pass(0.01, "the neighbour sends a request now and then")
            quiet.call("GET", key)
        assert int(hog.admin.call("GET", hog.prefix + b"runs")) < 30


def until_counted(happens):
    return next(count for count in itertools.count() if happens())


@pytest.mark.heavy
def test_pipelines_of_several_workspaces_keep_their_order():
    with start_moon(shards=2) as node:
        clients = [Workspace(node, mode).client() for mode in MODES for _ in range(3)]
        for c in clients:
            c.send(b"".join(encode(["INCR", i % 7]) for i in range(7000)))
        for c in clients:
            assert [c.read_raw() for _ in range(7000)] == [b":%d\r\n" % (i // 7 + 1) for i in range(7000)]


def test_indexes_count_for_their_workspace_and_go_with_it():
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.pipeline([("HSET", i, "t", " ".join(f"w{i}x{j}" for j in range(50))) for i in range(600)])
        data = tenant.info()["bytes"]
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        until(lambda: tenant.info()["bytes"] > 1 << 20)
        assert "quota" in refusal(c, "FT.CREATE", "other", "SCHEMA", "t", "TEXT") and "quota" in refusal(c, "HSET", "new", "t", "x")
        c.call("FT.DROPINDEX", "i")
        assert tenant.info()["bytes"] == data


@pytest.mark.heavy
def test_a_workspace_leaves_connections_and_scripts_to_the_others():
    with start_moon(args=["--maxclients", 20]) as node:
        greedy, other = Workspace(node), Workspace(node)
        held = [node.client()]
        while held[-1].call_raw("WS", "AUTH", greedy.id) == b"+OK\r\n":
            assert len(held) < 17
            held.append(node.client())
        assert other.client().call("PING") == b"PONG"
        for i in range(80):
            held[0].call("SCRIPT", "LOAD", f"return {i} --" + "x" * 1000000)
        assert len(other.admin.call("SCRIPT", "LOAD", "return 1 --" + "y" * 1000000)) == 40


def test_the_series_of_a_compaction_policy_count_toward_the_key_quota():
    with start_moon(shards=2, args=["--ts-compaction-policy", "max:1M:1h;avg:1h:30d"]) as node:
        for mode in [*MODES] * 5:  # Each new workspace has another prefix, and so lands on other shards.
            c = Workspace(node, mode, "KEYS", 5).client()
            assert c.call("TS.ADD", "a", 1, 1) == 1
            assert "quota of 5 keys" in refusal(c, "TS.ADD", "b", 1, 1)
            assert c.call("TS.ADD", "a", 2, 1) == 2
            assert c.call("DBSIZE") == 3


@pytest.mark.parametrize("hold, protects", [(("EVAL", "for i = 1, 2e5 do end", 0), "yes"), (("GET", "big"), "long")], ids=["script", "reply"])
def test_holds_leave_a_neighbour_many_requests_between_them(hold, protects):
    """With so large a share, only workspace-protect-latency can make the hog wait."""
    with start_moon(args=["--workspace-time-share", 99, "--workspace-protect-latency", protects]) as node, node.client() as admin:
        hog, quiet = Workspace(node).client(), Workspace(node).client()
        hog.call("SET", "big", bytes(1 << 20))

        def trips_beside_holds():
            hog.call("DEL", "done")
            for _ in range(50):
                quiet.call("PING")
            hog.send(encode(hold) * 8 + encode(["SET", "done", 1]))
            trips = until_counted(lambda: quiet.call("PING") and admin.call("DBSIZE") == 2)
            assert [hog.read_raw() for _ in range(9)][-1] == b"+OK\r\n"
            return trips
        until(lambda: trips_beside_holds() > 24)


@pytest.mark.full
def test_short_scripts_get_their_share_beside_a_light_neighbour():
    def seconds(*args):
        with start_moon(shards=1, args=list(args)) as node:
            tenant, light = Workspace(node).client(), Workspace(node).client()
            took = []

            def run_scripts():
                begin = time.monotonic()
                for _ in range(150):
                    tenant.call("EVAL", "for i = 1, 2e5 do end", 0)
                took.append(time.monotonic() - begin)

            def read():
                while not took:
                    light.call("GET", "k")
                    let_pass(0.0005, "paces the load")
            together(run_scripts, read)
            return took[0]
    assert seconds() < 3 * seconds("--workspace-protect-latency", "no")
