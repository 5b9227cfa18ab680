"""The pools of many tenants send more than a nearly full node can hold, and reconnect when they are closed."""
import contextlib
import functools
import itertools
import selectors
import socket
import threading

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import mock_file, peak_bytes
from moonlib.resp import Disconnected, encode
from moonlib.together import let_pass, together
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_small_node import LIMIT, MIB, SETTINGS, start, store

VALUE = bytes(2000)


def flood(tenants, size, commands, ends):
    """Each connection logs in, and then repeats the commands and reads the replies."""
    payload, selector = memoryview(b"".join(map(encode, commands))), selectors.DefaultSelector()

    def connect(tenant):
        s = socket.create_connection(("127.0.0.1", tenant.server.port))
        s.sendall(encode(("WS", "AUTH", tenant.id)))
        s.setblocking(False)
        selector.register(s, selectors.EVENT_READ, (tenant, 0))

    for tenant in tenants * size:
        connect(tenant)
    while not ends.is_set():
        for (s, _, _, (tenant, sent)), events in selector.select(0.1):
            try:
                is_open = not events & selectors.EVENT_READ or s.recv(1 << 18)
                more = s.send(payload[sent:]) if events & selectors.EVENT_WRITE else 0
                selector.modify(s, selectors.EVENT_READ | selectors.EVENT_WRITE, (tenant, (sent + more) % len(payload)))
            except ConnectionError:
                is_open = False
            if not is_open:
                selector.unregister(s).fileobj.close()
                connect(tenant)
    for key in list(selector.get_map().values()):
        key.fileobj.close()


@pytest.mark.full
@pytest.mark.parametrize(("count", "size", "commands"), [(100, 4, [("DEL", *"abcd" * 8000)]), (50, 10, [("SET", i % 20, bytes(2000)) for i in range(100)])],
                         ids=["many keys", "pipelines"])
def test_the_node_and_a_modest_neighbour_go_on(count, size, commands):
    with start() as node:
        neighbour, ends = Workspace(node, "SPREAD", "BYTES", "102mb").client(), threading.Event()
        assert not store(neighbour, 96)
        tenants = [Workspace(node, "SPREAD", "BYTES", 20 * MIB // count) for _ in range(count)]

        def write():
            try:
                for _ in range(40):
                    let_pass(0.1, "the neighbour is modest")
                    assert neighbour.pipeline([("SET", i, bytes(4000)) for i in range(20)]) == [b"OK"] * 20
            finally:
                ends.set()

        together(write, lambda: flood(tenants, size, commands, ends))
        assert peak_bytes(node) < LIMIT


def test_a_small_search_fits_into_what_a_crowd_leaves():
    with start() as node:
        c, crowd = Workspace(node, "SPREAD", "BYTES", "4mb").client(), [Workspace(node, "BYTES", "1mb").client() for _ in range(40)]
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        c.pipeline([("HSET", i, "t", f"all w{i}") for i in range(50)])
        for client in crowd:
            client.pipeline([("MULTI",), ("SET", "k", bytes(70_000))])
        mock_file(node, "memory.stat", f"sock {LIMIT - 18 * MIB - peak_bytes(node)}\n")
        for _ in range(12):
            let_pass(0.1, "an empty node reads the file once a second")
            assert all(client.call("PING") for client in crowd)
        assert c.call("FT.SEARCH", "i", "all")[0] == 50


@pytest.mark.full
def test_a_large_value_in_a_transaction_across_nodes_evicts_no_neighbour():
    with start_cluster(2, args=[*SETTINGS, "--maxmemory-policy", "allkeys-lru"], shards=2) as cluster:
        front, ends = cluster.primaries[0].server, threading.Event()
        neighbour, tenants = Workspace(front, "SPREAD", "BYTES", "120mb").client(), [Workspace(front, "SPREAD", "BYTES", "1mb") for _ in range(3)]
        assert not store(neighbour, 220)
        commands = [command for key in range(20) for command in [("MULTI",), ("SETBIT", key, 8 * 29 * MIB, 1), ("RENAME", key, key + 1), ("EXEC",)]]
        threading.Timer(5, ends.set).start()

        def write():
            for key in itertools.takewhile(lambda _: not ends.is_set(), itertools.count()):
                neighbour.pipeline([("SET", key, 1), ("DEL", key)])

        together(write, lambda: flood(tenants, 2, commands, ends))
        assert neighbour.call("DBSIZE") == 220 * 128


UNDONE = {"discard": [("MULTI",), ("SET", "never", VALUE), ("DISCARD",)], "abort": [("TXN", "BEGIN"), ("SET", "never", VALUE), ("TXN", "ABORT")],
          "select": [("SELECT", 1), ("SET", "never", VALUE), ("SELECT", 0)]}


@pytest.mark.full
@pytest.mark.parametrize("way", UNDONE)
def test_pipelines_keep_their_meaning_and_do_not_wait_for_their_own_input(way):
    with start() as node:
        tenants = [Workspace(node, "SPREAD", "BYTES", "500kb") for _ in range(30)]
        payload = b"".join(map(encode, UNDONE[way])) * 100
        all_ready = threading.Barrier(300)

        def send(client):
            with client, contextlib.suppress(Disconnected):
                all_ready.wait()
                for _ in range(6):
                    client.send(payload)
                    for _ in range(300):
                        client.read_raw()

        together(*[functools.partial(send, tenant.client()) for tenant in tenants * 10])
        assert node.client().call("EXISTS", *(tenant.prefix + b"never" for tenant in tenants)) == 0


def test_nothing_runs_behind_a_login_that_finds_too_many_connections():
    with start("--maxclients", 20) as node:
        tenant = Workspace(node)
        crowd, late = [tenant.client() for _ in range(13)], [node.client() for _ in range(4)]
        assert all(c.call("PING") for c in late)
        late[0].send(encode(("WS", "AUTH", tenant.id)) + encode(("SET", "outside", 1)))
        assert b"half of maxclients" in late[0].read_raw() and crowd
        assert tenant.admin.call("EXISTS", "outside") == 0


@pytest.mark.parametrize("quota", [("BYTES", "1mb"), ("OPS", 5)], ids=["memory", "rate"])
def test_the_transaction_behind_a_refused_watch_does_not_run(quota):
    with start() as node:
        tenant, transaction = Workspace(node, *quota), [("MULTI",), ("SET", "k", 1), ("EXEC",)]
        c = tenant.client()
        assert any(c.call_raw("WATCH", f"{i}" + "n" * 60_000).startswith(b"-") for i in range(1000))
        tenant.quota(quota[0], 0)
        assert c.pipeline_raw(transaction)[-1].startswith(b"-EXECABORT")
        assert c.pipeline(transaction)[-1] == [b"OK"]
