"""Tests the change stream of a whole cluster. A consumer's copy must stay equal whatever happens to the groups."""
import collections
import concurrent.futures
import contextlib
import json
import random
import resource
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from moonlib import simulator
from moonlib.apart import apart_cluster
from moonlib.cluster import Cluster, Node, soon, start_cluster
from moonlib.copies import LIBRARY, OPTIONS, Anywhere, Running, Writer, ctl, done, everything, make_engines, move_slots
from moonlib.group_replication import BusProxy, add_proxied_primary, add_replica, caught_up
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.psync import info
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import ROOT, start_moon
from moonlib.slots import crc16
from moonlib.together import let_pass, together


class Consumer(threading.Thread):
    """Applies the change stream to its own node, reading from any member. It does not filter duplicates, because no change may be repeated
    after a cursor."""

    def __init__(self, servers, slot="copy", limit=2000):
        super().__init__(daemon=True)
        self.limit = limit
        self.source, self.slot, self.cursor, self.error, self.ends, self.events = Anywhere(servers), slot, f"@{slot}", None, False, 0
        self.copy = start_moon(args=["--enable-debug-command", "yes"])
        self.client, self.ticks, self.seen = self.copy.client(), {}, collections.deque(maxlen=20000)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.ends = True
        if self.is_alive():
            self.join(70)
        self.source.__exit__()
        self.copy.stop()

    def apply(self, op, _time, _before, words, source, slots=None):
        group, tick = source[8:10]
        assert tick >= self.ticks.get(group, 0) and (tick == 0 or op != b"r")
        self.ticks[group] = tick
        if slots is None:
            self.client.call(*words)
            return
        assert words[0].startswith(b"FLUSH")
        for key in self.client.call("KEYS", "*"):
            if any(first <= crc16(key.partition(b"{")[2].partition(b"}")[0] or key) % 16384 <= last for first, last in slots):
                self.client.call("DEL", key)

    def step(self):
        self.source.routes.clear()
        self.cursor, *events = self.source.call("CDC.READ", "*", self.cursor, "LIMIT", self.limit, "FORMAT", "RESP")
        for event in events:
            self.seen.append(event)
            try:
                self.apply(*event)
            except ReplyError as error:
                related = [f"{one!r:.300}" for one in self.seen if one[3][1:2] == event[3][1:2] or one[3][0].startswith(b"FLUSH")]
                raise AssertionError("\n".join([str(error), *related[-12:]])) from error
        self.events += len(events)
        self.source.call("CDC.SLOT", "ADVANCE", self.slot, self.cursor)
        return events

    def run(self):
        try:
            while not self.ends:
                self.step()
                let_pass(0.02, "paces the load")
        except (ReplyError, AssertionError) as error:
            self.error = error

    def is_equal_to(self, cluster):
        self.ends = True
        if self.is_alive():
            self.join(70)
        assert self.error is None, self.error
        while self.step():
            pass
        assert everything([self.copy]) == everything(cluster.nodes)


def checkpoint(node):
    with node.client() as client:
        done = info(client, "persistence")["aof_rewrites"]
        soon(lambda: not node.error("BGREWRITEAOF"))
        soon(lambda: (now := info(client, "persistence"))["aof_rewrites"] != done and now["aof_rewrite_in_progress"] == "0")


def fail_over(members):
    hand_over(in_sync(members)[1])
    in_sync(members)


def kill_primary(members):
    old = in_sync(members)[0]
    old.kill()
    serving(members)
    old.start()
    in_sync(members)


def move_some(groups, rng):
    source, target = (serving(group) for group in rng.sample(groups, 2))
    ranges = [(a, b) for a, b, owner, *_ in source.call("CLUSTER", "SLOTS") if owner[2].decode() == source.id and b - a > 50]
    if ranges:
        first, last = rng.choice(ranges)
        move_slots(source, target, first, (first + last) // 2)


def begin(cluster):
    groups = [in_sync(group) for group in groups_of(cluster)]
    cluster.wait_ok()
    with Anywhere(cluster.nodes) as client:
        make_engines(client)
        client.call("FUNCTION", "LOAD", LIBRARY)
    return groups


def test_a_new_group_waits_for_the_earlier_changes_of_its_slots():
    """When the new group has its first changes, the consumer is still far behind in the source group's stream."""
    with start_cluster(1, 0, shards=1, **OPTIONS) as cluster, Consumer(cluster.nodes, limit=1) as consumer:
        source = cluster.nodes[0]
        source.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)
        for i in range(8):
            source.call("RPUSH", "list", i)
            source.call("CDC.READ", "*", "@copy")  # This ends the interval, and acknowledges nothing.
        target = cluster.add()
        move_slots(source, target, *[crc16(b"list") % 16384] * 2)
        soon(lambda: not target.error("RPUSH", "list", "last"))
        consumer.is_equal_to(cluster)


