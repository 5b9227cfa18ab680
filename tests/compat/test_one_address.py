"""Compares the one address of a cluster with a single Moon, in what is not in the reply too: events, invalidations, the order of messages,
the slow log, and refusals at `maxmemory`. The client's member has no slots, and three groups are behind it."""
import contextlib

import pytest

import compare
import families
import generators
from moonlib.across import PROXY, apart
from moonlib.cluster import start_cluster
from moonlib.resp import encode, parse
from moonlib.server import start_moon
from moonlib.together import until
from moonlib.told import Stage, play
from test_told import EVENTS, SCRIPTS, TRACKING

MARKS = [key.encode() for key in apart("mark")]
# These answer by chance, or about one node, or tell of the time. FLUSHALL and its like would drop the marks' tracking.
LEFT_OUT = {"RANDOMKEY", "FLUSHALL", "FLUSHDB", "SWAPDB", "SELECT", "PFDEBUG", "OBJECT|IDLETIME", "OBJECT|FREQ", "MEMORY|USAGE", "RESTORE-ASKING",
            "XINFO|CONSUMERS", "XINFO|STREAM", "XPENDING"}


@pytest.fixture(scope="module", name="servers")
def fixture_servers():
    """Returns the single node, the client's member and all members."""
    with start_cluster(primaries=3, shards=1, args=PROXY) as cluster, start_moon(shards=1) as alone:
        door = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield alone, door, cluster.nodes


@contextlib.contextmanager
def setting(servers, name, value, usual):
    def give(value):
        for server in (servers[0], *servers[2]):
            with server.client() as client:
                client.call("CONFIG", "SET", name, value)
    give(value)
    try:
        yield
    finally:
        give(usual)


class Witness:
    """A client that tracks what it reads, and a subscriber to all keyspace events."""

    def __init__(self, server):
        self.client, self.listener = server.client(resp=3), server.client(resp=3)
        self.client.pipeline([("FLUSHALL",), ("CLIENT", "SETNAME", "witness")])
        self.client.call("CLIENT", "TRACKING", "ON")
        self.listener.call_raw("PSUBSCRIBE", "__keyspace@*")

    def close(self):
        self.client.close()
        self.listener.close()

    def run(self, commands):
        """Returns the replies, the invalidated keys and the events. A write to each group then shows that no more will come."""
        marking = [words for key in MARKS for words in (("STRLEN", key), ("SET", key, 1))]
        self.client.send(b"".join(map(encode, [*commands, *marking])))
        replies, stale, events = [], [], []
        while len(replies) < len(commands) + len(marking) or not set(MARKS) <= set(stale):
            node = parse(raw := self.client.read_raw())
            if node.kind == ">":
                stale += [key.held for key in node.held[1].held]
            else:
                replies.append(raw)
        while sum(key in MARKS for key, _ in events) < len(MARKS):
            channel, event = (node.held for node in parse(self.listener.read_raw()).held[2:])
            events.append((channel.partition(b"@0__:")[2] or channel, event))
        return replies[:len(commands)], sorted(stale), sorted(events, key=lambda event: event[0])


def spread(command):
    """Drops the hash tags, so that a command's keys lie in several groups."""
    return [word.removeprefix("{t}") if isinstance(word, str) else word for word in command]


def drawn(family, length):
    by_chance = LEFT_OUT | set(families.mapping("ALONE")) | set(families.mapping("COMING"))
    names = [name for name in generators.FAMILIES[family] if name not in by_chance and not generators.is_blocking(name)]
    return [spread(command) for command in generators.draw_sequence(f"one address {family}", length, [*names, "SET", "DEL"])]


def name_of(command):
    name = str(command[0]).upper()
    return name if name in generators.GENERATORS or len(command) < 2 else f"{name}|{str(command[1]).upper()}"


