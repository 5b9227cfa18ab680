"""Random pipelines, MULTIs and scripts get the same replies from a cluster under faults as from one node, with or without each shortcut.

Each client has keys of its own, so its replies do not depend on the others. All read some constants, and raise one counter. The groups are in
sync mode, and the clients' node never fails, so no reply may be an error that one node does not give."""
import concurrent.futures
import itertools
import random
import signal
import threading

import pytest

from moonlib.across import PROXY, slot_of
from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.resp import encode
from moonlib.server import start_moon
from moonlib.together import let_pass, until

CLIENTS = 4
CONSTANTS = [f"constant{n}" for n in range(6)]
SCRIPTS = ["return {redis.call('INCR', KEYS[1]), redis.call('APPEND', KEYS[2], 1)}",
           "redis.call('INCR', KEYS[1]) return redis.call('INCRBY', ARGV[1], redis.call('STRLEN', ARGV[2]))",
           "if redis.call('INCR', KEYS[1]) % 2 == 0 then return redis.call('GET', ARGV[1]) end return redis.pcall('LPOP', ARGV[2])",
           "for i = 1, 5 do redis.call('INCR', ARGV[1 + i % 2]) end return redis.call('GET', KEYS[1])"]


class Requests:
    """Draws the requests of one client."""

    def __init__(self, name):
        self.name, self.random, self.hot = name, random.Random(f"{name} {random.random()}"), 0
        self.keys = {kind: [f"{name}:{kind}{n}" for n in range(6)] for kind in ("number", "list", "hash", "zset", "large", "graph")}

    def key(self, kind):
        """Now and then it has the wrong type."""
        return self.random.choice(self.keys["zset" if kind != "large" and self.random.random() < 0.02 else kind])

    def read(self):
        key = self.key
        return self.random.choice([("GET", key("number")), ("GET", self.random.choice(CONSTANTS)), ("TTL", key("number")), ("LRANGE", key("list"), 0, -1),
                                   ("HGET", key("hash"), "f1"), ("ZRANGE", key("zset"), 0, -1, "WITHSCORES"), ("LLEN", key("large")),
                                   ("EVAL_RO", "return redis.pcall('GET', KEYS[1])", 1, key("number"))])

    def write(self):
        key, n = self.key, self.random.randrange(4)
        return self.random.choice([("INCR", key("number")), ("SET", key("number"), n, "GET"), ("GETDEL", key("number")), ("RPUSH", key("list"), n),
                                   ("LPOP", key("list")), ("HINCRBY", key("hash"), f"f{n}", 1), ("ZINCRBY", key("zset"), 1, n), ("DEL", key("hash"))])

    def of_several_keys(self):
        key, n = self.key, self.random.randrange(4)
        return self.random.choice([("MGET", key("number"), key("number"), CONSTANTS[n]), ("MSET", key("number"), n, key("number"), n + 1),
                                   ("DEL", key("number"), key("list")), ("EXISTS", key("hash"), key("list")), ("MSETNX", key("number"), 1, key("number"), 2),
                                   ("LMOVE", key("list"), key("list"), "LEFT", "RIGHT"), ("LMPOP", 2, key("list"), key("list"), "LEFT"),
                                   ("RENAME", key("number"), key("number")), ("ZUNIONSTORE", key("zset"), 2, key("zset"), key("zset"), "AGGREGATE", "MAX"),
                                   ("COPY", key("number"), key("number"), "REPLACE"), ("ZMOVE", key("zset"), key("zset"), "MIN")])

    def script(self):
        script, numbers = self.random.choice(SCRIPTS), self.random.sample(self.keys["number"], 3)
        if "KEYS[2]" in script:
            return ("EVAL", script, 2, *numbers[:2])
        return ("EVAL", f"{script} -- {self.random.randrange(50)}", 1, *numbers)  # A node remembers a script that has left its owner.

    def single(self):
        return self.random.choice([self.read, self.write, self.write, self.of_several_keys, self.script])()

    def request(self):
        kind = self.random.randrange(12)
        if kind == 0:
            return [("MULTI",), *(self.single() for _ in range(self.random.randint(1, 4))), ("EXEC",)]
        if kind == 1:
            self.hot += 1
            return [("EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[2])", 2, "hot", f"{self.name}:beside")]
        if kind == 3:
            return [("MULTI",), self.read(), ("EXEC",)]
        if kind == 4:
            return [("EVAL", "return redis.pcall('SET', KEYS[1], redis.call('STRLEN', KEYS[2]))", 2, self.key("number"), self.key("number"))]
        if kind == 5 and self.random.random() < 0.3:
            return [("GRAPH.ADDNODE", self.key("graph"), "Person")]
        if kind == 6 and self.random.random() < 0.3:
            return [("MULTI",), self.single(), ("EXEC", self.random.choice(["NX", "XX"]), self.key("number"))]
        if kind == 2 and self.random.random() < 0.2:
            return [("RPUSH", key := self.key("large"), str(self.random.random()) * 5000), ("BLPOP", key, 0)]
        return [self.single()]

    def pipeline(self):
        kinds = self.random.choice([[self.read], [self.write], [self.read, self.write], None, None])
        count = self.random.randint(1, 16)
        return [self.random.choice(kinds)() for _ in range(count)] if kinds else [command for _ in range(count) for command in self.request()]


