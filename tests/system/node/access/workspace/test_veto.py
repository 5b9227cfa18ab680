"""The allocator refuses what a command cannot afford before it has changed anything, and a node that is short of memory keeps room for neighbours."""
import contextlib
import re
import select
import subprocess
from pathlib import Path

import pytest

from moonlib.resp import Disconnected, ReplyError, encode
from moonlib.server import start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.heavy
NO_MEMORY = "OOM the request needs more working memory"


def capped(megabytes):
    return ["prlimit", f"--as={megabytes << 20}", "--core=0"]


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.pid}/status").read_text("ascii"))[1]) << 10


def test_a_restore_stops_long_before_its_value_is_built():
    with start_process() as source, source.client() as c:
        c.call("SETRANGE", "string", 150 << 20, "x")
        c.call("EVAL", "local s = string.rep('0', 2^20) for i = 1, 150 do redis.call('HSET', KEYS[1], i, s) end", 1, "hash")
        string, fields = c.call("DUMP", "string"), c.call("DUMP", "hash")
    with start_process() as node:
        c, before = Workspace(node, "BYTES", "4mb").client(), peak_bytes(node)
        c.call("SET", "k", "kept")
        for payload, error in (string, NO_MEMORY), (fields, "exceeded by this command alone"):
            with pytest.raises(ReplyError, match=error):
                c.call("RESTORE", "k", 0, payload, "REPLACE")
        assert peak_bytes(node) - before < 100 << 20  # The value may take 32 MiB, and working memory 64 MiB.
        assert c.call("GET", "k") == b"kept"


def test_a_dump_takes_the_memory_of_its_payload():
    with start_process() as node:
        c = Workspace(node, "BYTES", "16mb").client()
        for _ in range(300):  # Under a sanitizer, one script with all the pushes can outlast busy-reply-threshold.
            c.call("EVAL", "local t = {} for i = 1, 5000 do t[i] = 100 + i % 20 end redis.call('RPUSH', KEYS[1], unpack(t))", 1, "list")
        assert c.call("RESTORE", "copy", 0, c.call("DUMP", "list")) == b"OK"
        assert c.pipeline([("LLEN", "copy"), ("LRANGE", "copy", -2, -1), ("DEL", "list", "copy")]) == [1_500_000, [b"119", b"100"], 2]
        c.call("JSON.SET", "json", "$", "[]")
        for _ in range(130):  # Each byte of the document takes six in its text.
            c.call("JSON.ARRAPPEND", "json", "$", '"' + "\\u0001" * 100_000 + '"')
        with pytest.raises(ReplyError, match=NO_MEMORY):
            c.call("DUMP", "json")


def test_a_union_of_sets_is_refused_and_changes_nothing():
    with start_process() as node:
        c, keys = Workspace(node, "BYTES", "8mb").client(), range(2200)
        c.pipeline([("SADD", k, *range(k * 500, k * 500 + 500)) for k in keys])
        with pytest.raises(ReplyError, match=NO_MEMORY):
            c.call("SUNIONCARD", len(keys), *keys)
        with pytest.raises(ReplyError, match=NO_MEMORY):
            c.call("ZUNIONSTORE", 0, len(keys), *keys)
        assert c.pipeline([("SCARD", 0), ("SUNIONCARD", 100, *keys[:100])]) == [500, 50_000]


