"""A replica compares its keys with its primary's, and copies the slots that differ (docs/operating/failover.md)."""
import contextlib
import glob
import itertools
import struct
from pathlib import Path

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.copies import done, large_changes, large_values, make_engines, moon_writes
from moonlib.crc import crc32c
from moonlib.group_replication import STEADY, BusProxy, add_proxied_primary, add_replica, assert_equal, caught_up, copies, replication, write
from moonlib.groups import in_sync
from moonlib.offload import ALL_COLD, ON, chill, count, number
from moonlib.together import until

RECORDS, COMPARE = 7, 14
FIXTURES = Path(__file__).parents[4] / "fixtures"
OTHER_ENCODINGS = ("hash-max-listpack-entries", "set-max-intset-entries", "set-max-listpack-entries", "zset-max-listpack-entries",
                   "list-max-listpack-size", "list-compress-depth", "stream-node-max-entries", "hll-sparse-max-bytes")
# In each of these commands, the replica gets "wrong" in place of "right".
PLANTED = [("SET", "string", "right"), ("RPUSH", "list", "a", "right"), ("SADD", "set", "right"), ("HSET", "hash", "f", "right"),
           ("ZADD", "zset", 1, "right"), ("XADD", "stream", "1-1", "f", "right"), ("JSON.SET", "json", "$", '"right"'),
           ("ARSET", "array", 5, "right"), ("VADD", "vectors", "VALUES", 2, 1, 1, "right"), ("MQ", "PUSH", "queue:0", "f", "right"),
           ("GRAPH.QUERY", "graph:0", "CREATE (:A {name: 'right'})"), ("PFADD", "hll", "right"), ("SET", "{renamed}right", 1), ("DEL", "{undeleted}right"),
           ("MQ", "PUSH", "queue:1", "f", "right"), *large_changes("right")]


def messages(data):
    """The tests' messages are small, so each chunk holds whole ones."""
    while data:
        kind, length = struct.unpack_from("<BxxxI", data)
        yield kind, data[:8], data[12:12 + length]
        data = data[12 + length:]


def falsify(data):
    out = b""
    for kind, head, body in messages(data):
        sent = body.replace(b"right", b"wrong") if kind == RECORDS else body
        out += head + struct.pack("<I", crc32c(head + sent)) + sent
    return out


@contextlib.contextmanager
def pair(shards, replica_shards, *args):
    with contextlib.closing(BusProxy()) as proxy, Cluster(appendonly="yes", args=[*STEADY, "--compare-interval", "0", *args]) as cluster:
        primary = add_proxied_primary(cluster, proxy, shards=shards)
        replica = add_replica(cluster, primary, proxy, shards=replica_shards)
        in_sync(cluster.nodes)
        yield primary, replica, proxy


@pytest.mark.parametrize("shards, replica_shards", [(2, 3), pytest.param(3, 1, marks=pytest.mark.full)])
def test_differences_are_named_and_repaired(shards, replica_shards):
    with pair(shards, replica_shards, "--enable-debug-command", "yes") as (primary, replica, proxy):
        make_engines(primary)
        write(primary, [("SET", "{undeleted}right", 1), *(("SET", f"same{i}", i) for i in range(100)), *large_values(),
                        *[("MQ", "PUSH", "queue:1", "f", "x" * 400)] * 300])
        caught_up(primary, replica)
        proxy.to_replica = falsify
        for command in PLANTED:
            primary.call(*command)
            caught_up(primary, replica)
        proxy.to_replica = None
        full_syncs = copies(replica)[0]
        assert (replication(replica)["compare_slots_found"], replication(replica)["compare_age_seconds"]) == (0, "-1")
        primary.call("CONFIG", "SET", "compare-interval", 1)
        soon(lambda: replication(replica)["compare_slots_found"] >= len(PLANTED) and replication(replica)["compare_slots_left"] == 0)
        assert_equal(primary, replica)
        lines = [line for line in replica.log().splitlines() if "differs from its primary" in line]
        named = {int(slot) for line in lines for slot in line.rsplit(": ", 1)[1].split()}
        assert named == {primary.call("CLUSTER", "KEYSLOT", words[2] if words[0] in ("MQ", "XGROUP") else words[1]) for words in PLANTED}
        assert copies(replica)[0] == full_syncs
        files = glob.glob(f"{replica.folder}/aside/*-differs/log/log-*")
        assert any(b"wrong" in Path(path).read_bytes() for path in files)
        soon(lambda: replication(replica)["compare_age_seconds"] != "-1")
        in_sync([primary, replica])
        said = done("health", "-p", primary.port, "--wait", "60s")
        assert "last compared" in said and f"differed from its primary in {len(PLANTED)} slots" in said


