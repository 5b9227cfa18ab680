"""Tests the work budget. A request that exceeds it fails, evicts nothing and never crashes the node. Running queries can be listed and
killed."""
import json
import resource
import signal

import pytest

from moonlib.admin import start_with_admin
from moonlib.cluster import start_cluster
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.watch import used_at_rest
from moonlib.workspaces import Workspace, refusal, scan

CACHE = ["--maxmemory", "24mb", "--maxmemory-policy", "allkeys-lru"]
LISTS = [word for name in "abcd" for word in ("APPLY", "split(@tags)", "AS", name)]
BY_LISTS = ["FT.AGGREGATE", "i", "*", "LOAD", 1, "@tags", *LISTS, *"GROUPBY 4 @a @b @c @d REDUCE COUNT 0 LIMIT 0 1".split()]
ENDLESS = "UNWIND range(1, 100000) AS x UNWIND range(1, 1000000) AS y RETURN count(x + y)"
CARELESS = {
    "groups": BY_LISTS,
    "groups where it was asked": [*BY_LISTS[:6], "LIMIT", 0, 5, *BY_LISTS[6:]],
    "texts": ["FT.AGGREGATE", "i", "*", "LOAD", 1, "@tags", *["APPLY", 'format("%s%s%s%s", @tags, @tags, @tags, @tags)', "AS", "tags"] * 12],
    "columns": ["FT.AGGREGATE", "i", "*", "LOAD", 1, "@body", *[word for i in range(200) for word in ("APPLY", "@body", "AS", f"c{i}")]],
    "fields": ["FT.SEARCH", "i", "*", "RETURN", 300, *[word for i in range(100) for word in ("body", "AS", f"c{i}")]],
    "product": ["GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c) RETURN a, b, c"],
    "graph write": ["GRAPH.QUERY", "g", "UNWIND range(1, 5000000) AS i CREATE (:N {i: i})"],
    "script": ["EVAL", "local t = {} for i = 1, 1e7 do t[i] = 'text ' .. i end", 0],
    "reply of a script": ["EVAL", "local t, s = {}, string.rep('x', 1e6) for i = 1, 400 do t[i] = s end return t", 0],
    "reply": ["HMGET", "doc", *["body"] * 3000],
    "draws": ["HRANDFIELD", "doc", -3000, "WITHVALUES"],
}


def figures(client, section="everything"):
    lines = (line.split(":", 1) for line in client.call("INFO", section).decode().splitlines() if ":" in line)
    return {name: int(value) for name, value in lines if value.isdigit()}


def peak_mb(node):
    with open(f"/proc/{node.pid}/status", encoding="ascii") as file:
        return next(int(line.split()[1]) for line in file if line.startswith("VmHWM")) >> 10