class Comparison:
    """Runs the clients for as long as its block lasts."""

    def __init__(self, front, single, name):
        self.front, self.single, self.ends, self.rounds = front, single, threading.Event(), [0] * CLIENTS
        self.pool = concurrent.futures.ThreadPoolExecutor(CLIENTS)
        self.clients = [self.pool.submit(self.run, n, Requests(f"{name}{n}")) for n in range(CLIENTS)]

    def run(self, number, requests):
        with self.front.client() as ours, self.single.client() as theirs:
            while not self.ends.is_set():
                commands = requests.pipeline()
                for n, pair in enumerate(zip(ours.pipeline_raw(commands), theirs.pipeline_raw(commands), strict=True)):
                    assert pair[0] == pair[1], (n, [str(command)[:200] for command in commands])
                self.rounds[number] += 1
            contents = [("DUMP", key) for kind in ("number", "list") for key in requests.keys[kind]]
            assert ours.pipeline_raw(contents) == theirs.pipeline_raw(contents)

    def goes_on(self, rounds=3):
        """A successor has only its predecessor's receipts, so the next fault waits until all clients have asked it."""
        before = list(self.rounds)
        until(lambda: any(client.done() for client in self.clients) or all(now >= was + rounds for now, was in zip(self.rounds, before, strict=True)))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.ends.set()
        self.pool.shutdown()
        for client in self.clients:
            client.result()
        with self.single.client() as theirs:
            assert self.front.call("GET", "hot") == theirs.call("GET", "hot")


@pytest.fixture(scope="module", name="both", params=["without keys", "with keys"])
def fixture_both(request):
    """The clients' node is in no group, or the primary of the first."""
    with start_cluster(primaries=3, replicas=1, shards=2, appendonly="yes", args=PROXY) as cluster, start_moon() as single:
        groups = groups_of(cluster)
        front = serving(groups[0]) if request.param == "with keys" else cluster.add()
        cluster.settle()
        for group in groups:
            set_mode(group, "sync")
        with single.client() as theirs:
            for server in front, theirs:
                server.call("MSET", *(word for key in CONSTANTS for word in (key, key)))
        yield groups, front, single


def kill(groups, _):
    group = random.choice(groups[1:])
    primary = in_sync(group)[0]
    primary.kill()
    serving(group)
    primary.start()
    in_sync(group)


