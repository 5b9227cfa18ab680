"""No request at the one address waits long for a node that is gone or cut off (docs/operating/proxy.md)."""
import signal
import time

import pytest

from moonlib import simulator
from moonlib.across import PROXY, apart
from moonlib.apart import apart_cluster
from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.groups import group_info, groups_of, hand_over, in_sync
from moonlib.resp import encode
from moonlib.together import let_pass

# With this timeout no node is ever marked as failed, so a request that waited for the mark would hang.
PATIENT = [*PROXY, "--cluster-node-timeout", "600000"]
A, B, C = apart()


def field(node, section, name):
    return node.text("INFO", section).split(f"\n{name}:")[1].split()[0]


def link_state(node, other):
    return field(node, "links", f"link_to_{other.id}").split(",")[0].removeprefix("state=")


@pytest.mark.parametrize("bus", ["plain", pytest.param("tls", marks=pytest.mark.full)])
def test_a_cut_link_takes_a_detour_and_leaves_it_again(bus, tmp_path):
    certs = Certificates(tmp_path)
    tls = ["--tls-cluster-name", "node", *certs.args(certs.make("node", "DNS:node"))] if bus == "tls" else []
    with apart_cluster(3, args=[*PATIENT, *tls]) as cluster, cluster.nodes[0].client() as waiter:
        front, far, third = cluster.primaries
        large = b"x" * (5 << 20)
        front.call("SET", B, 1)
        cluster.cut(front, far)
        assert front.call("GET", B) == b"1"
        waiter.send(encode(["BLPOP", f"{{{B}}}list", 0]))
        soon(lambda: field(far, "clients", "blocked_clients") == "1")
        front.call("RPUSH", f"{{{B}}}list", large)
        assert waiter.read_raw() == encode([f"{{{B}}}list", large])
        front.call("MSET", A, 2, B, 2, C, 2)
        assert far.call("MGET", A, B, C) == [b"2"] * 3
        cluster.net.heal()
        soon(lambda: link_state(front, far) == link_state(far, front) == "good")
        let_pass(2.5, "idle channels leave the detour within two rounds of a cron")
        third.signal(signal.SIGSTOP)
        assert front.call("INCR", B) == 3  # On the detour, its outcome would be unknown.


def test_a_slow_link_takes_a_detour_and_a_stuck_connection_ends():
    with apart_cluster(3, args=PATIENT) as cluster:
        front, far, _ = cluster.primaries
        front.call("SET", f"{{{B}}}stuck", 1)
        far.call("SET", A, 2)
        with far.client() as waiter, cluster.net.slow(front.server.host, far.server.host, 0.15, loses=lambda packet: b"stuck" in packet):
            waiter.send(encode(["BLPOP", f"{{{A}}}list", 0]))
            assert front.call("GET", f"{{{B}}}stuck") == b"1"  # The statuses arrive, so the link is never cut.

            def is_quicker_than_the_link():
                began = time.monotonic()
                return far.call("GET", A) == b"2" and time.monotonic() - began < 0.3
            soon(is_quicker_than_the_link)
            let_pass(4, "a connection that did not answer would be ended by then")
            front.call("RPUSH", f"{{{A}}}list", "job")
            assert waiter.read_raw() == encode([f"{{{A}}}list", "job"])


def test_readonly_reads_leave_a_replica_that_is_behind():
    with apart_cluster(1, replicas=1, spares=1, args=PATIENT) as cluster:
        (primary, replica), (front,) = cluster.groups[0], cluster.spares
        replica.call("CONFIG", "SET", "cluster-replica-no-failover", "yes", "LOCAL")
        for node, zone in ((primary, "far"), (replica, "near"), (front, "near")):
            node.call("CONFIG", "SET", "availability-zone", zone, "LOCAL")
        front.call("SET", "key", "old")
        front.call("READONLY")
        soon(lambda: front.call("GET", "key") and field(replica, "stats", "keyspace_hits") != "0")
        cluster.cut(primary, replica)
        soon(lambda: front.error("SET", "key", "new") == "")
        soon(lambda: front.call("GET", "key") == b"new")


def test_a_request_that_is_stuck_on_a_slow_link_without_a_detour_ends():
    with apart_cluster(2, args=PATIENT) as cluster:
        front, far = cluster.primaries
        front.call("SET", C, 1)
        with cluster.net.slow(front.server.host, far.server.host, 0.15, loses=lambda packet: b"stuck" in packet), front.client() as c:
            soon(lambda: link_state(front, far) == "slow")
            assert c.call_raw("SET", C, "stuck").startswith(b"-IOERR")
        soon(lambda: front.error("GET", C) == "")  # The answer follows the stuck packet.
        assert far.call("GET", C) == b"1"


@pytest.mark.parametrize("place", ["socket", "connection"])
def test_a_write_that_was_reported_lost_does_not_run_when_its_node_goes_on(place):
    """The cut keeps the end of the link from the frozen node."""
    with apart_cluster(2, args=PATIENT) as cluster, cluster.nodes[0].client() as c:
        front, far = cluster.primaries
        c.call("SET", C, "before")
        if place == "connection":
            far.call("CLIENT", "PAUSE", 3000, "WRITE")
        else:
            far.signal(signal.SIGSTOP)
        c.send(encode(["SET", C, "lost"]))
        let_pass(0.2, "the write arrives")
        far.signal(signal.SIGSTOP)
        cluster.cut(front, far)
        assert c.read_raw().startswith(b"-IOERR")
        far.signal(signal.SIGCONT)
        let_pass(1, "the old link is read")
        cluster.net.heal()
        soon(lambda: far.error("GET", C) == "")
        assert far.call("GET", C) == b"before"


