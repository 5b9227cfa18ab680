"""What a workspace's request holds across nodes makes only those wait who may use its keys."""
import contextlib
import functools
import select

import pytest

from moonlib.across import PROXY, counter, is_idle, keys_on
from moonlib.cluster import start_cluster
from moonlib.resp import encode
from moonlib.together import let_pass, together, until
from moonlib.workspaces import MODES, Workspace

LIST_AND_SET = "local n = #redis.call('KEYS', '*') for _, k in ipairs(ARGV) do redis.call('SET', k, n) end return n"
LIBRARY = f"#!lua name=held\nredis.register_function('list', function(_, ARGV) {LIST_AND_SET} end)"
NEAR, FAR = "{b}", "{a}"  # Hash tags of the first and the second group.
WRITE = ("MSET", NEAR, 1, FAR, 1)
HOLDERS = {"script": [("EVAL", LIST_AND_SET, 2, NEAR, FAR, NEAR, FAR)],
           "function": [("FCALL", "list", 2, NEAR, FAR, NEAR, FAR)],
           "scan": [("MULTI",), ("SCAN", 0), WRITE, ("EXEC",)],
           "dbsize": [("MULTI",), ("DBSIZE",), WRITE, ("EXEC",)],
           "keys": [WRITE]}


@pytest.fixture(scope="module", name="nodes")
def fixture_nodes():
    with start_cluster(2, shards=2, args=[*PROXY, "--cluster-lease-time", "30000", "--cluster-node-timeout", "120000"]) as cluster:
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        cluster.nodes[0].call("FUNCTION", "LOAD", LIBRARY)
        yield cluster.nodes


def send(client, *commands):
    client.send(b"".join(map(encode, commands)))
    return client


def answered(clients):
    return select.select([client.socket for client in clients], [], [], 0)[0]


@contextlib.contextmanager
def held(nodes, client, commands):
    """Keeps a client of the third node from deciding its commit. It must keep its claims throughout, and so need no second attempt."""
    until(lambda: is_idle(nodes))
    nodes[2].call("DEBUG", "HOLD-COMMITS", "DECIDE")
    try:
        send(client, *commands)
        until(lambda: any(counter(node, "undecided") for node in nodes) and all(counter(node, "parts") for node in nodes[:2]))
        retries = counter(nodes[2], "retries")
        yield
    finally:
        nodes[2].call("DEBUG", "HOLD-COMMITS", "NONE")
    assert not any(client.read_raw().startswith(b"-") for _ in commands)
    assert counter(nodes[2], "retries") == retries


def use_keys(client):
    client.call(*WRITE)
    for tag in NEAR, FAR:
        assert client.call("INCR", tag) == 2
        assert client.call("EVAL", "return redis.call('INCR', KEYS[1])", 1, tag) == 3
        client.call("RENAME", tag, tag + "new")
        client.call("RPUSH", tag, "job")
        assert client.call("BLPOP", tag, 0)[1] == b"job"


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("holder", HOLDERS)
def test_a_neighbour_does_not_wait(nodes, holder, mode):
    tenant, neighbour = Workspace(nodes[0], "SPREAD"), Workspace(nodes[0], mode).client()
    with held(nodes, tenant.client(nodes[2]), HOLDERS[holder]):
        use_keys(neighbour)
        use_keys(nodes[0].client())
        assert neighbour.call(*HOLDERS["script"][0]) == 2
        assert neighbour.call("DBSIZE") == 4
        neighbour.call("FLUSHDB")
        assert neighbour.call("KEYS", "*") == []


def test_a_neighbour_defines_and_flushes(nodes):
    tenant, neighbour = Workspace(nodes[0], "SPREAD"), Workspace(nodes[0]).client()
    with held(nodes, tenant.client(nodes[2]), HOLDERS["script"]):
        assert neighbour.call("EVAL", "redis.call('SET', KEYS[1], 1) redis.call('FLUSHDB') return redis.call('DBSIZE')", 1, "k") == 0
        neighbour.call("FT.CREATE", "index", "SCHEMA", "f", "TAG")
        neighbour.call("HSET", "doc", "f", "x")
        assert neighbour.call("FT.SEARCH", "index", "*", "NOCONTENT") == [1, b"doc"]
        neighbour.call("FT.DROPINDEX", "index", "DD")


