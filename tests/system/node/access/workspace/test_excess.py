"""What a tenant causes is measured, and beyond a limit the work that caused it fails. No node ends, and no neighbour notices."""
import contextlib
import itertools
import random
import re
import select
import selectors
import socket
from pathlib import Path

import pytest

from moonlib.across import keys_on
from moonlib.admin import start_with_admin
from moonlib.cluster import start_cluster
from moonlib.container import in_container
from moonlib.released import LEVEL_3, released_binary
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_moon, start_process
from moonlib.setups import crossing
from moonlib.together import let_pass, together, until
from moonlib.workspaces import MODES, Workspace, refusal

CAPPED = ["prlimit", f"--as={500 << 20}", "--core=0"]
CACHE = ["--maxmemory", "32mb", "--maxmemory-policy", "allkeys-lru", "--enable-debug-command", "yes"]
MOST_BYTES = (10 << 20) - (1 << 19)  # The quota of 1 MB, a quarter more, the allowance of 8 MB, and one step of measuring.
LONG = "x" * 900_000


def words(count, separator=" ", seed=1):
    rng = random.Random(seed)
    return separator.join(f"w{rng.getrandbits(28):x}" for _ in range(count))


def figure(client, name):
    return int(re.search(rf"\n{name}:(\d+)".encode(), client.call("INFO", "everything"))[1])


def is_refused(reply, why="OOM"):
    return isinstance(reply, ReplyError) and why in str(reply)


def neighbour_in(node):
    client = Workspace(node, "BYTES", "4mb").client()
    client.pipeline([("SET", i, "x" * 1000) for i in range(1000)])
    return client


def is_unharmed(neighbour):
    return neighbour.pipeline([("SET", 0, "y"), ("DBSIZE",)]) == [b"OK", 1000]


def first_replies(clients):
    """Closes each client once its reply has begun, and returns those first bytes. They are empty if the node has closed it."""
    replies, selector = dict.fromkeys(clients, b""), selectors.DefaultSelector()
    for client in clients:
        selector.register(client.socket, selectors.EVENT_READ, client)
    while selector.get_map():
        for key, _ in selector.select():
            selector.unregister(key.fileobj)
            with key.data as client, contextlib.suppress(ConnectionResetError):
                replies[client] = client.socket.recv(4, socket.MSG_WAITALL)
    return list(replies.values())


def suspended(client, names):
    replies = client.pipeline([("FT.SEARCH", name, "*", "LIMIT", 0, 0) for name in names])
    assert all(reply == [1] or is_refused(reply, "suspended") for reply in replies), replies
    return [name for name, reply in zip(names, replies, strict=True) if reply != [1]]


# ---- Requests and replies

@pytest.mark.parametrize("item, repeats, count", [(b"x", 70_000_000, 1), (b"\r\n$1\r\n", 20_000, 600), (b"x", 8, 2_000_000)],
                         ids=["one argument", "large arguments", "many arguments"])
def test_a_request_that_is_too_large_is_skipped(item, repeats, count):
    with start_moon(shards=2) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        wire = b"*%d\r\n$5\r\nRPUSH\r\n$1\r\nk\r\n" % (count + 2) + b"$%d\r\n%s\r\n" % (len(item) * repeats, item * repeats) * count
        c.send(encode(["SET", "a", 1]) + wire + encode(["GET", "a"]))
        assert [c.read_raw()[:4] for _ in range(3)] == [b"+OK\r", b"-OOM", b"$1\r\n"]
        c.send(encode(["MULTI"]) + encode(["SET", "a", 2]) + wire + encode(["EXEC"]))
        assert [c.read_raw()[:4] for _ in range(4)] == [b"+OK\r", b"+QUE", b"-OOM", b"-EXE"]
        assert c.pipeline([("SET", "k", LONG)] * 30 + [("GET", "a")]) == [b"OK"] * 30 + [b"1"]


def test_a_request_is_refused_before_it_is_read():
    with start_moon(prefix=CAPPED) as node:
        for c in Workspace(node, "BYTES", "1mb").client(), node.client():
            c.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$400000000\r\n" + bytes(1 << 20))
            assert c.read_raw().startswith(b"-OOM the request is too large")


def test_the_first_request_of_a_user_is_charged_to_its_workspace():
    with start_moon() as node, node.client() as c:
        tenant = Workspace(node, "BYTES", "1mb")
        tenant.admin.call("ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all", b"workspace=" + tenant.id)
        c.call("AUTH", "ann", "pw")
        assert "too large for this workspace" in refusal(c, "SET", "k", bytes(70_000_000))


def test_the_unfinished_requests_of_a_workspace_share_one_limit():
    with start_moon() as node:
        tenant, wire = Workspace(node, "BYTES", "12mb"), encode(["SET", "k", bytes(10_000_000)])
        first, second = tenant.client(), tenant.client()
        first.send(wire[:-10])
        until(lambda: figure(tenant.admin, "total_net_input_bytes") > 10_000_000)
        second.send(wire[:100_000])
        third = tenant.client()
        third.send(wire[:100_000])
        let_pass(0.2, "the third request waits for its turn")
        assert figure(tenant.admin, "work_memory_workspaces") < 30 << 20
        for c, sent in (first, -10), (second, 100_000), (third, 100_000):
            c.send(wire[sent:])
            assert c.read_raw() == b"+OK\r\n"


@pytest.mark.parametrize("command", [("GET", "page"), ("GETEX", "page"), ("EVAL", "return redis.call('GET', KEYS[1])", 1, "page")], ids=lambda c: c[0])
def test_the_replies_of_a_multi_count_together(command):
    with start_moon(shards=2, args=CACHE) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        c.call("SET", "page", LONG)
        replies = c.pipeline([("MULTI",), *[command] * 200, ("EXEC",)])[-1]
        served = replies.count(LONG.encode())
        assert 4 <= served <= 40 and sum(map(is_refused, replies)) == 200 - served
        assert c.call("GET", "page") == LONG.encode()


def test_outside_a_workspace_the_writes_of_such_a_multi_all_run():
    with start_moon(args=CACHE) as node, node.client() as c:
        c.call("SET", "page", LONG)
        replies = c.pipeline([("MULTI",), *[("GET", "page"), ("INCR", "n")] * 100, ("EXEC",)])[-1]
        assert is_refused(replies[-2]) and replies[1::2] == list(range(1, 101))


@pytest.mark.parametrize("is_bound", [True, False])
def test_a_multi_changes_no_key_that_it_could_not_read(is_bound):
    with start_process(shards=2, args=CACHE) as node:
        c = Workspace(node, "SPREAD", "BYTES", "4mb").client() if is_bound else node.client()
        c.call("MSET", "page", LONG, "job", LONG)
        reads = [("GET", "job"), ("MGET", "other", "job"), ("EVAL", "return redis.call('MGET', unpack(KEYS))", 200, *["job"] * 200),
                 ("SORT_RO", "ids", "BY", "nosort", "GET", "*")]
        c.call("RPUSH", "ids", "job")
        writes = [("DEL", "other", "job"), ("SET", "job", ""), ("FLUSHDB",), ("EVAL", "return redis.call('DEL', 'job')", 1, "other")]
        for read, write in itertools.product(reads, writes):
            replies = c.pipeline([("MULTI",), *[("GET", "page")] * 100, read, write, ("INCR", "done"), ("PUBLISH", "done", 1), ("EXEC",)])[-1]
            assert all(map(is_refused, replies[-4:])) and c.call("MGET", "job", "done") == [LONG.encode(), None]


