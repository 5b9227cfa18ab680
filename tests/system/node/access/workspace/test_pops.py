"""A write whose reply hands out stored data is refused, and changes nothing, if there is no memory for that reply."""
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import ReplyError, encode
from moonlib.server import start_process
from moonlib.together import until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.heavy
MIB = 1 << 20
NO_MEMORY = "OOM the request needs more working memory"
SETTINGS = ["--enable-debug-command", "yes", "--workspace-time-share", 100, "--save", "", "--stream-node-max-bytes", 0]
COUNT = 18  # So many elements of a MiB exceed the least limit of a workspace, which is 16 MiB.
ALL = range(COUNT)
IDS = [f"{i + 1}-0" for i in ALL]
GROUP = ("XREADGROUP", "GROUP", "g", "c")


def element(i, size=MIB):
    return f"{i:02}".ljust(size, "x")


def stream(c):
    """The entries share the long name of their field, so the stream stays within the quota."""
    c.pipeline([("XADD", "k", IDS[i], element(0), i) for i in ALL] + [("XGROUP", "CREATE", "k", "g", 0)])


def pending(c):
    stream(c)
    c.call(*GROUP, "STREAMS", "k", ">")


def queue(c):
    c.pipeline([("MQ", "CREATE", "k")] + [("MQ", "PUSH", "k", "f", element(i)) for i in ALL])


