"""What a node promises about working memory: shard/base/memory/README.md."""
import contextlib
import os
import re
import select
import signal
import socket
import threading
import time

import pytest

from moonlib.container import in_container, mock_file, peak_bytes, unsent_bytes
from moonlib.resp import ReplyError, encode
from moonlib.server import start_process
from moonlib.together import together, until, until_at_rest
from moonlib.workspaces import MODES, Workspace, refusal

MIB = 1 << 20
REPLACE = "redis.call('DEL', KEYS[1]) for i = 1, ARGV[2] do redis.call('RPUSH', KEYS[1], ARGV[1]) end"


def errors(replies):
    flat = [one for reply in replies for one in (reply if isinstance(reply, list) else [reply])]
    return [str(one) for one in flat if isinstance(one, ReplyError)]


def fill(client, megabytes):
    for i in range(megabytes):
        assert not errors(client.pipeline([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)]))


def info(client, name):
    return re.search(rf"\n{name}:(\S+)", client.call("INFO", "everything").decode())[1]


def multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


@pytest.mark.parametrize("form", ["MULTI", "script"])
def test_a_transaction_within_its_quota_runs_to_its_end(form):
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--save", ""], prefix=in_container(192 * MIB)) as node:
        fill(Workspace(node, "BYTES", "105mb").client(), 95)
        c, item = Workspace(node, "BYTES", "16mb").client(), os.urandom(1000)
        c.call("RPUSH", "list", *range(100))
        commands = multi(("DEL", "list"), *[("RPUSH", "list", item)] * 10_000) if form == "MULTI" else [("EVAL", REPLACE, 1, "list", item, 10_000)]
        assert not errors(c.pipeline(commands))
        assert c.call("LLEN", "list") == 10_000


def test_a_multi_for_which_the_process_has_no_room_changes_nothing():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "150mb", "--maxmemory-work", "100mb", "--save", ""], prefix=in_container(160 * MIB)) as node:
        c = node.client()
        fill(c, 90)
        c.call("RPUSH", "list", "old")
        assert errors(c.pipeline(multi(("DEL", "list"), *[("RPUSH", "list", bytes(100_000))] * 280)))[-1].startswith("EXECABORT")
        assert c.call("LRANGE", "list", 0, -1) == [b"old"]


# ---- At a limit, requests wait and the oldest goes on

@contextlib.contextmanager
def full_cache():
    args = ["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru", "--save", ""]
    with start_process(shards=2, args=args, prefix=in_container(160 * MIB)) as node:
        fill(node.client(), 135)
        yield node
        assert peak_bytes(node) < 160 * MIB


def write_together(clients, size):
    """All requests have begun to arrive before the first is complete."""
    request = encode(("SET", "k", bytes(size)))
    for c in clients:
        c.send(request[:40_000])

    def finish(c):
        c.send(request[40_000:])
        assert c.read_raw() == b"+OK\r\n"

    together(*[lambda c=c: finish(c) for c in clients])


@pytest.mark.parametrize("size", [200_000, MIB])
def test_the_writes_of_a_workspace_that_arrive_together_take_turns(size):
    with start_process(shards=2, args=["--save", ""]) as node:
        tenant = Workspace(node, "BYTES", "4mb")
        write_together([tenant.client() for _ in range(150)], size)
        assert peak_bytes(node) < 80 * MIB


@pytest.mark.parametrize("is_busy", [False, True])
def test_the_writes_of_a_full_cache_that_arrive_together_take_turns(is_busy):
    """A busy node first sees the requests when their sockets are full."""
    with full_cache() as node:
        clients = [node.client() for _ in range(60)]
        assert all(c.call("PING") for c in clients)
        if is_busy:
            node.signal(signal.SIGSTOP)
            threading.Timer(0.3, node.signal, [signal.SIGCONT]).start()
        write_together(clients, MIB)


@pytest.mark.parametrize("reads", [True, False])
def test_a_burst_of_readers_stays_within_the_container(reads):
    with full_cache() as node:
        page, readers = os.urandom(200_000), [node.client() for _ in range(300)]
        readers[0].call("SET", "page", page)
        assert all(c.call("PING") for c in readers)

        def ask():
            node.signal(signal.SIGSTOP)
            for c in readers:
                c.send(encode(("GET", "page")))
            node.signal(signal.SIGCONT)

        def read(c):
            assert c.read_raw()[9:-2] == page

        together(*[lambda c=c: read(c) for c in readers if reads], ask)
        until(lambda: reads or unsent_bytes(node) > 0)
        until_at_rest(node.pid)
        assert peak_bytes(node) + unsent_bytes(node) < 160 * MIB