def test_a_member_that_once_refused_a_request_is_asked_again():
    """After LOADING, a member refuses everything else on that connection. The long list makes its start take a while."""
    with start_cluster(2, 0, shards=1, **OPTIONS) as cluster, Anywhere(cluster.nodes) as client:
        asked, restarted = cluster.nodes
        key = next(key for key in "abcdef" if not restarted.error("EXISTS", key))
        client.call("EVAL", "for i = 1, 500000 do redis.call('RPUSH', KEYS[1], i) end", 1, key)
        asked.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        restarted.kill()
        with asked.client() as reader:
            reader.send(encode(["CDC.READ", "*", "@copy", "BLOCK", 60000, "FORMAT", "RESP"]))
            restarted.start()
            client.call("DEL", key)
            assert b"DEL" in reader.read_raw()


def test_a_copy_stays_equal_through_failovers_moves_restarts_and_a_new_group(tmp_path):
    with start_cluster(2, 1, shards=2, **OPTIONS) as cluster:
        groups = begin(cluster)
        with Writer(cluster.nodes) as writer, Consumer(cluster.nodes) as consumer:
            checkpoint(groups[0][0])
            groups[1][1].call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
            consumer.start()
            for happens in (lambda: fail_over(groups[0]), lambda: move_slots(serving(groups[0]), serving(groups[1]), 0, 4000),
                            lambda: kill_primary(groups[1]), lambda: move_slots(serving(groups[1]), cluster.add(), 2000, 4000),
                            lambda: [checkpoint(node) for node in cluster.nodes]):
                happens()
                writer.go_on(5)
            with writer.at_rest(), start_moon(**OPTIONS) as restored:
                consumer.is_equal_to(cluster)
                done("backup", "create", tmp_path, "-p", cluster.nodes[0].port)
                done("restore", tmp_path, "-p", restored.port)
                assert everything([restored]) == everything(cluster.nodes)


def test_a_promoted_replica_of_one_shard_has_the_changes_that_it_applied_together_with_a_tick():
    with start_cluster(1, 1, shards=1, **OPTIONS) as cluster, Consumer(cluster.nodes) as consumer:
        primary, replica = members = in_sync(groups_of(cluster)[0])
        primary.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)
        primary.call("CONFIG", "SET", "appendfsync", "always")  # Writes and ticks then wait for the disk, and are sent together.
        with primary.client() as client:
            for i in range(3000):
                client.send(encode(["RPUSH", "list", i]))
                let_pass(0.0003, "paces the load")
            for _ in range(3000):
                client.read_raw()
        in_sync(members)
        hand_over(replica)
        in_sync(members)
        consumer.is_equal_to(cluster)


def test_a_consumer_that_was_away_misses_nothing():
    with start_cluster(2, 1, shards=2, **OPTIONS) as cluster:
        groups = begin(cluster)
        with Consumer(cluster.nodes) as consumer:
            with Writer(cluster.nodes) as writer:
                groups[0][0].call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
                for happens in (lambda: move_slots(groups[0][0], groups[1][0], 0, 5000), lambda: fail_over(groups[1]),
                                lambda: move_slots(serving(groups[1]), groups[0][0], 1000, 5000), lambda: kill_primary(groups[0]),
                                lambda: [checkpoint(node) for node in cluster.nodes]):
                    happens()
                    writer.go_on(5)
            for node in cluster.nodes:
                node.stop()
            for node in cluster.nodes:
                node.start(shards=3)
            cluster.wait_ok()
            consumer.is_equal_to(cluster)
            serving(groups[0]).call("FLUSHALL")
            consumer.is_equal_to(cluster)


