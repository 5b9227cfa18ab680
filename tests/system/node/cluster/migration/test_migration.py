"""Tests moving slots between live nodes, both key by key as redis-cli does it and atomically."""
import contextlib
import os
import random
import socket
import subprocess
import threading
import time

import pytest

from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.faulty import build_library
from moonlib.groups import in_sync, set_mode
from moonlib.resp import Client, encode
from moonlib.server import moonctl_binary, start_oracle
from moonlib.slots import crc16
from moonlib.together import let_pass, until

FULL = os.environ.get("MOON_TEST_FULL") == "1"
MOONCTL = moonctl_binary()
ARGS = ["--enable-debug-command", "yes", "--appendonly", "yes", "--cluster-lease-time", 10000]
TAGS = ["{06S}", "{Qi}", "{5L5}", "{4Iu}"]  # These tags hash to the slots 0 to 3.
STATES = [b"connecting", b"snapshotting", b"replicating", b"switching"]


def at(node):
    return f"127.0.0.1:{node.port}"


def run(*words):
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0 and "ERR" not in done.stdout, done.stdout + done.stderr


def sides(cluster, slot):
    """Returns the owner of the slot, and another primary."""
    cluster.settle()
    soon(lambda: all(node.info()["migrations_active"] == "0" for node in cluster.nodes))
    port = next(r[2][1] for r in cluster.nodes[0].call("CLUSTER", "SLOTS") if r[0] <= slot <= r[1])
    return sorted(cluster.primaries, key=lambda node: node.port != port)[:2]


def newest(node):
    fields = node.call("CLUSTER", "GETSLOTMIGRATIONS")[0]
    return dict(zip(fields[::2], fields[1::2], strict=True))


def begin(source, target, first, last):
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target.id)


def outcome(node):
    soon(lambda: newest(node)[b"state"] in (b"success", b"failed", b"cancelled"))
    return newest(node)[b"state"]


def count_in(node, slot):
    return node.call("CLUSTER", "COUNTKEYSINSLOT", slot)


class Counter(threading.Thread):
    """Increments old and new keys in several ways, and follows redirects. Each reply must be the next number."""

    def __init__(self, port, name, done):
        super().__init__(name=name)
        self.port, self.done, self.clients, self.counts, self.steps, self.error = port, done, {}, {}, 0, None

    def send(self, *commands):
        port, asking = self.port, []
        while True:
            if port not in self.clients:
                self.clients[port] = Client(port)
            replies = self.clients[port].pipeline_raw([*asking, *commands])
            error = next((reply for reply in replies if reply.startswith(b"-")), None)
            if error is None:
                return int(replies[-1].split(b":")[-1])
            assert error.startswith((b"-MOVED", b"-ASK")), error
            port, asking = int(error.split(b":")[-1]), [("ASKING",)] * error.startswith(b"-ASK")
            self.port = self.port if asking else port

    def count(self, key):
        ways = [[("INCR", key)], [("MULTI",), ("INCR", key), ("EXEC",)], [("EVAL", "return redis.call('incr', KEYS[1])", 1, key)]]
        self.counts[key] = self.counts.get(key, 0) + 1
        assert self.send(*ways[self.steps % 3]) == self.counts[key], key
        self.steps += 1

    def run(self):
        try:
            while not self.done.wait(0 if FULL else 0.01):
                self.count(f"{TAGS[self.steps % 4]}{self.name}:{self.steps % 5 or self.steps % 300}")
            for key in self.counts:
                self.count(key)
        except Exception as error:
            self.error = error
        for client in self.clients.values():
            client.close()


class Pipeliner(Counter):
    """Pipelines enough increments to keep the mailboxes full. Those that were not redirected must count up without a gap."""

    def count(self, key):
        super().count(key)
        for reply in self.clients[self.port].pipeline_raw([("INCR", key)] * (1 if self.done.is_set() else 100 if FULL else 10)):
            if not reply.startswith((b"-MOVED", b"-ASK")):
                self.counts[key] += 1
                assert reply == b":%d\r\n" % self.counts[key], key


