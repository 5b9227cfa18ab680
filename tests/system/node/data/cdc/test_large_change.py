"""A consumer gets past a change whose JSON the node has no memory for."""
import json

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container
from moonlib.server import start_process
from moonlib.workspaces import refusal


@pytest.mark.parametrize("shards", [1, pytest.param(16, marks=pytest.mark.full)])
@pytest.mark.parametrize("stream", ["node", "group", "snapshot of a group"])
def test_earlier_events_arrive_and_the_error_names_both_ways_on(stream, shards):
    options = {"appendonly": "yes", "shards": shards, "prefix": in_container(160 << 20), "args": ["--auto-aof-rewrite-percentage", 0]}
    with start_process(**options) if stream == "node" else start_cluster(primaries=1, **options) as started:
        c = (started if stream == "node" else started.nodes[0].server).client()

        def read(cursor):
            cursor, *events = c.call("CDC.READ", "*", cursor, "BLOCK", 5000)
            return cursor, [json.loads(event)["after"]["key"] for event in events]

        c.call("CDC.SLOT", "CREATE", "s", "$")
        for key, size in [("{k}before", 1), ("{k}large", 14_000_000), ("{k}after", 1)]:
            c.call("SET", key, b"\1" * size)
            c.call("CDC.SLOT", "CREATE", key[3:], "$")  # A group writes a tick for it.
        c.call("CDC.SLOT", "CREATE", "all", 0)
        cursor, keys = read("@all" if "snapshot" in stream else "@s")
        assert keys == ["{k}before"]
        error = refusal(c, "CDC.READ", "*", cursor, "BLOCK", 5000)
        assert error.startswith("OOM") and "FORMAT RESP" in error
        assert read(error.split()[-1])[1] == ["{k}after"]
        c.call("DEL", "{k}large")
        cursor, event = c.call("CDC.READ", "*", cursor, "BLOCK", 5000, "FORMAT", "RESP", "LIMIT", 1)
        assert len(event[3][2]) == 14_000_000 and read(cursor)[1][0] == "{k}after"