# Each kind has a way to fill the key, the writes that must be refused, and one that takes a single MiB.
KINDS = {
    "string": (lambda c: c.call("SET", "k", element(0, COUNT * MIB)), [("GETDEL", "k"), ("GETEX", "k", "PXAT", 1), ("GETSET", "k", 1), ("SET", "k", 1, "GET")], None),
    "list": (lambda c: c.call("RPUSH", "k", *map(element, ALL)),
             [("LPOP", "k", COUNT), ("RPOP", "k", COUNT), ("LMPOP", 1, "k", "LEFT", "COUNT", COUNT), ("BLMPOP", 0, 1, "k", "RIGHT", "COUNT", COUNT),
              ("LMOVEM", "k", "to", "LEFT", "LEFT", "COUNT", COUNT, "OBO")], ("LPOP", "k")),
    "long element": (lambda c: c.call("RPUSH", "k", element(0, COUNT * MIB)),
                     [("LPOP", "k"), ("RPOP", "k"), ("BLPOP", "k", 0), ("BRPOP", "k", 0), ("LMOVE", "k", "to", "LEFT", "LEFT"), ("RPOPLPUSH", "k", "k"),
                      ("BLMOVE", "k", "to", "LEFT", "LEFT", 0), ("BRPOPLPUSH", "k", "to", 0)], None),
    "set": (lambda c: c.call("SADD", "k", *map(element, ALL)), [("SPOP", "k", COUNT), ("SPOP", "k", COUNT - 1)], ("SPOP", "k", 1)),
    "long member": (lambda c: c.call("SADD", "k", element(0, COUNT * MIB)), [("SPOP", "k")], None),
    "zset": (lambda c: c.pipeline([("ZADD", "k", i, element(i)) for i in ALL]),
             [("ZPOPMIN", "k", COUNT), ("ZPOPMAX", "k", COUNT), ("ZMPOP", 1, "k", "MIN", "COUNT", COUNT), ("BZMPOP", 0, 1, "k", "MAX", "COUNT", COUNT)], ("ZPOPMIN", "k")),
    "long zset member": (lambda c: c.call("ZADD", "k", 0, element(0, COUNT * MIB)), [("BZPOPMIN", "k", 0), ("BZPOPMAX", "k", 0)], None),
    "hash": (lambda c: c.pipeline([("HSET", "k", i, element(i)) for i in ALL]),
             [("HGETDEL", "k", "FIELDS", COUNT, *ALL)], ("HGETDEL", "k", "FIELDS", 1, 0)),
    "repeated fields": (lambda c: c.pipeline([("HSET", "k", i, element(i)) for i in range(3)]),
                        [("HGETEX", "k", "EX", 999, "FIELDS", COUNT, *(i % 3 for i in ALL))], ("HGETEX", "k", "EX", 999, "FIELDS", 1, 0)),
    "stream": (stream, [(*GROUP, "NOACK", "STREAMS", "k", ">"), (*GROUP, "NOACK", "COUNT", COUNT // 2, "STREAMS", "k", "k", ">", ">"),
                        ("XCLAIM", "k", "g", "d", 0, *IDS, "FORCE")], (*GROUP, "NOACK", "MAXSIZE", 10, "STREAMS", "k", ">")),
    "pending": (pending, [(*GROUP, "STREAMS", "k", 0), (*GROUP, "CLAIM", 0, "STREAMS", "k", ">"), ("XCLAIM", "k", "g", "d", 0, *IDS),
                          ("XAUTOCLAIM", "k", "g", "d", 0, 0)], ("XAUTOCLAIM", "k", "g", "d", 0, 0, "COUNT", 1)),
    "queue": (queue, [("MQ", "POP", "k", "COUNT", COUNT)], ("MQ", "POP", "k")),
    "JSON": (lambda c: c.call("JSON.SET", "k", "$", json.dumps([[element(i) for i in ALL]])), [("JSON.ARRPOP", "k"), ("JSON.ARRPOP", "k", "$")], ("JSON.ARRPOP", "k", "$[0]")),
}
STORING = {"GETSET", "SET", "LMOVEM", "LMOVE", "RPOPLPUSH", "BLMOVE", "BRPOPLPUSH"}  # The quota refuses these first.
FORMS = {
    "plain": lambda command: [command],
    "MULTI": lambda command: [("MULTI",), command, ("EXEC",)],
    "script": lambda command: [("EVAL", "return redis.call(unpack(ARGV))", 2, "k", "to", *command)],
    "TXN": lambda command: [("TXN", "BEGIN"), command, ("TXN", "COMMIT")],
}


def refuses_all(c, commands, digest):
    before = digest()
    for command in commands:
        for name, form in FORMS.items():
            replies = str(c.pipeline(form(command)))[:500]
            assert digest() == before, (name, command, replies)
            # A TXN takes no blocking command, and has limits of its own.
            assert ("Error" if name == "TXN" else "quota" if command[0] in STORING else NO_MEMORY) in replies, (name, command, replies)


def filled(server, fill):
    """Returns a client of a workspace whose quota was lowered after `fill`. One write may then hand out 16 MiB."""
    tenant = Workspace(server, "SPREAD")
    c = tenant.client()
    fill(c)
    tenant.quota("BYTES", "4mb")
    return c


@pytest.mark.parametrize("kind", KINDS)
def test_a_pop_whose_reply_is_too_large_changes_nothing(kind):
    fill, commands, small = KINDS[kind]
    with start_process(shards=2, args=SETTINGS) as node, node.client() as admin:
        c = filled(node, fill)
        refuses_all(c, commands, lambda: admin.call("DEBUG", "DIGEST"))
        assert small is None or len(c.call_raw(*small)) > MIB
        assert c.call("DEL", "k") == 1


@pytest.mark.full
@pytest.mark.parametrize("kind", ["list", "hash"])
def test_a_pop_that_is_forwarded_changes_nothing_either(kind):
    fill, commands, _ = KINDS[kind]
    with start_cluster(2, args=SETTINGS) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "SPREAD")
        fill(tenant.client())
        tenant.quota("BYTES", "1mb")
        for node in cluster.nodes:
            until(lambda node=node: tenant.info(node.server)["quota_bytes"] == MIB)
        for node in cluster.nodes:
            refuses_all(tenant.client(node.server), commands[:2], lambda: [one.call("DEBUG", "DIGEST") for one in cluster.nodes])