@contextlib.contextmanager
def load(node, name):
    done = threading.Event()
    counters = [(Pipeliner if i % 2 else Counter)(node.port, f"{name}{i}", done) for i in range(6 if FULL else 3)]
    for counter in counters:
        counter.start()
    try:
        soon(lambda: all(c.steps > 20 or c.error for c in counters))
        yield
    finally:
        done.set()
        for counter in counters:
            counter.join()
    assert not [c.error for c in counters if c.error]
    print(f"{name}: {sum(sum(c.counts.values()) for c in counters)} writes checked")


@pytest.fixture(name="cluster", scope="module")
def fixture_cluster():
    assert [crc16(tag[1:-1].encode()) % SLOTS for tag in TAGS] == [0, 1, 2, 3]
    with start_cluster(primaries=2, shards=2, args=ARGS) as cluster:
        # On that node, all requests between shards go by mailbox.
        cluster.primaries.insert(1, cluster.add(shards=3, args=[*ARGS, "--shard-lending", "no"]))
        yield cluster


@pytest.mark.parametrize("most_have_left", [True, False])
def test_redirections_of_a_marked_slot_and_fix(cluster, most_have_left):
    source, target = sides(cluster, 3300)
    ask, moved = f"ASK 3300 {at(target)}", f"MOVED 3300 {at(source)}"
    source.call("MSET", "{b}here", 1, "{b}gone", 2, "{b}third", 3)
    assert "another owner" in target.error("CLUSTER", "SETSLOT", 3300, "NODE", target.id)
    target.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", source.id)
    source.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", target.id)
    assert [source.call("MIGRATE", "127.0.0.1", target.port, "{b}gone", 0, 60000) for _ in range(2)] == [b"OK", b"NOKEY"]
    assert source.call("GET", "{b}here") == b"1"
    assert source.error("SET", "{b}gone", 3) == source.error("MGET", "{b}gone", "{b}new") == ask
    assert source.error("MGET", "{b}here", "{b}gone").startswith("TRYAGAIN")
    assert "non local key" in source.error("EVAL", "redis.call('set', '{b}gone', 3)", 1, "{b}here")
    assert "still hold keys" in source.error("CLUSTER", "SETSLOT", 3300, "NODE", target.id)
    target.call("ASKING")
    assert target.call("GET", "{b}gone") == b"2" and target.error("GET", "{b}gone") == moved
    target.call("ASKING")
    assert target.error("MGET", "{b}here", "{b}gone").startswith("TRYAGAIN")
    if most_have_left:
        source.call("MIGRATE", "127.0.0.1", target.port, "{b}third", 0, 60000)
    run("redis-cli", "--cluster", "fix", at(source), "--cluster-yes")
    owner, other = (target, source) if most_have_left else (source, target)
    assert owner.call("MGET", "{b}here", "{b}gone", "{b}third") == [b"1", b"2", b"3"] and count_in(other, 3300) == 0


def test_redis_cli_reshards_under_load(cluster):
    with load(cluster.nodes[0], "reshard"):
        for _ in range(4 if FULL else 2):
            source, target = sides(cluster, 0)
            run("redis-cli", "--cluster", "reshard", at(source), "--cluster-from", source.id, "--cluster-to", target.id,
                "--cluster-slots", 4, "--cluster-yes")
            assert [count_in(source, slot) for slot in range(4)] == [0] * 4


def test_atomic_migration_under_load(cluster):
    with load(cluster.nodes[0], "atomic"):
        for _ in range(20 if FULL else 2):
            source, target = sides(cluster, 0)
            begin(source, target, 0, 3)
            assert outcome(source) == b"success", newest(source)