def replace(groups, _):
    group = random.choice(groups[1:])
    replica = in_sync(group)[1]
    hand_over(replica)
    soon(lambda: serving(group) is replica)
    in_sync(group)


def move(groups, name):
    """Some keys go to the next group, and come back."""
    slot = slot_of(f"{name}0:number0")
    home, first = slot * 3 // SLOTS, slot * 3 // SLOTS * SLOTS // 3 + 1
    for source, target in (home, (home + 1) % 3), ((home + 1) % 3, home):
        move_slots(serving(groups[source]), serving(groups[target]), max(first, slot - 1000), max(first, slot))


def add_rule(groups, name):
    soon(lambda: not serving(groups[0]).error("CLUSTER", "TAGRULES", "ADD", f"{name}1:"))


def ways_of(front):
    return {name: int(count) for line in front.text("INFO", "txn").splitlines() if line.startswith("way_") for name, count in [line.split(":")]}


def compare(both, name, faults):
    groups, front, single = both
    before = ways_of(front)
    with Comparison(front, single, name) as clients:
        for fault in faults:
            clients.goes_on()
            fault(groups, name)
        clients.goes_on(10)
    return {way for way, count in ways_of(front).items() if count > before[way]}


def test_every_reply_is_that_of_one_node(both):
    ways = compare(both, "all", [kill, replace, move, add_rule, kill])
    assert ways - {"way_here"} == {"way_forwarded", "way_across", "way_pipeline_read", "way_pipeline_claimed", "way_taken_back"}


@pytest.mark.parametrize("shortcut, unused", [("batch", "way_pipeline_claimed"), ("peek", "way_pipeline_read"), ("line", None), ("in-place", None),
                                              ("early-vote", None), ("early-reply", None)])
def test_no_reply_depends_on_a_shortcut(both, shortcut, unused):
    both[1].call("DEBUG", "WITHOUT-SHORTCUT", shortcut)
    try:
        assert unused not in compare(both, shortcut, [kill])
    finally:
        both[1].call("DEBUG", "WITHOUT-SHORTCUT", "none")


def test_pipelines_outlast_a_failover_that_keeps_only_some_shards_writes():
    """A large value clogs one shard's stream to the frozen replica, which so gets later writes and lacks earlier ones."""
    args = [*PROXY, "--cluster-lease-time", 4000]  # The frozen replica must stay in the in-sync set, also on a slow machine.
    with start_cluster(primaries=1, replicas=1, shards=4, appendonly="yes", args=args) as cluster, start_moon() as single:
        (group,), front = groups_of(cluster), cluster.add()
        cluster.settle()
        set_mode(group, "sync")
        clients = [(Requests(f"uneven{n}"), front.client(), single.client()) for n in range(40)]
        for turn in range(3):
            primary, replica = in_sync(group)
            pipelines = [[command for command in requests.pipeline() if "hot" not in command] for requests, _, _ in clients]
            replica.signal(signal.SIGSTOP)
            primary.client().send(encode(["SETRANGE", f"clog{turn}", 0, random.randbytes(8 << 20)]))
            until(lambda primary=primary: "cmdstat_setrange" in primary.text("INFO", "commandstats"))
            for (_, ours, _), commands in zip(clients, pipelines, strict=True):
                ours.send(b"".join(map(encode, commands)))
            let_pass(0.1, "the primary runs what it can, and no reply shows that")
            primary.kill()
            replica.signal(signal.SIGCONT)
            for (_, ours, theirs), commands in zip(clients, pipelines, strict=True):
                assert [ours.read_raw() for _ in commands] == theirs.pipeline_raw(commands), [str(command)[:200] for command in commands]
            primary.start()
            in_sync(group)[0].call("CONFIG", "RESETSTAT")


@pytest.mark.full
@pytest.mark.timeout(600)
def test_every_reply_is_that_of_one_node_through_many_faults(both):
    compare(both, "many", itertools.islice(itertools.cycle([kill, replace, kill, move]), 24))
