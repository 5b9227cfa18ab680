"""The memory that a write takes beyond its result exceeds no quota, and refuses no neighbour."""
import itertools
import os
import select

import pytest

from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

MIB = 1 << 20
GROW = {
    "APPEND": lambda i: ("APPEND", "k", bytes(50_000)),
    "SETRANGE": lambda i: ("SETRANGE", "k", i * 50_000, bytes(50_000)),
    "SETBIT": lambda i: ("SETBIT", "k", i * 400_000, 1),
    "BITFIELD": lambda i: ("BITFIELD", "k", "SET", "u8", i * 400_000, 1),
}


@pytest.mark.parametrize("command", GROW)
def test_a_growing_string_stays_within_the_quota(command):
    with start_process() as node:
        tenant = Workspace(node, "BYTES", "13mb")
        c = tenant.client()
        replies = (c.call_raw(*GROW[command](i)) for i in itertools.count())
        assert next(reply for reply in replies if reply.startswith(b"-")).startswith(b"-ERR workspace quota")
        assert tenant.info()["bytes"] <= 13 * MIB and c.call("STRLEN", "k") > 11 * MIB


def test_a_growing_digest_stays_within_the_quota():
    with start_process() as node:
        tenant = Workspace(node, "BYTES", 1200_000)
        c = tenant.client()
        c.call("TDIGEST.CREATE", "k", "COMPRESSION", 100_000)
        replies = (c.call_raw("TDIGEST.ADD", "k", *range(i * 1000, i * 1000 + 1000)) for i in itertools.count())
        refused = next(reply for reply in replies if reply.startswith(b"-"))
        assert b"quota" in refused and 600_000 < tenant.info()["bytes"] <= 1200_000


def used(client):
    return int(client.call("INFO", "memory").split(b"\nused_memory:")[1].split()[0])


def check_that_no_neighbour_is_refused(node, c, command):
    admin = node.client()
    admin.call("CONFIG", "SET", "maxmemory", used(admin) + 3 * MIB, "maxmemory-work", "64mb")
    for key in range(32):
        with node.client() as neighbour:
            c.send(encode(command))
            while not select.select([c.socket], [], [], 0)[0]:
                assert neighbour.call("SET", key, 1) == b"OK"
            assert not c.read_raw().startswith(b"-")
    admin.call("CONFIG", "SET", "maxmemory", 10 * MIB)
    until(lambda: admin.call_raw("SET", "k", 1).startswith(b"-OOM"))


@pytest.mark.full
def test_a_value_that_is_built_to_replace_another_refuses_no_neighbour():
    with start_process(shards=2, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "24mb").client()
        for _ in range(100):
            c.call("SADD", "k", *[os.urandom(90) for _ in range(700)])
        c.call("COPY", "k", "z")
        check_that_no_neighbour_is_refused(node, c, ("COPY", "k", "z", "REPLACE"))


@pytest.mark.full
@pytest.mark.parametrize("options", [(), ("RETURN", 1, "$.a")])
def test_a_document_that_a_search_prints_refuses_no_neighbour(options):
    with start_process(shards=2, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "24mb").client()
        c.call("JSON.SET", "k", "$", '{"n":1,"a":[]}')
        for _ in range(100):
            c.call("JSON.ARRAPPEND", "k", "$.a", "[" + ",".join([f'"{"x" * 100}"'] * 1000) + "]")
        c.call("FT.CREATE", "ix", "ON", "JSON", "SCHEMA", "$.n", "AS", "n", "NUMERIC")
        until(lambda: c.call("FT.SEARCH", "ix", "*", "NOCONTENT")[0] == 1)
        check_that_no_neighbour_is_refused(node, c, ("FT.SEARCH", "ix", "*", *options))