def test_large_transactions_that_do_not_fit_together_take_turns():
    with start_process(shards=2, args=["--save", ""]) as node:
        tenant, commands = Workspace(node, "BYTES", "1mb"), multi(*[("SET", "k", bytes(10_000))] * 1500)

        def run(c):
            assert c.pipeline(commands)[-1] == [b"OK"] * 1500

        together(*[lambda: run(tenant.client())] * 10)
        assert peak_bytes(node) < 100 * MIB


def test_a_workspace_at_its_limit_gets_no_subscriptions_but_its_requests_run():
    with start_process(shards=2) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "1mb")
        hoarder, clients = tenant.client(), [tenant.client() for _ in range(4)]
        assert any(hoarder.call_raw("WATCH", f"{i}" + "n" * 10_000).startswith(b"-OOM") for i in range(5000))
        assert refusal(clients[0], "SUBSCRIBE", "news" * 10_000).startswith("OOM")

        def count(c):
            assert not errors(c.pipeline([command for key in range(200) for command in (("INCR", key), ("GET", key))]))

        together(*[lambda c=c: count(c) for c in clients])
        assert clients[0].call("MGET", *range(200)) == [b"4"] * 200
        assert Workspace(node, "BYTES", "1mb").client().call("WATCH", "k") == b"OK"
        hoarder.close()
        until(tenant.has_room_again)


def test_field_sets_stop_at_the_limit_of_their_workspace():
    with start_process(shards=2) as node:
        tenant, fields = Workspace(node, "SPREAD", "BYTES", "1mb"), [f"{field:020000}" for field in range(25)]
        replies = [c.call_raw("HIMPORT", "PREPARE", i, *fields) for c in [tenant.client() for _ in range(4)] for i in range(20)]
        assert replies[0] == b"+OK\r\n" and replies[-1].startswith(b"-OOM")
        assert int(info(tenant.admin, "work_memory_workspaces")) < 20 * MIB


