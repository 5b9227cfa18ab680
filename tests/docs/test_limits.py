"""Each entry under "Not supported" in docs/reference/limits.md has a test here that shows it refused."""
import base64
import re

import pytest

from moonlib.bucket import Bucket
from moonlib.cluster import soon, start_cluster
from moonlib.copies import ctl
from moonlib.server import free_port, start_moon, start_oracle
from pages import ROOT

INDEX = ("FT.CREATE", "ix", "SCHEMA", "t", "TEXT", "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")
SEARCH, VECTOR = ("FT.SEARCH", "ix", "*"), ("PARAMS", 2, "q", bytes(8))
NEAR, FAR = "b", "a"  # These keys belong to the first and the second primary.


def cypher(statement):
    return "GRAPH.QUERY", "g", statement


def dump_of_module(name, version):
    """Returns a DUMP payload with a valid checksum, which holds an empty value of that module's type."""
    module = int.from_bytes(base64.urlsafe_b64decode(name + "AAA"), "big") >> 18 << 10 | version
    payload, crc = b"\x07\x81" + module.to_bytes(8, "big") + b"\x00\x0b\x00", 0
    for byte in payload:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return payload + crc.to_bytes(8, "little")


# For each entry: the fixture that gives a connection, the commands, and words of the error that the last command gets.
REQUESTS = {
    "Loading a module": ("client", [("MODULE", "LOAD", "module.so")], "modules cannot be loaded"),
    "Redis's BACKUP commands": ("client", [("BACKUP", "START")], "unknown command"),
    "SCRIPT DEBUG": ("client", [("SCRIPT", "DEBUG", "YES")], "not available"),
    "DEBUG RELOAD NOSAVE": ("client", [("DEBUG", "RELOAD", "NOSAVE")], "loaded at a start only"),
    "With several primaries, a search in a script": ("one_address", [("EVAL", "return redis.call(unpack(ARGV))", 0, *SEARCH)], "cannot search"),
    "In a cluster, a search in a MULTI that uses keys of other nodes":
        ("one_address", [("MULTI",), ("SET", FAR, 1), SEARCH, ("EXEC",)], "cannot hold searches"),
    "In a cluster, a search in a MULTI before a write that could change its answer":
        ("one_address", [("MULTI",), SEARCH, ("HSET", NEAR, "t", "word"), ("EXEC",)], "could change its answer"),
    "DECAY in FT.NAVIGATE": ("client", [("FT.NAVIGATE", "ix", "*=>[KNN 1 @v $q]", "HOPS", 1, "DECAY", 0.5, *VECTOR)], "DECAY is not supported"),
    "AS_OF in search commands other than FT.SEARCH": ("client", [("FT.AGGREGATE", "ix", "*", "AS_OF", 1)], "only FT.SEARCH takes AS_OF"),
    "LOAD CSV from the network": ("client", [cypher("LOAD CSV FROM 'https://127.0.0.1:1/a.csv' AS row RETURN row")], "Unsupported URI"),
    "Quantified path patterns in Cypher": ("client", [cypher("MATCH ((a)-->(b)){1,3} RETURN a")], "Invalid input '{'"),
    "Query hints in Cypher": ("client", [cypher("MATCH (a:L) USING INDEX a:L(x) RETURN a")], "Invalid input 'USING'"),
    "User-defined procedures in Cypher": ("client", [cypher("CALL lib.one()")], "is not registered"),
    "The Bolt protocol": ("client", [("GRAPH.CONFIG", "SET", "BOLT_PORT", 7687)], "Unknown configuration field"),
    "FalkorDB's dumps": ("client", [("RESTORE", "graph", 0, dump_of_module("graphdata", 14))], "Bad data format"),
    "Loading functions in a workspace": ("tenant", [("FUNCTION", "LOAD", "#!lua name=own\nredis.register_function('f', function() end)")], "NOPERM"),
    "Calling a graph's user-defined functions in a workspace": ("tenant", [cypher("RETURN lib.one()")], "cannot be called in a workspace"),
}
TESTED_APART = set()


def shows(entry):
    """Marks the test of an entry that takes more than a request."""
    TESTED_APART.add(entry)
    return lambda test: test


@pytest.fixture(scope="module", name="node")
def fixture_node(tmp_path_factory):
    with start_moon(args=["--enable-debug-command", "yes", "--graph-import-folder", tmp_path_factory.mktemp("csv")]) as node:
        client = node.client()
        client.call(*INDEX)
        client.call("GRAPH.UDF", "LOAD", "lib", "falkor.register('one', () => 1)")
        assert client.call(*cypher("RETURN lib.one()"))[1] == [[1]]
        yield node


@pytest.fixture(scope="module", name="cluster")
def fixture_cluster():
    with start_cluster(primaries=2, args=["--cluster-mode", "proxy"]) as cluster:
        cluster.nodes[0].call(*INDEX)
        yield cluster


@pytest.fixture(name="client")
def fixture_client(node):
    return node.client()


@pytest.fixture(name="tenant")
def fixture_tenant(client):
    client.call("WS", "AUTH", client.call("WS", "CREATE", "tenant"))
    return client


@pytest.fixture(name="one_address")
def fixture_one_address(cluster):
    return cluster.nodes[0].client()


def test_every_entry_has_a_test():
    section = (ROOT / "docs/reference/limits.md").read_text("utf-8").split("## Not supported")[1].split("\n## ")[0]
    _, _, *entries = re.findall(r"^\|([^|]*)\|", section, re.M)
    assert sorted(entry.strip() for entry in entries) == sorted([*REQUESTS, *TESTED_APART])
    assert not re.search(r"^(- |#)", section, re.M), "an entry must be a row of the table"


@pytest.mark.parametrize("entry", REQUESTS)
def test_the_request_is_refused(entry, request):
    connection, commands, words = REQUESTS[entry]
    *before, last = request.getfixturevalue(connection).pipeline_raw(commands)
    assert all(reply.startswith(b"+") for reply in before), before
    assert last.startswith(b"-") and words in last.decode()


@shows("Redis or Valkey nodes in a Moon cluster")
def test_a_redis_node_does_not_join(cluster):
    """Redis lists the other node as a handshake until it has joined or, after a second, is given up."""
    moon, bus = cluster.nodes[0], free_port()
    with start_oracle(args=["--cluster-enabled", "yes", "--cluster-port", bus]) as redis:
        theirs = redis.client()
        theirs.call("CONFIG", "SET", "cluster-node-timeout", 100)
        theirs.call("CLUSTER", "MEET", "127.0.0.1", moon.port, moon.view()[moon.id].address.split("@")[1].split(",")[0])
        soon(lambda: b"handshake" not in theirs.call("CLUSTER", "NODES"))
        assert len(theirs.call("CLUSTER", "NODES").splitlines()) == 1
    assert set(moon.view()) == {node.id for node in cluster.nodes}


@shows("Active-active replication")
def test_a_node_that_follows_another_takes_no_writes():
    with start_moon() as first, start_moon() as second:
        client = second.client()
        client.call("REPLICAOF", "127.0.0.1", first.port)
        soon(lambda: b"master_link_status:up" in client.call("INFO", "replication"))
        assert client.call_raw("SET", "k", 1).startswith(b"-READONLY")
        assert b"Unknown option" in client.call_raw("CONFIG", "SET", "active-replica", "yes")


@shows("Finding S3 credentials through an instance role")
def test_moonctl_asks_for_credentials():
    with Bucket() as bucket:
        code, _, error = ctl("backup", "list", "s3://bucket/moon", env=bucket.endpoint)
        assert code == 4 and "credential_process" in error and not bucket.requests