def test_a_multi_drops_no_documents_that_it_could_not_read():
    with start_cluster(2, args=["--maxmemory", "32mb"]) as cluster:
        tenant = Workspace(cluster.nodes[0], "BYTES", "4mb")
        tenant.client().pipeline([("FT.CREATE", "i", "SCHEMA", "t", "TAG"), ("HSET", "job", "t", "new", "body", LONG)])
        for c in map(tenant.client, cluster.nodes):
            replies = c.pipeline([("MULTI",), *[("HGETALL", "job")] * 100, ("FT.DROPINDEX", "i", "DD"), ("EXEC",)])[-1]
            assert all(map(is_refused, replies[-2:])) and c.call("EXISTS", "job")


def test_the_replies_of_reads_do_not_count_as_a_multis_writes():
    with start_process(args=["--maxmemory", "128mb"], prefix=in_container(160 << 20)) as node:
        c = Workspace(node, "BYTES", "12mb").client()
        node.client().pipeline([("SET", key, bytes(1_000_000)) for key in range(90)])
        c.pipeline([("RPUSH", "q", bytes(95_000))] * 100)
        jobs, deleted = c.pipeline([("MULTI",), ("LRANGE", "q", 0, -1), ("DEL", "q"), ("EXEC",)])[-1]
        assert (len(jobs), deleted) == (100, 1)


def test_a_multi_across_nodes_changes_nothing_if_it_could_not_read():
    with start_cluster(2, args=["--maxmemory", "32mb"]) as cluster:
        tenant = Workspace(cluster.nodes[0], "SPREAD", "BYTES", "2mb")
        c, (near,), (far,) = tenant.client(), keys_on(tenant, 0), keys_on(tenant, 1)
        c.call("SET", far, LONG)
        copies = "local all, one = {}, redis.call('GET', KEYS[1]) for i = 1, 200 do all[i] = one .. i end return all"
        for read in [("MGET", *[far] * 200), ("EVAL", "return redis.call('MGET', unpack(KEYS))", 200, *[far] * 200), ("EVAL", copies, 1, far)]:
            assert is_refused(c.pipeline([("MULTI",), ("INCR", near), read, ("DEL", far), ("EXEC",)])[-1])
            assert c.call("MGET", near, far) == [None, LONG.encode()]


# ---- What connections keep

@pytest.mark.parametrize("command, undo", [(["SUBSCRIBE"], ["UNSUBSCRIBE"]), (["PSUBSCRIBE"], ["RESET"]), (["SSUBSCRIBE"], None), (["WATCH"], ["UNWATCH"]),
                                           (["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX"], ["CLIENT", "TRACKING", "OFF"])], ids=lambda c: c and c[0])
def test_the_names_that_connections_keep_share_one_limit(command, undo):
    def takes(client, i):
        return not client.call_raw(*command, f"{i}:{LONG}").startswith(b"-OOM")

    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        clients = [tenant.client(resp=3) for _ in range(20)]
        # A name takes 1 MiB, and a subscription keeps two copies. The request itself takes up to 4 MiB of the 16, for a moment.
        for i, c in enumerate(clients[:6]):
            until(lambda i=i, c=c: takes(c, i))
        assert 6 + sum(takes(c, i) for i, c in enumerate(clients[6:], 6)) <= (16 if command == ["WATCH"] else 8)
        assert takes(Workspace(node, "BYTES", "1mb").client(resp=3), 0)
        for c in clients[:3]:
            c.call_raw(*undo) if undo else c.close()
        until(lambda: takes(clients[-1], 99))


def test_a_blocked_request_stays_charged():
    with start_moon() as node:
        tenant, name = Workspace(node, "BYTES", "1mb"), "x" * 24_000_000
        waiter, c = tenant.client(), tenant.client()
        waiter.send(encode(["BLPOP", "l", name, 0]))
        until(lambda: figure(tenant.admin, "blocked_clients") == 1)
        assert "too large" in refusal(c, "BLPOP", name, 0)
        c.call("RPUSH", "l", 1)
        assert waiter.read_raw().startswith(b"*2") and c.call("EXISTS", name) == 0


def test_the_names_of_a_client_are_short():
    with start_moon() as node:
        c = Workspace(node).client()
        for command in ("CLIENT", "SETNAME"), ("CLIENT", "SETINFO", "LIB-NAME"), ("HELLO", 2, "SETNAME"):
            assert "64 KiB" in refusal(c, *command, LONG)


def test_aliases_count_toward_the_quota():
    with start_moon(shards=2) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        assert is_refused(c.pipeline([("FT.ALIASADD", f"{i}{LONG[:50_000]}", "i") for i in range(20)])[-1], "quota")
        c.call("FT.DROPINDEX", "i")
        assert tenant.info()["bytes"] == 0


def test_tracked_names_beyond_the_limit_are_invalidated_at_once():
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client(resp=3)
        c.call("CLIENT", "TRACKING", "ON")
        invalidated = 0
        for i in range(100):
            c.send(encode(["GET", f"{i}:{LONG[:100_000]}"]))
            while c.read_raw().startswith(b">"):
                invalidated += 1
        tracked = figure(tenant.admin, "tracking_total_keys")
        assert 56 <= tracked <= 64  # They take 128 KiB each of 8 MiB, and the connection's buffers take up to 1 MiB.
        assert all(c.read_raw().startswith(b">") for _ in range(100 - tracked - invalidated))


def test_definitions_and_cached_plans_are_not_charged_to_connections():
    with start_moon(shards=2) as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        assert c.pipeline([("FT.CREATE", i, "ON", "JSON", "FILTER", "@t != 'x'", "SCHEMA", "$.t", "AS", "t", "TAG") for i in range(100)]) == [b"OK"] * 100
        c.call("JSON.SET", "j", "$", '{"t": "a"}')
        for i in range(300):
            c.call("GRAPH.QUERY", "g", f"MATCH (n) RETURN n.a{i}")
        until(tenant.has_room_again)


def test_the_pipeline_behind_a_blocked_client_is_not_read_beyond_the_limit():
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c, wire, sent = tenant.client(), encode(["EXISTS", LONG[:100_000]]) * 1500, 0
        c.send(encode(["BLPOP", "l", 0]))
        until(lambda: figure(tenant.admin, "blocked_clients") == 1)
        while sent < len(wire) and select.select([], [c.socket], [], 1)[1]:
            sent += c.socket.send(memoryview(wire)[sent:sent + 50_000])
        assert figure(tenant.admin, "total_net_input_bytes") < 32 << 20
        tenant.client().call("RPUSH", "l", 1)
        c.send(wire[sent:])
        assert [c.read_raw() for _ in range(1501)][1:] == [b":0\r\n"] * 1500
        until(tenant.has_room_again)


@pytest.mark.heavy
def test_many_clients_load_data_at_once_with_long_pipelines():
    with start_moon(shards=1) as node:
        tenant, count = Workspace(node, "BYTES", "1mb"), 800
        pipeline = encode(["SET", "k", bytes(10_000)]) * count

        def load():
            c = tenant.client()
            c.send(pipeline)
            assert c.read_bytes(5 * count) == b"+OK\r\n" * count

        together(*[load] * 24)


@pytest.mark.heavy
def test_clients_that_do_not_read_stop_their_own_workspace():
    with start_moon(prefix=CAPPED, args=["--client-write-timeout-ms", 0]) as node:
        tenant, neighbour = Workspace(node, "BYTES", "1mb"), neighbour_in(node)
        c, deaf = tenant.client(), [tenant.client() for _ in range(120)]
        c.call("SET", "page", LONG)
        for client in deaf:
            client.send(encode(["GET", "page"]) * 30)
        admins = [member.client() for member in getattr(node, "members", [node])]  # At the one address, replies wait at the key's owner too.
        until(lambda: any(figure(admin, "work_memory_workspaces") > 16 << 20 for admin in admins))
        assert is_unharmed(neighbour) and all(figure(admin, "used_memory") < 2 * 16 << 20 for admin in admins)
        for client in deaf:
            client.close()
        until(tenant.has_room_again)


