"""The agent gives tag rules to families of keys, and an import proposes them (docs/operating/tag-rules.md)."""
import contextlib
import itertools
import select
import shlex
import socket
import socketserver
import threading

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import ctl, done
from moonlib.group_replication import STEADY
from moonlib.groups import in_sync
from moonlib.released import LEVEL_3, released_binary
from moonlib.server import start_moon
from system.node.cluster.placement.test_moving import await_rules, change, listed

DEBUG = ["--enable-debug-command", "yes"]
NUMBERS = itertools.count()
WINDOWS, WINDOW_MS, REQUESTS = 5, 100, 16


def transaction(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def sets(prefix, verb="SADD"):
    """Writes to enough keys that some are on each node."""
    return transaction(*((verb, f"{prefix}{name}", 1) for name in "abcdef"))


def entity(prefix):
    """Makes a new key, and adds it to some indexes."""
    return transaction(("HSET", f"{prefix}{next(NUMBERS)}", "a", 1), *sets(prefix)[1:-1])


def one_address(node):
    client = node.client()
    client.call("CLIENT", "CAPA", "proxy")
    return client


def events(node):
    return "\n".join(word.decode() for row in node.call("CLUSTER", "EVENTS") for word in row if isinstance(word, bytes))


def states(node):
    return {family[0].decode(): family[3].decode() for family in listed(node)["families"]}


def drive(node, requests, windows=WINDOWS):
    """Fills windows, which only the test ends. A request is counted after its reply, but before the next begins."""
    with one_address(node) as client:
        for _ in range(windows):
            client.pipeline([*(words for _ in range(REQUESTS) for words in requests()), ("PING",)])
            node.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)


@pytest.fixture(scope="module", name="shared")
def fixture_shared():
    with start_cluster(primaries=2, shards=2, places_keys=True, args=DEBUG) as started:
        soon(lambda: listed(started.nodes[0])["agent"] == b"on")
        yield started


@pytest.fixture(name="cluster")
def fixture_cluster(shared):
    front = shared.nodes[0]
    front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
    yield shared
    front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
    for node in shared.nodes:
        node.call("DEBUG", "HOLD-RULES", "none")
    soon(lambda: listed(front)["phase"] == b"none")
    for rule in listed(front)["rules"]:
        change(front, "DEL", rule)
    await_rules(shared, [])


def test_a_queue_gets_a_rule_once_and_a_cache_or_a_data_set_none(cluster):
    front, other = cluster.nodes

    def requests():
        return [*transaction(*entity("mail:")[1:-1], ("RPOP", "mail:wait")), *entity("user:"), *sets("cache:", "SET"),
                ("SUNION", *(f"read:{name}" for name in "abcdef")),
                *transaction(*entity("session:")[1:-1], ("ZREMRANGEBYSCORE", "session:ages", 0, 1))]

    drive(front, requests, WINDOWS - 1)
    assert states(front).items() >= {"mail:": "the agent is watching it", "user:": "it has ever new keys, like a data set that grows",
                                     "cache:": "most of these requests use only strings, like a cache",
                                     "read:": "most of these requests write nothing",
                                     "session:": "it has ever new keys, like a data set that grows"}.items()
    drive(front, requests, 1)
    await_rules(cluster, [b"mail:"])
    assert other.call("SMEMBERS", "mail:a") == [b"1"] and states(front)["mail:"] == "it has a rule"
    soon(lambda: "the agent wants the tag rule mail:: 160 requests a second" in events(other) and "mail: is added, and" in events(other))
    change(other, "DEL", "mail:")
    await_rules(cluster, [])
    drive(front, lambda: [*requests(), *sets("late:")])
    await_rules(cluster, [b"late:"])
    assert states(front)["mail:"] == "an operator has lifted such a rule"
    said = ctl("doctor", "-o", "json", "-p", front.port)[1]
    assert "are on several nodes, which took" in said and "add 'cache:" not in said


def test_a_rule_leaves_out_the_keys_that_only_begin_alike(cluster):
    front = cluster.nodes[0]
    lists, results = ["tasks", *(f"tasks\x06{n}" for n in range(6))], [f"tasks-result-{n}" for n in range(9)]
    slots = [front.call("CLUSTER", "KEYSLOT", key) for key in (lists[0], *results)]
    drive(front, lambda: [("LPUSH", lists[-1], 1), ("BRPOP", *lists, 0)])
    await_rules(cluster, [rb"{tasks}\x06"])
    assert [front.call("CLUSTER", "KEYSLOT", key) for key in (*lists[1:], *results)] == slots[:1] * 6 + slots[1:]
    soon(lambda: r"the tag rule {tasks}\x06 is added" in events(front))