def list_slots_until_synced(node):
    with node.client() as client:
        soon(lambda: client.pipeline([("CDC.SLOT", "LIST")] * 200) and info(client, "replication").get("master_link_status") == "up")


def test_a_full_sync_keeps_the_snapshot_that_a_member_holds():
    """A full sync drops the group's CDC slots and restores them after the libraries, one of which is slow to load. Meanwhile CDC.SLOT LIST
    makes the member look for WAL holds that no CDC slot needs."""
    with start_cluster(1, 1, shards=2, **OPTIONS) as cluster, Consumer(cluster.nodes) as consumer:
        holder, other = begin(cluster)[0]
        holder.call("FUNCTION", "LOAD", "#!lua name=slow\nfor i = 1, 2e6 do end redis.register_function('slow', function() end)")
        holder.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        fail_over([holder, other])
        for shards in (3, 4):  # Another number of shards needs a full sync.
            holder.stop()
            holder.start(shards=shards)
            with concurrent.futures.ThreadPoolExecutor() as pool:
                list(pool.map(list_slots_until_synced, [holder] * shards))
            in_sync([holder, other])
        consumer.is_equal_to(cluster)


def test_a_primary_that_joins_another_group_does_not_answer_for_it():
    """Its slot map names the new group a moment before it gives up the old one, and other nodes still ask it about the old one."""
    with start_cluster(3, 0, shards=2, **OPTIONS) as cluster, Consumer(cluster.nodes) as consumer:
        first, is_over = cluster.nodes[0], threading.Event()
        first.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)

        def consume():
            with Anywhere(cluster.nodes) as client:
                while not is_over.is_set():
                    client.call("INCR", random.randrange(20))
                    consumer.step()

        def reshape():
            try:
                for primaries, replicas in [(1, 2), (3, 0)] * 2:
                    done("cluster", "set", "--primaries", primaries, "--replicas", replicas, "--yes", "--wait", "100s", "-p", first.port)
            finally:
                is_over.set()

        simulator.set_weather(stall_ppm=50_000, stall_us=50_000, delay_us=5000)
        together(consume, reshape)
        consumer.is_equal_to(cluster)


def test_a_member_that_cannot_open_files_keeps_its_hold():
    """An acknowledgement makes the member advance its hold on the WAL, for which it must open the next WAL file."""
    with start_cluster(1, 0, shards=1, **OPTIONS) as cluster, Consumer(cluster.nodes) as consumer, cluster.nodes[0].client() as c:
        node = cluster.nodes[0]
        c.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)
        checkpoint(node)
        c.call("RPUSH", "list", "read")
        consumer.cursor, event = c.call("CDC.READ", "*", consumer.cursor, "FORMAT", "RESP")
        consumer.apply(*event)
        c.call("RPUSH", "list", "unread")
        checkpoint(node)
        pid = int(info(c, "server")["process_id"])
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        c.call("CDC.SLOT", "ADVANCE", "copy", consumer.cursor)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (0, limits[1]))
        lag_ms = info(c, "persistence")["cdc_lag_ms"]
        soon(lambda: info(c, "persistence")["cdc_lag_ms"] != lag_ms)  # cdc_lag_ms is updated after each attempt to advance the hold.
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
        checkpoint(node)
        node.stop()  # Otherwise the last read still has its file open.
        node.start()
        cluster.wait_ok()
        consumer.is_equal_to(cluster)