def test_all_types_move_and_waiters_are_told(cluster):
    source, target = sides(cluster, 3300)
    makes = [("SET", "x" * 700000, "EX", 9999), ("RPUSH", *range(3000)), ("HSETEX", "EX", 9999, "FIELDS", 1, "f", "v"), ("SADD", 1, "a"),
             ("ZADD", 1, "a"), ("XADD", "*", "f", "v"), ("PFADD", "a"), ("VADD", "VALUES", 2, 1, 2, "a"), ("GRAPH.QUERY", "CREATE (:A {n: 1})")]
    keys = ["{b}" + make[0] for make in makes]
    for key, (command, *rest) in zip(keys, makes, strict=True):
        source.call(command, key, *rest)
    source.call("XGROUP", "CREATE", "{b}XADD", "g", 0)
    keys += ["{b}MQ", "{b}MQ::mq:dlq"]
    for verb, *rest in ("CREATE", "MAXDELIVERY", 1), ("PUSH", "n", 1), ("PUSH", "n", 2), ("POP", "LEASE", 1), ("POP", "LEASE", 9999999):
        source.call("MQ", verb, "{b}MQ", *rest)
    assert source.call("XREAD", "BLOCK", 0, "STREAMS", "{b}MQ::mq:dlq", 0)
    before = source.call("DEBUG", "DIGEST-VALUE", *keys), source.call("PEXPIRETIME", "{b}SET")
    waiter, subscriber = source.client(), source.client()
    subscriber.call("SSUBSCRIBE", "b")
    waiter.send(encode(["BLPOP", "{b}empty", 0]))
    soon(lambda: "blocked_clients:1" in source.text("INFO", "clients"))
    name = target.call("CLUSTER", "MIGRATION", "IMPORT", 3300, 3300)
    assert outcome(target) == b"success" and b"completed" in target.call("CLUSTER", "MIGRATION", "STATUS", "ID", name)[0]
    assert (target.call("DEBUG", "DIGEST-VALUE", *keys), target.call("PEXPIRETIME", "{b}SET")) == before
    assert waiter.read_raw() == f"-MOVED 3300 {at(target)}\r\n".encode()
    assert subscriber.read_raw() == b"*3\r\n$12\r\nsunsubscribe\r\n$1\r\nb\r\n:0\r\n"
    soon(lambda: count_in(source, 3300) == 0)


def test_refusals_and_cancel(cluster):
    source, target = sides(cluster, 0)
    for words, error in [((0, 16384, "NODE", target.id), "out of range"), ((0, 1, 1, 2, "NODE", target.id), "overlap"),
                         ((0, 16383, "NODE", target.id), "one node"), ((0, "NODE", target.id), "syntax"),
                         ((0, 0, "NODE", "x"), "Unknown node"), ((0, 0, "NODE", source.id), "already the owner")]:
        assert error in source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *words)
    assert "not the target" in target.error("CLUSTER", "IMPORTSLOTS", source.id, "EFFECTS", "x")
    target.call("CLIENT", "PAUSE", 600000, "WRITE")
    begin(source, target, 0, 0)
    assert source.info()["migrations_active"] == "1"
    assert "being migrated" in source.error("FLUSHALL")
    source.call("CLUSTER", "CANCELSLOTMIGRATIONS")
    target.call("CLIENT", "UNPAUSE")
    assert outcome(source) == b"cancelled" and sides(cluster, 0)[0] is source


def unit(opcode, *args):
    """Builds a WAL record of slot 0, as in shard/journal/FORMAT.md. It must be below 128 bytes."""
    body = bytes([0, opcode, *[1] * (opcode > 127), 0, 0]) + b"".join(bytes([len(arg)]) + arg.encode() for arg in args)
    return bytes([len(body)]) + body


def announce(cluster, target, setting):
    target.call("CONFIG", "SET", "cluster-announce-bus-port", setting)
    soon(lambda: all(f"@{setting or target.port + 10000}" in node.view()[target.id].address for node in cluster.nodes))