def test_connections_that_have_gone_leave_nothing_in_their_account():
    """Only the scratch memory of the shards stays, and that does not grow with use."""
    with start_process(shards=2) as node:
        tenant, value = Workspace(node, "SPREAD", "BYTES", "32mb"), bytes(30_000)
        with tenant.client() as c:
            c.pipeline([("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), *[("HSET", i, "n", i, "v", value) for i in range(10)]])
        ways = [[("WATCH", value)], [("SUBSCRIBE", value)], [("MULTI",), ("SET", "k", value)], [("TXN", "BEGIN"), ("SET", "k", value)],
                [("FT.SEARCH", "i", "*")], [("EVAL", "return ARGV[1]", 0, value)], [("GRAPH.QUERY", "g", "UNWIND range(1, 2000) AS i RETURN i")]]
        for commands in ways * 30:
            with tenant.client() as c:
                assert not errors(c.pipeline(commands))
        until(lambda: info(tenant.admin, "work_memory_held") == "0" and int(info(tenant.admin, "work_memory_workspaces")) < 256 << 10,
              tell=lambda: info(tenant.admin, "work_memory_workspaces"))


def test_the_next_turn_begins_at_once():
    """At one request for each tick of a timer, this would take minutes."""
    with start_process(shards=2) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        hoarder, clients = tenant.client(), [tenant.client() for _ in range(4)]
        assert any(hoarder.call_raw("WATCH", f"{i}" + "n" * 10_000).startswith(b"-OOM") for i in range(5000))
        deadline = time.monotonic() + 30

        def read(c):
            for _ in range(20):
                assert c.pipeline([("GET", "k")] * 1000) == [None] * 1000 and time.monotonic() < deadline

        together(*[lambda c=c: read(c) for c in clients])


def write_before_reading(c, pairs):
    value = b"x" * 1000
    replies = b"+OK\r\n$1000\r\n%s\r\n" % value * pairs
    c.send((encode(("SET", "k", value)) + encode(("GET", "k"))) * pairs)
    assert c.read_bytes(len(replies)) == replies


def test_a_pipeline_beyond_the_limit_is_read_to_its_end():
    with start_process(shards=2, args=["--save", ""]) as node:
        write_before_reading(Workspace(node, "BYTES", "1mb").client(), 30_000)


def test_a_blocked_client_does_not_keep_its_waker_waiting():
    with start_process(shards=2) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        hoarder, blocked, waker = (tenant.client() for _ in range(3))
        assert any(hoarder.call_raw("WATCH", f"{i}" + "n" * 10_000).startswith(b"-OOM") for i in range(5000))
        blocked.send(encode(("BLPOP", "jobs", 0)))
        until(lambda: info(tenant.admin, "blocked_clients") == "1")
        assert waker.pipeline(multi(("RPUSH", "jobs", "a")))[-1] == [1]
        assert blocked.read_raw() == encode(("jobs", "a"))


def test_a_request_of_four_times_the_limit_changes_nothing():
    with start_process() as node:
        c = Workspace(node, "BYTES", "1mb").client()
        assert c.call("EXISTS", bytes(40 * MIB)) == 0
        assert "too large for this workspace" in refusal(c, "EXISTS", bytes(65 * MIB))
        assert errors(c.pipeline(multi(*[("SET", "k", bytes(100_000))] * 700)))[-1].startswith("EXECABORT")
        assert c.call("DBSIZE") == 0


# ---- If waiting frees nothing, the largest connections go

def test_clients_that_do_not_read_hold_up_only_their_workspace_and_only_for_five_seconds():
    with start_process(shards=2, args=["--client-write-timeout-ms", 0]) as node:
        tenant, neighbour = Workspace(node, "BYTES", "12mb"), Workspace(node, "BYTES", "1mb").client()
        c, idle, deaf = tenant.client(), tenant.client(), [tenant.client() for _ in range(3)]
        c.call("SET", "page", bytes(10 * MIB))
        began = time.monotonic()
        for each in deaf:
            each.send(encode(("GET", "page")))
            assert each.socket.recv(1, socket.MSG_PEEK)
        c.send(encode(("STRLEN", "page")))
        until_at_rest(node.pid)
        assert neighbour.call("GET", "k") is None and idle.call("PING") == b"PONG"
        assert not select.select([c.socket], [], [], 0)[0] or time.monotonic() > began + 5
        assert c.read_raw() == b":10485760\r\n" and time.monotonic() > began + 5
        assert "other requests wait for that memory" in node.log_tail()
        assert idle.call("PING") == b"PONG"


def test_a_client_that_waits_for_the_node_is_not_idle():
    with start_process(shards=2) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c, deaf = tenant.client(), [tenant.client() for _ in range(2)]
        c.call("SET", "page", bytes(10 * MIB))
        assert not errors(c.pipeline([("MULTI",), *[("SET", "k", bytes(100_000))] * 65]))
        for each in deaf:
            each.send(encode(("GET", "page")))
            assert each.socket.recv(1, socket.MSG_PEEK)
        assert c.call("EXEC") == [b"OK"] * 65


def test_a_client_that_does_not_read_holds_up_nobody_while_the_process_has_room():
    with start_process(shards=2, args=["--maxmemory-work", "1mb"]) as node:
        c, deaf = node.client(), [node.client() for _ in range(3)]
        c.call("SET", "page", bytes(10 * MIB))
        for each in deaf:
            each.send(encode(("GET", "page")))
            assert each.socket.recv(1, socket.MSG_PEEK)
        assert c.call("STRLEN", "page") == 10 * MIB
        assert all(len(each.read_raw()) > 10 * MIB for each in deaf)


# ---- The fast path of a workspace's simple requests

@pytest.mark.parametrize("mode", MODES)
def test_rights_and_pauses_apply_from_the_next_request_on(mode):
    with start_process(shards=2) as node, node.client() as c:
        tenant = Workspace(node, mode, "BYTES", "1mb")
        tenant.admin.call("ACL", "SETUSER", "u", "on", ">p", "+@all", "~*", b"workspace=" + tenant.id)
        assert c.pipeline([("AUTH", "u", "p"), ("SET", "k", 1), ("INCR", "k"), ("SET", "", 3), ("GET", "")]) == [b"OK", b"OK", 2, b"OK", b"3"]
        assert tenant.admin.call("MGET", tenant.prefix + b"k", "k") == [b"2", None]
        tenant.admin.call("ACL", "SETUSER", "u", "-get")
        assert refusal(c, "GET", "k").startswith("NOPERM")
        tenant.admin.call("ACL", "SETUSER", "u", "resetkeys", b"~" + tenant.prefix + b"k")
        assert c.call("INCR", "k") == 3 and refusal(c, "INCR", "other").startswith("NOPERM")
        began = time.monotonic()
        tenant.admin.call("CLIENT", "PAUSE", 200, "WRITE")
        assert c.call("INCR", "k") == 4 and time.monotonic() - began > 0.19


# ---- One effective limit

@pytest.mark.parametrize(("file", "text"), [("memory.high", f"{96 * MIB}\n"), ("memory.stat", f"cache 0\nhierarchical_memory_limit {96 * MIB}\n")],
                         ids=["memory.high", "a parent in version 1"])
def test_the_lowest_limit_applies_and_is_named(file, text):
    with start_process(args=["--save", ""], prefix=in_container(1 << 30)) as node:
        c = node.client()
        mock_file(node, "memory.limit_in_bytes", f"{1 << 62}\n")
        for folder in ("", "memory/"):  # Which of them the node reads depends on this machine's version of cgroups.
            mock_file(node, folder + file, text)
        until(lambda: info(c, "effective_memory_limit") == str(96 * MIB))
        assert info(c, "effective_memory_limit_source") == "container"
        error = errors(c.pipeline([("SET", i, bytes(100_000)) for i in range(1000)]))[-1]
        assert "limit of 96 MiB" in error and "maxmemory" not in error and peak_bytes(node) < 96 * MIB
        c.call("CONFIG", "SET", "maxmemory", "32mb")
        until(lambda: "'maxmemory'" in refusal(c, "SET", "k", 1))
        assert (info(c, "effective_memory_limit"), info(c, "effective_memory_limit_source")) == (str(32 * MIB), "maxmemory")


# ---- Ordinary large jobs of a workspace with 64 MB, in a half-full container

@pytest.fixture(scope="module", name="shop")
def fixture_shop():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "256mb", "--save", ""], prefix=in_container(320 * MIB)) as node:
        fill(node.client(), 128)
        yield Workspace(node, "SPREAD", "BYTES", "64mb")
        assert peak_bytes(node) < 320 * MIB


@pytest.fixture(name="c")
def fixture_c(shop):
    with shop.client() as c:
        yield c
        c.call("FLUSHALL")
    until(shop.has_room_again)


def test_values_of_10_mb(c):
    value = os.urandom(10 * MIB)
    assert c.pipeline([("SET", key, value) for key in range(4)]) == [b"OK"] * 4
    assert c.call("MGET", 0, 1) == [value] * 2 and c.call("GETDEL", 2) == value
    assert c.call("RESTORE", "copy", 0, c.call("DUMP", 3)) == b"OK"


def test_pipelines_that_are_written_before_they_are_read(c):
    value = b"x" * 200
    c.send(b"".join(encode(("SET", key, value)) for key in range(100_000)))
    assert c.read_bytes(5 * 100_000) == b"+OK\r\n" * 100_000
    c.send(b"".join(encode(("GET", key)) for key in range(100_000)))
    assert c.read_bytes(208 * 100_000) == b"$200\r\n%s\r\n" % value * 100_000


def test_a_multi_of_20_mb(c):
    assert c.pipeline(multi(*[("SET", key, bytes(2000)) for key in range(10_000)]))[-1] == [b"OK"] * 10_000


def test_large_unions(c):
    for start in range(0, 300_000, 10_000):
        c.call("SADD", f"s{start % 3}", *(f"member {i}" for i in range(start, start + 10_000)))
    assert c.call("SUNIONSTORE", "all", "s0", "s1", "s2") == 300_000
    assert c.call("ZUNIONSTORE", "ranked", 2, "s0", "s1") == 200_000
    assert c.call_raw("SUNION", "s0", "s1", "s2").startswith(b"*300000\r\n")


def test_large_searches(c):
    c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "n", "NUMERIC")
    assert not errors(c.pipeline([("HSET", i, "t", f"all w{i} " + "filler " * 70, "n", i) for i in range(20_000)]))
    assert len(c.call("FT.SEARCH", "i", "all", "LIMIT", 0, 10_000)) == 20_001
    assert c.call("FT.AGGREGATE", "i", "all", "GROUPBY", 1, "@t", "REDUCE", "COUNT", 0, "LIMIT", 0, 1)[0] == 20_000


def test_large_graph_queries(c):
    c.call("GRAPH.QUERY", "g", "UNWIND range(1, 50000) AS i CREATE (:A {i: i})-[:R]->(:B {name: 'node ' + toString(i)})")
    assert len(c.call("GRAPH.RO_QUERY", "g", "MATCH (a)-[:R]->(b) RETURN a.i, b.name ORDER BY b.name")[1]) == 50_000


def test_300_connections(shop, c):
    page = os.urandom(500_000)
    c.call("SET", "page", page)

    def work():
        with shop.client() as each:
            assert each.pipeline([("SET", "page", page), ("GET", "page")]) == [b"OK", page]

    together(*[work] * 300)