def test_slots_of_a_cluster_are_listed_pushed_broken_and_dropped():
    with start_cluster(2, **OPTIONS) as cluster, Anywhere(cluster.nodes) as client:
        cluster.wait_ok()
        a, b = cluster.nodes
        a.call("CDC.SLOT", "CREATE", "audit", "$", "CLUSTER")
        assert b.error("CDC.SLOT", "CREATE", "audit", "$", "CLUSTER") and b.error("CDC.READ", "*", "@other") and b.error("CDC.PART", "FIND", "x", 0)
        for key in "ab":
            client.call("SET", key, 1)
        cursor, *events = b.call("CDC.READ", "*", "@audit")
        events = [json.loads(event) for event in events]
        assert sorted(event["after"]["key"] for event in events) == ["a", "b"] and len({event["source"]["group"] for event in events}) == 2
        assert sorted(a.call("CDC.READ", "*", "@audit")[1:]) == sorted(b.call("CDC.READ", "*", "@audit")[1:])
        assert len(a.call("CDC.READ", "*", "@audit", "MATCH", "b")) == 2 and "invalid cursor" in a.error("CDC.READ", "*", cursor[:-1])
        soon(lambda: int(info(a.connection, "persistence")["cdc_lag_bytes"]) > 0)
        assert a.error("CLUSTER", "SETSLOT", 0, "MIGRATING", b.id)
        with a.client(resp=3) as subscriber:
            subscriber.call("CDC.SUBSCRIBE", "*", cursor)
            client.call("SET", "a", 2)
            while len(push := to_python(parse(subscriber.read_raw()))) == 2:
                pass
            assert json.loads(push[2])["after"]["args"] == ["a", "2"]
        a.call("CDC.SLOT", "ADVANCE", "audit", push[1])
        assert b.call("CDC.READ", "*", "@audit")[1:] == []
        soon(lambda: int(info(b.connection, "persistence")["cdc_lag_bytes"]) == 0)

        b.call("CONFIG", "SET", "cdc-max-lag", 100000)
        soon(lambda: client.call("SET", "a", "x" * 50000) and b"broken" in b.call("CDC.SLOT", "LIST")[0])
        soon(lambda: "CURSORTOOOLD" in a.error("CDC.READ", "*", "@audit"))
        a.call("CDC.SLOT", "DROP", "audit")
        assert a.call("CDC.SLOT", "LIST") == b.call("CDC.SLOT", "LIST") == []


def test_a_dropped_slot_is_told_apart_from_one_that_a_group_never_got():
    """The cursor has no place in the second group. Each read begins at another group."""
    def errors():
        return {node.error("CDC.READ", "*", cursor)[:32] for node in cluster.nodes for _ in range(4)}

    with start_cluster(1, **OPTIONS) as cluster:
        first = cluster.nodes[0]
        first.call("CDC.SLOT", "CREATE", "audit", "$", "CLUSTER")
        cursor = first.call("CDC.READ", "*", "@audit")[0]
        second = cluster.add()
        first.call("CLUSTER", "DELSLOTS", 0)
        soon(lambda: not second.error("CLUSTER", "ADDSLOTS", 0))
        soon(lambda: errors() == {"CURSORTOOOLD a group received ha"})
        first.call("CDC.SLOT", "DROP", "audit")
        assert {error[:16] for error in errors()} == {"ERR no such slot"}


def test_the_sink_of_the_manual_follows_a_cluster():
    def sink():
        urls = [f"redis://127.0.0.1:{node.port}" for node in (cluster.nodes[1], copy)]
        subprocess.run([sys.executable, Path(ROOT, "cli/examples/cdc_sink.py"), *urls, "--once"], check=True, capture_output=True, timeout=60)
        return {key: value for key, value in everything([copy]).items() if key != "0/cdc-sink:cursor"}

    with start_cluster(2, **OPTIONS) as cluster, start_moon(**OPTIONS) as copy:
        begin(cluster)
        for _ in range(2):
            with Writer(cluster.nodes):
                pass
            assert sink() == everything(cluster.nodes)
        with Writer(cluster.nodes):
            pass
        cluster.nodes[0].call("FLUSHALL")
        assert sink() == everything(cluster.nodes)


def test_the_second_format_is_read(tmp_path):
    shutil.copytree(Path(ROOT, "tests/fixtures/cdc-v2"), tmp_path / "node")
    node = Node(str(tmp_path / "node"), appendonly="yes").start()
    with node.server, Anywhere([node]) as client:
        for cursor, wanted in (("@s", [["k", "1"], ["k", "2"]]), ((tmp_path / "node/cursor").read_text(), [["k", "2"]])):
            assert [json.loads(event)["after"]["args"] for event in client.call("CDC.READ", "*", cursor, "BLOCK", 0)[1:]] == wanted