@pytest.mark.parametrize("wait, write, size", [
    (("BLPOP", "k", 0), lambda k: ("RPUSH", k, element(0, COUNT * MIB)), ("LLEN", "k")),
    (("BZPOPMIN", "k", 0), lambda k: ("ZADD", k, 0, element(0, COUNT * MIB)), ("ZCARD", "k")),
])
def test_a_blocked_pop_leaves_an_element_that_it_cannot_be_sent(wait, write, size):
    with start_process(args=SETTINGS) as node, node.client() as admin:
        tenant = Workspace(node, "BYTES", "1mb")
        c = tenant.client()
        admin.call(*write("aside"))
        c.send(encode(wait))
        until(lambda: b"blocked_clients:1" in admin.call("INFO", "clients"))
        admin.call("RENAME", "aside", tenant.prefix + b"k")
        assert NO_MEMORY.encode() in c.read_raw()[:100]
        assert c.call(*size) == 1


@pytest.mark.full
@pytest.mark.parametrize("count, pop", [(6, ("LPOP", "k")), (20, ("LPOP", "k")), (20, ("BLMPOP", 0.1, 1, "k", "LEFT", "COUNT"))])
def test_a_nearly_full_node_passes_on_what_another_has_popped(count, pop):
    with start_cluster(2, args=[*SETTINGS, "--maxmemory", "128mb"], prefix=in_container(160 * MIB)) as cluster:
        tenant = Workspace(cluster.nodes[0].server, "BYTES", "100mb")
        c = tenant.client()
        for i in range(12 * count):
            c.call("RPUSH", "k", element(i, 100_000))
        front = next(node.server for node in cluster.nodes if b"db0" not in node.call("INFO", "keyspace"))
        admin = front.client()
        tag = next(i for i in range(99) if admin.call_raw("GET", i) == b"$-1\r\n")
        for i in range(118):
            admin.pipeline([("SET", f"{{{tag}}}{i}:{j}", "x" * 10_000) for j in range(100)])
        poppers = [tenant.client(front) for _ in range(12)]
        for popper in poppers:
            popper.send(encode([*pop, count]))
        with ThreadPoolExecutor(len(poppers)) as threads:
            received = sum(threads.map(lambda popper: popper.read_raw().count(b"$100000"), poppers))
        assert received + c.call("LLEN", "k") == 12 * count and peak_bytes(front) < 160 * MIB


def test_a_script_returns_the_last_data_of_the_node():
    with start_process(args=SETTINGS) as node:
        c = Workspace(node, "BYTES", "24mb").client()
        c.pipeline([("RPUSH", "k", element(i)) for i in ALL])
        popped = c.call("EVAL", "return redis.call('LPOP', KEYS[1], 99)", 1, "k")
        assert popped == [element(i).encode() for i in ALL]


@pytest.mark.full
@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("kind", ["list", "hash"])
def test_a_full_container_loses_no_element_and_can_be_drained(kind, form):
    limit = 160 * MIB
    with start_process(shards=2, args=[*SETTINGS, "--maxmemory", "128mb"], prefix=in_container(limit)) as node:
        c, left = Workspace(node, "BYTES", "100mb").client(), 180
        for i in range(left):
            c.call(*(("RPUSH", "k") if kind == "list" else ("HSET", "k", i)), element(i, 500_000))
        refusals = 0
        for count in (180, 90, 60, 45, 30, 20, 10, 5, *[1] * 180):
            count = min(count, left)
            if count == 0:
                break
            pop = ("LPOP", "k", count) if kind == "list" else ("HGETDEL", "k", "FIELDS", count, *range(left - count, left))
            replies = c.pipeline(FORMS[form](pop))
            failed = any(isinstance(one, ReplyError) for reply in replies for one in (reply if isinstance(reply, list) else [reply]))
            refusals += failed
            left -= 0 if failed else count
            assert c.call("LLEN" if kind == "list" else "HLEN", "k") == left, (count, str(replies)[:300])
        assert left == 0 and refusals > 0 and peak_bytes(node) < limit