@pytest.fixture(scope="module", name="full", params=[1, 3])
def fixture_full(request):
    with start_moon(shards=request.param, args=CACHE) as node, node.client() as c:
        c.call("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
        c.call("FT.CREATE", "i", "PREFIX", 1, "doc", "SCHEMA", "tags", "TAG")
        c.call("HSET", "doc", "tags", ",".join(map(str, range(100))), "body", "x" * 1000000)
        c.call("GRAPH.QUERY", "g", "UNWIND range(1, 1000) AS i CREATE (:N {i: i})")
        for start in range(0, 30000, 100):
            c.pipeline([("SET", i, "x" * 1000, "EX", 9999) for i in range(start, start + 100)])
        c.call("DEL", *range(29950, 30000))  # Within a few kilobytes of the limit, the last writes can still evict a second later.
        used_at_rest(c)
        assert figures(c)["evicted_keys"] > 0
        yield node


@pytest.mark.parametrize("name", CARELESS)
def test_careless_work_fails_and_evicts_nothing(full, name):
    with full.client() as c:
        before = figures(c)
        assert refusal(c, *CARELESS[name]).startswith("OOM")
        until(lambda: figures(c)["work_memory_held"] == 0)
        assert figures(c)["evicted_keys"] == before["evicted_keys"]
        assert len(c.call("HGET", "doc", "body")) == 1000000


def test_a_script_that_has_written_keeps_what_it_took():
    with start_moon(args=["--maxmemory-work", "1mb"]) as node, node.client() as c:
        c.call("RPUSH", "q", *[f"{i:0100}" for i in range(40000)])
        c.call("SET", "other", "x" * 8000000)
        assert len(c.call("EVAL", "return redis.call('LPOP', KEYS[1], 40000)", 1, "q")) == 40000


def test_unread_replies_stay_within_the_budget_and_evict_nothing(full):
    """The client writes far more than the sockets hold before it reads."""
    with full.client() as c, full.client() as lazy:
        before = figures(c)
        lazy.send(encode(["HGET", "doc", "body"]) * 60)
        until(lambda: figures(c)["work_memory_refusals"] > before["work_memory_refusals"])
        assert figures(c)["used_memory_clients"] < 20 << 20
        until(lambda: figures(c)["work_memory_held"] > 1 << 20)  # Poll, because the socket may just have taken all the output that was held.
        lazy.send(encode(["EXISTS", "x" * 100_000]) * 200)
        assert all(len(lazy.read_raw()) > 1000000 for _ in range(60))
        assert lazy.read_bytes(800) == b":0\r\n" * 200
        assert figures(c)["evicted_keys"] == before["evicted_keys"]
        until(lambda: figures(c)["work_memory_held"] == 0)


def test_transactions_and_cursors_share_the_budget():
    with start_moon(args=["--maxmemory-work", "2mb"]) as node, node.client() as c, node.client() as other:
        tenant = Workspace(node)
        bound = tenant.client()
        bound.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        bound.pipeline([("HSET", i, "n", i) for i in range(200)])
        replies = bound.pipeline_raw([("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 1)] * 100)
        assert replies[0].startswith(b"*") and replies[-1].startswith(b"-OOM")
        assert 512 << 10 < figures(c)["work_memory_held"] <= 1 << 20
        other.call("TXN", "BEGIN")
        other.call("SET", "a", "x" * 300000)
        assert refusal(other, "SET", "b", "x" * 900000).startswith("OOM")
        other.call("TXN", "ABORT")
        c.call("WS", "DROP", tenant.id)
        assert figures(c)["work_memory_held"] == 0


@pytest.mark.parametrize("commands", [
    [["GRAPH.QUERY", "g", ENDLESS]], [BY_LISTS], [["MULTI"], ["GRAPH.QUERY", "g", ENDLESS], ["EXEC"]],
    [["EVAL", "return redis.call('GRAPH.QUERY', KEYS[1], ARGV[1])", 1, "g", ENDLESS]]], ids=["graph", "aggregate", "MULTI", "script"])
def test_a_query_is_seen_and_killed(commands):
    with start_moon(args=["--busy-reply-threshold", 50]) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "tags", "TAG")
        c.call("HSET", "doc", "tags", ",".join("a" * 1000))
        client, tenant = c.call("CLIENT", "ID"), Workspace(node).client()
        c.send(b"".join(map(encode, commands)))
        with node.client(resp=3) as admin:
            (query,) = until(lambda: admin.call("QUERY", "LIST"))
            assert query[b"client"] == client and query[b"command"] in (b"graph.query", b"ft.aggregate")
            assert (tenant.call("QUERY", "LIST"), tenant.call("QUERY", "KILL", client)) == ([], 0)
            assert admin.call("QUERY", "KILL", client) == 1
            assert b"QUERY KILL" in [c.read_raw() for _ in commands][-1]
            assert (admin.call("QUERY", "LIST"), admin.call("PING")) == ([], b"PONG")


LONG_COMMANDS = {
    "path": ([("JSON.SET", "k", "$", '{"a":' * 100 + json.dumps("a" * 20_000_000) + "}" * 100)], ("JSON.DEL", "k", "$" + "..*" * 12 + ".none")),
    "grep": ([("ARSET", "k", 0, *["a" * 10_000] * 2000)], ("ARGREP", "k", "-", "+", "GLOB", "*" + "a" * 90 + "b")),
}


@pytest.mark.parametrize("kind", LONG_COMMANDS)
def test_a_command_with_many_steps_is_killed_or_ends_with_its_tenants_time(kind):
    fill, command = LONG_COMMANDS[kind]
    with start_moon(args=["--busy-reply-threshold", 20]) as node, node.client() as c, node.client(resp=3) as admin:
        tenant, client = Workspace(node).client(), c.call("CLIENT", "ID")
        for each in (c, tenant):
            each.pipeline(fill)
        c.send(encode(command))
        (query,) = until(lambda: admin.call("QUERY", "LIST"))
        assert (query[b"client"], query[b"name"], admin.call("QUERY", "KILL", client)) == (client, b"k", 1)
        assert b"QUERY KILL" in c.read_raw() and admin.call("QUERY", "LIST") == []
        assert "busy-reply-threshold" in refusal(tenant, *command)


def test_a_search_of_another_node_is_listed_by_its_index_and_killed():
    with start_cluster(primaries=2) as cluster, cluster.nodes[0].client() as c, cluster.nodes[1].client(resp=3) as admin:
        c.call("FT.CREATE", "i", "SCHEMA", "tags", "TAG")
        admin.call("HSET", "{a}", "tags", ",".join("a" * 1000))
        c.send(encode(BY_LISTS))
        (query,) = until(lambda: admin.call("QUERY", "LIST"))
        assert (query[b"name"], query[b"query"]) == (b"i", b"*")
        until(lambda: [admin.call("QUERY", "KILL", query[b"client"])] and not admin.call("QUERY", "LIST"))
        assert b"QUERY KILL" in c.read_raw()


def test_the_kinds_of_memory_add_up_to_the_resident_size():
    with start_with_admin() as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        c.pipeline([("HSET", i, "t", " ".join(f"w{i}x{j}" for j in range(50))) for i in range(1000)])
        until(lambda: figures(c)["resident_indexes"] > 2 << 20)
        info, metrics = figures(c, "memory"), node.admin.metrics()
        kinds = {name.removeprefix("resident_"): size for name, size in info.items() if name.startswith("resident_")}
        assert sum(kinds.values()) == info["used_memory_rss"]
        assert sum(metrics[f'moon_memory_bytes{{kind="{kind}"}}'] for kind in kinds) == metrics["moon_rss_bytes"]
        assert all(f" {kind} ".encode() in c.call("MEMORY", "DOCTOR") for kind in kinds)


def test_without_maxmemory_writes_stop_before_the_limit_of_the_process():
    with start_moon() as node, node.client() as c:
        if c.call("INFO", "memory").find(b"mem_allocator:jemalloc") < 0:
            pytest.skip("a sanitizer needs its address space")
        with open(f"/proc/{node.pid}/statm", encoding="ascii") as file:
            limit = int(file.read().split()[0]) * resource.getpagesize() + (100 << 20)
        resource.prlimit(node.pid, resource.RLIMIT_AS, (limit, limit))
        until(lambda: figures(c)["process_memory_limit"] <= limit)
        assert c.pipeline([("TXN", "BEGIN"), ("SET", "k", 1), ("TXN", "COMMIT"), ("GET", "k")])[-1] == b"1"
        replies = [r for i in range(200) for r in c.pipeline_raw([("SET", f"{i}:{k}", "x" * 10000) for k in range(100)])]
        assert replies[5000] == b"+OK\r\n" and b"the process's limit" in replies[-1]
        assert peak_mb(node) << 20 < figures(c)["process_memory_limit"]
        c.call("FLUSHALL")
        until(lambda: c.call_raw("SET", "k", 1) == b"+OK\r\n")


def test_memory_stats_and_info_tell_the_replication_backlog():
    with start_moon(args=["--repl-diskless-sync-delay", 0, "--repl-backlog-size", "1mb"]) as primary, start_moon() as replica:
        c = primary.client(resp=3)
        assert c.call("MEMORY", "STATS")[b"replication.backlog"] == 0
        replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: b"state=online" in c.call("INFO", "replication"))
        replica.signal(signal.SIGSTOP)
        c.pipeline([("SET", "k", bytes(1 << 20))] * 40)
        until(lambda: c.call("MEMORY", "STATS")[b"clients.slaves"] > 1 << 20)
        assert c.call("MEMORY", "STATS")[b"replication.backlog"] == figures(c)["mem_replication_backlog"] == 1 << 20
        replica.signal(signal.SIGCONT)
        until(lambda: figures(c)["mem_clients_slaves"] < 1 << 20)


def test_info_counts_the_clients_that_wait_with_a_timeout():
    def counts():
        info = c.call("INFO", "clients")
        return [int(info.split(b"\n" + name + b":")[1].split()[0]) for name in (b"blocked_clients", b"clients_in_timeout_table")]

    with start_moon(2) as node, node.client() as c:
        waiting = [node.client() for _ in range(4)]
        for client, command in zip(waiting, [("BLPOP", "a", "b", 0), ("BLPOP", "a", "b", 999), ("WAIT", 1, 999_000), ("WAIT", 1, 0)], strict=True):
            client.send(encode(command))
        until(lambda: counts() == [4, 2])
        c.call("RPUSH", "a", 1, 2)
        until(lambda: counts() == [2, 1])
        for client in waiting:
            client.close()
        until(lambda: counts() == [0, 0])


def test_clients_that_do_not_read_leave_room_for_cursors():
    with start_moon(shards=1, args=["--maxmemory-work", "16mb"]) as node, node.client() as c, node.client() as lazy:
        c.call("FT.CREATE", "i", "PREFIX", 1, "d", "SCHEMA", "n", "NUMERIC")
        c.pipeline([("SET", "big", bytes(100_000)), *(("HSET", f"d{i}", "n", i) for i in range(10_000))])
        lazy.send(encode(["GET", "big"]) * 600)
        until(lambda: figures(c)["work_memory_refusals"] > 0)
        assert c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 1)[1] != 0


def test_a_pattern_costs_steps_only_where_it_backtracks_far():
    long, costly = "a" * 200_000, "*" + "a" * 20_000 + "b"
    with start_moon(shards=2) as node, node.client() as plain, Workspace(node).client() as tenant:
        for c in (plain, tenant):
            c.pipeline([("SET", long, 1), ("HSET", "h", long, 1), ("SADD", "s", long), ("ZADD", "z", 1, long)])
            for command in (("KEYS", costly), ("HSCAN", "h", 0, "MATCH", costly), ("SSCAN", "s", 0, "MATCH", costly),
                            ("ZSCAN", "z", 0, "MATCH", costly)):
                assert "too many steps" in refusal(c, *command), command[0]
            with pytest.raises(ReplyError, match="too many steps"):
                scan(c, "MATCH", costly)
            assert c.call("KEYS", "*[a-z]aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa") == [long.encode()] == c.call("KEYS", long)
            c.pipeline([("DEL", long), ("TXN", "BEGIN"), ("SET", long, 1)])
            assert "too many steps" in refusal(c, "KEYS", costly)
            assert c.call("TXN", "ABORT") == b"OK"