@pytest.mark.full
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", [1, 2])
def test_a_copy_is_equal_after_fifty_failovers_and_moves(seed):
    rng = random.Random(seed)
    with start_cluster(3, 1, shards=2, **OPTIONS) as cluster:
        groups = begin(cluster)
        with Writer(cluster.nodes) as writer, Consumer(cluster.nodes) as consumer:
            groups[0][0].call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
            consumer.start()
            for turn in range(50):
                if turn % 2 == 0:
                    move_some(groups, rng)
                else:
                    rng.choice([fail_over, kill_primary])(rng.choice(groups))
                if turn % 5 == 0:
                    checkpoint(rng.choice(cluster.nodes))
                writer.go_on(2)
                assert consumer.error is None, (turn, consumer.error)
            with writer.at_rest():
                consumer.is_equal_to(cluster)


def test_the_agent_keeps_a_drained_node_until_its_changes_are_read():
    with start_cluster(2, 0, **OPTIONS) as cluster, Anywhere(cluster.nodes) as client, Consumer(cluster.nodes) as consumer:
        first = cluster.nodes[0]
        first.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)
        for key in "abcdef":
            client.call("RPUSH", key, 1)
        done("cluster", "set", "--primaries", 1, "--replicas", 1, "--yes", "-p", first.port)
        soon(lambda: "until the changes in its WAL are read" in str(first.call("CLUSTER", "AGENT", "PROBLEMS")))
        consumer.is_equal_to(cluster)
        soon(lambda: any("slave" in line.flags for line in first.view().values()))
        client.call("RPUSH", "a", 2)
        consumer.cursor = "@copy"
        consumer.is_equal_to(cluster)


@pytest.mark.parametrize("keys", ["abcdef", pytest.param("", marks=pytest.mark.full)], ids=["changes", "only the move"])
def test_a_primary_is_removed_only_when_its_changes_are_read(keys):
    with start_cluster(2, 0, **OPTIONS) as cluster, Anywhere(cluster.nodes) as client, Consumer(cluster.nodes[:1]) as consumer:
        first, leaving = cluster.nodes
        remove = ("node", "remove", leaving.id, "--yes", "-p", first.port)
        first.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.is_equal_to(cluster)
        for key in keys:
            client.call("RPUSH", key, 1)
        code, _, err = ctl(*remove, "--wait", "200ms")
        assert code == 6 and "the CDC slot copy has unconfirmed changes" in err, err
        consumer.ends = False
        consumer.start()
        done(*remove, "--wait", "60s")
        cluster.nodes.remove(leaving)
        leaving.kill()
        first.call("RPUSH", "a", 2)
        consumer.is_equal_to(cluster)


@pytest.mark.parametrize("from_replica", [False, True])
def test_a_stream_that_waits_for_a_removed_group_says_so(from_replica):
    with start_cluster(2, 0, **OPTIONS) as cluster:
        first, leaving = cluster.nodes
        first.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        leaving.call("RPUSH", "a", 1)
        move_slots(leaving, first, 8192, 16383)
        if from_replica:  # The new primary's WAL begins after the move.
            fail_over([first, cluster.add(first)])
        soon(lambda: not first.error("CLUSTER", "FORGET", leaving.id))
        leaving.kill()
        cursor = "@copy"
        with pytest.raises(ReplyError, match="^CURSORTOOOLD a group was removed"):
            for _ in range(10):
                cursor = first.call("CDC.READ", "*", cursor)[0]


def test_a_consumer_that_has_read_everything_outlasts_all_members():
    with start_cluster(1, 0, shards=2, **OPTIONS) as cluster, Consumer(cluster.nodes) as consumer:
        old = cluster.nodes[0]
        old.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        old.call("RPUSH", "list", 1)
        consumer.is_equal_to(cluster)
        cluster.add()  # This extra node stays a voter throughout the failovers.
        for _ in range(2):
            new = cluster.add(old)
            fail_over([old, new])
            soon(lambda old=old: not old.error("CLUSTER", "REPLICATE", cluster.nodes[1].id))
            old = serving([new])
        old.call("RPUSH", "list", 2)
        for name in ("one", "another"):  # The second CDC slot causes a tick that has no writes.
            old.call("CDC.SLOT", "CREATE", name, "$")
        consumer.is_equal_to(cluster)


