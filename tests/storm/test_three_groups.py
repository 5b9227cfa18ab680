"""Sends the storm's commands to three groups and to a single node: alone, in MULTI, in scripts and in TXNs. The replies and the data
must be equal, although the keys of a request are on any nodes."""
import re

import pytest

from digest import differences
from grammar import Draw, Table
from moonlib.across import PROXY
from moonlib.cluster import start_cluster
from moonlib.contents import contents
from moonlib.resp import ReplyError, encode, value_of
from moonlib.server import start_moon
from moonlib.setups import FULL

# The results of these commands depend on chance, the clock or the server. Only a single node keeps the count that PFCOUNT caches.
UNEQUAL = re.compile(r"rand|spop|scan|ttl|time|expire$|setex$|claim|profile|slowlog|memory|info$|debug|^object|^dump|^restore|^script|^function|"
                     r"^eval|^fcall|^ws|^temporal|^ft\.|^mq|^xpending|^xreadgroup|^pubsub|publish|^himport|^query|^topk|^pfcount|^graph\.(list|udf)|"
                     r"^ts\.(m|query|incrby|decrby)")
UNEQUAL_WORDS = {"*", "EX", "PX", "BLOCK"}
# A cluster refuses these commands over several nodes, as docs/reference/proxy-commands.md says. A rule's keys must be in one slot.
REFUSED = re.compile(r"^(move|swapdb|keys|bless scan|ts\.createrule|sort.* (by|get) |copy .* db )")
RUN_EACH = """local at, all = 1, {}
while at < #ARGV do all[#all + 1] = {redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))} at = at + ARGV[at] + 1 end
redis.call('INCR', ARGV[at]) return all"""


@pytest.fixture(scope="module", name="servers")
def fixture_servers():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster, start_moon(args=["--enable-debug-command", "yes"]) as single:
        cluster.wait_ok()
        yield cluster.nodes, single


def comparable(reply):
    """Leaves out the order of elements, the details of errors, and a graph query's statistics about time and its cache."""
    if isinstance(reply, list):
        return sorted(map(comparable, reply), key=repr)
    if isinstance(reply, ReplyError):
        return "error", reply.text[:25]
    return None if isinstance(reply, bytes) and reply.startswith((b"Query internal", b"Cached execution")) else reply


def send(client, requests):
    client.send(b"".join(map(encode, requests)))
    return [comparable(value_of(client.read_raw())) for _ in requests]


def any_command(draw):
    while True:
        command = draw.command()
        text = " ".join(map(str, command)).lower() + " "
        if not (UNEQUAL.search(command[0].lower()) or UNEQUAL_WORDS & set(map(str, command)) or REFUSED.search(text) or "rand()" in text):
            return command


def any_request(draw):
    """A tagged script ends at a key that is often another node's, so that its writes are undone and it runs again."""
    form = draw.one("plain", "multi", "txn", "script", "tagged", "tagged")
    draw.tag = draw.one("{a}", "{b}") if form == "tagged" else None
    commands = [any_command(draw) for _ in range(draw.rng.randint(1, 4))]
    words = [*(word for command in commands for word in (len(command), *command)), draw.one("runs{a}", "runs{b}", "runs{c}")]
    return {"plain": commands, "multi": [("MULTI",), *commands, ("EXEC",)], "txn": [("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")],
            "script": [("EVAL", RUN_EACH, 0, *words)], "tagged": [("EVAL", RUN_EACH, 1, draw.key("s"), *words)]}[form]


@pytest.mark.parametrize("seed", range(8 if FULL else 1))
def test_three_groups_answer_all_families_as_one_node_does(servers, seed):
    nodes, single = servers
    with single.client(resp=3) as describer, single.client() as reference, nodes[seed % 3].client() as client:
        draw = Draw(Table(describer), seed)
        for c in (reference, client):
            c.call("FLUSHALL")
        for _ in range(600 if FULL else 300):
            request = any_request(draw)
            assert send(client, request) == send(reference, request), f"{request!r:.2000}"
        assert not list(differences(contents(reference, 1), contents(client, 1), "data"))


def test_no_compaction_rule_joins_two_slots(servers):
    with servers[0][0].client() as c:
        c.pipeline([("FLUSHALL",), *(("TS.CREATE", key) for key in ("raw{a}", "sums{a}", "sums{b}", "sums{d}"))])
        assert c.call("TS.CREATERULE", "raw{a}", "sums{a}", "AGGREGATION", "sum", 10) == b"OK"
        for tag in ("{b}", "{d}"):  # The slot of {d} is on the node of {a}.
            for request in (("TS.CREATERULE", "raw{a}", "sums" + tag, "AGGREGATION", "sum", 10), ("RENAME", "raw{a}", "new" + tag),
                            ("RENAME", "sums{a}", "new" + tag)):
                assert b"must be in one slot" in c.call_raw(*request), request
            assert c.pipeline([("TXN", "BEGIN"), ("COPY", "raw{a}", "copy" + tag), ("TXN", "COMMIT")]) == [b"OK", 1, b"OK"]
            assert c.call("TS.ADD", "copy" + tag, 1, 1) == 1
        assert c.pipeline([("RENAME", "raw{a}", "new{a}"), ("TS.ADD", "new{a}", 1, 5), ("TS.ADD", "new{a}", 20, 1)]) == [b"OK", 1, 20]
        assert c.call("TS.GET", "sums{a}") == [0, b"5"]