def test_small_unfinished_requests_of_many_clients_share_one_limit():
    with start_moon(prefix=CAPPED) as node:
        tenant, neighbour = Workspace(node, "BYTES", "1mb"), neighbour_in(node)
        clients, wire = [tenant.client() for _ in range(700)], encode(["SET", "k", LONG[:250_000]])
        for c in clients:
            c.socket.send(wire[:-9], socket.MSG_DONTWAIT)
        until(lambda: "other requests wait for that memory" in node.log_tail())
        assert is_unharmed(neighbour) and figure(tenant.admin, "used_memory") < 4 * 16 << 20
        for c in clients:
            c.close()
        until(tenant.has_room_again)


@pytest.mark.parametrize("command", ["DUMP", "COPY", "GRAPH.COPY"])
def test_transfers_of_a_graph_share_one_limit(command):
    with start_moon(shards=2, prefix=CAPPED) as node, contextlib.ExitStack() as stack:
        tenant, neighbour = Workspace(node, "BYTES", "16mb"), neighbour_in(node)
        c, clients = tenant.client(), [stack.enter_context(tenant.client()) for _ in range(80)]
        c.pipeline([("GRAPH.QUERY", "g", f"UNWIND range(1, 500) AS i CREATE (:A {{text: '{LONG[:1000]}' + toString(i)}})")] * 12)
        assert len(c.call("DUMP", "g")) > 6_000_000
        for i, client in enumerate(clients):
            client.send(encode([command, "g", *[f"copy:{i}"] * (command != "DUMP")]))
        assert b"" not in first_replies(clients) and is_unharmed(neighbour)
        assert int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1]) < 200 << 10
        stack.close()
        until(tenant.has_room_again)


def test_the_scripts_of_all_workspaces_take_a_small_part_of_the_process():
    with start_moon(shards=2, prefix=CAPPED) as node:
        neighbour = neighbour_in(node)
        kept = neighbour.call("SCRIPT", "LOAD", "return 1")
        for tenant in range(10):
            c = Workspace(node, "BYTES", "1mb").client()
            scripts = [f"return {i} --{tenant}{LONG[:200_000]}" for i in range(20)]
            assert c.pipeline([("EVAL", script, 0) for script in scripts]) == list(range(20))
        # A thirty-second for their texts, and one for what is compiled.
        assert figure(node.client(), "resident_scripts") < (500 << 20) // 16
        assert neighbour.call("EVALSHA", kept, 0) == 1


@pytest.mark.full
def test_small_graph_queries_that_run_for_long_share_one_limit():
    query = "UNWIND range(1, 30000) AS i WITH count(i) AS n WITH range(1, 12000) AS kept MATCH (a), (b), (c), (d) RETURN sum(size(kept) + d.i)"
    with start_moon(shards=2) as node, contextlib.ExitStack() as stack:
        tenant, neighbour = Workspace(node, "BYTES", "1mb"), neighbour_in(node)
        clients = [stack.enter_context(tenant.client()) for _ in range(700)]
        clients[0].call("GRAPH.QUERY", "g", "UNWIND range(1, 1000) AS i CREATE (:A {i: i})")
        ready = select.poll()
        for c in clients:
            c.send(encode(["GRAPH.RO_QUERY", "g", query]))
            ready.register(c.socket, select.POLLIN)
        answered = ready.poll()[0][0]
        assert first_replies([c for c in clients if c.socket.fileno() == answered]) == [b"-OOM"]
        assert is_unharmed(neighbour) and figure(tenant.admin, "used_memory") < (8 * 16) << 20


