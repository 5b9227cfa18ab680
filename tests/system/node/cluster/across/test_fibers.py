"""Each request across nodes has a fiber. Its stack holds a deep script, and no workspace takes the last fibers."""
import contextlib
import select

import pytest

from moonlib.across import PROXY, apart
from moonlib.cluster import start_cluster
from moonlib.resp import encode
from moonlib.server import is_sanitized
from moonlib.together import until
from moonlib.workspaces import Workspace

KEYS = [f"key{i}" for i in range(30)]
NESTED = """cjson.encode_max_depth(9999) cjson.decode_max_depth(9999)
local depth, loop, result = 0, {} loop.next = loop
local function nest() depth = depth + 1 if depth < 194 then string.gsub('a', 'a', nest) else result = %s end end
nest() return result"""
DEEPEST = {"cjson.encode(loop)": b"excessive nesting", "cjson.decode(('{\"a\":'):rep(3000))": b"too many nested",
           "cmsgpack.unpack(('\\145'):rep(3000))": b"nested too deep", "('a'):rep(3000):find(('a?'):rep(3000))": b"too complex",
           "redis.call('SORT', KEYS[1], 'BY', 'x*', 'STORE', KEYS[2])": b":0",
           "redis.call('GRAPH.QUERY', KEYS[1], 'RETURN ' .. ('('):rep(3000))": b"-"}


def test_the_deepest_scripts_fit():
    with start_cluster(args=PROXY) as cluster, cluster.nodes[0].client() as c:
        for call, reply in DEEPEST.items():
            assert reply in c.call_raw("EVAL", NESTED % call, 3, *apart())


def blocked(node):
    return node.call("CLIENT", "LIST").count(b"flags=b")


def blocks(node, client):
    """Returns whether the client now waits for keys of several nodes, or was refused."""
    own = client.call("CLIENT", "ID")
    client.send(encode(("BLPOP", *KEYS, 0)))
    until(lambda: select.select([client.socket], [], [], 0)[0] or b"flags=b" in node.call("CLIENT", "LIST", "ID", own))
    if not select.select([client.socket], [], [], 0)[0]:
        return True
    assert b"too many requests across nodes" in client.read_raw()
    return False


@pytest.mark.skipif(is_sanitized(), reason="a sanitizer needs terabytes of address space")
def test_blocked_workspaces_leave_fibers_to_their_neighbour():
    with start_cluster(primaries=2, args=PROXY, prefix=["prlimit", f"--as={300 << 20}", "--core=0"]) as cluster:
        node = cluster.nodes[0]
        tenants = [Workspace(node, "SPREAD"), *(Workspace(node, "SPREAD", "BYTES", "2mb") for _ in range(4))]
        for _ in range(2):  # The second neighbour has had the most fibers before.
            with contextlib.ExitStack() as clients:
                *greedy, neighbour = tenants
                taken = [next(n for n in range(200) if not blocks(node, clients.enter_context(tenant.client()))) for tenant in greedy]
                assert blocks(node, clients.enter_context(neighbour.client()))
                assert neighbour.client().call("EXISTS", *KEYS) == node.call("EXISTS", *KEYS) == 0
                assert taken[0] >= 25, taken
            until(lambda: blocked(node) == 0)
            tenants.append(tenants.pop(0))
