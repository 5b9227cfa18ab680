"""Through the cluster's single address, every command must answer as one node with all data and clients would, or explain why it cannot
(docs/reference/proxy-commands.md)."""
import pathlib
import re
import struct

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import move_slots
from moonlib.group_replication import STEADY, reader
from moonlib.groups import in_sync
from moonlib.resp import encode, value_of
from moonlib.server import ROOT, start_moon

NEAR, FAR, FAR_SLOT = "b", "a", 15495  # These keys belong to the first and the second primary.
INDEX = ("FT.CREATE", "ix", "PREFIX", 1, "doc:", "SCHEMA", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")


@pytest.fixture(scope="module", name="shared")
def fixture_shared():
    with start_cluster(primaries=2, shards=2, args=["--cluster-mode", "proxy", *STEADY]) as cluster, start_moon() as alone:
        in_sync([cluster.nodes[0], cluster.add(cluster.nodes[0])])
        cluster.settle()
        cluster.wait_ok()
        yield cluster.nodes, alone


@pytest.fixture(name="nodes")
def fixture_nodes(shared):
    """The two primaries, and a replica of the first."""
    shared[0][0].call("FLUSHALL")
    shared[1].client().call("FLUSHALL")
    return shared[0]


def heard(client):
    return value_of(client.read_raw())


def test_every_command_without_keys_is_decided(nodes):
    """A new command must get a row in the manual's table, which forces a decision on what it does across several nodes."""
    table = pathlib.Path(ROOT, "docs/reference/proxy-commands.md").read_text("utf-8").split("## Commands without keys")[1].split("\n## ")[0]
    named = {name.lower() for row in re.findall(r"^\| ([^|]*) \|", table, re.MULTILINE) for name in re.split(r", | and ", row)}
    undecided = []
    for top in nodes[0].call("COMMAND"):
        for name, _, _, _, _, _, _, _, key_specs, _ in top[9] or [top]:
            words = name.decode().split("|")
            family = re.sub(r"\..*", ".…", words[0])
            has_keys = any(b"not_key" not in spec[spec.index(b"flags") + 1] for spec in key_specs)
            if not has_keys and words[-1] != "help" and not named & {" ".join(words), words[0], family}:
                undecided.append(" ".join(words))
    assert not undecided


def test_what_has_no_whole_answer_is_refused(nodes):
    client = nodes[0].client()
    for command, hint in [(("SYNC",), b"moonctl export"), (("PSYNC", "?", -1), b"moonctl export"), (("HOTKEYS", "GET"), b"moonctl top"),
                          (("EVAL", "return redis.call('SWAPDB', 0, 1)", 1, FAR), b"all primaries")]:
        assert hint in client.call_raw(*command), command
    client.call("SET", "{a}1", 1)
    assert client.call("EVAL", "return redis.call('KEYS', '{a}*')", 1, "{a}1") == [b"{a}1"]
    with reader(nodes[1]) as own:
        assert own.call("EVAL", "return redis.call('DBSIZE')", 0) == 1


def test_data_of_all_nodes(nodes, shared):
    commands = [("TS.CREATE", NEAR), ("TS.CREATE", FAR), ("TS.MADD", FAR, 1, 1, NEAR, 2, 2, "none", 1, 1, FAR, 3, 3), ("TS.GET", FAR),
                ("SELECT", 2), ("MSET", NEAR, 1, FAR, 1), ("INFO", "keyspace"), ("SELECT", 0),
                INDEX, ("FT.DICTADD", "words", "moon"), ("FLUSHALL",), ("FT._LIST",), ("FT.DICTDUMP", "words"), INDEX,
                ("HSET", "doc:1", "v", struct.pack("2f", 0, 0)), ("HSET", "doc:2", "v", struct.pack("2f", 9, 9)), ("GRAPH.QUERY", NEAR, "CREATE ()"),
                ("GRAPH.QUERY", FAR, "CREATE ({_key: 'doc:1'})-[:CITES]->({_key: 'doc:2'})"), ("FT.EXPAND", "ix", "doc:1", "DEPTH", 1),
                ("FT.NAVIGATE", "ix", "*=>[KNN 1 @v $q]", "HOPS", 1, "NOCONTENT", "PARAMS", 2, "q", bytes(8))]
    for command, got, wanted in zip(commands, nodes[0].client().pipeline_raw(commands), shared[1].client().pipeline_raw(commands), strict=True):
        assert got == wanted or command[0] == "GRAPH.QUERY", command
    assert b"cannot drop the indexes" in nodes[0].client().pipeline_raw([("MULTI",), ("FLUSHALL",)])[1]


def test_a_script_is_known_by_its_hash(nodes):
    for number, node in enumerate(nodes):
        text, client = f"return {number}", node.client()
        sha = nodes[0].call("EVAL", "return redis.sha1hex(ARGV[1])", 0, text)
        calls = [("EVAL", text, 1, FAR), ("EVALSHA", sha, 1, NEAR), ("SCRIPT", "EXISTS", sha), ("MULTI",), ("EVALSHA", sha, 1, FAR), ("EXEC",)]
        assert client.pipeline(calls) == [number, number, [1], b"OK", b"QUEUED", [number]]
        nodes[1].call("SCRIPT", "FLUSH")
        assert [client.call_raw("EVALSHA", sha, 1, key)[:9] for key in (NEAR, FAR)] == [b"-NOSCRIPT"] * 2
        assert client.pipeline([("EVAL", text, 1, NEAR), ("EVALSHA", sha, 1, FAR)]) == [number] * 2


def test_subscribers_of_all_nodes(nodes):
    nodes[0].call("CONFIG", "SET", "notify-keyspace-events", "E$")
    listeners = [node.client() for node in nodes]
    for listener in listeners:
        listener.pipeline([("SUBSCRIBE", "__keyevent@0__:set"), ("SSUBSCRIBE", FAR), ("PSUBSCRIBE", "news*")])
    with reader(nodes[0]) as direct:
        direct.call("SUBSCRIBE", "__keyevent@0__:set")
        for key in (FAR, NEAR):
            nodes[2].call("SET", key, 1)
            assert [heard(listener)[-1] for listener in listeners] == [key.encode()] * 3
        assert heard(direct)[-1] == NEAR.encode()
    for node in nodes:
        assert node.call("SPUBLISH", FAR, "hello") == 3 and [heard(listener)[0] for listener in listeners] == [b"smessage"] * 3
        assert node.call("PUBLISH", "news", "hello") == 3 and [heard(listener)[0] for listener in listeners] == [b"pmessage"] * 3
        assert node.connection.pipeline([("PUBSUB", "SHARDNUMSUB", FAR, NEAR), ("PUBSUB", "NUMPAT"), ("PUBSUB", "SHARDCHANNELS")]) == [
            [b"a", 3, b"b", 0], 1, [b"a"]]
    nodes[0].call("CONFIG", "SET", "notify-keyspace-events", "")
    for listener in listeners:
        listener.close()


def test_clients_of_all_nodes(nodes):
    waiter = nodes[2].client()
    number = waiter.pipeline([("CLIENT", "SETNAME", "waiter"), ("CLIENT", "ID")])[1]
    for how, reply in (("TIMEOUT", b"*-1"), ("ERROR", b"-UNBLOCKED")):
        waiter.send(encode(["BLPOP", FAR, 0]))
        soon(lambda: "\nblocked_clients:1\r" in nodes[1].text("INFO", "clients"))
        lines = [line for line in nodes[0].text("CLIENT", "LIST").splitlines() if "cmd=blpop" in line]
        assert len(lines) == 1 and f"id={number} " in lines[0] and "flags=b" in lines[0]
        assert nodes[0].call("CLIENT", "UNBLOCK", number, how) == 1 and waiter.read_raw().startswith(reply)
    for _ in range(20):  # The request may still be on its way.
        waiter.send(encode(["BLPOP", FAR, 0]))
        while nodes[2].call("CLIENT", "UNBLOCK", number) == 0:
            pass
        assert waiter.read_raw() == b"*-1\r\n"
    assert "No such client" in nodes[1].error("CLIENT", "KILL", "192.0.2.1:1")
    assert nodes[1].call("CLIENT", "KILL", "ID", number) == 1 and waiter.read_all() == b""


def test_a_cache_hears_of_changes_on_all_nodes(nodes):
    cache, prefixes, writer = nodes[2].client(resp=3), nodes[0].client(resp=3), nodes[1].client()
    cache.pipeline([("CLIENT", "TRACKING", "ON", "OPTIN"), ("GET", "{a}unwanted"), ("CLIENT", "CACHING", "YES"), ("GET", FAR)])
    prefixes.call("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", FAR)
    writer.pipeline([("SET", "{a}unwanted", 1), ("SET", FAR, 1)])
    assert heard(cache) == heard(prefixes) == [b"invalidate", [b"a"]]
    prefixes.close()
    cache.pipeline([("CLIENT", "CACHING", "YES"), ("GET", FAR)])
    move_slots(nodes[1], nodes[0], FAR_SLOT, FAR_SLOT)
    while heard(cache) != [b"invalidate", None]:
        pass
    move_slots(nodes[0], nodes[1], FAR_SLOT, FAR_SLOT)
    assert nodes[2].call("GET", FAR) == b"1"  # Now the replica knows of the move too.


@pytest.mark.parametrize("capa", ["proxy", "node"])
def test_a_txn_goes_to_the_node_of_its_first_key(nodes, capa):
    listener, client = nodes[1].client(), nodes[2].client()
    listener.call("SUBSCRIBE", "done")
    client.call("CLIENT", "CAPA", capa)
    begin, commit = ("TXN", "BEGIN"), ("TXN", "COMMIT")
    assert client.pipeline([begin, ("PUBLISH", "done", 1), ("INCR", FAR), ("PING",), ("INCR", "d")])[2:] == [1, b"PONG", 1]
    assert nodes[0].call("EXISTS", FAR) == 0 and client.call(*commit) == b"OK" and heard(listener)[-1] == b"1"
    if capa == "node":
        replies = client.pipeline_raw([begin, ("INCR", FAR), ("INCR", NEAR), commit])
        assert replies[2].startswith(b"-CROSSSLOT") and replies[3].startswith(b"-EXECABORT")
    assert client.pipeline_raw([begin, ("INCR", FAR), ("NONSENSE",), commit, begin, ("INCR", FAR), ("TXN", "ABORT")])[-2] == b":2\r\n"
    client.pipeline([begin, ("INCR", FAR)])
    nodes[0].call("INCR", FAR)
    assert client.call_raw(*commit).startswith(b"-TXNCONFLICT")
    client.pipeline([begin, ("SET", FAR, "lost")])
    with reader(nodes[1]) as own:
        assert own.call("CLIENT", "KILL", "FLAGS", "X") == 1
    assert [reply[:12] for reply in client.pipeline_raw([("SET", FAR, "outside"), ("SET", "d", "outside"), commit])] == [b"-TXNCONFLICT"] * 3
    assert nodes[0].call("MGET", FAR, "d", NEAR) == [b"2", b"1", None]
    listener.close()
    soon(lambda: all("\ntxn_open:0\r" in node.text("INFO", "everything") for node in nodes))


def test_many_clients_share_few_links(nodes):
    def sockets():
        with open(f"/proc/{nodes[1].server.pid}/net/tcp", encoding="ascii") as table:
            return sum(line.split()[1].endswith(f":{nodes[1].port + 10000:04X}") and line.split()[3] == "01" for line in table)

    clients = [nodes[0].client() for _ in range(200)]
    for client in clients[:10]:
        client.call("INCR", FAR)
    few = sockets()
    clients[0].send(encode(["BLPOP", "d", 0]))
    assert [client.call("INCR", FAR) for client in clients[10:]] == list(range(11, 201))
    assert sockets() <= few + 1  # The node's second worker may have begun to serve clients.
    for client in clients:
        client.close()


def test_channels_stay_while_connections_move_between_threads():
    with start_cluster(primaries=2, shards=2, args=["--cluster-mode", "proxy", "--shard-threads", "shuffle"]) as cluster:
        cluster.wait_ok()
        for count in range(0, 1000, 50):
            with cluster.nodes[0].client() as client:
                assert [client.call("INCR", FAR) for _ in range(50)] == list(range(count + 1, count + 51))
