"""Tests nodes that still send heartbeats but serve no clients, and replicas that stop (docs/operating/failover.md)."""
import os
import select
import signal
import time

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.faulty import fixture_library  # noqa: F401
from moonlib.group_replication import reader, replication
from moonlib.groups import ask, group_info, groups_of, hand_over, in_sync, set_mode
from moonlib.resp import encode
from moonlib.together import let_pass

ENDLESS = b"*3\r\n$4\r\nEVAL\r\n$17\r\nwhile true do end\r\n$1\r\n0\r\n"


def pair(args=(), **options):
    """One group of two in mode sync, and a third node that only votes."""
    cluster = start_cluster(primaries=1, replicas=1, appendonly="yes", args=["--enable-debug-command", "yes", *args], **options)
    cluster.group = list(cluster.nodes)
    cluster.add()
    cluster.settle()
    set_mode(cluster.group, "SYNC")
    cluster.wait_ok()
    return cluster


def is_primary(node):
    return group_info(node)["state"] == "serving"


def test_a_primary_whose_shard_hangs_gives_way():
    with pair() as cluster:
        ask(cluster.group, "SET", "key", "acknowledged")
        primary, replica = in_sync(cluster.group)
        with primary.client() as sleeper:
            sleeper.send(b"DEBUG SLEEP 100\r\n")
            soon(lambda: is_primary(replica))
        assert replica.call("GET", "key") == b"acknowledged"
        assert "a shard makes no progress" in primary.log()


@pytest.mark.full
def test_a_long_script_gets_the_node_timeout():
    with pair(["--cluster-node-timeout", "8000"]) as cluster:
        primary, replica = in_sync(cluster.group)
        with primary.client() as runner:
            began = time.monotonic()
            runner.send(ENDLESS)
            soon(lambda: is_primary(replica))
            assert time.monotonic() - began > 8


@pytest.mark.parametrize("fsync", ["always", pytest.param("everysec", marks=pytest.mark.full)])
def test_a_primary_and_raft_leader_whose_disk_hangs_gives_way(library, tmp_path, monkeypatch, fsync):
    order = tmp_path / "order"
    monkeypatch.setenv("MOON_FAULT", str(order))
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
    with pair(["--appendfsync", fsync, "--cluster-node-timeout", "4000"]) as cluster:
        if cluster.leader() in cluster.group[1:]:
            hand_over(cluster.leader())
        ask(cluster.group, "SET", "key", "acknowledged")
        primary, replica = in_sync(cluster.group)
        order.write_text(f"hang {primary.folder}/\n")
        with primary.client() as writer:
            writer.send(b"SET other undecided\r\n")
            soon(lambda: is_primary(replica))
        assert replica.call("SET", "new", 1) and replica.call("GET", "key") == b"acknowledged"
        soon(lambda: replica.info()["raft_leader"] not in ("", primary.id))
        order.unlink()
        assert in_sync(cluster.group) == [replica, primary]