def begin_stuck(cluster, target, mute):
    """The source dials a bus port that never answers, so the test can speak in its place."""
    announce(cluster, target, mute.getsockname()[1])
    name = target.call("CLUSTER", "MIGRATION", "IMPORT", 0, 0)
    soon(lambda: not target.error("CLUSTER", "IMPORTSLOTS", name, "SYNC", target.info()["meta_version"]))
    return name


@contextlib.contextmanager
def stuck_migration(cluster, target):
    with socket.create_server(("127.0.0.1", 0)) as mute:
        yield begin_stuck(cluster, target, mute)
        target.call("CLUSTER", "MIGRATION", "CANCEL", "ALL")
        announce(cluster, target, 0)


def visible_keys(node):
    cursor, keys = node.call("SCAN", 0)
    while cursor != b"0":
        cursor, more = node.call("SCAN", cursor, "COUNT", 100)
        keys += more
    assert set(keys) == set(node.call("KEYS", "*")) and len(set(keys)) == node.call("DBSIZE")
    assert set(node.connection.pipeline([("RANDOMKEY",)] * 50)) <= {*keys, None}
    return set(keys)


def test_staged_keys_neither_expire_nor_are_evicted(cluster):
    """The source may have removed a TTL in time, and that change is still on its way."""
    target = sides(cluster, 0)[1]
    with stuck_migration(cluster, target) as name:
        keys, when = [f"{TAGS[0]}{i}" for i in range(50)], str(int(time.time() * 1000) + 100)
        target.call("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", b"".join(unit(1, key, "v", "PXAT", when) for key in keys))
        target.call("CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", 1)
        let_pass(0.6, "the keys may expire, or be evicted")
        target.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0)
        assert count_in(target, 0) == len(keys)


def test_staged_keys_are_hidden(cluster):
    target = sides(cluster, 0)[1]
    with stuck_migration(cluster, target) as name:
        before = visible_keys(target)
        target.call("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", b"".join(unit(1, f"{TAGS[0]}{i}", "v") for i in range(200)))
        assert count_in(target, 0) == 200 and visible_keys(target) == before
    assert visible_keys(target) == before


@pytest.mark.parametrize("count", [1, 2500])
def test_an_import_goes_no_further_once_a_dropped_index_has_taken_its_documents(cluster, count):
    target = sides(cluster, 0)[1]
    target.call("FT.CREATE", "staged", "PREFIX", 1, f"{TAGS[0]}doc", "SCHEMA", "t", "TEXT")
    soon(lambda: count_in(target, 0) == 0)
    with stuck_migration(cluster, target) as name:
        target.call("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", b"".join(unit(40, f"{TAGS[0]}doc{i}", "t", "x") for i in range(count)))
        assert target.call("FT.DROPINDEX", "staged", "DD") == b"OK"
        assert "Move them again" in target.error("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", unit(40, f"{TAGS[0]}doc0", "more", "x"))


@pytest.mark.full
def test_a_restarted_target_purges_its_replica_too():
    with start_cluster(primaries=2, shards=1, args=ARGS) as cluster, socket.create_server(("127.0.0.1", 0)) as mute:
        source, target = cluster.primaries
        replica = cluster.add(target, args=[*ARGS, "--cluster-replica-no-failover", "yes"])
        cluster.settle()
        set_mode([target, replica], "sync-fsync")
        name = begin_stuck(cluster, target, mute)
        target.call("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", unit(1, TAGS[0], "v"))
        assert count_in(replica, 0) == 1
        target.kill()
        soon(lambda: source.error("CLUSTER", "CANCELSLOTMIGRATIONS") and newest(source)[b"state"] not in STATES)
        replica.kill()
        replica.start()
        target.start(args=[*ARGS, "--key-load-delay", 300000])  # The target learns of the migration's end while it loads.
        in_sync([target, replica])
        soon(lambda: count_in(target, 0) == count_in(replica, 0) == 0)