def test_pipelines_get_a_rule_only_if_they_keep_writing_the_same_collections(cluster):
    front = cluster.nodes[0]

    def apart(prefix):
        slots = {f"{prefix}{name}": front.call("CLUSTER", "KEYSLOT", f"{prefix}{name}") for name in "abcdef"}
        return min(slots, key=slots.get), max(slots, key=slots.get)

    (near, far), cached, (_, index), rare = (apart(prefix) for prefix in ("push:", "page:", "lru:", "rare:"))
    fresh = (key for n in NUMBERS if front.call("CLUSTER", "KEYSLOT", key := f"lru:{n}") < 8192)
    with one_address(front) as client:
        for _ in range(WINDOWS):
            for turn in range(10 * REQUESTS):
                client.pipeline([("SADD", near, 1), ("LPUSH", far, 1)][::(1, -1)[turn % 2]])
                client.pipeline([("SET", key, 1) for key in cached])
                client.pipeline([("HSET", next(fresh), "f", 1), ("ZPOPMIN", index)])
            client.pipeline([("SADD", key, 1) for key in rare])
            client.call("PING")
            front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
    await_rules(cluster, [b"push:"])
    found = states(front)
    assert "page:" not in found and "ever new keys" in found["lru:"] and "few such requests" in found["rare:"]
    assert front.call("CLUSTER", "KEYSLOT", near) == front.call("CLUSTER", "KEYSLOT", far)
    assert not {b"lru:", b"rare:"} & {rule for rule, _ in listed(front)["suggested"]}


@pytest.mark.parametrize("key, prefix, rule", [("it's;$(x)", ":", "{it's;$(x)}:"), ("--dash:", "", "--dash:"), ("byte", "\x06", r"{byte}\x06")])
def test_the_rules_that_moonctl_shows_can_be_pasted_into_a_shell(cluster, key, prefix, rule):
    front = cluster.nodes[0]
    drive(front, lambda: transaction(("SADD", key, 1), *sets(key + prefix)[1:-1]), 1)
    advised = [shlex.split(line) for line in ctl("doctor", "-p", front.port)[1].splitlines() if line.strip().startswith("moonctl cluster tag-rules")]
    words, = (words for words in advised if words[-1] == rule)
    assert rule in done(*words[1:4], "-p", front.port, *words[4:]).split()
    await_rules(cluster, [rule.encode()])
    soon(lambda: f"the tag rule {rule} is added" in done("cluster", "events", "-p", front.port))


def test_a_worker_may_look_twice_for_each_job_that_it_takes(cluster):
    drive(cluster.nodes[0], lambda: [*sets("polled:", "LPOP"), *sets("polled:", "LINDEX") * 2])
    await_rules(cluster, [b"polled:"])


@pytest.mark.parametrize("prefix, others, reason", [
    pytest.param("large:", [("SETRANGE", f"large:{n}", 9 << 20, "x") for n in range(4)], "the family is large", marks=pytest.mark.full),
    ("direct:", [("SADD", "direct:a", 1)] * 2, "cluster clients use its keys"),
    ("hot:", [("SADD", "hot:a", 1)] * 2000, "its keys also get"),
    ("shown:", [("SCARD", "shown:a")] * 500, "its keys are mostly read")], ids=lambda value: value if isinstance(value, str) else "")
def test_the_agent_leaves_alone(cluster, prefix, others, reason):
    front = cluster.nodes[0]
    for node in cluster.nodes:
        node.call("DEBUG", "HOLD-RULES", "noting")
    drive(front, lambda: sets(prefix))
    owner = cluster.nodes[front.call("CLUSTER", "KEYSLOT", f"{prefix}a") >= 8192]
    with one_address(owner) as client:
        soon(lambda: client.call("SADD", f"{prefix}a", 1) == 0 and listed(owner)["phase"] == b"noting" and listed(owner)["done-here"] > 0)
        (owner.connection if prefix == "direct:" else client).pipeline(others)
    for node in cluster.nodes:
        node.call("DEBUG", "HOLD-RULES", "none")
    soon(lambda: f"the tag rule {prefix} is" in events(front))
    assert f"the tag rule {prefix} is not added: {reason}" in events(front)
    await_rules(cluster, [])
    assert "has tried it" in states(front)[prefix]


def test_the_agent_counts_the_reads_at_replicas():
    with start_cluster(primaries=2, shards=1, places_keys=True, args=[*DEBUG, *STEADY]) as fresh:
        front, other = fresh.nodes
        replica = in_sync([other, fresh.add(other)])[1]
        fresh.settle()
        fresh.wait_ok()
        soon(lambda: listed(front)["agent"] == b"on")
        front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
        for prefix, reader, reason in (("shown:", one_address(replica), "its keys are mostly read"), ("direct:", replica.client(), "cluster clients use its keys")):
            for node in fresh.nodes:
                node.call("DEBUG", "HOLD-RULES", "noting")
            drive(front, lambda prefix=prefix: sets(prefix))
            read = "SCARD", next(key for n in NUMBERS if front.call("CLUSTER", "KEYSLOT", key := f"{prefix}{n}") >= 8192)
            reader.call("READONLY")
            soon(lambda reader=reader, read=read: reader.call(*read) == 0 and listed(replica)["done-here"] > 0)
            reader.pipeline([read] * 250)
            replica.call("DEBUG", "HOLD-RULES", "none")
            soon(lambda: listed(replica)["done-here"] == 0)  # It has reported its counts.
            for node in (front, other):
                node.call("DEBUG", "HOLD-RULES", "none")
            soon(lambda prefix=prefix: f"the tag rule {prefix} is" in events(front))
            assert f"the tag rule {prefix} is not added: {reason}" in events(front)
            await_rules(fresh, [])


