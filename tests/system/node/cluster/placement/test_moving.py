"""A tag rule is added or lifted while its keys exist (docs/operating/tag-rules.md)."""
import contextlib
import random
import threading

import pytest

from moonlib.across import PROXY
from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import Running, ctl, done, large_values, moon_writes, now
from moonlib.group_replication import assert_equal
from moonlib.groups import groups_of, in_sync, serving, set_mode
from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.slots import crc16
from moonlib.together import until
from system.cli.backup.test_restore import await_archive
from system.node.data.cdc.test_cdc_cluster import Consumer, checkpoint

OPTIONS = {"shards": 2, "appendonly": "yes", "args": PROXY}
STEPS = ["noting", "sending", "preparing", "prepared", "leaving", "arriving", "settled"]
KEYS = [f"job:{n}" for n in range(60)]


def listed(node):
    flat = node.call("CLUSTER", "TAGRULES", "LIST")
    return {name.decode(): value for name, value in zip(flat[::2], flat[1::2])}


def change(node, verb, rule="job:", *options):
    assert node.call("CLUSTER", "TAGRULES", verb, rule, *options) == b"OK"


def await_rules(cluster, rules):
    soon(lambda: all(listed(node)["phase"] == b"none" and listed(node)["rules"] == rules for node in cluster.alive()))


def hold_at(step, primary, operator, verb, rule="job:"):
    """Begins a change, and returns when the primary has stopped at the step and the other groups have gone as far as they can."""
    primary.call("DEBUG", "HOLD-RULES", step)
    operator.send(encode(["CLUSTER", "TAGRULES", verb, rule]))
    phase, stage = (step, "settled") if STEPS.index(step) < 3 else ("moving", step)
    wanted = {"phase": phase.encode(), "stage-here": stage.encode(), "awaited": [primary.id.encode()]}
    soon(lambda: wanted.items() <= listed(primary).items())
    if step == "settled":  # That stage is also the one before the first.
        soon(lambda: (primary.call("CLUSTER", "KEYSLOT", f"{rule}1") == primary.call("CLUSTER", "KEYSLOT", f"{rule}2")) == (verb == "ADD"))


def fill(node):
    with node.client() as client:
        client.pipeline([words for key in KEYS for words in (("RPUSH", key, key, 1, 2), ("PEXPIRE", key, 10**9), ("SET", f"other:{key}", 1))])
        return contents(client, databases=1)


def held_by(node):
    """Returns all keys, once the cluster serves them again."""
    def read():
        with contextlib.suppress(ReplyError), node.client() as client:
            return contents(client, databases=1)
        return None
    return soon(read)


class Counters(threading.Thread):
    """Adds to counters and lists in single commands, transactions and scripts, and knows the least and the most that each can hold."""

    SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('RPUSH', KEYS[1] .. ':list', 1)"

    def __init__(self, nodes, may_fail=False):
        super().__init__(daemon=True)
        self.nodes, self.may_fail, self.ends, self.error, self.rounds = nodes, may_fail, False, None, 0
        self.sure, self.sent = dict.fromkeys(range(20), 0), dict.fromkeys(range(20), 0)

    def __enter__(self):
        self.start()
        self.go_on()
        return self

    def __exit__(self, kind, *_):
        self.ends = True
        self.join(70)
        assert kind is not None or self.error is None, self.error

    def go_on(self):
        goal = self.rounds + 30
        soon(lambda: self.rounds >= goal or self.error)
        assert self.error is None, self.error

    def add(self, client, rng):
        numbers = rng.sample(range(20), 3)
        pairs = [words for n in numbers for words in (("INCR", f"job:count:{n}"), ("RPUSH", f"job:count:{n}:list", 1))]
        scripts = [("EVAL", self.SCRIPT, 1, f"job:count:{n}") for n in numbers]
        for n in numbers:
            self.sent[n] += 1
        replies = client.pipeline(rng.choice([pairs, [("MULTI",), *pairs, ("EXEC",)], scripts]))
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise reply
        for n in numbers:
            self.sure[n] += 1
        self.rounds += 1

    def run(self):
        rng = random.Random(1)
        while not self.ends and self.error is None:
            try:
                with rng.choice(self.nodes).client() as client:
                    for _ in range(25):
                        self.add(client, rng)
            except (ReplyError, OSError, Disconnected) as error:
                self.error = None if self.may_fail else error

    def check(self, held):
        for n, sure in self.sure.items():
            assert sure <= int(held[f"0/job:count:{n}"]["value"]) <= self.sent[n], n
            assert sure <= len(held[f"0/job:count:{n}:list"]["value"]) <= self.sent[n], n


