"""The source of a migration, and a replica that copies a slot again, delete keys with long names within their memory limit."""
from contextlib import closing

import pytest

from moonlib.cluster import Cluster, start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.group_replication import STEADY, BusProxy, add_proxied_primary, add_replica, caught_up, copies, replication
from moonlib.together import until

LIMIT = 160 << 20


def store_long_names(c, count):
    for i in range(count):
        name = f"{{06S}}{i}" + "k" * 3_000_000  # The tag is that of slot 0.
        until(lambda name=name: c.call_raw("SET", name, 1) == b"+OK\r\n")
        assert c.call("WAIT", 1, 0) == 1


@pytest.mark.full
def test_the_purge_takes_long_names_in_small_slices():
    args = ["--maxmemory", "128mb", "--save", ""]
    with start_cluster(1, 1, shards=2, appendonly="yes", args=args, prefix=in_container(LIMIT)) as cluster:
        source, target = cluster.primaries[0], cluster.add(args=[], prefix=[])
        cluster.wait_ok()
        c = source.client()
        store_long_names(c, 33)
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
        until(lambda: int(c.call("INFO", "memory").split(b"used_memory_dataset:")[1].split()[0]) < 1 << 20, pause=0.05)
        assert target.call("CLUSTER", "COUNTKEYSINSLOT", 0) == 33
        assert peak_bytes(source.server) < LIMIT


@pytest.mark.full
def test_a_repair_drops_long_names_in_small_steps():
    with closing(BusProxy()) as proxy, Cluster(args=STEADY) as cluster:
        primary = add_proxied_primary(cluster, proxy)
        replica = add_replica(cluster, primary, proxy, appendonly="yes", args=[*STEADY, "--maxmemory", "128mb"], prefix=in_container(LIMIT))
        caught_up(primary, replica)
        store_long_names(primary.client(), 38)
        primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0")
        with proxy.cut():
            for i in range(60):
                primary.call("SET", "{06S}hot", str(i) * 50_000)
            until(lambda: replication(primary)["flow_backlog_bytes"] < 2 << 20)
        primary.call("CONFIG", "SET", "client-output-buffer-limit", "replica 256mb 0 0")
        caught_up(primary, replica)
        assert copies(replica)[1] > 0 and peak_bytes(replica.server) < LIMIT