def test_cached_graph_statements_take_a_small_part_of_the_process():
    with start_moon(prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        c.call("GRAPH.QUERY", "g", "CREATE ()")
        for i in range(400):
            c.call("GRAPH.RO_QUERY", "g", f"RETURN size('{LONG[:40_000]}') + {i}")
        assert figure(node.client(), "resident_work") < 2 * (500 << 20) // 128


UNFINISHED = encode(["SET", "k", LONG[:250_000]])[:-9]
BLOCKED = encode(["BLPOP", "empty", 0]) + encode(["SET", "k", LONG[:1000]]) * 240


@pytest.mark.parametrize("by_user, wire", [(True, UNFINISHED), (True, BLOCKED), (False, BLOCKED)], ids=["user, unfinished", "user, blocked", "token, blocked"])
def test_input_that_arrives_with_the_login_is_charged(by_user, wire):
    with start_moon(prefix=CAPPED) as node, contextlib.ExitStack() as stack:
        tenant, neighbour = Workspace(node, "BYTES", "1mb"), neighbour_in(node)
        tenant.admin.call("ACL", "SETUSER", "ann", "on", ">pw", "~*", "+@all", b"workspace=" + tenant.id)
        login = encode(["AUTH", "ann", "pw"] if by_user else ["WS", "AUTH", tenant.id])
        for _ in range(700):
            with contextlib.suppress(Disconnected, OSError):
                c = stack.enter_context(node.client())
                c.send(login + wire)
                c.read_raw()
        assert is_unharmed(neighbour) and figure(tenant.admin, "used_memory") < (8 * 16) << 20


@pytest.mark.parametrize("command", [("GET", "page"), ("FT.SEARCH", "i", "*", "LIMIT", 0, 1000), ("XREAD", "BLOCK", 0, "STREAMS", "s", 0)], ids=lambda c: c[0])
@pytest.mark.heavy
def test_the_replies_of_requests_that_are_under_way_share_one_limit(command):
    with start_moon(shards=4, prefix=CAPPED, args=CACHE) as node:
        tenant, neighbour = Workspace(node, "SPREAD", "BYTES", "4mb"), neighbour_in(node)
        c, clients = tenant.client(), [tenant.client() for _ in range(800)]
        c.pipeline([("SET", "page", LONG), ("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), *[("HSET", i, "t", "a " * 200) for i in range(1000)]])
        for client in clients:
            client.send(encode(command) * 2)
        if command[0] == "XREAD":
            until(lambda: figure(tenant.admin, "blocked_clients") == len(clients))
            c.call("XADD", "s", "*", "f", LONG)
        let_pass(0.5, "the node takes what it will")
        assert is_unharmed(neighbour) and figure(tenant.admin, "used_memory") < 8 * 16 << 20
        assert all(first_replies(clients))
        until(tenant.has_room_again)


@pytest.mark.parametrize("commands", [[("GETEX", "page")], [("MULTI",), ("GETEX", "page"), ("EXEC",)]], ids=["alone", "MULTI"])
@pytest.mark.heavy
def test_the_replies_of_forwarded_requests_share_one_limit_where_they_are_made(commands):
    with start_cluster(primaries=2, prefix=CAPPED) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "BYTES", "4mb")
        tenant.client().call("SET", "page", LONG)
        front = next(node.server for node in cluster.nodes if b"db0" not in node.call("INFO", "keyspace"))
        until(lambda: front.client().call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n")
        clients = [tenant.client(front) for _ in range(600)]
        for client in clients:
            client.send(b"".join(map(encode, commands)) + encode(["QUIT"]))
        for client in clients:
            with client, contextlib.suppress(Disconnected, OSError):
                client.read_all()
        assert all(node.call("PING") == b"PONG" for node in cluster.nodes)


@pytest.mark.parametrize("way", ["script", "group", "move"])
@pytest.mark.heavy
def test_a_write_that_is_refused_for_unread_replies_has_not_run(way):
    with start_moon(shards=4, prefix=CAPPED, args=[*CACHE, "--client-write-timeout-ms", 0]) as node:
        tenant = Workspace(node, "BYTES", "4mb")
        c, clients = tenant.client(), [tenant.client() for _ in range(600)]
        c.pipeline([("SET", "page", LONG), *[("XGROUP", "CREATE", "s", i, "$", "MKSTREAM") for i in range(len(clients))]])
        for i, client in enumerate(clients):
            client.send(encode({"script": ("EVAL", "redis.call('INCR', KEYS[2]) return redis.call('GET', KEYS[1])", 2, "page", "n"),
                                "group": ("XREADGROUP", "GROUP", i, "worker", "BLOCK", 0, "STREAMS", "s", ">"),
                                "move": ("BLMOVE", "l", "l", "LEFT", "RIGHT", 0)}[way]))
        if way != "script":
            until(lambda: figure(tenant.admin, "blocked_clients") == len(clients))
            c.call_raw(*{"group": ("XADD", "s", "*", "f", LONG), "move": ("RPUSH", "l", LONG)}[way])
        refused = [reply == b"-OOM" for reply in first_replies(clients)]
        until(tenant.has_room_again)
        if way == "script":
            assert int(c.call("GET", "n")) == refused.count(False)
        elif way == "group":
            assert [pending == 0 for pending, *_ in c.pipeline([("XPENDING", "s", i) for i in range(len(clients))])] == refused
        else:
            assert c.call("LLEN", "l") == 1


def test_one_message_is_not_copied_for_subscribers_beyond_the_limit():
    with start_moon(prefix=CAPPED) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c, subscribers = tenant.client(), [tenant.client() for _ in range(150)]
        for client in subscribers:
            client.call("SUBSCRIBE", "news")
        assert c.call("PUBLISH", "news", bytes(5_000_000)) == 150
        assert {client.socket.recv(4, socket.MSG_WAITALL) for client in subscribers} == {b"*3\r\n", b"-OOM"}
        for client in subscribers:
            client.close()
        until(tenant.has_room_again)


@pytest.mark.heavy
def test_the_logins_of_one_user_end_only_its_own_sessions():
    with start_with_admin() as node, node.client() as c:
        c.pipeline([("ACL", "SETUSER", user, "on", ">pw", "+@all") for user in ("ann", "ops")] + [("ACL", "SETUSER", "default", ">sesame")])

        def log_in(user):
            return {"Authorization": "Bearer " + node.admin.ask("/api/v1/session", {"user": user, "password": "pw"}).body["token"]}
        kept, first, *_, last = [log_in(user) for user in ["ops"] + ["ann"] * 1030]
        assert [node.admin.ask("/api/v1/command", {"command": ["PING"]}, who).status for who in (kept, first, last)] == [200, 401, 200]


def test_pending_entries_and_longer_names_stop_soon_after_the_quota():
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.pipeline([("XADD", "s", f"{i + 1}-0", "a", 1) for i in range(2000)] + [("XGROUP", "CREATE", "s", i, 0) for i in range(60)] + [("SET", "k", 1)])
        assert is_refused(c.pipeline([("XREADGROUP", "GROUP", i, "worker", "STREAMS", "s", ">") for i in range(60)])[-1], "quota")
        assert tenant.info()["bytes"] < 1.6 * (1 << 20)
        assert "quota" in refusal(c, "XCLAIM", "s", 0, "other", 0, "1-0") and "quota" in refusal(c, "RENAME", "k", LONG)
        c.pipeline([("XACK", "s", group, *[f"{i + 1}-0" for i in range(2000)]) for group in range(3)])
        assert c.call("XREADGROUP", "GROUP", 59, "worker", "COUNT", 1, "STREAMS", "s", ">")


def test_the_expiry_times_of_fields_stop_soon_after_the_quota():
    with start_moon() as node:
        tenant, keys = Workspace(node, "BYTES", "1mb"), range(1000)
        c = tenant.client()
        assert c.pipeline([("HSET", key, *(i // 2 for i in range(200))) for key in keys]) == [100] * len(keys)
        assert "quota" in str(c.pipeline([("HEXPIRE", key, 1000, "FIELDS", 100, *range(100)) for key in keys])[-1])
        assert tenant.info()["bytes"] < 1.3 * (1 << 20)


def test_the_series_of_a_compaction_policy_repeat_no_more_than_fits():
    with start_moon(args=["--ts-compaction-policy", ";".join(f"avg:{i}s:1d" for i in range(1, 21))]) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        assert "quota" in refusal(c, "TS.ADD", "{a}", 1, 1, "LABELS", "long", "x" * 100_000)
        assert "may have 64 KiB" in refusal(c, "TS.ADD", "{a}" + "x" * 100_000, 1, 1)
        assert c.call("DBSIZE") == 0


# ---- Scripts and transactions

@pytest.mark.parametrize("way", ["SCRIPT LOAD", "EVAL", "functions"])
def test_the_scripts_of_a_workspace_take_a_part_of_its_limit(way):
    with start_moon(shards=2, args=["--maxmemory-work", "32mb"]) as node:
        tenant, neighbour = Workspace(node, "SPREAD", "BYTES", "1mb"), neighbour_in(node)
        c, kept, before = tenant.client(), neighbour.call("SCRIPT", "LOAD", "return 7"), figure(tenant.admin, "used_memory")
        for i in range(20 if way == "functions" else 50):
            text = f"local t = {{{'function() end, ' * 20_000}}} return {i}" if way == "functions" else f"return #'{LONG}' > 0 and {i}"
            assert (c.call("EVALSHA", c.call("SCRIPT", "LOAD", text), 0) if way == "SCRIPT LOAD" else c.call("EVAL", text, 1, i)) == i
        # 4 MiB of loaded scripts, 16 MiB of compiled ones, and as much garbage.
        until(lambda: figure(tenant.admin, "used_memory") - before < 40 << 20)
        assert "too large for this workspace" in refusal(c, "SCRIPT", "LOAD", f"return '{LONG * 5}'")
        assert "working memory" in refusal(c, "SCRIPT", "LOAD", f"return {{{'function() end, ' * 130_000}}}")
        assert neighbour.call("EVALSHA", kept, 0) == 7


@pytest.mark.parametrize("way", ["script", "MULTI", "messages"])
def test_the_effects_of_one_transaction_are_limited(way):
    with start_cluster(primaries=1, replicas=1, shards=2, appendonly="yes", args=[*CACHE, "--cluster-lease-time", 30_000], prefix=CAPPED) as cluster:
        node, replica = (member.server for member in cluster.nodes)
        tenant, neighbour = Workspace(node, "BYTES", "4mb"), neighbour_in(node)
        c = tenant.client()
        c.call("SADD", "s", LONG)
        if way == "MULTI":
            replies = c.pipeline([("MULTI",), *[("SUNIONSTORE", "d", "s"), ("INCR", "n")] * 1000, ("EXEC",)])[-1]
            assert is_refused(replies[-1], "too much at once") and int(c.call("GET", "n")) == sum(not is_refused(r) for r in replies[1::2]) > 4
        else:
            call = "'SET', KEYS[1]" if way == "script" else "'PUBLISH', 'news'"
            error = refusal(c, "EVAL", f"for i = 1, 1000 do redis.call({call}, ARGV[1]) end", 1, "d", LONG)
            # Messages for a replica that is slow to take them reach their own limit first.
            assert "too much at once" in error or (way == "messages" and "not yet delivered" in error)
        assert is_unharmed(neighbour)
        until(lambda: c.call_raw("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "d") == b"+OK\r\n")
        assert is_unharmed(neighbour)
        until(lambda: replica.client().call_raw("DEBUG", "DIGEST") == tenant.admin.call_raw("DEBUG", "DIGEST"))


def test_the_backlog_for_a_replica_that_does_not_read_stays_within_memory():
    with start_cluster(primaries=1, replicas=1, args=CACHE, prefix=["prlimit", f"--as={300 << 20}", "--core=0"]) as cluster:
        primary, replica = cluster.nodes
        c, neighbour = Workspace(primary.server, "BYTES", "4mb").client(), neighbour_in(primary.server)
        c.call("SADD", "s", LONG)
        replica.stop()
        with primary.client() as follower:
            follower.send(encode(["PSYNC", "?", -1]))
            assert follower.read_raw().lstrip(b"\n").startswith(b"+FULLRESYNC")
            for _ in range(400):
                c.call("SUNIONSTORE", "d", "s")
        assert is_unharmed(neighbour)


def test_the_values_that_small_commands_make_in_open_txns_share_one_limit():
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "2mb")
        clients = [tenant.client() for _ in range(40)]
        replies = [c.pipeline([("TXN", "BEGIN"), ("SETRANGE", i, 900_000, "x")])[1] for i, c in enumerate(clients)]
        assert replies[0] == 900_001 and sum(map(is_refused, replies)) >= 40 - 18
        until(lambda: figure(tenant.admin, "used_memory") < 32 << 20)


@pytest.mark.parametrize("tenants, budget", [(4, "32mb"), (1, "32mb"), (1, "16mb")], ids=["many", "one", "the budget shrinks"])
def test_open_txns_leave_work_memory_to_a_neighbour(tenants, budget):
    with start_moon(args=["--maxmemory-work", "32mb"]) as node:
        c, leaked = Workspace(node, "BYTES", "4mb").client(), []
        c.pipeline([("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), *[("HSET", i, "n", i) for i in range(3)]])
        for _ in range(tenants):
            tenant = Workspace(node, "BYTES", "2mb")
            for size in 900_000, 100_000, 10_000:
                while not leaked or not is_refused(leaked[-1][1]) or leaked[-1][2] != size:
                    client = tenant.client()
                    leaked.append((client, client.pipeline([("TXN", "BEGIN"), ("SETRANGE", len(leaked), size, "x")])[1], size))
        node.client().call("CONFIG", "SET", "maxmemory-work", budget)
        assert c.pipeline([("MULTI",), *[("SET", "k", LONG[:100_000])] * 20, ("EXEC",)])[-1] == [b"OK"] * 20
        assert c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 1)[1] != 0


# ---- Tables and pending entries

def spread_over_databases(client, keys):
    return client.pipeline([command for db in range(1, 16) for command in [("SELECT", db), *[("SET", i, 1, "EX", 1000) for i in range(keys)]]])


def test_the_tables_of_other_databases_count_toward_the_quota(tmp_path):
    with start_moon(shards=2, folder=tmp_path, appendonly="yes") as node:
        tenant = Workspace(node, "SPREAD", "BYTES", "1mb")
        assert is_refused(spread_over_databases(tenant.client(), 300)[-1], "quota")
        assert figure(tenant.admin, "resident_tables") < 1.25 * (1 << 20)
        tenant.admin.call("SAVE")
        node.stop()
    with start_moon(shards=2, folder=tmp_path, appendonly="yes") as node:
        assert tenant.info(node)["bytes"] > 0.9 * (1 << 20)
        tenant.client(node).call("FLUSHALL")
        assert tenant.info(node)["bytes"] == 0


def test_the_tables_of_deleted_keys_are_freed():
    with start_moon(shards=2) as node:
        tenant = Workspace(node, "SPREAD")
        c = tenant.client()
        spread_over_databases(c, 300)
        c.pipeline([command for db in range(1, 16) for command in [("SELECT", db), ("DEL", *range(1, 300))]])
        until(lambda: figure(tenant.admin, "resident_tables") < 1 << 20)
        assert tenant.info()["bytes"] < 15 * 2000 and c.pipeline([("SET", 1, 1, "PX", 1), ("GET", 0)]) == [b"OK", b"1"]
        until(lambda: c.call("DBSIZE") == 1)


def test_a_workspace_does_not_pay_for_the_tables_of_a_neighbour():
    with start_moon() as node:
        tenant = Workspace(node, "SPREAD")
        c = tenant.client()
        spread_over_databases(Workspace(node, "SPREAD").client(), 300)
        c.pipeline([("SELECT", 1), *[("SET", f"{{a}}{i}", 1) for i in range(1000)]])
        assert tenant.info()["bytes"] < 100_000


@pytest.mark.full
@pytest.mark.parametrize("quota", ["64mb", None], ids=["in a workspace", "outside"])
def test_pending_entries_do_not_take_the_last_memory_of_the_process(quota):
    with start_moon(shards=1, prefix=["prlimit", f"--as={160 << 20}", "--core=0"]) as node, node.client() as admin:
        c, groups = Workspace(node, "BYTES", quota).client() if quota else admin, range(300)
        c.pipeline([*[("XADD", "s", "*", "f", i) for i in range(10_000)], *[("XGROUP", "CREATE", "s", group, 0) for group in groups]])
        for i in range(1000):
            if is_refused(admin.pipeline([("SET", f"{i}:{j}", LONG[:8000]) for j in range(50)])[-1]):
                break
        replies = [c.call_raw("XREADGROUP", "GROUP", group, "c", "STREAMS", "s", ">")[:4] for group in groups]
        assert replies[-1] == b"-OOM" and c.call("XLEN", "s") == 10_000
        admin.call("FLUSHALL")
        until(lambda: admin.call_raw("SET", "k", 1) == b"+OK\r\n")


# ---- Indexes

def test_a_field_under_many_names_is_a_failure_of_its_document(tmp_path):
    def check(node):
        with node.client(resp=3) as c:
            assert c.call("FT.SEARCH", "i", "*", "NOCONTENT")[b"total_results"] == 1
            assert b"too many names" in c.call("FT.INFO", "i")[b"Index Errors"][b"last indexing error"]

    with start_moon(folder=tmp_path, appendonly="yes", prefix=CAPPED) as node, node.client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", *[word for i in range(500) for word in ("t", "AS", f"t{i}", "TAG")])
        c.pipeline([("HSET", "small", "t", "a,b"), ("HSET", "large", "t", "a,b"), ("HSET", "large", "t", words(30_000, ","))])
        check(node)
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", prefix=CAPPED) as node:
        check(node)


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("kind, separator", [("TEXT", " "), ("TAG", ",")])
def test_one_document_under_many_indexes_suspends_them_on_every_copy(tmp_path, mode, kind, separator):
    names = [f"i{i}" for i in range(40)]

    def check(server):
        until(lambda: suspended(tenant.client(server), [*names, "light"]) == names)
        until(lambda: tenant.info(server)["bytes"] < MOST_BYTES)
        assert server.client().call("DEBUG", "CHECK") == b"OK"

    with start_moon(shards=2, folder=tmp_path, appendonly="yes", args=CACHE, prefix=CAPPED) as node, \
            start_moon(args=[*CACHE, "--replicaof", "127.0.0.1", node.port], prefix=CAPPED) as replica:
        tenant, neighbour = Workspace(node, mode, "BYTES", "1mb"), neighbour_in(node)
        c = tenant.client()
        assert c.pipeline([("FT.CREATE", name, "SCHEMA", "t", kind) for name in names]) == [b"OK"] * len(names)
        c.call("FT.CREATE", "light", "SCHEMA", "n", "NUMERIC")
        assert c.call("HSET", "d", "t", words(30_000, separator), "n", 1) == 2
        until(lambda: replica.client().call("DBSIZE") == 1001)
        check(node)
        check(replica)
        assert is_unharmed(neighbour)
        node.stop()
    with start_moon(shards=2, folder=tmp_path, appendonly="yes", args=CACHE, prefix=CAPPED) as node:
        check(node)
        c = tenant.client(node)
        assert c.call("DEL", "d") == 1
        until(lambda: c.pipeline([("FT.SEARCH", name, "*") for name in names]) == [[0]] * len(names))


@pytest.mark.parametrize("remedy", ["fewer indexes", "a shorter text", "a higher quota"])
def test_the_indexes_of_a_costly_document_resume_together(remedy):
    names = [f"i{i}" for i in range(10)]
    with start_moon(shards=4) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.pipeline([*[("FT.CREATE", name, "SCHEMA", "t", "TEXT") for name in names], ("HSET", "d", "t", words(30_000))])
        until(lambda: suspended(c, names) == names)
        if remedy == "fewer indexes":
            c.pipeline([("FT.DROPINDEX", names.pop()) for _ in range(9)])
        elif remedy == "a shorter text":
            until(lambda: c.call_raw("HSET", "d", "t", "short") == b":0\r\n")
        else:
            tenant.quota("BYTES", "1gb")
        until(lambda: not suspended(c, names))


@pytest.mark.parametrize("quota", ["3mb", 0], ids=["quota", "no quota"])
@pytest.mark.full
def test_the_indexes_of_a_graph_stop_at_the_limit_on_every_copy(tmp_path, quota):
    labels, text, args = [f"L{i}" for i in range(200)], words(30_000), CACHE if quota else []
    capped = ["prlimit", f"--as={250 << 20}", "--core=0"]

    def check(server):
        c = tenant.client(server)
        replies = c.pipeline([("GRAPH.RO_QUERY", "g", f"CALL db.idx.fulltext.queryNodes('{label}', '{text[:8]}*') YIELD node RETURN 1") for label in labels])
        assert any(map(is_refused, replies))
        assert all(is_refused(reply, "OOM the index does not fit") or reply[1] == [[1]] for reply in replies)
        assert neighbour.client(server).call("DBSIZE") == 1000
        return c

    with start_moon(folder=tmp_path, appendonly="yes", args=args, prefix=capped) as node:
        tenant, neighbour = Workspace(node, "BYTES", quota), Workspace(node)
        neighbour.client().pipeline([("SET", i, "x" * 1000) for i in range(1000)])
        tenant.client().pipeline([*[("GRAPH.QUERY", "g", f"CREATE FULLTEXT INDEX FOR (n:{label}) ON (n.t)") for label in labels],
                                  ("GRAPH.QUERY", "g", f"CREATE (:{':'.join(labels)} {{t: '{text}'}})")])
        check(node)
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", args=args, prefix=capped) as node:
        c = check(node)
        c.call("DEL", "g")
        until(lambda: tenant.info(node)["bytes"] == 0)  # A large graph is freed in the background.
        c.call("GRAPH.QUERY", "g", "CREATE FULLTEXT INDEX FOR (n:A) ON (n.t)")
        until(lambda: c.call_raw("GRAPH.QUERY", "g", "CREATE (:A {t: 'word'})")[:1] == b"*")
        until(lambda: c.call_raw("GRAPH.RO_QUERY", "g", "CALL db.idx.fulltext.queryNodes('A', 'word') YIELD node RETURN 1")[:1] == b"*")


@pytest.mark.parametrize("remedy", ["a shorter text", "a larger quota"])
def test_a_text_that_outgrows_the_index_of_a_graph_is_taken_out_again(tmp_path, remedy):
    quota, text = 4 << 20, "running " + " ".join(f"{i:x}ing" for i in range(200_000))
    search = "GRAPH.RO_QUERY", "g", "CALL db.idx.fulltext.queryNodes('A', 'run') YIELD node RETURN count(node)"

    def check(server):
        c = tenant.client(server)
        assert "OOM the index does not fit" in refusal(c, *search)
        assert tenant.info(server)["bytes"] < quota and is_unharmed(neighbour.client(server))
        return c

    with start_moon(folder=tmp_path, appendonly="yes", args=CACHE, prefix=CAPPED) as node:
        tenant, neighbour = Workspace(node, "BYTES", quota), Workspace(node, "BYTES", "4mb")
        neighbour.client().pipeline([("SET", i, "x" * 1000) for i in range(1000)])
        c = tenant.client()
        c.call("GRAPH.QUERY", "g", "CREATE FULLTEXT INDEX FOR (n:A) ON (n.t)")
        c.call("GRAPH.QUERY", "g", "CREATE (:A {t: 'runs'})")
        c.call("GRAPH.ADDNODE", "g", "A", "t", text)
        check(node)
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", args=CACHE, prefix=CAPPED) as node:
        c = check(node)
        if remedy == "a shorter text":
            c.call("GRAPH.QUERY", "g", "MATCH (n) SET n.t = left(n.t, 1000)")
        else:
            node.client().pipeline([("CONFIG", "SET", "maxmemory", 0), ("WS", "QUOTA", tenant.id, "BYTES", "200mb")])
        assert c.call(*search)[1] == [[2]]


@pytest.mark.parametrize("drop", [("GRAPH.QUERY", "g", "DROP FULLTEXT INDEX FOR (n:A) ON (n.t)"), ("DEL", "g")], ids=lambda c: c[0])
def test_the_indexes_of_a_graph_count_toward_the_quota(drop):
    with start_moon() as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.call("GRAPH.QUERY", "g", "CREATE FULLTEXT INDEX FOR (n:A) ON (n.t)")
        c.call("GRAPH.QUERY", "g", f"CREATE (:A {{t: '{words(30_000)}'}})")
        until(lambda: tenant.info()["bytes"] > 1 << 20)
        assert "quota" in refusal(c, "SET", "k", 1)
        c.call(*drop)
        until(lambda: c.call_raw("SET", "k", 1) == b"+OK\r\n")


def test_the_indexes_of_many_small_graphs_stop_at_the_limit():
    quota = 16 << 20
    with start_moon(args=CACHE) as node:
        tenant = Workspace(node, "BYTES", quota)
        Workspace(node, "BYTES", "12mb")  # It claims the memory that indexes could otherwise borrow.
        c = tenant.client()
        c.pipeline([("GRAPH.QUERY", "g", "CREATE FULLTEXT INDEX FOR (n:A) ON (n.t)"), ("GRAPH.QUERY", "g", "CREATE (:A {t: 'word'})")])
        assert is_refused(c.pipeline([("MULTI",), *[("COPY", "g", i) for i in range(5000)], ("EXEC",)])[-1][-1], "quota")
        until(lambda: tenant.info()["bytes"] > quota * 1.2)
        let_pass(0.5, "the indexes may not grow further")
        assert tenant.info()["bytes"] < quota * 1.25 + (1 << 18)


def test_many_nodes_under_many_indexes_of_a_graph_are_refused():
    labels, keys = [f"L{i}" for i in range(30)], [f"p{i}" for i in range(30)]
    with start_moon(args=CACHE) as node:
        c, neighbour = Workspace(node, "BYTES", "6mb").client(), neighbour_in(node)  # The empty indexes take most of it.
        c.pipeline([("GRAPH.QUERY", "g", f"CREATE FULLTEXT INDEX FOR (n:{label}) ON (n.{', n.'.join(keys)})") for label in labels])
        create = f"UNWIND range(1, 3000) AS x CREATE (:{':'.join(labels)} {{{': 1, '.join(keys)}: 1}})"
        assert "the index does not fit" in refusal(c, "GRAPH.QUERY", "g", create) and is_unharmed(neighbour)
        assert c.call("GRAPH.RO_QUERY", "g", "MATCH (n) RETURN count(n)")[1] == [[0]]


def test_indexes_that_are_built_later_stop_at_the_limit_and_resume_with_more_room():
    names = [f"i{i}" for i in range(8)]
    with start_moon(shards=2, args=CACHE) as node:
        tenant, neighbour = Workspace(node, "BYTES", "1mb"), neighbour_in(node)
        c = tenant.client()
        c.pipeline([("HSET", i, "t", words(100, seed=i), "g", "all") for i in range(600)])
        c.pipeline([("MULTI",), *[("FT.CREATE", name, "SCHEMA", "t", "TEXT", "g", "TAG") for name in names], ("EXEC",)])
        replies = c.pipeline([("FT.SEARCH", name, "*", "LIMIT", 0, 0) for name in names])
        assert all(reply == [600] or is_refused(reply, "BYTES quota") for reply in replies) and is_unharmed(neighbour)
        tenant.quota("BYTES", 1)
        tenant.admin.call("CONFIG", "SET", "maxmemory", "4mb", "maxmemory-policy", "noeviction")
        out = next(name for name, reply in zip(names, replies, strict=True) if reply != [600])
        for query in ("FT.SEARCH", out, "*"), ("FT.AGGREGATE", out, "*"), ("FT.TAGVALS", out, "g"), ("FT.SPELLCHECK", out, "w1"):
            assert "suspended" in refusal(c, *query)
        info = tenant.client(resp=3).call("FT.INFO", out)
        assert info[b"state"] == b"suspended" and b"BYTES quota" in info[b"Index Errors"][b"last indexing error"] and "is suspended" in node.log_tail()
        tenant.admin.call("CONFIG", "SET", "maxmemory", 0)
        tenant.quota("BYTES", "1gb")
        assert c.call("FT.SEARCH", out, "*", "LIMIT", 0, 0) == [600]
        c.pipeline([("FT.DROPINDEX", name) for name in names] + [("FLUSHALL",)])
        until(lambda: tenant.info()["bytes"] == 0)


@pytest.mark.parametrize("options", [(), ("SKIPINITIALSCAN",)], ids=["scanned", "not scanned"])
def test_dropping_a_suspended_index_with_dd_deletes_no_other_key(options):
    good = {"n": 1, "g": "1,1", "s": "POINT(1 1)", "v": b"\1\1\1\1"}
    with start_moon(shards=2) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.call("HSET", "old", *[word for pair in good.items() for word in pair])
        c.call("FT.CREATE", "i", *options, "SCHEMA", "t", "TEXT", "n", "NUMERIC", "g", "GEO", "s", "GEOSHAPE",
               "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
        c.pipeline([*[("HSET", field, field, "wrong") for field in good], ("HSET", "long", "t", words(200_000))])
        assert "suspended" in refusal(c, "FT.SEARCH", "i", "*")
        assert c.call_raw("FT.DROPINDEX", "i", "DD").startswith(b"-ERR the index is dropped, but" if options else b"+OK")
        assert c.pipeline([("EXISTS", *good), ("EXISTS", "old")]) == [len(good), len(options)]


def test_dropping_a_suspended_index_with_dd_deletes_its_documents():
    with start_moon(shards=2) as node:
        c = Workspace(node, "SPREAD", "BYTES", "2mb").client()
        c.pipeline([("HSET", f"d:{i}", "t", words(300, ",", i)) for i in range(200)] + [("HSET", "other", "t", "a")])
        c.call("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", *[word for i in range(12) for word in ("t", "AS", f"t{i}", "TAG")])
        assert "suspended" in refusal(c, "FT.SEARCH", "i", "*")
        assert c.pipeline([("FT.DROPINDEX", "i", "DD"), ("KEYS", "*")]) == [b"OK", [b"other"]]


@pytest.mark.heavy
def test_the_old_values_of_a_document_are_not_copied_for_each_of_many_indexes():
    with start_moon(prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "48mb").client()
        assert c.pipeline([("FT.CREATE", i, "SCHEMA", "t", "TAG", "NOINDEX") for i in range(600)]) == [b"OK"] * 600
        assert c.pipeline([("HSET", "d", "t", LONG), ("HSET", "d", "n", 1), ("RENAME", "d", "e"), ("DEL", "e")]) == [1, 1, b"OK", 1]


@pytest.mark.parametrize("way", ["MULTI", "script"])
def test_each_definition_of_a_transaction_meets_the_measured_quota(way):
    with start_moon(shards=4, args=CACHE) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        if way == "MULTI":
            assert is_refused(c.pipeline([("MULTI",), *[("FT.CREATE", i, "SCHEMA", "t", "TEXT") for i in range(1000)], ("EXEC",)])[-1][-1], "quota")
        else:
            assert "quota" in refusal(c, "EVAL", "for i = 0, 999 do redis.call('FT.CREATE', i, 'SCHEMA', 't', 'TEXT') end", 0)
        assert tenant.info()["bytes"] < 1.25 * (1 << 20) and c.call("FT.SEARCH", c.call("FT._LIST")[-1], "*") == [0]


def test_the_definitions_of_a_multi_meet_the_quota_in_a_cluster_too():
    with start_cluster(primaries=1) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "BYTES", "100kb")
        replies = tenant.client().pipeline([("MULTI",), *[("FT.CREATE", i, "SCHEMA", "t", "TEXT") for i in range(100)], ("EXEC",)])[-1]
        assert replies[0] == b"OK" and is_refused(replies[-1], "quota") and tenant.info()["bytes"] < 125 << 10


@pytest.mark.heavy
def test_the_indexes_that_one_transaction_replaces_do_not_pile_up(tmp_path):
    with start_moon(shards=4, folder=tmp_path, appendonly="yes", prefix=CAPPED, args=["--busy-reply-threshold", 240_000]) as node:
        c = Workspace(node, "BYTES", "8mb").client(timeout=240)  # In a cluster, all members commit and apply each change.
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        assert c.pipeline([("MULTI",), *[("FT.ALTER", "i", "SCHEMA", "ADD", i, "TAG") for i in range(700)], ("EXEC",)])[-1] == [b"OK"] * 700
        node.stop()
    with start_moon(shards=4, folder=tmp_path, appendonly="yes", prefix=CAPPED) as node:
        assert len(node.client().call("FT._LIST")) == 1


def test_the_documents_of_a_txn_stop_at_the_limit_of_its_search():
    with start_moon(shards=2, prefix=CAPPED, args=["--enable-debug-command", "yes"]) as node:
        tenant = Workspace(node, "BYTES", "4mb")
        c = tenant.client()
        c.call("FT.CREATE", "i", "SCHEMA", *[word for i in range(15) for word in ("t", "AS", f"t{i}", "TAG")])
        c.pipeline([("HSET", 0, "t", "old"), ("TXN", "BEGIN"), *[("HSET", i, "t", words(30_000, ",", i)) for i in range(12)]])
        assert "suspended" in refusal(c, "FT.SEARCH", "i", "*", "NOCONTENT")
        c.call_raw("TXN", "ABORT")
        until(lambda: c.call_raw("FT.SEARCH", "i", "@t3:{old}", "NOCONTENT") == b"*2\r\n:1\r\n$1\r\n0\r\n")
        assert tenant.admin.call("DEBUG", "CHECK") == b"OK"


def test_searches_of_the_past_are_charged():
    with start_moon(prefix=CAPPED) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.call("FT.CREATE", "i", "TEMPORAL", "RETAIN", 600_000, "SCHEMA", *[word for i in range(15) for word in ("t", "AS", f"t{i}", "TAG")])
        c.pipeline([("HSET", i, "t", words(30_000, ",", i)) for i in range(12)])
        admin = node.client()
        then_ms = figure(admin, "server_time_usec") // 1000 + 2
        until(lambda: figure(admin, "server_time_usec") // 1000 > then_ms + 2)
        c.pipeline([("DEL", i) for i in range(12)])
        until(lambda: c.call_raw("FT.SEARCH", "i", "*") == b"*1\r\n:0\r\n")
        assert "no room for copies" in refusal(c, "FT.SEARCH", "i", "*", "NOCONTENT", "AS_OF", then_ms)


@pytest.mark.full
def test_a_directory_in_which_the_previous_release_ends_at_each_start_opens(tmp_path):
    names, capped = [f"i{i}" for i in range(80)], ["prlimit", f"--as={300 << 20}", "--core=0"]
    with start_moon(folder=tmp_path, appendonly="yes", binary=released_binary(LEVEL_3)) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.call("FT.CREATE", "wide", "SCHEMA", *[word for i in range(60) for word in ("t", "AS", f"t{i}", "TAG")])
        c.pipeline([("FT.CREATE", name, "SCHEMA", "t", "TAG") for name in names])
        assert c.call("HSET", "d", "t", words(30_000, ",")) == 1
        assert figure(tenant.admin, "used_memory") > 300 << 20
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", prefix=capped) as node:
        c = tenant.client(node)
        until(lambda: suspended(c, names) == names)
        assert c.call("HSTRLEN", "d", "t") > 250_000


@pytest.mark.parametrize("copy, shards", crossing(["restart", "replica"], [1, 2]))
def test_indexes_give_way_to_the_keys_that_are_loaded_after_them(tmp_path, copy, shards):
    """With two shards, the document is on one and the other keys are on the other."""
    names, capped = [f"i{i}" for i in range(30)], ["prlimit", f"--as={(200 + 50 * shards) << 20}", "--core=0"]

    def fill(c):
        c.pipeline([("FT.CREATE", name, "SCHEMA", "t", "TEXT") for name in names])
        assert c.call("FT.SEARCH", names[-1], "*") == [0]
        c.call("HSET", "d", "t", words(30_000))
        for i in range(80):
            c.call("SET", f"{{a}}{i}", LONG)

    def check(server):
        until(lambda: server.client().call_raw("DBSIZE") == b":81\r\n")
        assert suspended(server.client(), names)

    with start_moon(folder=tmp_path, appendonly="yes") as node:
        if copy == "replica":
            with start_moon(args=["--replicaof", "127.0.0.1", node.port], prefix=capped, shards=shards) as replica:
                until(lambda: b"master_link_status:up" in replica.client().call("INFO", "replication"))
                fill(node.client())
                check(replica)
            return
        fill(node.client())
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", prefix=capped, shards=shards) as node:
        check(node)


@pytest.mark.heavy
def test_indexes_use_the_address_space_that_a_large_value_has_left_behind():
    names = [f"i{i}" for i in range(80)]
    with start_moon(prefix=["prlimit", f"--as={400 << 20}", "--core=0"]) as node, node.client() as c:
        assert c.pipeline([("SETRANGE", "large", 150 << 20, "x"), ("DEL", "large")])[1] == 1
        c.pipeline([("FT.CREATE", name, "SCHEMA", "t", "TEXT") for name in names] + [("HSET", "d", "t", words(30_000))])
        assert suspended(c, names) and c.pipeline([("FT.DROPINDEX", name) for name in names]) == [b"OK"] * len(names)
        until(lambda: figure(c, "used_memory_rss") < 80 << 20 and c.call_raw("SET", "k", 1) == b"+OK\r\n")
        assert c.pipeline([("SET", i, LONG[:900]) for i in range(80_000)]) == [b"OK"] * 80_000


@pytest.mark.parametrize("saves", [False, True], ids=["from the log", "from a checkpoint"])
@pytest.mark.heavy
def test_a_node_whose_indexes_do_not_fit_serves_its_keys(tmp_path, saves):
    names = [f"i{i}" for i in range(40)]
    with start_moon(folder=tmp_path, appendonly="yes") as node, node.client() as c:
        c.pipeline([("FT.CREATE", name, "SCHEMA", "t", "TEXT") for name in names] + [("HSET", "d", "t", words(30_000))])
        if saves:
            c.call("SAVE")
        node.stop()
    with start_moon(folder=tmp_path, appendonly="yes", prefix=["prlimit", f"--as={220 << 20}", "--core=0"]) as node, node.client() as c:
        out = suspended(c, names)
        assert out and "memory of the node" in node.log_tail() and c.call("HSTRLEN", "d", "t") > 250_000


@pytest.mark.parametrize("write", [lambda tag: ("SETRANGE", f"{{{tag}}}new", 8 << 20, "x"), lambda tag: ("COPY", tag, f"{{{tag}}}new"),
                                   lambda tag: ("CMS.INITBYDIM", f"{{{tag}}}new", 1 << 19, 6), lambda tag: ("BF.RESERVE", f"{{{tag}}}new", 0.001, 6_000_000)],
                         ids=["by its arguments", "computed", "a sketch", "a filter"])
def test_large_writes_on_many_shards_do_not_pass_the_quota_together(write):
    quota, allowance, tags = 96 << 20, 8 << 20, range(10)
    with start_process(shards=16, args=["--workspace-time-share", 100, "--shard-threads", "all"]) as node:
        tenant = Workspace(node, "SPREAD", "BYTES", quota)
        crowd = [tenant.client() for _ in tags]
        for tag in tags:
            crowd[0].call("SETRANGE", tag, (8 << 20) - 100, "x")
        for _ in range(20):
            for tag in tags:
                crowd[tag].send(encode(write(tag)))
            stored = sum(not c.read_raw().startswith(b"-") for c in crowd)
            assert tenant.info()["bytes"] <= quota * 5 // 4 + allowance
            assert crowd[0].call("DEL", *[f"{{{tag}}}new" for tag in tags]) == stored > 0


def test_a_filter_that_expands_often_in_one_command_stays_within_the_quota():
    with start_process() as node:
        tenant = Workspace(node, "BYTES", "16mb")
        c = tenant.client()
        c.call("CF.RESERVE", "f", 4 << 20, "EXPANSION", 1)
        c.call_raw("CF.INSERT", "f", "ITEMS", *["same"] * 24)
        assert 8 << 20 < tenant.info()["bytes"] <= 16 << 20


def test_a_cache_with_a_text_index_evicts_only_what_it_must():
    words, sizes = random.Random(1), []
    with start_moon(args=["--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru"]) as node:
        c = Workspace(node, "BYTES", "10mb").client()
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        for first in range(0, 3000, 50):
            c.pipeline([("HSET", key, "t", words.randbytes(400).hex(" ", 4)) for key in range(first, first + 50)])
            sizes.append(c.call("DBSIZE"))
        assert max(sizes) < 1000 and min(sizes[20:]) > max(sizes) * 0.75
        assert c.call("FT.SEARCH", "i", "*", "LIMIT", 0, 0) == [sizes[-1]]
        c.call("HSET", "long", "t", words.randbytes(40_000).hex(" ", 4))
        until(lambda: c.call_raw("HSET", "short", "t", "word") == b":1\r\n")


def test_a_reply_is_refused_at_twice_the_quota_and_not_when_its_doubled_buffer_is_full():
    with start_process(args=["--maxmemory", "64mb"]) as node:
        c = Workspace(node, "BYTES", "16mb").client()
        assert set(c.pipeline([("SET", key, bytes(200_000)) for key in range(65)])) == {b"OK"}
        assert len(c.call("MGET", *[0] * 135)) == 135
        assert c.call_raw("MGET", *[0] * 220)[:4] == b"-OOM"