@pytest.fixture(scope="module", name="shared")
def fixture_shared():
    with start_cluster(2, 0, **OPTIONS) as cluster:
        cluster.replica = in_sync([cluster.primaries[0], cluster.add(cluster.primaries[0], shards=3)])[1]
        cluster.wait_ok()
        yield cluster


@pytest.fixture(name="cluster")
def fixture_cluster(shared):
    yield shared
    for node in shared.nodes:
        node.call("DEBUG", "HOLD-RULES", "none")
    soon(lambda: not shared.nodes[0].error("FLUSHALL") and listed(shared.nodes[0])["phase"] == b"none")
    for rule in listed(shared.nodes[0])["rules"]:
        change(shared.nodes[0], "DEL", rule)
    await_rules(shared, [])


def test_values_keep_their_expiry_history_and_index_entries(cluster):
    first, second = cluster.primaries
    client = second.client()
    client.pipeline([("TEMPORAL.RETAIN", "doc:", 600000), ("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "title", "TEXT")])
    client.pipeline([*(("GRAPH.CREATE", f"graph:{n}") for n in range(5)), *(words for i in range(30) for words in moon_writes(i) if words[0] != "MQ")])
    client.pipeline([("SELECT", 3), ("SET", "doc:elsewhere", 1), ("SELECT", 0), ("HSET", "doc:gone", "title", "old")])
    before = client.call("TEMPORAL.SNAPSHOT_AT")
    until(lambda: client.call("TEMPORAL.SNAPSHOT_AT") > before)
    client.pipeline([("DEL", "doc:gone"), *(("HINCRBY", f"doc:{n}", "n", 5) for n in range(23))])

    def state():
        found = client.call("FT.SEARCH", "docs", "word1|word2", "NOCONTENT", "LIMIT", 0, 99)
        return contents(client), sorted(found[1:]), [client.call("TEMPORAL.GET", f"doc:{n}", "AS_OF", before) for n in ("gone", *range(23))]

    held = state()
    first.call("CONFIG", "SET", "notify-keyspace-events", "EA", "CLUSTER")
    listener = first.client()
    listener.pipeline([("SUBSCRIBE", channel) for channel in ("__keyevent@0__:del", "__keyevent@0__:hset", "end")])
    rules = sorted({name.split("/")[1].partition(":")[0] + ":" for name in held[0] if "{" not in name})
    rules = rules if FULL else ["doc:", "fields:", "log:", "vectors:"]
    for verb in ("ADD", "DEL"):
        for rule in rules:
            change(first, verb, rule)
        assert state() == held
        assert_equal(first, cluster.replica)
    client.call("PUBLISH", "end", 1)
    assert listener.read_raw() == encode(["message", "end", 1])
    first.call("CONFIG", "SET", "notify-keyspace-events", "", "CLUSTER")
    client.pipeline([("FT.DROPINDEX", "docs"), ("TEMPORAL.RETAIN", "doc:", 0)])


def test_clients_notice_only_a_pause(cluster):
    front = cluster.replica
    waits = [("BLPOP", "job:a", 0), ("BLPOP", "job:b", "job:c", "job:d", "job:e", 0), ("XREADGROUP", "GROUP", "g", "me", "BLOCK", 0, "STREAMS", "job:log", ">")]
    front.call("XGROUP", "CREATE", "job:log", "g", "$", "MKSTREAM")
    with Counters(cluster.nodes) as counters:
        for verb in ("ADD", "DEL") * (5 if FULL else 1):
            waiters = [(node.client(), node.client()) for node in cluster.nodes for _ in waits]
            for (waiter, queuer), words in zip(waiters, waits * 3):
                waiter.send(encode(words))
                queuer.pipeline([("MULTI",), ("INCR", "job:queued"), ("INCR", "job:queued:too")])
            change(front, verb)
            counters.go_on()
            for _ in cluster.nodes:
                front.connection.pipeline([("RPUSH", "job:a", "x"), ("RPUSH", "job:e", "x"), ("XADD", "job:log", "*", "f", "x")])
                soon(lambda: front.call("XINFO", "GROUPS", "job:log")[0][-1] == 0)
            for waiter, queuer in waiters:
                assert waiter.read_raw().endswith(b"x\r\n") and len(set(queuer.call("EXEC"))) == 1
                waiter.close()
                queuer.close()
    counters.check(held_by(front))


def test_other_keys_are_served_and_a_scan_misses_nothing(cluster):
    first, second = cluster.primaries
    held = fill(first)
    with first.client() as operator, second.client() as client, second.client() as late:
        cursor, seen = client.call("SCAN", 0, "COUNT", 40)
        client.call("WATCH", "job:absent")
        hold_at("arriving", first, operator, "ADD")
        late.send(encode(["LLEN", KEYS[0]]))
        assert second.call("MSETNX", *(word for n in range(9) for word in (f"more:{n}", 1))) == 1 == second.call("DEL", "more:0")
        assert "Another change" in second.error("CLUSTER", "TAGRULES", "DEL", "job:")
        first.call("DEBUG", "HOLD-RULES", "none")
        assert operator.read_raw() == b"+OK\r\n" and late.read_raw() == b":3\r\n"
        second.call("SET", "job:absent", 1)
        assert client.pipeline([("MULTI",), ("SET", "job:absent", 2), ("EXEC",)])[2] is None
        while cursor != b"0":
            cursor, more = client.call("SCAN", cursor, "COUNT", 40)
            seen += more
        assert {f"0/{key.decode()}" for key in seen} >= held.keys()
    soon(lambda: "the tag rule job: is added, and 60 keys have moved" in str(second.call("CLUSTER", "EVENTS")))


def test_queues_keep_their_messages_timers_triggers_and_consumers(cluster):
    first, second = cluster.primaries
    queues = [f"job:{n}" for n in range(8)]
    for queue in queues:
        first.connection.pipeline([("MQ", "CREATE", queue, "MAXDELIVERY", 1, "LEASE", 600000), ("MQ", "TRIGGER", queue, "CMD", 2, "INCR", f"fired:{queue}", "DEBOUNCE", 1)])
    for turn, verb in enumerate(("ADD", "DEL")):
        leases = []
        for queue in queues:
            first.call("MQ", "PUSH", queue, "f", "leased")
            leases.append(first.call("MQ", "POP", queue)[0][0])
            soon(lambda queue=queue, turn=turn: first.call("GET", f"fired:{queue}") == b"%d" % (2 * turn + 1))
        consumers = [second.client() for _ in queues]
        for queue, consumer in zip(queues, consumers):
            consumer.send(encode(["MQ", "POP", queue, "BLOCK", 0, "LEASE", 1]))
        change(first, verb)
        for queue, consumer, lease in zip(queues, consumers, leases):
            assert first.call("MQ", "ACK", queue, lease) == 1 and first.call("MQ", "PUSH", queue, "f", "late")
            assert b"late" in consumer.read_raw()
            consumer.close()
            soon(lambda queue=queue, turn=turn: first.call("MQ", "DLQLEN", queue) == 1 and first.call("GET", f"fired:{queue}") == b"%d" % (2 * turn + 2))
            assert first.call("DEL", f"{queue}::mq:dlq", f"{{{queue}}}::mq:dlq") == 1


def test_change_capture_of_a_group_or_node_sees_only_the_keys_that_come_or_go(cluster):
    def keys_of(node, keys):
        return {key.encode() for key in keys if (node.call("CLUSTER", "KEYSLOT", key) >= 8192) == (node is cluster.primaries[1])}

    def events_until(end):
        """Writes a key on each shard of each group, and returns what the readers get before all of those."""
        first.call("MSET", *(word for n in range(40) for word in (f"end:{n}", end)))
        for node, name in readers:
            events, ends = [], keys_of(node, [f"end:{n}" for n in range(40)])
            while not ends <= {words[1] for words in events if words[2:3] == [end]}:
                cursor, *more = node.call("CDC.READ", "*", f"@{name}", "BLOCK", 100, "FORMAT", "RESP")
                node.call("CDC.SLOT", "ADVANCE", name, cursor)
                events += [event[3] for event in more]
            yield [words for words in events if words[2:3] != [end]]

    first, second = cluster.primaries
    readers = [(first, "group"), (second, "group"), (cluster.replica, "node")]
    for node, name in readers:
        node.call("CDC.SLOT", "CREATE", name, "$")
    fill(first)
    assert all(list(events_until(b"filled")))
    for verb in ("ADD", "DEL"):
        held = [keys_of(node, KEYS) for node, _ in readers]
        change(first, verb)
        await_rules(cluster, [b"job:"] * (verb == "ADD"))
        for events, (node, _), before in zip(list(events_until(verb.encode())), readers, held):
            after = keys_of(node, KEYS)
            assert {words[1] for words in events} == before ^ after
            assert {words[1] for words in events if words[0] == b"RPUSH"} == after - before
    for node, name in readers:
        node.call("CDC.SLOT", "DROP", name)


def test_what_cannot_move_is_refused_and_stays(cluster):
    first, second = cluster.primaries
    change(first, "ADD", "ts:")
    first.connection.pipeline([("TS.CREATE", "ts:a"), ("TS.CREATE", "ts:b"), ("TS.CREATERULE", "ts:a", "ts:b", "AGGREGATION", "sum", 10),
                               ("MQ", "CREATE", "mq:a", "MAXDELIVERY", 1), ("MQ", "PUSH", "mq:a", "f", "dead"),
                               ("SETRANGE", "big:a", 70 << 20, "x") if FULL else ("PING",)])
    assert first.call("MQ", "NACK", "mq:a", first.call("MQ", "POP", "mq:a")[0][0]) == 1 == first.call("MQ", "DLQLEN", "mq:a")
    held = fill(first) if not FULL else None
    assert "compaction rule" in second.error("CLUSTER", "TAGRULES", "DEL", "ts:")
    for rule in ("mq:", "mq:a"):  # The second leaves the queue in its slot.
        assert "'mq:a' would lose its dead letters" in second.error("CLUSTER", "TAGRULES", "ADD", rule, "LEGACY")
    for verb in ("ADD", "DEL"):
        change(first, verb, "mq:")
        assert first.call("MQ", "DLQLEN", "mq:a") == 1 == first.call("XLEN", "{mq:a}::mq:dlq")
    assert "for the nodes" in second.error("CLUSTER", "TAGRULES", "PARCELS", "x" * 32, "x")
    if FULL:
        assert "--force" in ctl("cluster", "tag-rules", "add", "big:", "-p", second.port)[2]
        assert "in force" in done("cluster", "tag-rules", "add", "big:", "--force", "-p", second.port) and second.call("STRLEN", "big:a") == (70 << 20) + 1
        return
    with first.client() as operator:
        hold_at("preparing", first, operator, "ADD")
        change(second, "DEL")
        assert b"called the change off" in operator.read_raw()
    assert held_by(second) == held and listed(second)["rules"] == [b"ts:"]


def test_a_queue_finds_its_dead_letters_after_a_restore_without_its_rule(cluster, tmp_path):
    first = cluster.primaries[0]
    change(first, "ADD", "job:", "LEGACY")
    with first.client() as client:
        for db in (3, 0):
            client.pipeline([("SELECT", db), ("MQ", "CREATE", "job:none"), ("MQ", "CREATE", "job:q", "MAXDELIVERY", 1), ("MQ", "PUSH", "job:q", "f", "dead")])
            assert client.call("MQ", "NACK", "job:q", client.call("MQ", "POP", "job:q")[0][0]) == 1
    done("backup", "create", tmp_path / "backup", "-p", first.port)
    with start_moon(shards=4) as alone, alone.client() as client:
        done("restore", tmp_path / "backup", "-p", alone.port, "--yes")
        for db in (3, 0):
            assert client.pipeline([("SELECT", db), ("MQ", "DLQLEN", "job:q"), ("MQ", "DLQ", "REPLAY", "job:q"), ("DBSIZE",)]) == [b"OK", 1, 1, 3]
        client.pipeline([("FLUSHALL",), ("SET", "{job:q}::mq:dlq", "in the way")])
        code, _, said = ctl("restore", tmp_path / "backup", "--merge", "-p", alone.port, "--yes")
        assert code == 10 and "job:q lacks its dead letters" in said
        assert client.pipeline([("GET", "{job:q}::mq:dlq"), ("XLEN", "job:q::mq:dlq"), ("FLUSHALL",)]) == [b"in the way", 1, b"OK"]


def test_a_rule_keeps_hash_tags_together_and_leaves_channels_alone(cluster):
    """As Redisson does it: a script names a key, a key with that name as its tag, and a shard channel, at the node of their slot without rules."""
    script = "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) redis.call('SPUBLISH', KEYS[3], 'x') return 1"
    names = [f"job:{n}" for n in range(8)]
    homes = {name: cluster.primaries[cluster.replica.call("CLUSTER", "KEYSLOT", name) >= 8192] for name in names}
    with contextlib.ExitStack() as stack:
        listeners, writers = ({name: stack.enter_context(homes[name].client()) for name in names} for _ in range(2))
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-mode", "redirect")
            stack.callback(node.call, "CONFIG", "SET", "cluster-mode", "proxy")
        for name in names:
            listeners[name].call("SSUBSCRIBE", f"bell:{{{name}}}")
        for turn, verb in enumerate(("ADD", "DEL")):
            change(cluster.nodes[0], verb)
            await_rules(cluster, [b"job:"] * (verb == "ADD"))
            for name, writer in writers.items():
                keys = name, f"count:{{{name}}}", f"bell:{{{name}}}"
                assert writer.call("EVAL", script, 3, *keys) == 1 and writer.call("SPUBLISH", keys[2], "x") == 1
                assert writer.pipeline([("MULTI",), ("SPUBLISH", keys[2], "x"), ("MGET", *keys[:2]), ("EXEC",)])[3][1] == [b"%d" % (turn + 1)] * 2
                assert [listeners[name].read_raw() for _ in range(3)] == [encode(["smessage", keys[2], "x"])] * 3


@pytest.mark.parametrize("policy, form", [("noeviction", []), ("allkeys-lru", ["LEGACY"])])
def test_a_full_node_gives_its_keys_away_in_steps_that_hold_only_some(policy, form):
    keys = [f"job:{n}" for n in range(500)]
    with start_cluster(3, 0, **{**OPTIONS, "shards": 1, "args": [*PROXY, "--maxmemory", "40mb", "--maxmemory-policy", policy]}) as cluster:
        front = cluster.nodes[0]
        change(front, "ADD", "job:", *form)
        with front.client() as client, front.client() as operator:
            written = client.pipeline([("SET", key, "x" * 90000) for key in keys]).count(b"OK")

            def held():
                return written - sum(int(node.text("INFO", "stats").split("evicted_keys:")[1].split()[0]) for node in cluster.nodes)

            before = held()
            assert 300 < before < len(keys)
            hold_at("sending", front, operator, "DEL")
            assert listed(front)["keys"] < before / 2 and client.call("EXISTS", *(key for key in keys if crc16(key.encode()) % 16384 < 8192)) > before / 3
            front.call("DEBUG", "HOLD-RULES", "none")
            assert operator.read_raw() == b"+OK\r\n" and client.call("EXISTS", *keys) == held() > before - 10
            assert client.pipeline([("SET", key, "x" * 90000) for key in keys]) == [b"OK"] * len(keys) and client.call("DBSIZE") == len(keys)
        if policy == "noeviction":
            assert "lacks the memory" in front.error("CLUSTER", "TAGRULES", "ADD", "job:") and front.call("EXISTS", *keys) == len(keys)
            change(front, "DEL")
            assert listed(front)["stored"] == b"" and front.call("EXISTS", *keys) == len(keys)


@pytest.mark.full
def test_large_values_and_many_rules(cluster):
    client = cluster.nodes[0].client()
    client.pipeline(large_values())
    held, rules = contents(client), [f"application-number-{n}:".encode() for n in range(20)] + [b"large:"]
    for rule in rules:
        change(cluster.nodes[0], "ADD", rule)
    assert contents(client) == held and listed(cluster.nodes[0])["rules"] == rules


def test_a_key_changes_its_shard_and_a_restart_has_other_shards():
    with start_cluster(1, 0, **{**OPTIONS, "shards": 4}) as cluster:
        node, = cluster.nodes
        node.connection.pipeline([("FT.CREATE", "jobs", "PREFIX", 1, "job:", "SCHEMA", "n", "NUMERIC"), ("TEMPORAL.RETAIN", "job:", 600000)])
        for verb in ("ADD", "DEL", "ADD"):
            node.connection.pipeline([*(("HINCRBY", key, "n", 1) for key in KEYS), ("DEL", *KEYS[:5])])
            change(node, verb)
        histories = [("TEMPORAL.HISTORY", key) for key in KEYS]
        held = held_by(node), node.connection.pipeline(histories)
        for shards in (1, 3, 4) if FULL else (3,):
            node.kill()
            node.start(shards=shards)
            assert (held_by(node), node.connection.pipeline(histories)) == held and len(held[1][0]) == 6
            assert node.call("FT.SEARCH", "jobs", "@n:[3 3]", "LIMIT", 0, 0) == [55]


@pytest.mark.parametrize("steps", [pytest.param(["leaving"]), pytest.param(STEPS * 2, marks=pytest.mark.full)], ids=["one", "all"])
def test_a_primary_without_a_replica_is_killed_at_a_step(steps):
    with start_cluster(3, 0, **OPTIONS) as cluster:
        held = fill(cluster.nodes[0])
        for turn, step in enumerate(steps):
            victim, verb = cluster.nodes[turn % 3], ("ADD", "DEL")[turn % 2]
            with cluster.nodes[turn // 2 % 3].client() as operator:
                hold_at(step, victim, operator, verb)
                if turn % 3 == 1:
                    checkpoint(victim)
                victim.kill()
            victim.start()
            await_rules(cluster, [b"job:"] * (verb == "ADD"))
            assert held_by(victim) == held, (turn, step)


@pytest.mark.full
def test_the_operator_hears_of_a_change_that_waits_for_a_dead_primary():
    with start_cluster(3, **{**OPTIONS, "args": [*PROXY, "--enable-debug-command", "yes", "--cluster-node-timeout", 2000]}) as cluster:
        first, _, victim = cluster.nodes
        before = fill(first)
        with first.client() as operator:
            hold_at("noting", victim, operator, "ADD")
            victim.kill()
            assert operator.read_raw().startswith(b"-TRYAGAIN The change waits")
        assert listed(first)["wanted"] == [b"job:"]
        change(first, "DEL")
        victim.start()
        await_rules(cluster, [])
        assert held_by(first) == before


@pytest.mark.full
def test_the_operator_hears_of_a_change_that_has_lost_its_majority():
    """Without a majority, no node is marked as failed."""
    with start_cluster(3, **{**OPTIONS, "args": [*PROXY, "--enable-debug-command", "yes"]}) as cluster:
        first, *victims = cluster.nodes
        before = fill(first)
        with first.client() as operator:
            hold_at("noting", victims[0], operator, "ADD")
            for victim in victims:
                victim.kill()
            assert operator.read_raw().startswith(b"-TRYAGAIN The change waits")
        for victim in victims:
            victim.start()
        await_rules(cluster, [b"job:"])
        assert held_by(first) == before


def test_restores_change_capture_and_the_second_site_pass_through(tmp_path):
    with start_cluster(2, 0, **OPTIONS) as cluster, start_moon(appendonly="yes") as site, Consumer(cluster.nodes) as consumer:
        (first, second), moments = cluster.nodes, []
        first.call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        fill(first)
        consumer.is_equal_to(cluster)
        events = consumer.events
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{first.port}", "-p", site.port) as run, \
                Running(tmp_path / "run.log", "backup", "run", tmp_path / "store", "--interval", "20ms", "--prove-every", 0, "-p", first.port):
            soon(lambda: "changes follow" in run.said())
            await_archive(tmp_path / "store", now())
            syncs = [node.text("INFO", "stats").split("sync_full:")[1].split()[0] for node in cluster.nodes]
            for turn, step in enumerate(STEPS if FULL else ["prepared", "arriving"]):
                held = held_by(first)
                with first.client() as operator:
                    hold_at(step, second, operator, ("ADD", "DEL")[turn % 2])
                    moments.append((now(), held))
                    second.call("DEBUG", "HOLD-RULES", "none")
                    assert operator.read_raw() == b"+OK\r\n"
                first.connection.pipeline([("RPUSH", key, turn) for key in KEYS])
                events += len(KEYS)
            moments.append((now(), held := held_by(first)))
            await_archive(tmp_path / "store", now())
            soon(lambda: contents(site.client(), databases=1) == held)
            assert syncs == [node.text("INFO", "stats").split("sync_full:")[1].split()[0] for node in cluster.nodes]
            assert done("backup", "list", tmp_path / "store", "-o", "json").count('"until"') == 1
        consumer.is_equal_to(cluster)
        assert consumer.events == events
        for moment, held in moments:
            with start_moon() as target:
                done("restore", tmp_path / "store", "--at", moment, "-p", target.port, "--yes")
                assert contents(target.client(), databases=1) == held


def test_a_second_site_makes_the_same_changes_and_keeps_its_own_rules(tmp_path):
    series = [("TS.CREATE", "job:ts"), ("TS.CREATE", "job:sums"), ("TS.CREATERULE", "job:ts", "job:sums", "AGGREGATION", "sum", 10),
              ("TS.ADD", "job:ts", 1, 1), ("TS.ADD", "job:ts", 11, 1)]
    with start_cluster(2, 0, **OPTIONS) as cluster, start_cluster(3 if FULL else 2, 0, **OPTIONS) as site:
        first = cluster.nodes[0]
        change(site.nodes[0], "ADD", "own:")
        fill(first)
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{first.port}", "-p", site.nodes[0].port) as run:
            soon(lambda: "changes follow" in run.said())
            syncs = [node.text("INFO", "stats").split("sync_full:")[1].split()[0] for node in cluster.nodes]
            for verb in ("ADD", "DEL") * (10 if FULL else 1):
                with Counters(cluster.nodes):
                    change(first, verb)
                    await_rules(site, [b"own:", b"job:"][:1 + (verb == "ADD")])
                if verb == "ADD":  # Only the rule lets a cluster take these.
                    assert not any(isinstance(reply, ReplyError) for reply in first.connection.pipeline(series))
                held = held_by(first)
                soon(lambda held=held: held_by(site.nodes[0]) == held)
                first.call("DEL", "job:ts", "job:sums")
            assert syncs == [node.text("INFO", "stats").split("sync_full:")[1].split()[0] for node in cluster.nodes], run.said()


@pytest.mark.full
def test_a_second_site_and_a_restore_follow_a_change_in_steps(tmp_path):
    with start_cluster(2, 0, **OPTIONS) as cluster, start_cluster(2, 0, **OPTIONS) as site:
        first, second = cluster.nodes
        first.connection.pipeline([("SETRANGE", key, 600000, key) for key in KEYS])
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{first.port}", "-p", site.nodes[0].port) as run, \
                Running(tmp_path / "run.log", "backup", "run", tmp_path / "store", "--interval", "20ms", "--prove-every", 0, "-p", first.port):
            soon(lambda: "changes follow" in run.said())
            await_archive(tmp_path / "store", now())
            for verb in ("ADD", "DEL"):
                with Counters(cluster.nodes):
                    change(first, verb)
                    await_rules(site, [b"job:"] * (verb == "ADD"))
                held = held_by(first)
                soon(lambda held=held: held_by(site.nodes[0]) == held)
            with first.client() as operator:
                hold_at("arriving", second, operator, "ADD")
                moment = now()
                assert listed(second)["stored"] == b"" and listed(second)["keys"] < len(KEYS)
                second.call("DEBUG", "HOLD-RULES", "none")
                assert operator.read_raw() == b"+OK\r\n"
            await_archive(tmp_path / "store", now())
        done("restore", tmp_path / "store", "--at", moment, "-p", first.port, "--replace", "--yes")
        assert held_by(first) == held


def tries_to_move(source, target):
    """A migration is given up if a member of its groups restarts or catches up meanwhile."""
    source.error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 3000, "NODE", target.id)
    return any(first == 0 and owner[2].decode() == target.id for first, _, owner, *_ in source.call("CLUSTER", "SLOTS"))


@pytest.mark.full
@pytest.mark.timeout(1500)
def test_a_hundred_changes_under_writes_kills_and_slot_moves(tmp_path):
    rng = random.Random(76)
    with start_cluster(3, 1, **OPTIONS) as cluster, start_moon(appendonly="yes") as site, Consumer(cluster.nodes) as consumer:
        groups = [in_sync(members) for members in groups_of(cluster)]
        for members in groups:
            set_mode(members, "sync")
        cluster.nodes[0].call("CDC.SLOT", "CREATE", "copy", "0", "CLUSTER")
        consumer.start()
        owner = 0
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{cluster.nodes[0].port}", "-p", site.port) as run:
            soon(lambda: "changes follow" in run.said())
            with Counters(cluster.nodes, may_fail=True) as counters:
                for turn in range(100):
                    verb, members = ("ADD", "DEL")[turn % 2], rng.choice(groups)
                    with rng.choice(cluster.nodes).client() as operator:
                        if turn % 3 == 0:
                            primary = serving(members)
                            hold_at(STEPS[turn // 3 % len(STEPS)], primary, operator, verb)
                            victim = primary if rng.random() < 0.7 else rng.choice(cluster.nodes)
                            victim.kill()
                            victim.start()
                            primary.call("DEBUG", "HOLD-RULES", "none")
                        else:
                            operator.send(encode(["CLUSTER", "TAGRULES", verb, "job:"]))
                            soon(lambda wanted=[b"job:"] * (verb == "ADD"): listed(cluster.nodes[0])["wanted"] == wanted)
                        if turn % 10 == 1:
                            owner = (owner + 1) % 3
                            soon(lambda to=owner: tries_to_move(serving(groups[to - 1]), serving(groups[to])))
                        await_rules(cluster, [b"job:"] * (verb == "ADD"))
                    for members in groups:
                        in_sync(members)
                    cluster.settle()
                    cluster.wait_ok()
                    counters.go_on()
            held = held_by(cluster.nodes[0])
            counters.check(held)
            soon(lambda: contents(site.client(), databases=1) == held)
        consumer.is_equal_to(cluster)
        for members in groups:
            assert_equal(*in_sync(members))