def test_a_node_that_has_yet_to_join_refuses_the_stream_of_the_cluster():
    with start_cluster(1, 0, **OPTIONS) as cluster, start_moon(args=["--cluster-enabled", "yes", "--appendonly", "yes"]) as newcomer:
        member, c = cluster.nodes[0].client(), newcomer.client()
        member.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        cursor = member.call("CDC.READ", "*", "@copy")[0]
        for words in ("CDC.SLOT", "CREATE", "other", 0, "CLUSTER"), ("CDC.SLOT", "ADVANCE", "copy", cursor), ("CDC.READ", "*", cursor):
            with pytest.raises(ReplyError, match="^CLUSTERDOWN"):
                c.call(*words)


def test_databases_are_carried_by_the_stream_and_the_archive(tmp_path):
    with start_cluster(2, 0, **OPTIONS) as cluster, start_moon() as target, target.client() as there:
        source, other = cluster.nodes
        source.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        with Running(tmp_path / "log", "backup", "run", tmp_path / "b", "--interval", "50ms", "-p", source.port) as run, source.client() as c:
            soon(lambda: "copied" in run.said())
            c.pipeline([("SELECT", 3), ("SET", "b", "three")])
            move_slots(source, other, 3300, 3300)
            assert run.stop() == 0
        (event,) = source.call("CDC.READ", "*", "@copy", "FORMAT", "RESP")[1:]
        assert event[3] == [b"SET", b"b", b"three"] and event[4][4] == 3
        done("restore", tmp_path / "b", "-p", target.port)
        assert there.pipeline([("DBSIZE",), ("SELECT", 3), ("GET", "b")]) == [0, b"OK", b"three"]


@pytest.mark.full
def test_a_cursor_into_writes_that_a_takeover_has_lost_is_refused():
    """The promoted replica has seen no write since its last tick, so nothing seems to have changed."""
    with contextlib.closing(BusProxy()) as proxy, Cluster(**OPTIONS) as cluster:
        primary = add_proxied_primary(cluster, proxy)
        replica = add_replica(cluster, primary, proxy)
        cluster.nodes.append(cluster.start_node())
        cluster.nodes[-1].meet(replica)
        soon(lambda: len(cluster.with_role("leader", "follower")) == 3)
        in_sync([primary, replica])
        primary.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        kept = "@copy"
        for value in range(3):
            primary.call("SET", "k", value)
            kept = primary.call("CDC.READ", "*", kept, "BLOCK", 0)[0]
            caught_up(primary, replica)
        with proxy.cut():
            soon(lambda: not primary.error("SET", "k", "lost"))
            lost = soon(lambda: (reply := primary.call("CDC.READ", "*", kept, "BLOCK", 1000))[1:] and reply[0])
            primary.kill()
        soon(lambda: not replica.error("CLUSTER", "FAILOVER", "TAKEOVER") or not replica.error("GET", "k"))
        soon(lambda: not replica.error("CDC.READ", "*", kept))
        assert replica.call("GET", "k") == b"2"
        primary.start()  # The stream would wait for it, because it might have the changes after that cursor.
        in_sync([primary, replica])
        assert replica.error("CDC.READ", "*", lost).startswith("CURSORTOOOLD")


def read_after_a_write(primary):
    """Returns a cursor that names a tick of this primary."""
    soon(lambda: not primary.error("SET", "k", 1))
    return primary.call("CDC.READ", "*", "@copy", "BLOCK", 0)[0]


@pytest.mark.full
@pytest.mark.parametrize("lease", ["yes", "no"])
def test_a_deposed_primary_does_not_refuse_the_cursor_of_its_successor(lease):
    """The former primary is cut off from its replica and from the leader, so it does not know. With `no` it even goes on serving."""
    with apart_cluster(1, 1, spares=1, args=["--appendonly", "yes", "--cluster-async-lease", lease]) as cluster:
        set_mode(cluster.groups[0], "async")
        old, new = in_sync(cluster.groups[0])
        old.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        cluster.cut(old, new, *cluster.spares)
        cursor = read_after_a_write(serving([new]))
        with old.client() as advancing, old.client() as reading:
            advancing.send(encode(["CDC.SLOT", "ADVANCE", "copy", cursor]))
            reading.send(encode(["CDC.READ", "*", cursor]))
            for _ in range(10):  # These take turns with the two requests on the reader thread.
                old.call("CDC.SLOT", "LIST")
            cluster.net.heal()
            for client, wanted in (advancing, b"+OK"), (reading, b"*1"):
                assert client.read_raw().startswith((wanted, b"-TRYAGAIN"))
        in_sync([old, new])
        assert old.call("CDC.READ", "*", cursor)[1:] == [] and old.call("CDC.SLOT", "ADVANCE", "copy", cursor) == b"OK"