def test_a_list_stays_whole_if_its_elements_do_not_fit_into_the_reply():
    with start_process() as node:
        c, count = Workspace(node, "BYTES", "8mb").client(), 3_000_000
        for _ in range(count // 100_000):  # An element takes 2 bytes in the list, and 9 in a reply.
            c.send(b"*100002\r\n$5\r\nRPUSH\r\n$1\r\nk\r\n" + b"$3\r\n100\r\n" * 100_000)
            assert c.read_raw().startswith(b":")
        for request in ("LPOP", "k", count), ("LMPOP", 1, "k", "RIGHT", "COUNT", count), ("BLMPOP", 0, 1, "k", "LEFT", "COUNT", count):
            with pytest.raises(ReplyError, match=NO_MEMORY):
                c.call(*request)
        assert c.pipeline([("LLEN", "k"), ("LPOP", "k", 5000)]) == [count, [b"100"] * 5000]


def test_a_delivery_whose_reply_is_far_too_large_is_refused():
    with start_process(args=["--stream-node-max-bytes", 0, "--stream-node-max-entries", 0]) as node:
        c = Workspace(node, "BYTES", "1mb").client()
        c.pipeline([("XADD", "s", f"{i}-0", "f" * 100_000, 1) for i in range(1, 1501)] + [("XGROUP", "CREATE", "s", "g", 0)])
        with pytest.raises(ReplyError, match=NO_MEMORY):
            c.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        assert c.call("XPENDING", "s", "g")[0] == 0


def test_the_working_memory_of_many_workspaces_refuses_no_write_on_a_nearly_full_node():
    with start_process(shards=1, args=["--client-write-timeout-ms", 0], prefix=capped(500)) as node, node.client() as admin:
        neighbour, tenants, deaf = Workspace(node, "BYTES", "1mb").client(), [Workspace(node, "BYTES", "1mb") for _ in range(12)], []
        for tenant in tenants:
            deaf += [tenant.client() for _ in range(40)]
        full = next(key for key in range(500) if admin.call_raw("SETRANGE", key, 1_000_000, "x").startswith(b"-OOM"))
        # Growing takes address space, so the usable limit falls. The node adjusts its ceiling once a second, and the data can be far above it by then.
        let_pass(1.2, "the node reads its limit again")
        while neighbour.call_raw("SET", "k", 1) != b"+OK\r\n":
            full -= 1
            assert admin.call("DEL", full) == 1
        admin.call("DEL", *range(full - 17, full))
        until(lambda: neighbour.call_raw("SET", "k", 1) == b"+OK\r\n")
        for client in deaf:  # Each workspace is granted 2 MiB, and together they have more than was just freed.
            assert client.call_raw("WATCH", "w" * 60_000)[:4] in (b"+OK\r", b"-OOM")
        assert [neighbour.call_raw("SET", "k", i) for i in range(200)] == [b"+OK\r\n"] * 200


@pytest.mark.full
def test_the_connection_commands_of_many_transactions_share_one_limit():
    with start_process(shards=16) as node:
        tenant = Workspace(node, "BYTES", "4mb")
        clients, before = [tenant.client() for _ in range(32)], peak_bytes(node)
        for client in clients:
            client.send(b"".join(map(encode, [("MULTI",), *[("COMMAND", "DOCS")] * 200, ("EXEC",)])))
        for client in clients:  # Each gets the reply to its EXEC, or is closed, and reads no more.
            with contextlib.suppress(Disconnected):
                client.read_bytes(len(b"+OK\r\n" + b"+QUEUED\r\n" * 200) + 1)
        assert peak_bytes(node) - before < 300 << 20  # The replies may take 64 MiB, and are copied up to three times.


def test_the_graph_queries_of_a_workspace_leave_a_stack_to_a_neighbour():
    with start_process(prefix=capped(450)) as node:
        tenant, neighbour = Workspace(node, "BYTES", "4mb"), Workspace(node, "BYTES", "4mb").client()
        tenant.client().call("GRAPH.QUERY", "g", "UNWIND range(1, 5000) AS i CREATE ()")
        clients = [tenant.client() for _ in range(100)]  # Their stacks would take over a quarter of the limit.
        for client in clients:
            client.send(encode(["GRAPH.RO_QUERY", "g", "MATCH (a), (b), (c) WHERE id(a) + id(b) + id(c) < 0 RETURN count(*)"]))
        refused = until(lambda: select.select([client.socket for client in clients], [], [], 0)[0])
        assert b"no memory for another query" in refused[0].recv(100)
        assert neighbour.call("GRAPH.QUERY", "g", "CREATE () RETURN 1")[1] == [[1]]


def test_an_operator_loads_no_more_offloaded_values_than_fit():
    offload = ["--maxmemory", "64mb", "--disk-offload", "yes", "--disk-offload-memory-percent", 0]
    with start_process(shards=1, args=offload, prefix=capped(300)) as node, node.client() as c:
        keys = range(100)
        for key in keys:
            c.call("SETRANGE", key, 3 << 20, "x")
            until(lambda key=key: c.call("OBJECT", "TIER", key) == b"disk")
        with pytest.raises(ReplyError, match=NO_MEMORY):
            c.call("MGET", *keys)
        assert c.pipeline([("GETRANGE", key, -1, -1) for key in keys]) == [b"x"] * len(keys)


def test_a_command_itself_loads_no_more_offloaded_values_than_fit():
    offload = ["--maxmemory", "64mb", "--disk-offload", "yes", "--disk-offload-memory-percent", 0]
    with start_process(shards=1, args=offload, prefix=capped(600)) as node:
        c, keys = Workspace(node, "BYTES", "8mb").client(), range(30)

        def all_leave_memory():
            until(lambda: all(c.call("OBJECT", "TIER", key) == b"disk" for key in keys))

        c.call("FT.CREATE", "i", "SCHEMA", "t", "TAG")
        for key in keys:
            c.call("HSET", key, "t", "a", "zeros", bytes(3 << 20))
            until(lambda key=key: c.call("OBJECT", "TIER", key) == b"disk")
        for requests in (
            [("EVAL", "redis.call('SET', 'written', 1) return redis.call('MGET', unpack(ARGV))", 0, *keys)],
            [("MULTI",), ("RPUSH", "names", *keys), ("SORT", "names", "BY", "*->t", "ALPHA", "STORE", "sorted"), ("EXEC",)],
            [("MULTI",), ("DBSIZE",), ("FT.SEARCH", "i", "*", "LIMIT", 0, 100, "RETURN", 1, "t"), ("EXEC",)],
        ):
            all_leave_memory()
            assert NO_MEMORY in str(c.pipeline(requests)[-1])
        assert c.call("EXISTS", "sorted") == 0


def test_too_many_shards_for_the_limit_on_memory_do_not_start(tmp_path):
    with start_process(shards=0, prefix=capped(100)) as node:
        assert b"\nshards:1\r" in node.client().call("INFO", "server")
        program = Path(f"/proc/{node.pid}/exe").resolve()
    ended = subprocess.run([*capped(800), program, "--shards", "16", "--dir", tmp_path], capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode == 1 and "Set `shards 7`, or raise the limit" in ended.stdout + ended.stderr


def test_a_read_whose_keys_follow_a_keyword_has_its_limit_whoever_wakes_it():
    with start_process(args=["--maxmemory-work", "8mb"]) as node:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        c.send(encode(("XREAD", "BLOCK", 0, "STREAMS", "s", 0)))
        until(lambda: b"blocked_clients:1" in tenant.admin.call("INFO", "clients"))
        tenant.admin.call("XADD", tenant.prefix + b"s", "*", "a", bytes(6 << 20))
        assert c.read_raw()[:60].startswith(f"-{NO_MEMORY}".encode())
