"""A client without cluster support keeps working through any node while slots move."""
import contextlib
import itertools
import re
import socket
import subprocess

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.group_replication import reader
from moonlib.resp import Client, encode
from moonlib.server import free_port, moonctl_binary
from moonlib.setups import FULL
from moonlib.together import until

MOONCTL = moonctl_binary()
SLOT = 3300  # This is the slot of {b}.
COUNT = ["FT.SEARCH", "ix", "*", "LIMIT", 0, 0]


def test_redirects_stay_hidden():
    with start_cluster(primaries=3, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        source, target, front = cluster.nodes
        front.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC")
        front.connection.pipeline([("HSET", f"{{b}}{i}", "n", 0) for i in range(300)])
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
        migrate = ["MIGRATE", "127.0.0.1", target.port, "", 0, 60000, "KEYS"]
        source.call(*migrate, "{b}0")
        for i, node in enumerate(cluster.nodes):
            for key in ("{b}0", "{b}1"):
                add = ("HINCRBY", key, "n", 1)
                replies = node.connection.pipeline([add, ("WATCH", key), ("MULTI",), add, ("EXEC",)])
                assert replies[0] == 2 * i + 1 and replies[-1] == [2 * i + 2]
            assert node.call(*COUNT) == [node.call("DBSIZE")] == [300]
        source.call(*migrate, *(f"{{b}}{i}" for i in range(1, 300)))
        target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)
        cluster.settle()

        writers = [node.client() for node in cluster.nodes]
        counts = [0, 0, 0]

        def has_moved_back():
            for i, writer in enumerate(writers):
                writer.send(encode(["HINCRBY", f"{{b}}{10 + i}", "n", 1]) * 100)
            assert front.call(*COUNT) == [front.call("DBSIZE")] == [300]
            for i, writer in enumerate(writers):
                assert [writer.read_raw() for _ in range(100)] == [b":%d\r\n" % (counts[i] + n + 1) for n in range(100)]
                counts[i] += 100
            return target.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) == 0

        target.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", source.id)
        soon(has_moved_back)