@pytest.mark.parametrize("family", list(generators.FAMILIES))
def test_same_side_effects(servers, family, full):
    with setting(servers, "notify-keyspace-events", "KA", ""), contextlib.closing(Witness(servers[0])) as alone, \
         contextlib.closing(Witness(servers[1])) as cluster:
        for index, command in enumerate(drawn(family, 2000 if full else 120)):
            request = [("MULTI",), command, ("EXEC",)] if index % 4 == 0 else [command]
            (wanted, *told), (got, *heard) = alone.run(request), cluster.run(request)
            assert heard == told, f"command {index}: {heard} {told} {request} {wanted}"
            if index % 4 != 0:
                assert compare.same_reply(name_of(command), wanted[0], got[0], command), f"command {index}: {command} {wanted} {got}"


@pytest.mark.parametrize("family", list(generators.FAMILIES))
def test_same_refusals_at_maxmemory(servers, family, full):
    commands = drawn(family, 1000 if full else 120)
    before, after = commands[:len(commands) // 2], commands[len(commands) // 2:]
    with servers[0].client() as alone, servers[1].client() as cluster:
        for client in (alone, cluster):
            client.pipeline_raw([("FLUSHALL",), *before])
        with setting(servers, "maxmemory", 1, 0):
            for command, wanted, got in zip(after, alone.pipeline_raw(after), cluster.pipeline_raw(after), strict=True):
                # A command that is taken apart is refused at its first write, so it may find that it has none.
                has_nothing_to_do = got in (b":0\r\n", b"$-1\r\n") or got.startswith((b"-WRONGTYPE", b"-ERR"))
                assert got.startswith(b"-OOM") == wanted.startswith(b"-OOM") or has_nothing_to_do, f"{command} {wanted} {got}"


def test_the_slow_logs_have_each_command_once_and_name_its_client(servers):
    def logged(client, members):
        address = client.call("CLIENT", "INFO").split(b" addr=")[1].split()[0]
        for member in members:
            member.client().call("SLOWLOG", "RESET")
        client.pipeline_raw(commands)
        entries = [entry for member in members for entry in member.client().call("SLOWLOG", "GET", -1)]
        return sorted(entry[3] for entry in entries if entry[4] == address)

    commands = [command for command in drawn("hashes", 100) if name_of(command) != "DEL"]
    with setting(servers, "slowlog-log-slower-than", 0, 10000):
        assert logged(servers[1].client(), servers[2]) == logged(servers[0].client(), servers[:1])


# Why a script's pushes differ at the one address.
DIFFERENT = {"channels: of scripts": "a script's PUBLISH counts the subscribers of one node",
             "tracking: somebody else is told": "the error for an unknown target says that it must be on the same node"}
CASES = {**{f"channels: {name}": (script, {"a": 2, "b": 3, "c": 2}, "") for name, script in SCRIPTS.items()},
         **{f"tracking: {name}": (script, {"a": 3, "b": 2, "c": 2}, "") for name, script in TRACKING.items()},
         **{f"events: {name}": (script, {"a": 3, "c": 2}, classes) for name, (classes, script) in EVENTS.items()}}


@pytest.mark.parametrize("name", [name for name in CASES if name not in DIFFERENT])
def test_same_pushes(servers, name):
    """Messages and events must keep their order. Invalidations come from several nodes, so only their keys are compared."""
    def flat(told):
        return [node for node in told if node.held[0].held != b"invalidate"], sorted(
            key.held for node in told if node.held[0].held == b"invalidate" for key in node.held[1].held or ())

    def has_arrived():
        for client, (_, told) in heard.items():
            told.extend(stage.heard(client)[1])
        return all(len(ours) >= len(theirs) for client in heard for ours, theirs in zip(flat(heard[client][1]), flat(wanted[client][1]), strict=True))

    script, clients, classes = CASES[name]
    with setting(servers, "notify-keyspace-events", classes, ""):
        expected = play(servers[0], clients, script)
        with Stage(servers[1], clients) as stage:
            for step, wanted in zip(script, expected, strict=True):
                heard = stage.step(step[0], *(step[1:] if isinstance(step[1], tuple) else (step[1:],)))
                until(has_arrived, 5)
                for client, (replies, told) in heard.items():
                    assert (replies, flat(told)) == (wanted[client][0], flat(wanted[client][1])), f"{step}: {replies} {told}"
