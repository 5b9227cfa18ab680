"""One write of a tenant does not hold its shard for as long as hundreds of indexes need to read it."""
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

INDEXES = 100


def test_only_some_indexes_take_a_large_value_at_once_and_the_others_catch_up():
    with start_process(shards=2, args=["--workspace-time-share", 100]) as node:
        c = Workspace(node, "BYTES", "256mb").client()
        c.pipeline([("FT.CREATE", i, "SCHEMA", "t", "TAG") for i in range(INDEXES)])
        c.call("FT.CREATE", "light", "SCHEMA", "n", "NUMERIC")
        assert c.call("HSET", "d", "t", "a,b," * 250_000, "n", 1) == 2
        log = node.log_tail()
        assert "too many indexes read a large value" in log and "light is suspended" not in log
        for name in (0, INDEXES // 2, INDEXES - 1):
            until(lambda name=name: c.call_raw("FT.SEARCH", name, "@t:{b}", "NOCONTENT") == b"*2\r\n:1\r\n$1\r\nd\r\n")
        assert c.call("FT.SEARCH", "light", "@n:[1 1]", "NOCONTENT") == [1, b"d"]