@pytest.mark.parametrize("key, args", [("{b}0", ["--cluster-mode", "proxy"]), ("b:0", ["--cluster-initial-tag-rules", "{b}:"])], ids=["proxy", "rule"])
def test_a_request_after_asking_stays_on_the_importing_node(key, args):
    """So MIGRATE deletes its copy of a key that has expired meanwhile. At the source, that request would wait for the MIGRATE."""
    with start_cluster(primaries=3, args=args) as cluster:
        cluster.wait_ok()
        source, target, _ = cluster.nodes
        soon(lambda: target.call("CLUSTER", "KEYSLOT", key) == SLOT and not source.error("SET", key, 1))
        target.call("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
        source.call("MIGRATE", "127.0.0.1", target.port, key, 0, 60000, "COPY")
        assert target.connection.pipeline([("ASKING",), ("DEL", key), ("GET", key)]) == [b"OK", 1, b"1"]
        assert [node.call("CLUSTER", "COUNTKEYSINSLOT", SLOT) for node in (source, target)] == [1, 0]


def move_atomically(_, target):
    name = target.call("CLUSTER", "MIGRATION", "IMPORT", SLOT, SLOT)
    soon(lambda: target.info()["migrations_active"] == "0")
    assert b"completed" in target.call("CLUSTER", "MIGRATION", "STATUS", "ID", name)[0]


def move_key_by_key(source, target):
    assert target.error("CLUSTER", "SETSLOT", SLOT, "IMPORTING", "nobody")
    assert target.connection.pipeline([("CLUSTER", "SETSLOT", SLOT, "IMPORTING", source.id), ("PING",)]) == [b"OK", b"PONG"]
    source.call("CLUSTER", "SETSLOT", SLOT, "MIGRATING", target.id)
    source.call("MIGRATE", "127.0.0.1", target.port, "{b}", 0, 60000)
    assert source.call("FCALL", "f", 1, "{b}") == 7
    target.call("CLUSTER", "SETSLOT", SLOT, "NODE", target.id)


@pytest.mark.parametrize("move", [move_atomically, move_key_by_key])
def test_a_new_primary_gets_indexes_and_functions_with_its_first_slots(move):
    with start_cluster(primaries=1, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        old, = cluster.nodes
        for command in [("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC"), ("FT.ALTER", "ix", "SCHEMA", "ADD", "t", "TEXT"),
                        ("FT.ALIASADD", "other", "ix"), ("FT.SYNUPDATE", "ix", "g", "moon", "luna"), ("FT.DICTADD", "d", "word"),
                        ("FUNCTION", "LOAD", "#!lua name=l\nredis.register_function('f', function() return 7 end)"),
                        ("HSET", "{b}", "t", "moon")]:
            old.call(*command)
        new = cluster.add()
        for pair in (old, new), (new, old), (old, new):  # The second time, the target already has the slots.
            cluster.settle()
            move(*pair)
        cluster.settle()
        soon(lambda: old.call("FT.SEARCH", "other", "luna", "NOCONTENT") == [1, b"{b}"])
        assert old.call("FCALL", "f", 1, "{b}") == 7 and new.call("FT.DICTDUMP", "d") == [b"word"]


def test_proxy_ports_beside_the_cluster_port(tmp_path):
    certs = Certificates(tmp_path)
    pair = certs.make("node", "DNS:node")
    tls = [*certs.args(pair), "--tls-cluster-name", "node"]
    with start_cluster(primaries=2, args=tls) as cluster:
        port, tls_port = free_port(), free_port()
        front = cluster.add(shards=2, args=["--cluster-proxy-port", port, "--cluster-proxy-tls-port", tls_port, *tls])
        cluster.settle()
        cluster.wait_ok()
        both = [("MULTI",), ("PING",), ("INCR", "a"), ("RPUSH", "b", "x"), ("INCR", "b"), ("INCR", "a"), ("EXEC",)]
        with Client(port) as plain:
            front.call("CONFIG", "SET", "cluster-allow-cross-slot", "no")
            assert plain.pipeline_raw(both)[-1].startswith(b"-CROSSSLOT")
            front.call("CONFIG", "SET", "cluster-proxy-split-multi", "yes")
            assert [line[:5] for line in plain.pipeline_raw([("WATCH", "a"), *both])[-1].splitlines()] == [b"*5", b"+PONG", b":1", b":1", b"-WRON", b":2"]
            assert front.error("GET", "a").startswith("MOVED") and (front.call("DBSIZE"), plain.call("DBSIZE")) == (0, 2)
            long_line = ("EVAL", "return {ok = string.rep('x', 200000)}", 1, "b")
            front.call("CONFIG", "SET", "cluster-allow-cross-slot", "yes")
            assert plain.pipeline_raw([("MULTI",), long_line, ("EXISTS", "a"), ("EXEC",)])[-1].endswith(b"\r\n:1\r\n")
        with certs.context(pair).wrap_socket(socket.create_connection(("127.0.0.1", tls_port), timeout=60)) as secure:
            secure.sendall(b"GET a\r\n")
            assert secure.recv(100) == b"$1\r\n2\r\n"


def moonctl_node(asked, verb, nodes, *options):
    addresses = [f"127.0.0.1:{node.port}" for node in nodes]
    return subprocess.Popen([MOONCTL, "node", verb, *addresses, "-p", str(asked.port), "--yes", "--timeout", "60", *options])


def cluster_scan(node):
    cursor, keys = node.call("CLUSTERSCAN", 0)
    while cursor != b"0":
        cursor, more = node.call("CLUSTERSCAN", cursor)
        keys += more
    return sorted(key.decode() for key in keys)


def test_three_nodes_grow_to_five_and_back_although_moonctl_is_killed():
    with start_cluster(primaries=3, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.wait_ok()
        front, keys, rounds = cluster.nodes[0], sorted(f"k{i}" for i in range(100 if FULL else 20)), itertools.count(1)
        front.call("FT.CREATE", "ix", "SCHEMA", "n", "NUMERIC")

        def work():
            adds = [("HINCRBY", key, "n", 1) for key in keys]
            assert front.connection.pipeline(adds) == [next(rounds)] * len(keys)
            assert front.connection.pipeline([("MULTI",), *adds, ("EXEC",)])[-1] == [next(rounds)] * len(keys)
            assert front.call(*COUNT) == [front.call("DBSIZE")] == [len(keys)]
            assert cluster_scan(front) == keys

        def change(verb):
            """Runs the moonctl verb twice. The first run is killed in its first migration, which a write pause keeps from finishing."""
            with contextlib.ExitStack() as stack:
                for node in cluster.started:
                    node.call("CLIENT", "PAUSE", 600000, "WRITE")
                    stack.callback(node.call, "CLIENT", "UNPAUSE")
                with moonctl_node(front, verb, added) as process:
                    soon(lambda: front.info()["migrations_active"] == "1")
                    process.kill()
            with moonctl_node(front, verb, added) as process:
                until(lambda: work() or process.poll() is not None, pause=0 if FULL else 0.1)
            assert process.returncode == 0

        def own_keys(node):
            with reader(node) as own:
                return sum(map(int, re.findall(rb"db0:keys=(\d+)", own.call("INFO", "keyspace"))))

        def shares():
            """Waits until each key is on exactly one node, and returns the nodes' slot counts, sorted."""
            cluster.settle()
            soon(lambda: sum(map(own_keys, cluster.started)) == len(keys))
            ranges = front.call("CLUSTER", "SLOTS")
            return sorted(sum(r[1] - r[0] + 1 for r in ranges if r[2][1] == node.port) for node in cluster.nodes)

        work()
        added = [cluster.start_node(), cluster.start_node()]
        assert moonctl_node(front, "add", added, "--dry-run").wait() == 0 and len(front.view()) == 3
        change("add")
        cluster.nodes += added
        assert shares() == [3276, 3277, 3277, 3277, 3277]
        change("remove")
        del cluster.nodes[3:]
        assert shares() == [5461, 5461, 5462]
        assert moonctl_node(front, "remove", added).wait() == 0
        work()


@pytest.mark.full
def test_a_majority_leaves_with_its_replicas_and_strangers_are_refused():
    with start_cluster(primaries=1) as cluster:
        first, second, stranger = cluster.nodes[0], cluster.start_node(), cluster.start_node()
        cluster.wait_ok()
        first.call("SET", "b", 1)
        stranger.call("CLUSTER", "ADDSLOTS", 1)
        assert [moonctl_node(first, verb, [second, stranger]).wait() > 0 for verb in ("add", "remove")] == [True, True]
        assert len(first.view()) == 1
        assert moonctl_node(first, "add", [second, second], "-h", "localhost").wait() == 0
        cluster.nodes.append(second)
        replica = cluster.add(first)
        cluster.settle()
        assert moonctl_node(first, "remove", [first]).wait() > 0
        assert moonctl_node(first, "remove", [first, replica]).wait() == 0
        first.kill()
        replica.kill()
        cluster.nodes = [second]
        cluster.add()  # Adding a node needs a majority of the Raft log.
        assert second.call("GET", "b") == b"1"


@pytest.mark.full
def test_the_asked_node_leaves_together_with_a_failed_one():
    with start_cluster(primaries=2, args=["--cluster-node-timeout", 2000]) as cluster:
        failed, asked = sorted([cluster.add(), cluster.add()], key=lambda node: node.id)  # The node with the higher id leaves first.
        cluster.settle()
        failed.kill()
        soon(lambda: "fail" in asked.view()[failed.id].flags)
        assert moonctl_node(asked, "remove", [asked, failed]).wait() == 0
        del cluster.nodes[2:]
        soon(lambda: all(len(node.view()) == 2 for node in cluster.nodes))


@pytest.mark.parametrize("moved", ["b", "f"])
def test_a_client_blocked_at_the_owner_keeps_waiting_when_a_move_parts_its_keys(moved):
    with start_cluster(primaries=2, shards=2, args=["--cluster-mode", "proxy"]) as cluster:
        source, target = cluster.primaries
        cluster.wait_ok()
        with source.client() as waiter:
            waiter.send(encode(["BLPOP", "b", "f", 0]) + encode(["PING"]))
            soon(lambda: "\nblocked_clients:1\r" in source.text("INFO", "clients"))
            slot = source.call("CLUSTER", "KEYSLOT", moved)
            source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
            soon(lambda: "\nblocked_clients:0\r" not in target.text("INFO", "clients"))
            source.call("RPUSH", "f", "job")
            assert [waiter.read_raw(), waiter.read_raw()] == [encode(["f", "job"]), b"+PONG\r\n"]
