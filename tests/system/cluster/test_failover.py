"""Tests failover from an operator's view (docs/operating/failover.md). tests/history/test_failover_faults.py checks histories under
faults."""
import contextlib
import signal
import statistics
import time

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import ask, group_info, hand_over, in_sync, lost_bytes, serving, set_mode
from moonlib.resp import Disconnected, ReplyError
from moonlib.server import Server
from moonlib.together import let_pass


def one_group(members=2, others=1, appendonly="yes", args=()):
    """Starts one group with all slots, and `others` more nodes that only vote."""
    cluster = start_cluster(primaries=1, replicas=members - 1, appendonly=appendonly, args=args)
    cluster.group = list(cluster.nodes)
    cluster.others = [cluster.add() for _ in range(others)]
    cluster.settle()
    return cluster


def wait_state(node, state):
    soon(lambda: group_info(node)["state"] == state)


def refusal(node, *words):
    """Works like Node.error(), but the connection may be closed instead."""
    with node.client() as client:
        try:
            client.call(*words)
        except (ReplyError, Disconnected) as error:
            return str(error)
    return ""


@pytest.fixture(name="steady", scope="module")
def fixture_steady():
    """The leases outlast any stall of the machine, so only the failovers that a test asks for happen."""
    with one_group(others=3, appendonly="no", args=["--cluster-lease-time", "30000"]) as cluster:
        yield cluster


def test_wrong_commands_say_what_is_right(steady):
    primary, replica = in_sync(steady.group)
    for node, words, error in (
            (primary, "FAILOVER", "to a replica"), (replica, "FAILOVER NOW", "syntax"), (replica, "GROUP MODE sync", "to the primary"),
            (primary, "GROUP MODE fast", "async, sync or sync-fsync"), (primary, "GROUP MODE sync MIN-IN-SYNC 0", "from 1 to 32"),
            (primary, "GROUP MODE sync MIN-IN-SYNC 3", "2 members in sync"), (primary, "GROUP MODE async MIN-IN-SYNC 2", "needs mode sync"),
            (primary, "GROUP MODE sync 2", "syntax"), (primary, "GROUP MODE", "Try CLUSTER GROUP INFO"),
            (primary, "GROUP MODE sync-fsync", "appendonly yes")):
        assert error in node.error("CLUSTER", *words.split()), words


def test_a_planned_failover_loses_nothing_and_redirects_who_waits(steady):
    primary, replica = in_sync(steady.group)
    steady.wait_ok()
    with primary.client() as blocked, replica.client() as operator:
        blocked.send(b"BLPOP nothing 0\r\n")
        soon(lambda: "blocked_clients:1" in primary.text("INFO", "clients"))
        count = primary.call("INCR", "count")
        operator.send(b"CLUSTER FAILOVER\r\n")
        while not (error := primary.error("INCR", "count")):
            count += 1
        assert error.startswith("MOVED") and error.endswith(f":{replica.port}")
        assert operator.read_raw() == b"+OK\r\n"
        assert int(replica.call("GET", "count")) == count
        assert blocked.read_raw().startswith(b"-MOVED")
    assert in_sync(steady.group) == [replica, primary]


def test_a_primary_that_restarts_empty_is_replaced(steady):
    set_mode(steady.group, "SYNC")
    primary, replica = in_sync(steady.group)
    ask(steady.group, "SET", "kept", "yes")
    primary.kill()
    primary.start()
    assert in_sync(steady.group) == [replica, primary]
    hand_over(primary)
    assert ask(steady.group, "GET", "kept") == b"yes"
    assert group_info(primary)["mode"] == "sync"


@pytest.mark.parametrize("how", ["SIGTERM", "SHUTDOWN", pytest.param("SHUTDOWN SAVE", marks=pytest.mark.full)])
def test_a_primary_hands_over_before_it_stops(steady, how):
    primary, replica = in_sync(steady.group)
    steady.settle()
    count = ask(steady.group, "INCR", "count")
    with primary.client() as blocked:
        blocked.send(b"BLPOP nothing 0\r\n")
        soon(lambda: "blocked_clients:1" in primary.text("INFO", "clients"))
        if how == "SIGTERM":
            primary.signal(signal.SIGTERM)
        else:
            primary.connection.send(how.encode() + b"\r\n")
        assert blocked.read_raw().startswith(b"-MOVED")
    assert primary.server.process.wait(60) == 0
    assert ask([replica], "INCR", "count") == count + 1
    assert group_info(replica)["in_sync"] == "1", "it does not wait for the node that has stopped"
    primary.stop()
    primary.start()