def test_a_paused_agent_places_nothing(cluster):
    front = cluster.nodes[0]
    front.call("CLUSTER", "AGENT", "SHAPE", "REPLICAS", 0)
    front.call("CLUSTER", "AGENT", "PAUSE")
    drive(front, lambda: sets("paused:"), 1)
    soon(lambda: states(front)["paused:"] == "the agent is paused")
    drive(front, lambda: sets("paused:"))
    assert states(front)["paused:"] == "the agent is paused"
    front.call("CLUSTER", "AGENT", "RESUME")
    await_rules(cluster, [b"paused:"])


@pytest.mark.full
def test_the_clock_ends_windows_by_default():
    with start_cluster(primaries=2, places_keys=True) as fresh, one_address(fresh.nodes[0]) as client:
        soon(lambda: client.pipeline(sets("mail:") * REQUESTS) and listed(fresh.nodes[0])["rules"] == [b"mail:"])


@pytest.mark.full
@pytest.mark.timeout(1800)  # The test may have to build the release.
def test_the_agent_is_off_in_an_upgraded_cluster_until_the_operator_says_so():
    with start_cluster(primaries=3, binary=released_binary(LEVEL_3), places_keys=True, appendonly="yes", args=DEBUG) as old:
        for node in old.nodes:
            node.stop()
        for node in old.nodes:
            node.start(binary=None)
        old.wait_ok()
        front = old.nodes[0]
        soon(lambda: not front.error("CLUSTER", "UPGRADE", "FINISH"))
        old.add(binary=None)
        soon(lambda: all(node.info()["feature_level"] == "5" for node in old.nodes))
        old.wait_ok()
        front.call("DEBUG", "FAMILY-WINDOW", WINDOW_MS)
        drive(front, lambda: sets("mail:"), 2 * WINDOWS)
        assert [listed(node)["agent"] for node in old.nodes] == [b"off"] * 4
        assert states(front) == {"mail:": "the agent is off"} and listed(front)["wanted"] == []
        old.nodes[1].call("CONFIG", "SET", "cluster-tag-rules-agent", "yes")
        await_rules(old, [b"mail:"])


@contextlib.contextmanager
def busy_under_monitor(source, commands):
    """Yields the port of a relay to the source. The lines of the commands come with the reply to MONITOR, so no sample can miss them."""
    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection(("127.0.0.1", source.port)) as far, contextlib.suppress(OSError):
                while data := (ready := select.select([self.request, far], [], [])[0][0]).recv(1 << 16):
                    (self.request if ready is far else far).sendall(data)
                    if ready is not far and b"MONITOR" in data:
                        lines = far.recv(1 << 16)
                        with source.client() as client:
                            client.pipeline([*commands, ("ECHO", "end")])
                        while not lines.endswith(b'"end"\r\n'):
                            lines += far.recv(1 << 16)
                        self.request.sendall(lines)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as relay:
        threading.Thread(target=relay.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield relay.server_address[1]
        finally:
            relay.shutdown()


@pytest.mark.parametrize("value_bytes", [1, pytest.param(70000, marks=pytest.mark.full)])
def test_an_import_proposes_rules(cluster, value_bytes):
    traffic = [("SET", "page", "x" * value_bytes), *transaction(("SADD", "queues", "a"), ("LPUSH", "queue:a", 1)), ("BRPOP", "cel", "cel\x06\x163", 0.001),
               ("EVAL", "redis.call('hset', 'app:job:1', 1, 1) redis.call('lpush', 'app:wait', 1)", 0),
               *transaction(("SET", "cache:1", 1), ("SET", "cache:2", 1))]
    with start_moon() as source, source.client() as client, busy_under_monitor(source, traffic * 3) as port:
        client.pipeline([("RPUSH", "idle:q:wait", 1), ("ZADD", "idle:q:done", 1, 1), ("SET", "idle:q:id", 1),
                         *((verb, f"user:{n}:{verb}", 1) for n in range(100) for verb in ("RPUSH", "SADD"))])
        said = ctl("import", f"redis://127.0.0.1:{port}", "--dry-run", "--replace-live", "-p", cluster.nodes[0].port)[1]
    assert sorted(line.split("'")[1] for line in said.splitlines() if "tag-rules add" in line) == ["app:", "idle:q:", "queue", r"{cel}\x06"], said
