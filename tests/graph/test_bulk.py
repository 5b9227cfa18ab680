"""Tests GRAPH.BULK with the batches that falkordb-bulk-loader sends."""
import random
import struct

import pytest

from cypher import Graph
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.workspaces import Workspace


def value(v):
    if isinstance(v, list):
        return struct.pack("<Bq", 5, len(v)) + b"".join(map(value, v))
    if isinstance(v, str):
        return b"\3" + v.encode() + b"\0"
    return b"\0" if v is None else struct.pack(*{bool: ("<B?", 1), float: ("<Bd", 2), int: ("<Bq", 4)}[type(v)], v)


def blob(name, keys, rows, ends=0):
    """Encodes rows for GRAPH.BULK. With ends=2, each row begins with two node ids."""
    head = name.encode() + b"\0" + struct.pack("<I", len(keys)) + b"".join(key.encode() + b"\0" for key in keys)
    return head + b"".join(struct.pack(f"<{ends}Q", *row[:ends]) + b"".join(map(value, row[ends:])) for row in rows)


PEOPLE = blob("Person:Author", ["name", "born", "height", "alive", "works"],
              [["Ada", 1815, 1.65, False, ["Notes", [1, 2]]], ["Käthe", None, None, True, []]])
KNOWS = blob("KNOWS", ["since"], [[0, 1, 1833], [1, 0, None]], ends=2)
CONTENT = "MATCH (a)-[e]->(b) RETURN labels(a), properties(a), type(e), properties(e), id(b) ORDER BY id(a)"


def bulk(g, *words):
    return g.client.call("GRAPH.BULK", g.key, *words)


def test_batches_survive_a_kill(tmp_path):
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path)) as node, node.client(resp=3) as client:
        g = Graph(client)
        assert bulk(g, "BEGIN", 2, 0, 1, 0, PEOPLE) == b"2 nodes created, 0 edges created"
        assert bulk(g, 0, 2, 0, 1, KNOWS) == b"0 nodes created, 2 edges created"
        node.kill()
    with start_moon(shards=3, appendonly="yes", folder=str(tmp_path)) as node, node.client(resp=3) as client:
        assert Graph(client).rows(CONTENT) == [
            [["Person", "Author"], {"name": "Ada", "born": 1815, "height": 1.65, "alive": False, "works": ["Notes", [1, 2]]}, "KNOWS", {"since": 1833}, 1],
            [["Person", "Author"], {"name": "Käthe", "alive": True, "works": []}, "KNOWS", {}, 0]]


@pytest.mark.parametrize("way", ["multi", "script", "txn", "workspace"])
def test_batches_in_transactions_and_workspaces_survive_a_kill(tmp_path, way):
    batch = ("GRAPH.BULK", "people", "BEGIN", 2, 2, 1, 1, PEOPLE, KNOWS)
    requests = {"multi": [("MULTI",), ("SET", "k", 1), batch, ("EXEC",)],
                "script": [("EVAL", "return redis.call(unpack(ARGV))", 0, *batch)],
                "txn": [("TXN", "BEGIN"), ("SET", "k", 1), batch, ("TXN", "COMMIT")],
                "workspace": [batch]}[way]
    settings = {"appendonly": "yes", "folder": str(tmp_path), "args": ["--appendfsync", "always"]}
    with start_moon(shards=4, **settings) as node:
        workspace = Workspace(node) if way == "workspace" else None
        client = workspace.client(resp=3) if workspace else node.client(resp=3)
        for request in requests:
            client.call(*request)
        before = Graph(client, "people").rows(CONTENT)
        assert len(before) == 2
        node.kill()
    with start_moon(shards=3, **settings) as node:
        client = workspace.client(node, resp=3) if workspace else node.client(resp=3)
        assert Graph(client, "people").rows(CONTENT) == before


def test_only_the_first_batch_creates_the_graph(g):
    with pytest.raises(ReplyError, match="empty key"):
        bulk(g, 2, 0, 1, 0, PEOPLE)
    bulk(g, "BEGIN", 2, 0, 1, 0, PEOPLE)
    with pytest.raises(ReplyError, match="already exists"):
        bulk(g, "BEGIN", 2, 0, 1, 0, PEOPLE)


@pytest.mark.parametrize("words, says", [
    ((3, 0, 1, 0, PEOPLE), "3 nodes were announced"),
    ((2, 1, 1, 1, PEOPLE, KNOWS), "1 relations were announced"),
    ((2, 0, 1, 0, PEOPLE[:-3]), "middle of an entity"),
    ((2, 0, 2, 0, PEOPLE), "a blob"),
    ((2, 0, 1, 0, PEOPLE, KNOWS), "syntax"),
    ((2, 1, 1, 1, PEOPLE, blob("KNOWS", [], [[0, 1 << 32]], ends=2)), "no node with the id 4294967296"),
    ((1, 0, 1, 0, blob("A", ["x", "x"], [[1, 2]])), "'x' is in a header twice"),
    ((1, 0, 1, 0, blob("A", [], []) + b"\0"), "no properties"),
    ((1, 0, 1, 0, blob("A", ["x"], []) + struct.pack("<Bq", 5, 1) * 100000), "nested too deeply"),
    ((1, 0, 1, 0, blob("A", ["x"], []) + struct.pack("<Bq", 5, 1 << 60)), "longer than its blob"),
], ids=lambda one: one if isinstance(one, str) else "")
def test_a_bad_batch_changes_nothing(g, words, says):
    with pytest.raises(ReplyError, match=says):
        bulk(g, "BEGIN", *words)
    assert g.client.call("EXISTS", g.key) == 0


def test_damaged_blobs_are_taken_whole_or_refused(g):
    rng, outcomes = random.Random(1), set()
    for _ in range(2000):
        blobs = [bytearray(PEOPLE), bytearray(KNOWS)]
        damaged = rng.choice(blobs)
        at = rng.randrange(len(damaged))
        damaged[at:at + rng.randrange(3)] = bytes(rng.choices((0, 1, 3, 5, 6, 58, 255), k=rng.randrange(3)))
        taken = not g.client.call_raw("GRAPH.BULK", g.key, "BEGIN", 2, 2, 1, 1, *map(bytes, blobs)).startswith(b"-")
        assert g.client.call("DEL", g.key) == taken
        outcomes.add(taken)
    assert outcomes == {True, False}


def test_a_large_batch(g):
    count = 50000
    bulk(g, "BEGIN", count, count, 1, 1, blob("N", ["i"], [[i] for i in range(count)]),
         blob("NEXT", [], [[i, (i + 1) % count] for i in range(count)], ends=2))
    assert g.rows("MATCH (a:N)-[:NEXT]->(b) WHERE b.i = a.i + 1 RETURN count(*)") == [[count - 1]]
