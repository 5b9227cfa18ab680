"""One write of a tenant does not hold its shard for as long as hundreds of indexes need to read it."""
import json
import re

import pytest

from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.setups import usually
from moonlib.together import until
from moonlib.workspaces import Workspace

INDEXES = 100
HAYSTACK = json.dumps({"n": 1, "name": "x", "t": [{"a": 1}] * 300_000})


def test_only_some_indexes_take_a_large_value_at_once_and_the_others_catch_up():
    with start_process(shards=2, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "256mb").client()
        c.pipeline([("FT.CREATE", i, "SCHEMA", "t", "TAG") for i in range(INDEXES)])
        c.call("FT.CREATE", "light", "SCHEMA", "n", "NUMERIC")
        assert c.call("HSET", "d", "t", "a,b," * 250_000, "n", 1) == 2
        log = node.log_tail()
        assert "too many indexes read" in log and "light is suspended" not in log
        for name in (0, INDEXES // 2, INDEXES - 1):
            until(lambda name=name: c.call_raw("FT.SEARCH", name, "@t:{b}", "NOCONTENT") == b"*2\r\n:1\r\n$1\r\nd\r\n")
        assert c.call("FT.SEARCH", "light", "@n:[1 1]", "NOCONTENT") == [1, b"d"]


def cpu_seconds(node):
    figures = dict(line.split(b":") for line in node.client().call("INFO", "cpu").split()[2:])
    return float(figures[b"used_cpu_user"]) + float(figures[b"used_cpu_sys"])


def await_all_documents(c, index):
    until(lambda: c.call_raw("FT.SEARCH", index, "@t:{x}", "LIMIT", 0, 0) == b"*1\r\n:%d\r\n" % c.call("DBSIZE"))


def create_slow_indexes(node, c, seconds):
    """Builds differ in speed, so it creates as many as read the documents in that time. Returns their number."""
    began, count = cpu_seconds(node), 0
    while count < 10 or cpu_seconds(node) - began < seconds:
        c.call("FT.CREATE", count, "ON", "JSON", "SCHEMA", "$..name", "AS", "t", "TAG")
        await_all_documents(c, count)
        count += 1
    return count


WRITES = {"add": ("JSON.SET", "new", "$", HAYSTACK), "change": ("JSON.SET", "old", "$.n", 2), "delete": ("DEL", "old")}


@pytest.mark.parametrize("write", usually("change", of=WRITES))
def test_nor_do_all_indexes_search_a_large_document_for_small_values(write):
    with start_process(shards=1, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "256mb").client()
        c.call("FT.CREATE", "light", "ON", "JSON", "SCHEMA", "$.n", "AS", "n", "NUMERIC")
        c.call("JSON.SET", "old", "$", HAYSTACK)
        count = create_slow_indexes(node, c, seconds=3)
        c.call(*WRITES[write])
        log = node.log_tail()
        assert "too many indexes read" in log and "light is suspended" not in log
        for name in (0, count - 1):
            await_all_documents(c, name)


@pytest.mark.full
def test_nor_many_small_documents_that_one_command_deletes():
    with start_process(shards=1, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "256mb").client()
        c.pipeline([("JSON.SET", key, "$", json.dumps({"name": "x", "t": [{"a": 1}] * 2000})) for key in range(201)])
        count = create_slow_indexes(node, c, seconds=5)
        neighbour = Workspace(node, "BYTES", "16mb").client()
        neighbour.pipeline([("FT.CREATE", f"other{i}", "ON", "JSON", "SCHEMA", "$..name", "AS", "t", "TAG") for i in range(8)])
        c.send(encode(["DEL", *range(200)]))
        assert neighbour.call("JSON.SET", "d", "$", '{"name": "x"}') == b"OK"
        assert c.read_raw() == b":200\r\n" and not re.search(r"other\d is suspended", node.log_tail())
        assert 0 < node.log_tail().count("too many indexes read") <= count - 4
        for name in (0, count - 1):
            await_all_documents(c, name)
