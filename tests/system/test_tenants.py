"""What one workspace does costs the others neither their keys nor their time."""
import pytest

from moonlib.server import start_moon
from moonlib.together import until
from moonlib.watch import used_at_rest
from moonlib.workspaces import MODES, Workspace, refusal

CACHE = ["--maxmemory", "24mb", "--maxmemory-policy", "allkeys-lru"]


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("quota", [("BYTES", "1mb"), ("KEYS", 800)], ids=["bytes", "keys"])
def test_at_its_quota_a_workspace_evicts_its_own_keys(mode, quota):
    with start_moon(shards=2, args=CACHE) as node:
        busy, quiet = Workspace(node, mode, *quota), Workspace(node, mode).client()
        quiet.pipeline([("SET", i, "x" * 100) for i in range(500)])
        c = busy.client()
        assert c.pipeline([("SET", i, "x" * 1000) for i in range(5000)]).count(b"OK") == 5000
        assert 700 < c.call("DBSIZE") < 1050 and quiet.call("DBSIZE") == 500
        if quota[0] == "BYTES":
            assert "quota" in refusal(c, "SET", "large", "x" * 2000000) and c.call("DBSIZE") > 700


@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("command", [
    ("BITFIELD", "k", "SET", "u8", 8 * 30000000, 1),
    ("GRAPH.QUERY", "g", "WITH reduce(s = 'x', i IN range(1, 16) | s + s) AS s UNWIND range(1, 60) AS i CREATE (:N {s: s})")], ids=["bits", "graph"])
def test_one_large_write_costs_no_neighbour_a_key(shards, command):
    with start_moon(shards=shards, args=CACHE) as node:
        greedy, quiet = Workspace(node, "BYTES", "1mb"), Workspace(node, "SPREAD").client()
        quiet.pipeline([("SET", i, "x" * 100) for i in range(500)])
        greedy.client().call_raw(*command)
        quiet.call("SET", 0, "x")
        until(lambda: greedy.info()["bytes"] < 1 << 20)
        used_at_rest(greedy.admin)
        assert quiet.call("DBSIZE") == 500


def test_a_workspace_never_makes_the_node_busy():
    endless = "UNWIND range(1, 100000) AS x UNWIND range(1, 1000000) AS y RETURN count(x + y)"
    with start_moon(args=["--busy-reply-threshold", 100]) as node:
        c = Workspace(node).client()
        assert "busy-reply-threshold" in refusal(c, "EVAL", "redis.call('SET', 'k', 1) while true do pcall(function() end) end", 0)
        many = [("GRAPH.QUERY", "g", endless, "TIMEOUT", 86400000), ("EVAL", "while true do end", 0)] * 100
        replies = c.pipeline([("MULTI",), *many, ("EXEC",)])[-1]
        assert all("timed out" in str(r) for r in replies[::2]) and all("busy-reply" in str(r) for r in replies[1::2])
