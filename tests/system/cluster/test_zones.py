"""Tests how zones are reported, and how primaries are spread over them (docs/operating/cluster.md)."""
import contextlib

from moonlib.apart import moonctl
from moonlib.cluster import Cluster, soon
from moonlib.groups import group_info, hand_over, in_sync, set_mode
from moonlib.server import start_moon


@contextlib.contextmanager
def formed(zones, *args):
    with Cluster() as cluster:
        layout = ["--cluster-initial-nodes", len(zones), "--cluster-initial-replicas", 1, *args]
        for zone in zones:
            cluster.add(args=["--availability-zone", zone, *layout]).zone = zone
        cluster.wait_ok()
        cluster.settle()
        yield cluster


def groups(cluster):
    ids = {node: node.text("CLUSTER", "MYSHARDID") for node in cluster.nodes}
    return [in_sync([node for node in ids if ids[node] == group]) for group in set(ids.values())]


def zones_of_primaries(cluster):
    return "".join(sorted(group[0].zone for group in groups(cluster)))


def doctor(node):
    return " ".join(moonctl(node, "doctor").stdout.split())


def test_the_zone_is_reported_where_valkey_reports_it():
    with Cluster() as cluster:
        node = cluster.add(args=["--availability-zone", "east-1a"])
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        assert node.call("CLUSTER", "SLOTS")[0][2][3] == [b"availability-zone", b"east-1a"]
        assert node.call("CLUSTER", "SHARDS")[0][3][0][-2:] == [b"availability-zone", b"east-1a"]
    with start_moon() as server, server.client() as client:
        assert b"availability_zone" not in client.call("HELLO") and b"\navailability_zone:\r\n" in client.call("INFO")
        client.call("CONFIG", "SET", "availability-zone", "west\r\nrole:forged")
        assert client.call("HELLO")[-2:] == [b"availability_zone", b"west\r\nrole:forged"]
        assert b"\navailability_zone:west\r\n" in client.call("INFO") and b"forged" not in client.call("INFO")


def test_primaries_are_spread_at_first_and_again_after_a_failover():
    with formed("aabbcc") as cluster:
        assert "would survive the loss of any one of its 3 zones" in doctor(cluster.nodes[0])
        first = groups(cluster)
        assert all(primary.zone != replica.zone for primary, replica in first)
        if all(group_info(primary)["promotions"] == "0" for primary, _ in first):
            assert zones_of_primaries(cluster) == "abc"
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-lease-time", 300)  # The agent waits for sixty leases.
        hand_over(first[0][1])
        assert moonctl(cluster.nodes[0], "cluster", "set", "--yes").returncode == 0
        soon(lambda: zones_of_primaries(cluster) == "abc")


def test_doctor_names_the_zone_that_the_cluster_needs():
    with formed("aaab") as cluster:
        groups(cluster)
        said = doctor(cluster.nodes[0])
        assert "loss of zone a: 1 of 3 Raft voters would be left" in said and "loss of zone a: 8192 slots have no copy" in said
        assert "loss of zone b" not in said


def test_doctor_counts_only_copies_that_could_take_writes():
    with formed("aabbcc") as cluster:
        first, second, _ = groups(cluster)
        set_mode(first, "SYNC", "MIN-IN-SYNC", 2)
        for node in second:
            node.call("CONFIG", "SET", "cluster-replica-no-failover", "yes", "LOCAL")
        soon(lambda: all("nofailover" in cluster.nodes[0].view()[node.id].flags for node in in_sync(second)[1:]))
        said = doctor(cluster.nodes[0])
        assert "would have too few copies to take writes" in said and "no copy elsewhere that may be promoted" in said
        assert "would survive" not in said