def test_the_workspace_waits_even_for_keys_that_do_not_exist(nodes):
    tenant, neighbour = Workspace(nodes[0], "SPREAD"), Workspace(nodes[0], "SPREAD").client()
    keys = keys_on(tenant, 0, 4) + keys_on(tenant, 1, 4)
    stored = [tenant.prefix + key.encode() for key in keys]
    own = [*(("SET", key, 1) for key in keys), ("MSET", keys[0], 1, keys[-1], 1), ("TS.ADD", "series", 1, 1), ("FLUSHDB",),
           ("EVAL", "redis.call('SET', 'undeclared', 1)", 0), ("EVAL", LIST_AND_SET, 0, "other")]
    unbound = [("SET", stored[0], 1), ("MSET", stored[0], 1, stored[-1], 1), ("FLUSHALL",),
               ("EVAL", "redis.call('SET', ARGV[1], 1)", 1, NEAR, stored[0])]
    multi, txn = tenant.client(), tenant.client()
    multi.pipeline([("MULTI",), ("SET", keys[0], 1)])
    txn.pipeline([("TXN", "BEGIN"), ("SET", NEAR + "txn", 1)])
    with held(nodes, tenant.client(nodes[2]), HOLDERS["script"]):
        waiting = [send(multi, ("EXEC",)), send(txn, ("TXN", "COMMIT")), *(send(tenant.client(), command) for command in own)]
        use_keys(neighbour)
        waiting += [send(nodes[0].client(), command) for command in unbound]
        let_pass(0.3, "none of them may run")
        assert not answered(waiting)
    assert not any(client.read_raw().startswith(b"-") for client in waiting if client is not txn)  # That may conflict with a flush.


def test_a_workspace_waits_for_an_unbound_request_on_its_keys(nodes):
    tenant = Workspace(nodes[0], "SPREAD")
    near, far = (tenant.prefix + tag.encode() for tag in (NEAR, FAR))
    for command, reply, keys in (("EVAL", LIST_AND_SET, 0, "other"), b":2\r\n", 3), (("FLUSHDB",), b"+OK\r\n", 0):
        with held(nodes, nodes[2].client(), [("MSET", near, 1, far, 1)]):
            client = send(tenant.client(), command)
            let_pass(0.3, "it may not run")
            assert not answered([client])
        assert (client.read_raw(), client.call("DBSIZE")) == (reply, keys)


def test_listings_that_write_are_serial(nodes):
    """Each script names a new key after the number of keys, so two that overlap return the same number."""
    add = "local n = #redis.call('KEYS', ARGV[1] .. '*') redis.call('SET', ARGV[1] .. n, 1) return n"
    counts = {Workspace(nodes[0], "SPREAD"): [] for _ in range(2)}

    def count(tenant, client, prefix):
        for _ in range(30):
            counts[tenant].append(client.call("EVAL", add, 0, prefix))

    together(*(functools.partial(count, tenant, tenant.client(node), "") for tenant in counts for node in nodes),
             *(functools.partial(count, tenant, nodes[0].client(), tenant.prefix) for tenant in counts))
    assert [sorted(seen) for seen in counts.values()] == [list(range(120))] * 2


def test_reads_see_whole_writes_and_do_not_starve_them(nodes):
    tenant, done = Workspace(nodes[0], "SPREAD"), []
    add = "redis.call('DBSIZE') redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])"

    def read(client, prefix):
        while not done:
            assert all(near == far for near, far in client.pipeline([("MGET", prefix + NEAR, prefix + FAR)] * 50))

    def write(client):
        try:
            for _ in range(50):
                client.call("EVAL", add, 2, NEAR, FAR)
        finally:
            done.append(True)

    together(*(functools.partial(read, tenant.client(node), "") for node in nodes * 8),
             *(functools.partial(read, node.client(), tenant.prefix.decode()) for node in nodes), functools.partial(write, tenant.client()))