def test_a_primary_whose_wal_fails_under_always_gives_way(library, tmp_path, monkeypatch):
    order = tmp_path / "order"
    monkeypatch.setenv("MOON_FAULT", str(order))
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("ASAN_OPTIONS", os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0")
    with pair(["--appendfsync", "always"]) as cluster:
        ask(cluster.group, "SET", "key", "acknowledged")
        primary, replica = in_sync(cluster.group)
        wal = next(folder for folder, _, names in os.walk(primary.folder) if any(name.startswith("log-0") for name in names))
        order.write_text(f"fail {wal}/log-\n")
        with primary.client() as writer:
            writer.send(b"SET other undecided\r\n")
            soon(lambda: is_primary(replica))
        assert replica.call("SET", "new", 1) and replica.call("GET", "key") == b"acknowledged"
        soon(lambda: not is_primary(primary))


@pytest.mark.parametrize("at_once", [True, False])
def test_primaries_serve_on_when_all_replicas_are_stopped(at_once):
    with start_cluster(3, 1, args=["--cluster-voter-timeout", "500"]) as cluster:
        groups = groups_of(cluster)
        soon(lambda: all(in_sync(group)[1].info()["raft_role"] in ("leader", "follower") for group in groups))
        cluster.settle()
        primaries, replicas = zip(*map(in_sync, groups))
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-voter-timeout", 60000)
        for replica in replicas:
            replica.signal(signal.SIGTERM)
            if not at_once:
                soon(lambda gone=replica: not gone.is_alive())
        soon(lambda: not any(replica.is_alive() for replica in replicas))
        for primary in primaries:
            soon(lambda node=primary: group_info(node)["lease_ms"] == "-1" and is_primary(node))
        if not at_once:
            soon(lambda: primaries[0].error("CLUSTER", "GROUP", "MODE", "sync") == "")  # Retry until the last node has handed its vote over.


def test_without_the_async_lease_primaries_serve_while_they_hear_each_other():
    with start_cluster(3, 1, args=["--cluster-voter-timeout", "500", "--cluster-node-timeout", "2000"]) as cluster:
        groups = groups_of(cluster)
        soon(lambda: all(in_sync(group)[1].info()["raft_role"] in ("leader", "follower") for group in groups))
        cluster.settle()
        primaries, replicas = zip(*map(in_sync, groups))
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-voter-timeout", 60000)
        for replica in replicas:
            replica.signal(signal.SIGSTOP)
        soon(lambda: all(group_info(node)["state"] == "no-lease" for node in primaries))
        for node in primaries:
            node.call("CONFIG", "SET", "cluster-async-lease", "no", "LOCAL")
        soon(lambda: all(map(is_primary, primaries)) and "" in [node.error("SET", "key", 1) for node in primaries])
        for node in primaries[1:]:
            node.signal(signal.SIGSTOP)
        soon(lambda: group_info(primaries[0])["state"] == "no-lease")


def test_a_primary_without_a_lease_neither_answers_nor_vouches_for_its_replica():
    """The other replica and two more voters fall silent. For all that the first two nodes know, these have chosen a new primary."""
    with start_cluster(primaries=1, replicas=2, args=["--enable-debug-command", "yes"]) as cluster:
        group = list(cluster.nodes)
        voters = [cluster.add(), cluster.add()]
        cluster.settle()
        ask(group, "SET", "key", "old")
        primary, near, far = in_sync(group)
        with reader(near, "MAXLAG", 2000) as bounded, primary.client() as admitted:
            soon(lambda: bounded.call_raw("GET", "key") == b"$3\r\nold\r\n")
            for node in (far, *voters):
                node.signal(signal.SIGSTOP)
            admitted.send(encode(["GET", "key"]) + encode(["DEBUG", "SLEEP", 2]))  # The reply to GET is sent after the sleep.
            soon(lambda: group_info(primary)["state"] == "no-lease")
            assert not select.select([admitted.socket], [], [], 5)[0] or b"old" not in admitted.socket.recv(100)
            soon(lambda: bounded.call_raw("GET", "key").startswith(b"-"))


@pytest.mark.parametrize("state", ["no-lease", "too-few-in-sync"])
def test_a_primary_that_takes_no_writes_lets_no_key_expire(state):
    """Its successor may have made the key persistent, and subscribers would hear of a deletion that no replica can confirm."""
    with pair() as cluster:
        set_mode(cluster.group, "sync", "MIN-IN-SYNC", 2)
        ask(cluster.group, "SET", "key", 1, "EX", 8)
        primary, replica = in_sync(cluster.group)
        silent = [replica, cluster.nodes[2]] if state == "no-lease" else [replica]
        for node in silent:
            node.signal(signal.SIGSTOP)
        soon(lambda: group_info(primary)["state"] == state)
        before = replication(primary)["master_repl_offset"]
        let_pass(9, "the key's time ends")
        assert replication(primary)["master_repl_offset"] == before
        for node in silent:
            node.signal(signal.SIGCONT)
        soon(lambda: ask(cluster.group, "DBSIZE") == 0)


def test_a_replica_that_does_not_know_its_group_yet_takes_a_token():
    with pair() as cluster:
        ask(cluster.group, "SET", "key", 1)
        primary, replica = in_sync(cluster.group)
        token = primary.call("CLIENT", "TOKEN")
        for node in cluster.nodes:
            node.kill()
        assert replica.start().error("READONLY", "AFTER", token) == ""
        assert replica.error("GET", "key").startswith(("MOVED", "CLUSTERDOWN"))


@pytest.mark.full
def test_a_node_that_is_left_alone_does_not_take_its_disk_for_hung():
    with start_cluster(1, 0, appendonly="yes", args=["--cluster-node-timeout", "1000"]) as cluster:
        node, other = cluster.nodes[0], cluster.add()
        node.call("SET", "key", 0)
        node.call("CLUSTER", "FORGET", other.id)
        end = time.monotonic() + 5
        while time.monotonic() < end:
            node.call("INCR", "key")
        soon(lambda: node.info()["nodes_slow"] == "0")