def test_clients_are_not_sent_to_a_dead_replica_and_redirected_by_a_restarted_one(steady):
    primary, replica = in_sync(steady.group)
    steady.settle()
    ask(steady.group, "SET", "k", "v")
    soon(lambda: replica.id in str(primary.call("CLUSTER", "SLOTS")))
    replica.kill()
    soon(lambda: not primary.view()[replica.id].connected)
    assert replica.id not in str(primary.call("CLUSTER", "SLOTS"))
    for node in steady.others:  # With the other nodes stopped, none can confirm the restarted replica's slot map.
        node.signal(signal.SIGSTOP)
    with replica.start().client() as client:
        client.send(b"GET k\r\n")
        assert replica.info()["state"] == "fail"
        for node in steady.others:
            node.signal(signal.SIGCONT)
        assert client.read_raw().startswith(b"-MOVED")


def test_a_restarted_primary_redirects_while_it_loads():
    def connect():
        with contextlib.suppress(OSError, Disconnected):
            return primary.client()

    with one_group(args=["--cluster-lease-time", "30000"]) as cluster:
        primary, replica = in_sync(cluster.group)
        primary.call("CONFIG", "SET", "appendfsync", "always")
        ask(cluster.group, "SET", "k", "v")
        primary.kill()
        primary.server = Server([*primary.server.argv, "--key-load-delay", "100000000"], primary.port, primary.folder, False)
        client = soon(connect)
        assert client.call_raw("SET", "k", "w") == b"-MOVED 7629 127.0.0.1:%d\r\n" % replica.port
        assert client.call_raw("PING").startswith(b"-LOADING")


@pytest.mark.full
@pytest.mark.parametrize("first, why", [("group", "no in-sync replica"), ("others", "most of the Raft voters cannot be reached")])
def test_a_stop_does_not_wait_for_a_handover_that_cannot_be(first, why):
    with one_group(others=3, args=["--cluster-lease-time", "30000"]) as cluster:
        primary, _ = in_sync(cluster.group)
        for node in {*getattr(cluster, first)} - {primary}:
            assert node.stop() == 0
        assert primary.stop() == 0
        assert f"without a handover: {why}" in primary.log()


@pytest.mark.full
def test_a_broken_link_to_the_leader_starts_the_election():
    """A timeout alone would not start an election within half a second. The test prints the times."""
    elections, failovers = [], []
    with one_group(members=3, others=0) as cluster:
        for _ in range(20):
            in_sync(cluster.group)
            victim = cluster.leader()
            hand_over(victim)
            in_sync(cluster.group)
            began = time.monotonic()
            victim.kill()
            cluster.leader()
            elections.append(time.monotonic() - began)
            ask(cluster.group, "SET", "k", "v")
            failovers.append(time.monotonic() - began)
            victim.start()
    for name, times in (("new leader", elections), ("first write", failovers)):
        print(f"{name}: median {statistics.median(times):.2f} s, longest {max(times):.2f} s")
    assert min(elections) < 0.45


@pytest.mark.full
def test_the_lease_time_can_be_raised_node_by_node():
    with one_group(args=["--cluster-lease-time", "5000"]) as cluster:
        primary, replica = in_sync(cluster.group)
        primary.call("CONFIG", "SET", "cluster-lease-time", 600000)
        let_pass(4, "longer than the replica tolerates silence")
        assert group_info(replica)["state"] == "following"


@pytest.mark.full
def test_without_a_majority_data_is_served_and_nothing_changes():
    with one_group(others=3, args=["--cluster-node-timeout", "1000"]) as cluster:
        set_mode(cluster.group, "sync")
        primary, replica = in_sync(cluster.group)
        for node in cluster.others:
            node.kill()
        assert replica.error("CLUSTER", "FAILOVER", "FORCE").startswith("NOQUORUM")
        assert primary.error("CLUSTER", "GROUP", "MODE", "sync").startswith("NOQUORUM")
        primary.signal(signal.SIGSTOP)  # A false alarm must not stop the group.
        wait_state(replica, "primary-gone")
        primary.signal(signal.SIGCONT)
        ask([primary], "SET", "k", "v")
        replica.kill()
        soon(lambda: refusal(primary, "GET", "k").startswith("CLUSTERDOWN"))
        assert primary.info()["state"] == "fail"
        for node in cluster.others:
            node.start()
        assert ask([primary], "GET", "k") == b"v"