@pytest.mark.full
@pytest.mark.parametrize("words", [("CDC.READ", "*"), ("CDC.SLOT", "ADVANCE", "copy")], ids=["read", "advance"])
def test_a_primary_that_was_frozen_goes_on_from_the_cursor_of_its_successor(words):
    """The requests wait in its sockets, and race with the news of the failover."""
    with start_cluster(1, 1, **OPTIONS) as cluster, contextlib.ExitStack() as stack:
        members = in_sync(groups_of(cluster)[0])
        cluster.add()  # A failover needs a third voter.
        cluster.settle()
        members[0].call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        old, new = in_sync(members)
        client = stack.enter_context(old.client())
        client.call("CDC.READ", "*", "@copy")
        old.signal(signal.SIGSTOP)
        client.send(encode([*words, read_after_a_write(serving([new]))]))
        old.signal(signal.SIGCONT)
        assert client.read_raw().startswith((b"*1", b"+OK", b"-TRYAGAIN"))


def test_a_member_that_cannot_open_its_wal_is_not_taken_to_lack_the_changes():
    """Only the former primary has the change, because the new one joined after it."""
    with start_cluster(1, 0, shards=1, **OPTIONS) as cluster:
        old = cluster.nodes[0]
        old.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        old.call("SET", "k", 1)
        new = cluster.add(old)
        fail_over([old, new])
        new.call("CDC.READ", "*", "@copy")
        pid = int(info(old.connection, "server")["process_id"])
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (0, limits[1]))
        with new.client() as client:
            client.send(encode(["CDC.READ", "*", "@copy"]))
            soon(lambda: "the WAL cannot be read" in old.log())
            resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
            assert b"SET" in client.read_raw()


@pytest.mark.full
def test_a_former_primary_that_sets_its_files_aside_still_has_the_unread_changes():
    """Its successor joined after the first change, and never gets the second."""
    with contextlib.closing(BusProxy(spares_requests=True)) as proxy, Cluster(**OPTIONS) as cluster:
        old = add_proxied_primary(cluster, proxy)
        old.call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        old.call("SET", "unread", 1)
        new = add_replica(cluster, old, proxy)
        cluster.nodes.append(cluster.start_node())
        cluster.nodes[-1].meet(new)
        soon(lambda: len(cluster.with_role("leader", "follower")) == 3)
        in_sync([old, new])
        with proxy.cut():
            soon(lambda: not old.error("SET", "lost", 1))
            old.kill()
        soon(lambda: not new.error("CLUSTER", "FAILOVER", "TAKEOVER") or not new.error("GET", "unread"))
        old.start()
        in_sync([old, new])
        assert "SET ASIDE" in old.log()
        checkpoint(old)
        assert [event[3][1] for event in new.call("CDC.READ", "*", "@copy", "FORMAT", "RESP")[1:]] == [b"unread"]


@pytest.mark.parametrize("shards", [1, 2])
def test_a_repaired_member_is_not_taken_to_have_the_changes_of_the_slots_that_it_copied(shards):
    """The former primary has a write of the key that its successor lacks. So its WAL gets the successor's ticks, but not the writes between them."""
    with apart_cluster(1, 1, spares=1, args=["--appendonly", "yes", "--shards", str(shards)]) as cluster:
        set_mode(cluster.groups[0], "sync")
        old, new = in_sync(cluster.groups[0])
        cluster.cut(old, new, *cluster.spares)
        unanswered = old.client()
        unanswered.send(encode(["SET", "count", "lost"]))
        serving([new]).call("CDC.SLOT", "CREATE", "copy", "$", "CLUSTER")
        for count in range(10):
            new.call("SET", "count", count)
            let_pass(0.05, "a tick follows each write")
        cluster.net.heal()
        in_sync([old, new])
        assert ", 1 slots are copied" in new.log()
        fail_over([old, new])
        assert [int(event[3][2]) for event in old.call("CDC.READ", "*", "@copy", "FORMAT", "RESP")[1:]] == list(range(10))