def test_a_target_refuses_damaged_effects(cluster):
    target = sides(cluster, 0)[1]
    rng, stream, fields, new = random.Random(1), TAGS[0] + "x", TAGS[0] + "h", TAGS[0] + "n"
    sound = [unit(100, stream, "1-1", "f", "v"), unit(104, stream, "CREATE", "g", "0-0", "0"),
             unit(104, stream, "CREATECONSUMER", "g", "c", "1", "1"), unit(105, stream, "g", "c", "1", "1"),
             unit(107, stream, "g", "c", "1"), unit(40, fields, "f", "v", "g", "v"),
             unit(130, fields, "5", "FIELDS", "1", "f"), unit(130, fields, "5", "1"), unit(2, new, new)]
    damaged = [unit(2, new, "of another slot"), unit(1, new), unit(1), unit(9, new), unit(1, new, "v")[:-1], b"\xff" * 20]
    words = ["0", "1", "-1", "5", "1-1", "f", "g", "c", "", "FIELDS", "CREATE", "SETID", "CREATECONSUMER", "NODE", "RECORD", "MAXLEN"]
    noise = [unit(opcode, rng.choice([stream, fields, f"{new}{opcode // 20}"]), *rng.choices(words, k=count))
             for _ in range(20 if FULL else 1) for opcode in range(135, 0, -1) for count in range(7)]
    with stuck_migration(cluster, target) as name:
        def send(units):
            return target.connection.pipeline_raw([("CLUSTER", "IMPORTSLOTS", name, "EFFECTS", one) for one in units])

        assert send(sound) == [b"+OK\r\n"] * len(sound)
        assert [reply[:4] for reply in send(damaged)] == [b"-ERR"] * len(damaged)
        send(noise)
    soon(lambda: count_in(target, 0) == 0)


@pytest.mark.parametrize("capability", ["node", "proxy"])
def test_a_flush_waits_for_a_short_move(cluster, capability):
    source, target = sides(cluster, 0)
    with source.client() as client:
        client.call("CLIENT", "CAPA", capability)
        client.call("SET", TAGS[0], 1)
        target.call("CLIENT", "PAUSE", 600000, "WRITE")
        begin(source, target, 0, 0)
        client.send(encode(["FLUSHDB"]))
        let_pass(0.2, "the flush meets the move")
        target.call("CLIENT", "UNPAUSE")
        assert client.read_raw() == b"+OK\r\n" and outcome(source) == b"success"
    soon(lambda: target.call("EXISTS", TAGS[0]) == (capability == "node"))


def test_a_target_without_memory_fails_the_migration(cluster):
    source, target = sides(cluster, 0)
    source.call("SET", TAGS[0], "stays")
    target.call("CONFIG", "SET", "maxmemory", 1)
    begin(source, target, 0, 0)
    state = outcome(source)
    target.call("CONFIG", "SET", "maxmemory", 0)
    assert state == b"failed" and b"memory" in newest(source)[b"message"] and source.call("GET", TAGS[0]) == b"stays"


