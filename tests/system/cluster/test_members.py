"""Tests nodes that meet, vote, fail and leave, with real processes, redis-cli and redis-py."""
import os
import random
import shutil
import signal
import socket
import statistics
import struct
import subprocess
import time

import pytest
import redis

from moonlib.certs import Certificates
from moonlib.cluster import Cluster, Node, soon, start_cluster
from moonlib.faulty import build_library
from moonlib.groups import ask, group_info, in_sync
from moonlib.resp import Client, encode, parse, to_python
from moonlib.server import ROOT, StartFailed, free_port, moon_binary, start_moon
from moonlib.together import let_pass, together, until_at_rest

FIRST, LAST = "b", "a"  # These keys are in the slots 3300 and 15495.
IMPATIENT = ["--cluster-node-timeout", 300]
# With these settings no node changes its role, however busy the machine is.
PATIENT = ["--cluster-replica-no-failover", "yes", "--cluster-lease-time", 10000]
FIXTURE = os.path.join(ROOT, "tests", "fixtures", "member-v1")


def at(node):
    return f"127.0.0.1:{node.port}"


def tool(*words):
    done = subprocess.run(["redis-cli", "--cluster", *map(str, words), "--cluster-yes"], capture_output=True, text=True, timeout=120,
                          input="yes\n" * 4, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def refusal(node, other):
    """Repeats CLUSTER MEET until it returns an error, because it replies OK if the other node takes over a second to answer."""
    return soon(lambda: node.error("CLUSTER", "MEET", "127.0.0.1", other.port))


def heard(client):
    return to_python(parse(client.read_raw()))


def owner(cluster, key):
    return soon(lambda: [node for node in cluster.alive() if not node.error("EXISTS", key)])[0]


# ---- one cluster that redis-cli has made

@pytest.fixture(name="six", scope="module")
def fixture_six():
    with Cluster(shards=2, args=PATIENT) as cluster:
        cluster.nodes = [cluster.start_node() for _ in range(6)]
        assert "[OK] All 16384 slots covered" in tool("create", *map(at, cluster.nodes), "--cluster-replicas", 1)
        cluster.settle()
        yield cluster


def test_create_check_and_info(six):
    view = six.nodes[5].view()
    assert sorted(line.slots for line in view.values() if line.slots) == [["0-5460"], ["10923-16383"], ["5461-10922"]]
    assert {line.primary for line in view.values() if "slave" in line.flags} == {id_ for id_, line in view.items() if line.slots}
    assert {line.address for line in view.values()} == {f"{at(node)}@{node.port + 10000}" for node in six.nodes}
    assert "[OK] All nodes agree about slots configuration" in tool("check", at(six.nodes[4]))
    assert "keys in 3 masters" in tool("info", at(six.nodes[0]))
    assert len(six.with_role("observer")) == 1
    soon(lambda: {link[3].decode() for link in six.nodes[0].call("CLUSTER", "LINKS")} == {node.id for node in six.nodes[1:]})


def test_redis_py_uses_all_primaries(six):
    pairs = {f"key:{i}": str(i).encode() for i in range(200)}
    with redis.RedisCluster("127.0.0.1", six.nodes[3].port, socket_timeout=60) as client:
        client.mset_nonatomic(pairs)
        assert client.mget_nonatomic(list(pairs)) == list(pairs.values())
        assert client.pipeline().incr(FIRST).incr(LAST).incr(FIRST).execute() == [1, 1, 2]
        assert [client.dbsize(target_nodes=node) > 50 for node in client.get_primaries()] == [True] * 3
        assert len(set(client.scan_iter("key:*"))) == 200
    assert owner(six, FIRST).error("GET", LAST) == f"MOVED 15495 {at(owner(six, LAST))}"


def test_published_messages_reach_all_nodes_in_order(six):
    messages = [b"%d" % i for i in range(200)] + [random.Random(1).randbytes(5 << 20), b""]
    subscribers = [node.client() for node in six.nodes]
    for client in subscribers:
        client.call("PSUBSCRIBE", "news.*")
    assert six.nodes[0].connection.pipeline([("PUBLISH", "news.1", message) for message in messages]) == [1] * len(messages)
    for client in subscribers:
        assert [heard(client)[3] for _ in messages] == messages
    six.nodes[1].call("EVAL", "redis.call('PUBLISH', 'news.2', 'of a script')", 0)
    assert [heard(client)[3] for client in subscribers] == [b"of a script"] * 6


def test_sharded_messages_reach_replicas(six):
    primary = owner(six, FIRST)
    with six.replicas_of(primary)[0].client() as client:
        client.call("SSUBSCRIBE", FIRST)
        primary.call("SPUBLISH", FIRST, "hello")
        assert heard(client) == [b"smessage", b"b", b"hello"]


def test_changes_that_are_refused(six):
    primary, other = owner(six, FIRST), owner(six, LAST)
    replica, = six.replicas_of(primary)
    for node, words, says in (
            (replica, ("FORGET", primary.id), "Can't forget my master"),
            (other, ("FORGET", primary.id), "master with replicas"),
            (other, ("FORGET", "e" * 40), "Unknown node"),
            (other, ("REPLICATE", replica.id), "only replicate a master"),
            (other, ("REPLICATE", primary.id), "must be empty"),
            (other, ("DELSLOTS", 0), f"served by node {primary.id}"),
            (other, ("SETSLOT", 0, "NODE", replica.id), "not a master"),
            (replica, ("SETSLOT", 0, "STABLE"), "only with masters"),
            (other, ("MEET", "a-name", 7000), "Invalid node address"),
            (other, ("MEET", "127.0.0.1", 65000), "Invalid node address")):
        assert says in node.error("CLUSTER", *words)
    for known in (primary, other):
        assert primary.error("CLUSTER", "MEET", "127.0.0.1", known.port) == ""


def test_fix_covers_slots_without_an_owner(six):
    owner(six, FIRST).call("CLUSTER", "DELSLOTS", 7, 8)
    six.settle()
    assert six.nodes[2].error("GET", LAST).startswith("CLUSTERDOWN")
    tool("fix", at(six.nodes[0]))
    six.wait_ok()


def test_add_node_and_del_node(six):
    primary, new = owner(six, FIRST), six.start_node()
    primary.call("SET", FIRST, 1)
    tool("add-node", at(new), at(primary), "--cluster-slave", "--cluster-master-id", primary.id)
    six.nodes.append(new)
    six.settle()
    assert new in six.replicas_of(primary)
    soon(lambda: new.call("DBSIZE") > 0)
    assert new.info()["raft_role"] == "observer"
    tool("del-node", at(primary), new.id)
    six.nodes.remove(new)
    six.settle()
    assert list(new.view()) == [new.id]
    soon(lambda: new.call("DBSIZE") == 0)
    primary.call("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('one', function() return 1 end)")
    tool("add-node", at(new), at(primary))
    soon(lambda: all(new.id in node.view() for node in six.nodes))
    assert new.call("FCALL", "one", 0) == 1
    new.call("CLUSTER", "RESET")
    six.settle()


def test_a_replica_that_catches_up_while_it_is_forgotten():
    """The leader gets the primary's report that the replica is in sync, and then a FORGET that was planned without knowing that."""
    with start_cluster(primaries=3, args=PATIENT) as cluster:
        leader = cluster.leader()
        primary = next(node for node in cluster.primaries if node is not leader)
        replica = cluster.add(primary)
        cluster.settle()
        in_sync([primary, replica])
        replica.signal(signal.SIGSTOP)
        soon(lambda: str(group_info(primary)).count("standing=in-sync") == 1)
        leader.signal(signal.SIGSTOP)
        replica.signal(signal.SIGCONT)
        let_pass(0.3, "the replica catches up, which nobody shows while the leader is frozen")
        with primary.client() as c:
            c.send(encode(["CLUSTER", "FORGET", replica.id]))
            until_at_rest(primary.server.pid)
            leader.signal(signal.SIGCONT)
            assert c.read_raw() == b"+OK\r\n"
        assert replica.id not in primary.view()


def test_nodes_with_keys_meet_if_their_slots_are_apart():
    with Cluster(args=["--cluster-require-full-coverage", "no"]) as cluster:
        low, middle, high, stray = (cluster.start_node() for _ in range(4))
        for node, first, last, key in ((low, 0, 5000, "b"), (middle, 5001, 10000, "c"), (high, 10001, 16383, "a"), (stray, 0, 5000, "b")):
            node.call("CLUSTER", "ADDSLOTSRANGE", first, last)
            soon(lambda node=node, key=key: node.error("SET", key, node.port) == "")
        low.meet(middle)
        low.meet(high)
        soon(lambda: low.info()["slots_assigned"] == "16384")
        for node, key in ((low, "b"), (middle, "c"), (high, "a")):
            assert int(ask([node], "GET", key)) == node.port
        stray.call("CLUSTER", "DELSLOTSRANGE", 0, 5000)
        assert "keys but no slots" in refusal(stray, low) and "keys but no slots" in refusal(low, stray)


def test_clusters_are_never_merged(six):
    with start_cluster(primaries=1) as second:
        lone, = second.nodes
        assert "slot 0 is owned by group" in refusal(six.nodes[0], lone)
        lone.call("SET", FIRST, 1)
        assert "slot 0 is owned by group" in refusal(lone, six.nodes[0])
        second.add()
        assert "never merged" in refusal(lone, six.nodes[1])
        assert "never merged" in refusal(six.nodes[2], lone)
        assert (len(lone.view()), len(six.nodes[0].view()), lone.call("GET", FIRST)) == (2, 6, b"1")


def test_a_plain_bus_asks_for_the_password():
    with start_cluster(primaries=1, args=["--masterauth", "sesame"]) as cluster:
        member, = cluster.nodes
        for args in ([], ["--masterauth", "guess"]):
            stranger = cluster.start_node(args=args)
            stranger.client().send(encode(["CLUSTER", "MEET", "127.0.0.1", member.port]))
            soon(lambda stranger=stranger: "its password" in stranger.log())
            assert len(member.view()) == 1
        stranger.call("CONFIG", "SET", "masterauth", "", "requirepass", "sesame")
        stranger.call("AUTH", "sesame")
        soon(lambda: not stranger.error("CLUSTER", "MEET", "127.0.0.1", member.port) and member.id in stranger.view())
        stranger.call("CLUSTER", "REPLICATE", member.id)
        soon(lambda: "master_link_status:up" in stranger.text("INFO", "replication"))


def test_what_is_no_node_costs_one_line(six):
    node = six.nodes[0]
    with socket.create_connection(("127.0.0.1", node.port + 10000)) as s:
        s.sendall(b"GET / HTTP/1.1\r\nHost: moon\r\n\r\n")
        soon(lambda: node.log().count("refused (bad-frame)") == 1)


# ---- voters, failures, restarts

def replace_dead_voters(cluster, voters):
    for node in cluster.alive():
        node.call("CONFIG", "SET", "cluster-voter-timeout", 300)
    soon(lambda: len(cluster.with_role("leader", "follower")) == voters)


def test_a_dead_voter_is_shown_as_failed_and_replaced():
    with start_cluster(primaries=4, args=IMPATIENT) as cluster:
        dead = cluster.leader()
        dead.kill()
        replace_dead_voters(cluster, 3)
        soon(lambda: all("fail" in node.view()[dead.id].flags for node in cluster.alive()))
        witness = cluster.alive()[0]
        soon(lambda: witness.call("CLUSTER", "COUNT-FAILURE-REPORTS", dead.id) == 2)
        assert witness.error("GET", FIRST) == "CLUSTERDOWN The cluster is down"
        dead.start()
        cluster.settle()
        cluster.wait_ok()


def test_the_leader_leaves_until_one_node_is_left():
    with Cluster() as cluster:
        for _ in range(3):
            cluster.add()
        cluster.settle()
        forgotten = cluster.leader()
        cluster.nodes.remove(forgotten)
        for node in cluster.nodes:
            node.call("CLUSTER", "FORGET", forgotten.id)
        cluster.settle()
        assert len(forgotten.view()) == 3, "it keeps its last map for clients that still ask it"
        reset = cluster.leader()
        cluster.nodes.remove(reset)
        reset.call("CLUSTER", "RESET", "HARD")
        cluster.settle()
        assert reset.id not in reset.view()
        forgotten.call("CLUSTER", "RESET")
        cluster.nodes[0].call("CLUSTER", "ADDSLOTS", 1)
        cluster.nodes[0].meet(forgotten)
        assert forgotten.view()[cluster.nodes[0].id].slots == ["1"]


def test_seeds_make_one_cluster_that_outlives_its_processes():
    ports = [free_port() for _ in range(3)]
    args = ["--cluster-join", ", ".join(f"localhost:{port}" for port in ports), "--cluster-initial-nodes", 3]
    with Cluster(args=args, appendonly="yes") as cluster:
        cluster.nodes = [cluster.start_node(port=port) for port in ports]
        cluster.wait_ok()
        cluster.settle()
        node = owner(cluster, FIRST)
        node.call("SET", FIRST, "kept")
        node.stop()
        others = cluster.alive()
        for other in others:
            other.kill()
        with pytest.raises(StartFailed, match="one of the 3 nodes of a cluster"):
            start_moon(folder=node.folder, appendonly="yes")
        node.start()
        assert len(node.view()) == 3
        assert node.error("GET", FIRST).startswith("CLUSTERDOWN"), "no majority has confirmed its map"
        others[0].port = None  # This node comes back on another port.
        for other in others:
            other.start()
        cluster.settle()
        soon(lambda: node.view()[others[0].id].address.startswith(at(others[0])))
        assert owner(cluster, FIRST).call("GET", FIRST) == b"kept"


@pytest.mark.parametrize("seed_is_up", [True, pytest.param(False, marks=pytest.mark.full)])
def test_a_node_that_would_do_as_a_cluster_meets_its_seed_first(seed_is_up):
    port = free_port()
    with Cluster(args=["--cluster-join", f"127.0.0.1:{port}", "--cluster-initial-nodes", 1]) as cluster:
        cluster.nodes = [first := cluster.start_node(port=port)]
        cluster.wait_ok()
        first.call("SET", FIRST, "kept")
        if not seed_is_up:
            first.signal(signal.SIGSTOP)
        late = cluster.start_node()
        if not seed_is_up:
            soon(lambda: "waiting for the one with the bus address" in late.log())
            first.signal(signal.SIGCONT)
        answer = soon(lambda: None if (error := late.error("GET", FIRST)).startswith("CLUSTERDOWN") else error or "served")
        assert answer == f"MOVED 3300 {at(first)}"


@pytest.mark.parametrize("seed", [None, "127.0.0.1", "localhost"])
def test_a_node_without_other_seeds_founds_a_cluster_of_one(seed):
    port = free_port()
    with Cluster(args=["--cluster-initial-nodes", 1, *(["--cluster-join", f"{seed}:{port}"] if seed else [])]) as cluster:
        cluster.nodes = [cluster.start_node(port=port)]
        cluster.wait_ok()
        assert cluster.nodes[0].call("SET", FIRST, 1) == b"OK"


@pytest.mark.parametrize("seeds", ("host:port", "host:0", "host:60000", "redis://host:7000", "host@", ":7000", "a " * 33))
def test_seeds_that_are_refused(seeds):
    with pytest.raises(StartFailed, match="seed is written|at most 32 seeds"):
        start_moon(args=["--cluster-enabled", "yes", "--cluster-join", seeds])


def test_the_first_format_of_the_member_file(tmp_path):
    shutil.copytree(FIXTURE, tmp_path / "raft")
    with pytest.raises(StartFailed, match="one of the 2 nodes of a cluster"):
        start_moon(folder=str(tmp_path))
    whole = (tmp_path / "raft" / "member").read_bytes()
    for damaged in (b"", whole[:20] + b"\xff" + whole[21:], whole[:-1]):
        (tmp_path / "raft" / "member").write_bytes(damaged)
        with pytest.raises(StartFailed, match="raft/member: "):
            Node(str(tmp_path)).start()


def test_the_first_format_of_the_incarnation_file(tmp_path):
    """The fixture was written with the clock 200 years ahead, so the next incarnation number can only come from reading the file."""
    shutil.copytree(os.path.join(ROOT, "tests", "fixtures", "incarnation-v1"), tmp_path / "raft")
    with start_moon(folder=str(tmp_path), args=["--cluster-enabled", "yes"]):
        assert struct.unpack("<qq", (tmp_path / "raft" / "incarnation").read_bytes()) == (8105426936883217, ~8105426936883217)


# ---- addresses

def test_clients_are_sent_to_the_address_that_fits_them(tmp_path):
    certs = Certificates(tmp_path)
    pair = certs.make("node", "DNS:moon.test")
    tls = [*certs.args(pair), "--tls-cluster-name", "moon.test", "--tls-port"]
    tls_ports = free_port(), free_port()
    with Cluster() as cluster:
        asked = cluster.add(args=[*tls, tls_ports[0]])
        other = cluster.add(args=[*tls, tls_ports[1], "--cluster-announce-hostname", "localhost"])
        other.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        cluster.wait_ok()
        assert "need certificates" in refusal(asked, cluster.start_node())
        assert asked.error("GET", FIRST) == f"MOVED 3300 {at(other)}"
        with Client(tls_ports[0], tls=certs.context(pair)) as client:
            assert client.call_raw("GET", FIRST) == b"-MOVED 3300 127.0.0.1:%d\r\n" % tls_ports[1]
            assert client.call("CLUSTER", "SLOTS")[0][2] == [b"127.0.0.1", tls_ports[1], other.id.encode(), [b"hostname", b"localhost"]]
        for kind, host in (("hostname", "localhost"), ("unknown-endpoint", ""), ("ip", "127.0.0.1")):
            asked.call("CONFIG", "SET", "cluster-preferred-endpoint-type", kind)
            assert asked.error("GET", FIRST) == f"MOVED 3300 {host}:{other.port}"
        other.call("CONFIG", "SET", "cluster-announce-ip", "::1", "cluster-announce-port", 7)
        soon(lambda: asked.error("GET", FIRST) == "MOVED 3300 ::1:7")


# ---- the long form

@pytest.mark.full
def test_no_change_waits_for_a_heartbeat():
    """The next Raft heartbeat is due 100 ms after an entry was sent, so a change that waited for it would take that long."""
    with Cluster() as cluster:
        for _ in range(4):
            cluster.add()
        cluster.settle()
        for first, role in enumerate(("leader", "follower", "observer")):
            node, took = cluster.with_role(role)[0], []
            for slot in range(first, 150, 3):
                began = time.monotonic()
                node.call("CLUSTER", "ADDSLOTS", slot)
                took.append(time.monotonic() - began)
            print(f"a change at the {role}: median {statistics.median(took) * 1000:.1f} ms")
            assert min(took[1:]) < 0.07


@pytest.mark.full
def test_without_a_majority_data_is_served_and_nothing_changes():
    with start_cluster(primaries=3) as cluster:
        node, *others = cluster.nodes
        for other in others:
            other.kill()
        assert node.error("CLUSTER", "DELSLOTS", 1).startswith("NOQUORUM")
        assert node.error("SET", FIRST, 1) == ""
        node.call("FLUSHALL")
        node.call("CLUSTER", "RESET")
        cluster.nodes = [other.start() for other in others]
        assert "from before its reset" in refusal(node, others[0])


@pytest.mark.full
def test_a_copied_disk_and_a_stranger_at_a_known_address_are_refused(tmp_path):
    with start_cluster(primaries=3, args=IMPATIENT) as cluster:
        witness, _, node = cluster.nodes
        node.stop()
        shutil.copytree(node.folder, tmp_path / "copy")
        node.start()
        cluster.settle()
        copy = Node(str(tmp_path / "copy")).start()
        cluster.started.append(copy)
        soon(lambda: "same node id" in copy.log())
        assert copy.error("GET", LAST).startswith("CLUSTERDOWN")
        copy.kill()
        node.kill()
        stranger = cluster.start_node(port=node.port)
        soon(lambda: "refused (wrong-cluster)" in stranger.log() and "fail" in witness.view()[node.id].flags)
        assert len(stranger.view()) == 1
        stranger.kill()
        witness.call("CLUSTER", "FORGET", node.id)
        cluster.nodes.remove(node)
        cluster.settle()
        node.start()
        soon(lambda: "not known here" in node.log())
        assert node.id not in witness.view() and node.error("GET", LAST).startswith("CLUSTERDOWN")


@pytest.mark.full
def test_nodes_that_announce_names_find_each_other_again():
    with start_cluster(primaries=2, args=["--cluster-announce-ip", "localhost"]) as cluster:
        for node in cluster.nodes:
            node.stop()
        for node in cluster.nodes:
            node.start()
        cluster.wait_ok()
        assert cluster.nodes[0].error("GET", LAST) == f"MOVED 15495 localhost:{cluster.nodes[1].port}"


@pytest.mark.full
def test_pods_behind_one_name_all_get_new_addresses(tmp_path, monkeypatch):
    """Each node has a mount namespace with our own /etc/hosts, and its bus on a loopback address of its own."""
    hosts, program, bus_port = tmp_path / "hosts", tmp_path / "moon", free_port()
    program.write_text(f"""#!/bin/sh\nexec unshare -rm sh -c 'mount --bind {hosts} /etc/hosts && exec "$@"' - {moon_binary()} "$@"\n""")
    program.chmod(0o755)
    monkeypatch.setenv("MOON_BIN", str(program))
    monkeypatch.setenv("RESOLV_MULTI", "on")

    def schedule(net, pod):
        hosts.write_text("".join(f"127.0.{net}.{n + 1} moon.test\n" for n in range(pod + 1)))
        return ["--cluster-bus-bind", f"127.0.{net}.{pod + 1}", "--cluster-port", bus_port, "--cluster-join", "moon.test",
                "--cluster-initial-nodes", 6, "--cluster-initial-replicas", 1]

    with Cluster() as cluster:
        cluster.nodes = [cluster.start_node(args=schedule(1, pod)) for pod in range(6)]
        cluster.wait_ok()
        cluster.settle()
        for node in cluster.nodes:
            node.kill()
        for pod, node in enumerate(cluster.nodes):
            node.start(args=schedule(2, pod))
        cluster.wait_ok()
        soon(lambda: all(line.address.startswith("127.0.2.") for line in cluster.nodes[0].view().values()))
        assert sum("slave" in line.flags for line in cluster.nodes[0].view().values()) == 3


@pytest.mark.full
def test_twelve_nodes_meet_at_once_and_two_voters_die():
    with Cluster(args=IMPATIENT) as cluster:
        first, *others = cluster.nodes = [cluster.start_node() for _ in range(12)]
        pairs = [(first, node) for node in others] + [(node, first) for node in others]
        together(*(lambda a=a, b=b: a.client().call("CLUSTER", "MEET", "127.0.0.1", b.port) for a, b in pairs))
        cluster.settle()
        paused = cluster.with_role("observer")[0]
        for node in (cluster.leader(), cluster.with_role("follower")[0]):
            node.kill()
        replace_dead_voters(cluster, 5)
        writer = next(node for node in cluster.with_role("observer") if node is not paused)
        paused.signal(signal.SIGSTOP)
        soon(lambda: not writer.view()[paused.id].connected)
        writer.call("CLUSTER", "ADDSLOTS", 5)
        paused.signal(signal.SIGCONT)
        soon(lambda: paused.view()[writer.id].slots == ["5"])


@pytest.mark.full
def test_a_kill_at_any_moment_of_joining_or_leaving():
    rng = random.Random(17)

    def interrupt(node, *words):
        node.connection.send(encode(("CLUSTER", *words)))
        let_pass(rng.random() * 0.25, "the kill comes at a random moment")
        node.kill()
        node.start()

    with start_cluster(primaries=3) as cluster:
        host, node = cluster.nodes[0], cluster.start_node()
        for _ in range(15):
            interrupt(node, "MEET", "127.0.0.1", host.port)
            node.meet(host)
            interrupt(node, "RESET")
            node.call("CLUSTER", "RESET")
            cluster.settle()
            assert list(node.view()) == [node.id]


def test_a_member_restarts_with_its_clock_set_back(tmp_path):
    clock = tmp_path / "clock"
    clock.write_bytes((-3600).to_bytes(8, "little", signed=True))
    an_hour_ago = ["env", f"LD_PRELOAD={build_library('faulty_clock', tmp_path)}", f"MOON_CLOCK={clock}",
                   "ASAN_OPTIONS=detect_leaks=0:verify_asan_link_order=0"]
    with start_cluster(primaries=2, shards=1) as cluster:
        for node in reversed(cluster.nodes * 2):
            node.kill()
            node.start(prefix=an_hour_ago)
            cluster.settle()
            cluster.wait_ok()