@pytest.mark.full
def test_too_few_in_sync_refuse_writes_and_serve_reads():
    with one_group() as cluster:
        set_mode(cluster.group, "sync", "MIN-IN-SYNC", 2)
        ask(cluster.group, "SET", "k", "v")
        primary, replica = in_sync(cluster.group)
        replica.kill()
        soon(lambda: group_info(primary)["in_sync"] == "1")
        soon(lambda: refusal(primary, "SET", "k", "w").startswith("NOREPLICAS"))
        soon(lambda: refusal(primary, "GET", "k") == "")
        replica.start()
        primary, replica = in_sync(cluster.group)
        replica.kill()
        for words in (("SET", "k", "undecided"), ("GET", "k")):  # No client waits for ever.
            assert "no answer in time" not in refusal(primary, *words)
        soon(lambda: primary.error("CLUSTER", "GROUP", "MODE", "sync") == "")
        ask([primary], "SET", "k", "alone")


@pytest.mark.full
def test_a_replica_that_fell_behind_is_promoted_only_by_takeover():
    with one_group() as cluster:
        set_mode(cluster.group, "sync")
        ask(cluster.group, "SET", "k", "old")
        primary, replica = in_sync(cluster.group)
        replica.kill()
        ask([primary], "SET", "k", "new")
        primary.kill()
        replica.start()
        wait_state(replica, "primary-gone")
        assert "TAKEOVER" in replica.error("CLUSTER", "FAILOVER", "FORCE")
        replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
        assert ask([replica], "GET", "k") == b"old"
        primary.start()
        in_sync(cluster.group)
        assert lost_bytes(replica) > 0
        hand_over(primary)
        assert ask(cluster.group, "GET", "k") == b"old"


@pytest.mark.full
def test_no_failover_waits_for_force():
    with one_group(args=["--cluster-replica-no-failover", "yes"]) as cluster:
        primary, replica = in_sync(cluster.group)
        assert "nofailover" in primary.view()[replica.id].flags
        replica.call("CLUSTER", "FAILOVER", "FORCE")  # FORCE also works while the primary is alive.
        assert in_sync(cluster.group) == [replica, primary]
        replica.kill()
        assert "please use CLUSTER FAILOVER FORCE" in primary.error("CLUSTER", "FAILOVER")
        primary.call("CLUSTER", "FAILOVER", "FORCE")
        assert serving(cluster.group) is primary


def test_the_only_copy_is_not_forgotten_while_its_primary_recovers():
    with one_group(appendonly="no", args=["--cluster-replica-no-failover", "yes"]) as cluster:
        ask(cluster.group, "SET", "k", "v")
        primary, replica = in_sync(cluster.group)
        soon(lambda: replica.call("CLUSTER", "COUNTKEYSINSLOT", replica.call("CLUSTER", "KEYSLOT", "k")) == 1)
        primary.kill()
        primary.start()
        soon(lambda: b"role=primary,standing=restarted" in primary.call("CLUSTER", "GROUP", "INFO") and "fail" not in primary.view()[primary.id].flags)
        assert "may hold the only copy" in primary.error("CLUSTER", "FORGET", replica.id)
        replica.call("CLUSTER", "FAILOVER", "FORCE")
        assert serving(cluster.group) is replica and ask(cluster.group, "GET", "k") == b"v"


@pytest.mark.parametrize("mode", ["sync", *(pytest.param(mode, marks=pytest.mark.full) for mode in ("async", "sync-fsync"))])
def test_a_whole_cluster_restarts(mode):
    with one_group() as cluster:
        set_mode(cluster.group, mode)
        ask(cluster.group, "SET", "k", "v")
        primary, replica = in_sync(cluster.group)
        for node in cluster.nodes:
            node.signal(signal.SIGKILL)
        for node in cluster.nodes:
            node.kill()
        for node in (replica, *cluster.others):
            node.start()
        if mode != "async":  # Its own disk may have been rolled back.
            soon(lambda: group_info(replica).get("recovery") == "waits-for-members")
        primary.start()
        assert ask(in_sync(cluster.group), "GET", "k") == b"v"