def kill_during_migration(cluster, side, states):
    """Kills one side of a migration. Whether that happens before or after the commit, one node must have all keys and the other none."""
    pair = sides(cluster, 3300)
    value = os.urandom(1000)
    keys = [f"{{b}}{i}" for i in range(5000 if FULL else 500)]
    pair[0].call("MSET", *(word for key in keys for word in (key, value)))
    soon(lambda: not pair[0].error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", pair[1].id))
    until(lambda: newest(pair[0])[b"state"] not in states)
    pair[side].kill()
    pair[side].start()
    cluster.wait_ok()
    print(side, states[-1], outcome(pair[0]), newest(pair[0])[b"message"])
    owner = sides(cluster, 3300)[0]
    soon(lambda: not owner.error("GET", keys[0]))
    assert owner.call("MGET", *keys) == [value] * len(keys)
    soon(lambda: all(count_in(node, 3300) == 0 for node in pair if node is not owner))


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
@pytest.mark.parametrize("passed", [1, 2, 3, 4] if FULL else [3])
def test_a_kill_loses_nothing(cluster, side, passed):
    kill_during_migration(cluster, side, STATES[:passed])


def test_moonctl_grows_and_shrinks_a_cluster(cluster):
    first, extra = cluster.primaries[:2]
    with load(first, "moonctl"):
        run(MOONCTL, "slots", "move", "0-2,3", "--to", at(extra), "-p", first.port, "--yes")
        assert sides(cluster, 3)[0] is extra
        run(MOONCTL, "slots", "rebalance", "-p", first.port, "--yes")
        cluster.settle()
        ranges = first.call("CLUSTER", "SLOTS")
        assert sorted(sum(r[1] - r[0] + 1 for r in ranges if r[2][1] == n.port) for n in cluster.nodes) == [5461, 5461, 5462]
    keys = {slot: count_in(extra, slot) for slot in range(4)}
    run(MOONCTL, "node", "remove", "-p", extra.port, "--yes")
    cluster.nodes.remove(extra)
    cluster.primaries.remove(extra)
    assert {slot: count_in(sides(cluster, slot)[0], slot) for slot in keys} == keys


if FULL:
    def test_a_source_stops_cleanly_and_needs_no_password():
        with start_cluster(primaries=2, shards=2, args=ARGS) as cluster:
            source, target = cluster.primaries
            source.call("SET", "b", 1)
            target.call("CLIENT", "PAUSE", 600000, "WRITE")
            begin(source, target, 3300, 3300)
            assert source.stop() == 0
            source.start()
            cluster.wait_ok()
            source.error("CLUSTER", "CANCELSLOTMIGRATIONS")
            target.call("CLIENT", "UNPAUSE")
            target.call("CONFIG", "SET", "requirepass", "secret")
            source.call("CONFIG", "SET", "masterauth", "wrong")
            begin(source, target, 3300, 3300)
            assert outcome(source) == b"success"
            assert target.call("GET", "b") == b"1"

    @pytest.mark.parametrize("keys_moved", [0, 5])
    def test_redis_cli_fixes_a_slot_under_load(keys_moved):
        """If both nodes have keys of the slot, the load uses other slots. docs/reference/differences.md explains why."""
        with start_cluster(primaries=2, shards=2, args=ARGS) as cluster, load(cluster.nodes[0], "fix"):
            source, target = cluster.primaries
            slot, tag = (3300, "{b}") if keys_moved else (0, TAGS[0])
            keys = [f"{tag}{i}" for i in range(20)]
            source.connection.pipeline([("SET", key, 1) for key in keys])
            target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
            if keys_moved:
                source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
                source.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60000, "KEYS", *keys[:keys_moved])
            run("redis-cli", "--cluster", "fix", at(source), "--cluster-yes")
            assert sides(cluster, slot)[0].call("MGET", *keys) == [b"1"] * 20
            run("redis-cli", "--cluster", "check", at(source))

    def test_imported_keys_start_no_checkpoint_but_writes_do():
        with start_cluster(primaries=2, shards=2, args=[*ARGS, "--auto-aof-rewrite-min-size", "1mb"]) as cluster:
            source, target = cluster.primaries
            writes = [("SET", f"{{b}}{i}", "x" * 10000) for i in range(300)]
            source.connection.pipeline(writes)
            begin(source, target, 3300, 3300)
            assert outcome(source) == outcome(target) == b"success"
            let_pass(2.5, "no checkpoint may begin, and a node checks once a second")
            assert "aof_rewrites:0" in target.text("INFO", "persistence")
            target.connection.pipeline(writes * 2)
            soon(lambda: "aof_rewrites:0" not in target.text("INFO", "persistence"))

    def test_redis_cli_imports_under_load():
        with start_cluster(primaries=2, shards=2, args=ARGS) as cluster, start_oracle() as redis, load(cluster.nodes[0], "import"):
            old, keys = redis.client(), [f"old{i}" for i in range(1000)]
            old.pipeline([("RPUSH", key, key, 1) for key in keys])
            run("redis-cli", "--cluster", "import", at(cluster.nodes[0]), "--cluster-from", at(redis))
            assert old.call("DBSIZE") == 0
            for key in keys:
                assert cluster.primaries[crc16(key.encode()) % SLOTS * 2 // SLOTS].call("LRANGE", key, 0, -1) == [key.encode(), b"1"]

    def test_redis_cli_rebalances_under_load():
        with start_cluster(primaries=2, shards=2, args=ARGS) as cluster, load(cluster.nodes[0], "rebalance"):
            extra = cluster.add()
            cluster.settle()
            run("redis-cli", "--cluster", "rebalance", at(extra), "--cluster-use-empty-masters", "--cluster-weight", f"{extra.id}=0.01")
            assert count_in(extra, 0) > 0

    @pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
    @pytest.mark.parametrize("passed", [3, 4])
    def test_a_failover_loses_nothing(side, passed):
        with start_cluster(primaries=2, replicas=1, shards=2, args=["--cluster-node-timeout", 2000]) as cluster:
            pair = cluster.primaries
            replicas = [cluster.replicas_of(node)[0] for node in pair]
            for group in zip(pair, replicas, strict=True):
                in_sync(list(group))
            pair[0].call("MSET", *(word for i in range(5000) for word in (f"{{b}}{i}", "x" * 1000)))
            assert pair[0].call("WAIT", 1, 0) == 1
            begin(*pair, 3300, 3300)
            until(lambda: newest(pair[0])[b"state"] not in STATES[:passed])
            pair[side].kill()
            pair[side] = replicas[side]
            moved = outcome(pair[0]) == b"success"
            print(side, passed, moved, newest(pair[0])[b"message"])
            soon(lambda: not pair[moved].error("GET", "{b}0"))
            assert count_in(pair[moved], 3300) == 5000
            soon(lambda: count_in(pair[not moved], 3300) == count_in(replicas[not moved], 3300) == 0)


def test_a_target_without_a_log_imports_while_all_its_shards_are_read():
    with start_cluster(primaries=2, shards=3, args=["--shard-lending", "no"]) as cluster:
        source, target = sides(cluster, 0)
        source.call("EVAL", "for i = 1, 5000 do redis.call('set', KEYS[1] .. i, ARGV[1]) end", 1, TAGS[0], "v" * 1000)
        readers = [Client(target.port) for _ in range(6)]
        begin(source, target, 0, 0)
        while newest(source)[b"state"] not in (b"success", b"failed"):
            for reader in readers:
                reader.send((encode(["DBSIZE"]) + encode(["KEYS", "none*"])) * 10)
            for reader in readers * 20:
                reader.read_raw()
        assert outcome(source) == b"success" and count_in(target, 0) == 5000


@pytest.mark.full
def test_a_migration_waits_for_the_disk_of_its_target(tmp_path, monkeypatch):
    with start_cluster(primaries=1, shards=1) as cluster:
        source, order = cluster.nodes[0], tmp_path / "order"
        monkeypatch.setenv("MOON_FAULT", str(order))
        monkeypatch.setenv("LD_PRELOAD", str(build_library("faulty_disk", tmp_path)))
        target = cluster.add(shards=8, args=ARGS)
        cluster.settle()
        source.call("EVAL", "for i = 1, 5000 do redis.call('set', KEYS[1] .. i, ARGV[1]) end", 1, "{a}", "v" * 100000)
        begin(source, target, 15495, 15495)
        until(lambda: count_in(target, 15495) > 0)
        order.write_text("hang log-\n")
        let_pass(10, "the disk hangs")
        order.unlink()
        assert outcome(source) == b"success" and count_in(target, 15495) == 5000
