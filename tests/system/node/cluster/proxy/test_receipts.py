"""A forwarded write whose primary dies runs exactly once, and its client gets the true reply (docs/operating/proxy.md)."""
import concurrent.futures
import itertools
import signal
import threading

import pytest

from moonlib.across import PROXY, slot_of
from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import hand_over, in_sync, serving, set_mode
from moonlib.resp import Client, ReplyError, encode
from moonlib.together import until

FAR = [key for n in range(200) if slot_of(key := f"key{n}") >= SLOTS // 2]
NEAR = next(key for n in itertools.count() if slot_of(key := f"key{n}") < SLOTS // 2)
ADD_TO_BOTH = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', KEYS[2])}"
QUEUED = b"+QUEUED\r\n"


def requests():
    """Returns, for each of several clients, its pipeline and the replies that it must get. Every key starts empty."""
    keys = iter(FAR[1:])
    a, b, c, d, e, f, g, h, i = itertools.islice(keys, 9)
    several = list(itertools.islice(keys, 8))
    return [
        ([("INCR", a), ("SETNX", a, 9), ("INCR", a), ("GET", a)], b":1\r\n:0\r\n:2\r\n$1\r\n2\r\n"),
        ([("MSETNX", *(word for key in several for word in (key, 1)))], b":1\r\n"),
        ([("MULTI",), ("INCR", b), ("INCR", c), ("EXEC",)], b"+OK\r\n" + QUEUED * 2 + b"*2\r\n:1\r\n:1\r\n"),
        ([("MULTI",), ("INCR", d), ("PUBLISH", "news", 1), ("EXEC",)], b"+OK\r\n" + QUEUED * 2 + b"*2\r\n:1\r\n:0\r\n"),
        ([("MULTI",), ("INCR", e), ("GET", NEAR), ("EXEC",)], b"+OK\r\n" + QUEUED * 2 + b"*2\r\n:1\r\n$-1\r\n"),
        ([("EVAL", ADD_TO_BOTH, 2, f, g)], b"*2\r\n:1\r\n:1\r\n"),
        ([("EVAL", ADD_TO_BOTH, 2, f"{{{h}}}a", f"{{{h}}}b")], b"*2\r\n:1\r\n:1\r\n"),
        ([("RPUSH", i, "first", "second"), ("BLPOP", i, 0)], b":2\r\n" + encode([i, "first"])),
    ]


def calls(node):
    return {line.split(":")[0] for line in node.text("INFO", "commandstats").splitlines()}


def send_all(front):
    clients = [front.client() for _ in requests()]
    for client, (pipeline, _) in zip(clients, requests()):
        client.send(b"".join(map(encode, pipeline)))
    return clients


def check_replies(clients):
    for client, (pipeline, wanted) in zip(clients, requests()):
        assert b"".join(client.read_raw() for _ in pipeline) == wanted, pipeline
        client.close()


def block(front, primary):
    waiter = front.client()
    waiter.send(encode(["BLPOP", FAR[0], 0]))
    until(lambda: "\nblocked_clients:1\r" in primary.text("INFO", "clients"))
    return waiter


@pytest.fixture(name="nodes")
def fixture_nodes():
    """The node that the clients use, and another group of three members with different numbers of shards."""
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=PROXY) as cluster:
        front, far = cluster.primaries
        group = [far, cluster.add(far, shards=1), cluster.add(far, shards=3)]
        cluster.settle()
        cluster.wait_ok()
        set_mode(group, "sync")
        yield front, group


def test_the_successor_knows_what_has_run(nodes):
    front, group = nodes
    primary, _, slow = in_sync(group)
    known = [f"known{n}" for n in range(20)]
    front.call("MSET", *(word for key in known for word in (key, 1)))
    cursor, scanned = front.client().pipeline([("MULTI",), ("SCAN", 0, "MATCH", "known*", "COUNT", 1000), ("EXEC",)])[-1][0]  # It asks one group.
    served = block(front, primary)
    slow.signal(signal.SIGSTOP)  # The primary now runs writes, but holds their replies back.
    pusher = front.client()
    pusher.send(encode(["RPUSH", FAR[0], "one", "two"]))
    clients = send_all(front)
    until(lambda: {"cmdstat_msetnx", "cmdstat_eval", "cmdstat_exec", "cmdstat_setnx", "cmdstat_rpush"} <= calls(primary))
    primary.kill()
    slow.signal(signal.SIGCONT)
    check_replies(clients)
    assert (pusher.read_raw(), served.read_raw()) == (b":2\r\n", encode([FAR[0], "one"]))
    assert front.call("LRANGE", FAR[0], 0, -1) == [b"two"]
    cursor, rest = front.call("SCAN", cursor, "MATCH", "known*", "COUNT", 1000)
    assert (cursor, sorted(scanned + rest)) == (b"0", sorted(key.encode() for key in known)), "a scan between two groups goes on"

    # The next primary dies before it has read the requests. One client has been blocked since before a replica restarted.
    front.call("FLUSHALL")
    waiter = block(front, serving(group))
    primary.start()
    in_sync(group)[2].kill()
    next(node for node in group if not node.is_alive()).start()
    primary = in_sync(group)[0]
    front.call("DEL", *FAR)  # The reply shows that both replicas have caught up.
    primary.signal(signal.SIGSTOP)
    clients = send_all(front)
    with front.client() as operator:
        operator.call("CLIENT", "CAPA", "node")
        until(lambda: operator.call("CLIENT", "LIST").count(b"cmd=eval") == 2)
    primary.kill()
    check_replies(clients)
    assert front.call("RPUSH", FAR[0], "late") == 1 and waiter.read_raw() == encode([FAR[0], "late"])


def test_a_txn_that_meets_a_loading_member_is_told_so():
    def code():
        return str(client.pipeline([("TXN", "BEGIN"), ("GET", FAR[0]), ("TXN", "ABORT")])[1]).split()[0]

    with start_cluster(primaries=2, replicas=1, appendonly="yes", args=PROXY) as cluster, cluster.primaries[0].client() as client:
        far = cluster.primaries[1]
        client.call("MSET", *(word for key in FAR for word in (key, 1)))
        for node in (*cluster.replicas_of(far), far):
            node.kill()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            restart = pool.submit(far.start, args=[*PROXY, "--key-load-delay", 500_000])
            try:
                assert soon(lambda: (found := code()) in ("LOADING", "RESEND") and found) == "LOADING"
            finally:
                with Client(far.port) as operator:
                    operator.call("CONFIG", "SET", "key-load-delay", 0)
            restart.result()


def replace_in_order(group):
    replica = in_sync(group)[1]
    hand_over(replica)
    soon(lambda: serving(group) is replica)


def kill_and_restart(group, at_once):
    primary = in_sync(group)[0]
    primary.kill()
    if not at_once:
        serving(group)
    primary.start()


@pytest.mark.full
@pytest.mark.timeout(240)
@pytest.mark.parametrize("mode", ["sync", "async"])
def test_no_write_runs_twice_under_load(nodes, mode):
    """Each client appends rising numbers to a list of its own, in a different way."""
    front, group = nodes
    set_mode(group, mode)
    stop = threading.Event()
    ways = [lambda key, n: [("RPUSH", key, n)],
            lambda key, n: [("RPUSH", key, n + i) for i in range(10)],
            lambda key, n: [("MULTI",), ("RPUSH", key, n), ("SET", FAR[0], n), ("EXEC",)],
            lambda key, n: [("MULTI",), ("RPUSH", key, n), ("GET", NEAR), ("EXEC",)],
            lambda key, n: [("EVAL", "return redis.call('RPUSH', KEYS[1], ARGV[1])", 1, key, n)],
            lambda key, n: [("EVAL", "return redis.call('RPUSH', ARGV[2], ARGV[1])", 1, key, n, key)]]

    rounds = dict.fromkeys(FAR[1:1 + len(ways)], 0)

    def await_writers():
        """A successor has only its predecessor's receipts, so the next fault must wait until all clients have asked it."""
        before = dict(rounds)
        until(lambda: any(writer.done() for writer in writers) or all(rounds[key] > before[key] + 1 for key in rounds))

    def write(key, way):
        client, sent = front.client(), []
        while not stop.is_set():
            commands = way(key, len(sent))
            sent += range(len(sent), len(sent) + (len(commands) if commands[0][0] == "RPUSH" else 1))
            replies = client.pipeline(commands)
            assert not any(isinstance(reply, ReplyError) for reply in replies), replies
            rounds[key] += 1
        found = list(map(int, client.call("LRANGE", key, 0, -1)))
        assert found == (sent if mode == "sync" else sorted(set(found)))

    with concurrent.futures.ThreadPoolExecutor(len(ways)) as pool:
        writers = [pool.submit(write, key, way) for key, way in zip(FAR[1:], ways)]
        try:
            for turn in range(8):
                await_writers()
                if turn % 4 == 1:
                    replace_in_order(group)
                else:
                    kill_and_restart(group, at_once=turn % 4 == 2)
            in_sync(group)
        finally:
            stop.set()
        for writer in writers:
            writer.result()


def test_requests_whose_keys_a_slot_move_parts_go_on_across_nodes():
    one, other = FAR[:2]
    with start_cluster(primaries=2, args=PROXY) as cluster:
        near, far = cluster.primaries
        front = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        waiter, clients = front.client(), [front.client() for _ in range(2)]
        waiter.send(encode(["BLPOP", f"{{{one}}}list", f"{{{other}}}list", 0]))
        until(lambda: "\nblocked_clients:1\r" in far.text("INFO", "clients"))
        stop = threading.Event()

        def repeat(client, commands, wanted):
            for n in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(1)):
                assert client.pipeline(commands)[-1] == wanted(n)

        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            writers = [pool.submit(repeat, clients[0], [("MULTI",), ("INCR", one), ("INCR", other), ("EXEC",)], lambda n: [n, n]),
                       pool.submit(repeat, clients[1], [("MSET", f"{{{one}}}a", 1, f"{{{other}}}a", 1), ("DEL", f"{{{one}}}a", f"{{{other}}}a")], lambda _: 2)]
            try:
                for source, target in [(far, near), (near, far), (far, near)]:
                    move_slots(source, target, slot_of(other), slot_of(other))
            finally:
                stop.set()
            for writer in writers:
                writer.result()
        front.call("RPUSH", f"{{{other}}}list", "job")
        assert waiter.read_raw() == encode([f"{{{other}}}list", "job"])