def test_a_write_outlasts_the_lease_of_its_link_on_a_busy_node():
    with start_cluster(3, shards=1, args=PATIENT) as cluster, cluster.nodes[0].client() as c, cluster.primaries[1].client() as sleeper:
        c.call("SET", B, 1)
        sleeper.send(encode(["DEBUG", "SLEEP", 3]))
        let_pass(0.2, "the sleep begins")
        assert c.call("INCR", B) == 2 and sleeper.read_raw() == b"+OK\r\n"


def test_a_read_across_nodes_may_take_longer_than_a_part_waits_for_its_coordinator():
    """A channel carries a megabyte in each round trip, so in the simulator the long value takes over six seconds."""
    with apart_cluster(3, args=PATIENT) as cluster:
        front, far, third = cluster.primaries
        value = b"x" * (60 << 20)
        far.call("SET", B, value)
        third.call("SET", C, "short")
        simulator.set_weather(delay_us=100_000)
        assert front.call("MGET", B, C) == [value, b"short"]


def test_scripts_without_keys_follow_a_handover():
    script = ("EVAL", "return redis.call('INCR', ARGV[1])", 0, A)
    with start_cluster(1, 2, args=PATIENT) as cluster:
        members = in_sync(cluster.nodes)
        primary, replica, front = members
        for count, request in enumerate([[script], [("MULTI",), script, ("EXEC",)]], 1):
            with front.client() as c:
                primary.call("CLIENT", "PAUSE", 600000, "WRITE")
                c.send(b"".join(map(encode, request)))
                soon(lambda primary=primary: field(primary, "clients", "blocked_clients") == "1")
                hand_over(replica)
                primary.call("CLIENT", "UNPAUSE")
                assert [c.read_raw() for _ in request][-1].endswith(b":%d\r\n" % count)
            primary, replica = replica, primary
            in_sync(members)


def test_requests_follow_the_failover_of_a_frozen_primary():
    with start_cluster(3, 1, args=PATIENT) as cluster:
        groups = [in_sync(group) for group in groups_of(cluster)]
        front, (primary, replica) = groups[0][0], groups[1]
        front.call("FT.CREATE", "notes", "SCHEMA", "text", "TEXT")
        front.call("SET", B, 1)
        soon(lambda: primary.call("WAIT", 1, 100) == 1 and replica.call("DEBUG", "DIGEST") == primary.call("DEBUG", "DIGEST"))
        requests = {("BLPOP", f"{{{B}}}list", 0): encode([f"{{{B}}}list", "job"]), ("INCR", B): b":2\r\n",
                    ("FT.SEARCH", "notes", "word"): b"*1\r\n:0\r\n",
                    ("SCRIPT", "LOAD", "return 1"): b"$40\r\ne0e1f9fabfc9d4800c877a703b823ac0578ff8db\r\n"}
        clients = [front.client() for _ in requests]
        primary.signal(signal.SIGSTOP)
        for client, request in zip(clients, requests):
            client.send(encode(request))
        soon(lambda: group_info(replica)["state"] == "serving")
        replica.call("RPUSH", f"{{{B}}}list", "job")
        assert [client.read_raw() for client in clients] == list(requests.values())


def test_a_frozen_primary_without_a_successor_fails_only_its_own_requests():
    with start_cluster(3, args=PATIENT) as cluster, cluster.nodes[0].client() as writer, cluster.nodes[0].client() as searcher:
        front, far, _ = cluster.primaries
        front.call("FT.CREATE", "notes", "SCHEMA", "text", "TEXT")
        front.call("SET", B, 1)
        far.signal(signal.SIGSTOP)
        writer.send(encode(["INCR", B]))
        searcher.send(encode(["FT.SEARCH", "notes", "word", "TIMEOUT", 100]))
        assert front.error("GET", B).startswith("CLUSTERDOWN")
        assert writer.read_raw().startswith(b"-IOERR") and searcher.read_raw().startswith(b"-Timeout limit was reached")
        began = time.monotonic()
        for _ in range(20):
            assert front.call("PUBLISH", "news", 1) == 0 and "primaries_not_counted:1" in front.text("INFO", "keyspace")
        assert time.monotonic() - began < 20  # Each would wait for two seconds.
        far.signal(signal.SIGCONT)
        soon(lambda: front.error("GET", B) == "")


def test_after_readonly_reads_go_to_the_replica_of_the_zone():
    with start_cluster(1, 1, args=PROXY) as cluster:
        primary, replica = in_sync(cluster.nodes[:2])
        front = cluster.add()
        cluster.settle()
        for node, zone in ((primary, "far"), (replica, "near"), (front, "near")):
            node.call("CONFIG", "SET", "availability-zone", zone, "LOCAL")
        soon(lambda: str(front.call("CLUSTER", "VITALS")).count("b'near'") == 2 and front.error("SET", "key", 1) == "")

        def reads_on_replica(*words):
            before = int(field(replica, "stats", "keyspace_hits"))
            assert front.call(*words) and front.call("GET", "key") in (b"1", None)
            return int(field(replica, "stats", "keyspace_hits")) - before
        soon(lambda: reads_on_replica("READONLY") == 1)
        assert reads_on_replica("SET", "key", 1) == 1
        assert reads_on_replica("READONLY", "MAXLAG", 500) == reads_on_replica("READWRITE") == 0
        front.call("READONLY")
        replica.kill()
        assert front.call("GET", "key") == b"1"