@pytest.mark.parametrize("cold, all_types", [("both", False), *(pytest.param(side, True, marks=pytest.mark.full) for side in ("both", "primary", "replica"))])
def test_wrong_values_are_found_on_disk(cold, all_types):
    """Neither side loads a value into its keyspace for that, or waits for its disk."""
    large = large_changes("right")
    planted = [*PLANTED[:7], PLANTED[11], *(large[:7] + large[-3:] if all_types else large[:1])]
    keys = [words[2] if words[0] == "XGROUP" else words[1] for words in planted]
    with pair(2, 3, *ON, "--disk-offload-min-value-size", "0") as (primary, replica, proxy):
        write(primary, [*large_values()[:None if all_types else 1], ("SET", "same", "x" * 200000), ("SET", "{string}same", "x")])
        caught_up(primary, replica)
        proxy.to_replica = falsify
        for command in planted:
            primary.call(*command)
            caught_up(primary, replica)
        proxy.to_replica = None
        for node in {"both": (primary, replica), "primary": (primary,), "replica": (replica,)}[cold]:
            with node.server.client() as client:
                client.call("READONLY")
                chill(client, *keys, "same")
        loads = count(primary, "loads")
        primary.call("CONFIG", "SET", "compare-interval", 1)
        soon(lambda: replication(replica)["compare_slots_found"] >= len(planted) and replication(replica)["compare_slots_left"] == 0)
        assert count(primary, "loads") == loads and count(primary, "blocking_loads") == count(replica, "blocking_loads") == 0
        lines = [line for line in replica.log().splitlines() if "differs from its primary" in line]
        assert {int(slot) for line in lines for slot in line.rsplit(": ", 1)[1].split()} == {primary.call("CLUSTER", "KEYSLOT", key) for key in keys}
        assert_equal(primary, replica)


@pytest.mark.parametrize("args, step", [((), 1), (ALL_COLD, 25), pytest.param(ALL_COLD, 1, marks=pytest.mark.full)], ids=["resident", "offloaded", "thrashing"])
def test_equal_copies_never_differ(args, step):
    """Comparisons run beside writes to every type, keys that expire, large values, other encodings and broken links. Each large value
    changes once in `step` rounds. If it is offloaded, both nodes must then read and write all of it."""
    with pair(2, 3, "--compare-nonstop", "yes", "--compare-interval", "1", *args) as (primary, replica, proxy):
        replica.call("CONFIG", "SET", *(word for name in OTHER_ENCODINGS for word in (name, 1)),
                     "bf-initial-size", 7, "cf-initial-size", 64, "ts-chunk-size-bytes", 48)
        make_engines(primary)
        write(primary, large_values())
        rounds = itertools.count()

        def write_round():
            i = next(rounds)
            write(primary, [*moon_writes(i), *large_changes(f"{i % 99999:05}")[i % step::step], ("SET", f"brief{i % 50}", i, "PX", 1 + i % 40),
                            ("HSETEX", "brief", "PX", 9, "FIELDS", 1, i, i)])
            return replication(replica)["compare_keys"]

        for index in range(100):  # These take as long as the machine needs.
            write_round()
            if index == 50:
                proxy.break_flows()
        until(lambda: write_round() >= 15000)
        assert replication(replica)["compare_slots_found"] == 0


@pytest.mark.parametrize("version, more", [(1, []), (2, large_values()), (3, [])], ids=["v1", "v2", "v3"])
def test_the_facts_of_each_format_hold(version, more):
    """Members of different releases check each other's digests, so these must never change."""
    facts = (FIXTURES / f"compare-v{version}/facts").read_bytes()
    head = struct.pack("<BxxxI", COMPARE, len(facts))
    with pair(1, 1) as (primary, replica, proxy):
        def check():
            """Slips the facts in behind a heartbeat, and waits until the replica has checked them."""
            caught_up(primary, replica)
            keys, once = replication(replica)["compare_keys"], [head + struct.pack("<I", crc32c(head + facts)) + facts]
            proxy.to_replica = lambda data: data + (once.pop() if once else b"")
            soon(lambda: replication(replica)["compare_keys"] > keys)
            return replication(replica)["compare_slots_found"]

        write(primary, [*PLANTED[:8], ("PEXPIREAT", "string", 4102444800000), *more[:-1]])
        assert check() == 0
        changes = [("RPUSH", "list", "more"), *(large_changes("wrong")[:-1] if more else ())]
        write(primary, changes)
        assert check() == len(changes)


@pytest.mark.full
def test_large_values_on_disk_are_read_a_few_at_a_time():
    """The comparison does not rest here. It would do so for 200 times as long as it works, on one shard after the other."""
    with start_cluster(1, 1, appendonly="yes", shards=2, args=[*STEADY, *ON, "--compare-interval", "0"]) as cluster:
        primary, replica = nodes = in_sync(cluster.nodes)
        keys = ["a", "b"]  # They are on different shards.
        for key in keys:
            primary.call("SETRANGE", key, 17 << 20, "x")
        caught_up(primary, replica)
        for node in nodes:
            with node.server.client() as client:
                client.call("READONLY")
                chill(client, *keys)
        before, peaks = [number(node, "used_memory") for node in nodes], ([], [])

        def has_compared():
            for node, used, seen in zip(nodes, before, peaks):
                if (more := number(node, "used_memory") - used) > 16 << 20:
                    seen.append(more)
            return min(map(len, peaks)) >= 30 and replication(replica)["compare_age_seconds"] != "-1"

        primary.call("CONFIG", "SET", "compare-nonstop", "yes", "compare-interval", 1)
        soon(has_compared)
        assert max(map(max, peaks)) < 32 << 20 and replication(replica)["compare_slots_found"] == 0
