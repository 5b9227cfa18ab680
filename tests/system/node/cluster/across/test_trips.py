"""Requests across nodes take few round trips, and wait in order (docs/operating/proxy.md)."""
import itertools
import signal
import time

import pytest

from moonlib.across import PROXY, apart, counter, is_idle, slot_of
from moonlib.cluster import soon, start_cluster
from moonlib.groups import group_info, groups_of, hand_over, in_sync, set_mode
from moonlib.resp import encode, value_of
from moonlib.together import until
from system.node.cluster.across.test_faults import hold_at
from system.node.cluster.proxy.test_pipelines import calls_of

NUMBERS = itertools.count()


@pytest.fixture(scope="module", name="cluster")
def fixture_cluster():
    with start_cluster(primaries=3, shards=2, args=PROXY) as cluster:
        cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield cluster


@pytest.fixture(name="front")
def fixture_front(cluster):
    """The node without keys."""
    yield cluster.nodes[3]
    cluster.nodes[3].call("DEBUG", "HOLD-COMMITS", "NONE")
    soon(lambda: is_idle(cluster.nodes))


def new_keys():
    return apart(f"key{next(NUMBERS)}:")


def multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def trips_of(front, commands):
    """Returns the round trips before the last reply. Those of a TXN's own commands do not count."""
    before = counter(front, "trips")
    with front.client() as client:
        assert not any(reply.startswith(b"-") for reply in client.pipeline_raw(commands))
    return counter(front, "trips") - before


@pytest.mark.parametrize("request_of, trips", [
    (lambda a, b, c: [("MSET", a, 1, b, 1, c, 1)], 2),
    (lambda a, b, c: [("MGET", a, b, c)], 2),
    (lambda a, b, c: [("DEL", a, b, c)], 2),
    (lambda a, b, c: multi(("INCR", a), ("INCR", b), ("INCR", c)), 2),
    (lambda a, b, c: [("WATCH", a, b), *multi(("INCR", a), ("INCR", b))], 2),
    (lambda a, b, c: multi(("INCR", a), ("INCR", b), ("GET", c)), 3),
    (lambda a, b, c: [("TXN", "BEGIN"), ("SET", a, 1), ("SET", b, 1), ("TXN", "COMMIT")], 3)],
    ids=["mset", "mget", "del", "multi", "watch", "multi that reads", "txn"])
def test_round_trips(front, request_of, trips):
    """A busy machine can add a message that keeps a part alive."""
    soon(lambda: trips_of(front, request_of(*new_keys())) == trips)


@pytest.mark.parametrize("change", ["write", "write and back", "expiry", "rename", "other key"])
def test_a_read_is_tried_again_if_its_keys_have_changed(cluster, front, change):
    keys, owner = new_keys(), cluster.primaries[0]
    front.call("MSET", *(word for key in keys for word in (key, 1)))
    until(lambda: is_idle(cluster.nodes))
    if change == "expiry":
        owner.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        end = time.time() + 0.5
        owner.call("PEXPIREAT", keys[0], int(end * 1000))
    with front.client() as client:
        retries, hits = counter(front, "retries"), [calls_of(node, "mget") for node in cluster.primaries]
        front.call("DEBUG", "HOLD-COMMITS", "VOTE")
        client.send(encode(["MGET", *keys]))
        until(lambda: all(calls_of(node, "mget") > before for node, before in zip(cluster.primaries, hits, strict=True)))
        if change == "expiry":
            until(lambda: time.time() > end + 0.01)
        owner.connection.pipeline({"write": [("SET", keys[0], 2)], "write and back": [("INCR", keys[0]), ("DECR", keys[0])], "rename": [("RENAME", keys[0], f"{{{keys[0]}}}")],
                                   "other key": [("SET", new_keys()[0], 2)]}.get(change, [("PING",)]))
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        first = {"write": b"2", "expiry": None, "rename": None}.get(change, b"1")
        assert value_of(client.read_raw()) == [first, b"1", b"1"]
    owner.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    assert change == "expiry" or (counter(front, "retries") > retries) == (change != "other key")


def test_a_pop_tries_at_once_the_keys_that_the_last_one_needed(front):
    def trips():
        keys = new_keys()
        front.call("RPUSH", keys[2], *range(4))
        with front.client() as client:
            client.call("BLPOP", *keys, 0)
            before = counter(front, "trips")
            assert client.call("BLPOP", *keys, 0) == [keys[2].encode(), b"1"]
            count = counter(front, "trips") - before
            front.call("RPUSH", keys[1], "urgent")
            assert [client.call("BLPOP", *keys, 0)[1] for _ in range(3)] == [b"urgent", b"2", b"3"]
        return count

    soon(lambda: trips() == 3)


@pytest.mark.parametrize("call, joins", [("'TIME'", True), ("'PUBLISH', 'news', 1", True), ("'INFO', 'server'", True), ("'KEYS', 'none'", False)])
def test_scripts_on_one_key_commit_together_and_each_runs_once(cluster, front, call, joins):
    """The first waits for the lock, and the others join its line. Their reply looks like a refusal."""
    owner = cluster.primaries[0]
    script = f"redis.call({call}) redis.call('INCR', KEYS[2]) return redis.error_reply('TRYAGAIN ' .. redis.call('INCR', KEYS[1]))"

    def batched():
        hot, keys, clients = new_keys()[0], [new_keys()[1] for _ in range(8)], [front.client() for _ in range(8)]
        before, waits = sum(counter(node, "batched") for node in cluster.nodes), counter(owner, "waits")
        owner.call("DEBUG", "LOCK-KEY", hot, 1)
        try:
            for client, own in zip(clients, keys, strict=True):
                client.send(encode(["EVAL", script, 2, hot, own]))
            until(lambda: counter(owner, "waits") > waits)
        finally:
            owner.call("DEBUG", "LOCK-KEY", hot, 0)
        assert sorted(client.read_raw() for client in clients) == [b"-TRYAGAIN %d\r\n" % n for n in range(1, 9)]
        assert front.call("MGET", hot, *keys) == [b"8"] + [b"1"] * 8
        return sum(counter(node, "batched") for node in cluster.nodes) > before

    soon(lambda: batched() == joins)


def test_keys_that_a_script_finds_absent_cost_its_transaction_nothing(cluster, front):
    limit = cluster.primaries[0].call("CONFIG", "GET", "txn-max-bytes")[1]
    cluster.primaries[0].call("CONFIG", "SET", "txn-max-bytes", 40_000)
    try:
        assert front.call("EVAL", "local gone = 0 for i = 1, 1200 do gone = gone + redis.call('DEL', 'absent' .. i) end return gone", 0) == 0
    finally:
        cluster.primaries[0].call("CONFIG", "SET", "txn-max-bytes", limit)


@pytest.mark.parametrize("idle", range(3))
def test_a_part_that_was_expected_to_write_need_not(front, idle):
    keys = new_keys()
    front.call("MSET", *(word for i, key in enumerate(keys) if i != idle for word in (key, 1)))
    assert [front.call("DEL", *keys), front.call("EXISTS", *keys)] == [2, 0]


def test_a_client_that_leaves_after_its_reply_needs_no_recovery(cluster, front):
    def recoveries_of_a_write():
        before = sum(counter(node, "recoveries") for node in cluster.nodes)
        with front.client() as client:
            client.call("MSET", *(word for key in new_keys() for word in (key, 1)))
        until(lambda: is_idle(cluster.nodes))
        return sum(counter(node, "recoveries") for node in cluster.nodes) - before

    soon(lambda: recoveries_of_a_write() == 0)


def test_an_error_after_early_votes_leaves_nothing(cluster, front):
    keys = new_keys()
    for full in cluster.primaries:
        full.call("CONFIG", "SET", "maxmemory", 1)
        try:
            assert "OOM" in front.error("MSET", *(word for key in keys for word in (key, 1)))
        finally:
            full.call("CONFIG", "SET", "maxmemory", 0)
        assert front.call("EXISTS", *keys) == 0


@pytest.mark.parametrize("read", ["search", "scan"])
def test_a_read_without_keys_sees_a_commit_from_its_decision_on(cluster, front, read):
    """The parts apply it once the hold ends, or by themselves because the read waits for them."""
    keys = apart(read)
    front.call("FT.CREATE", read, "PREFIX", 1, read, "SCHEMA", "t", "TAG")
    hold_at("APPLY", front, cluster.primaries, [("HSET", key, "t", "x") for key in keys])
    with cluster.primaries[0].client() as reader:
        found, cursor = [], None
        while read == "scan" and cursor != b"0":
            cursor, more = reader.call("SCAN", cursor or 0, "MATCH", "scan*", "COUNT", 10_000)
            found += more
        found = found if read == "scan" else reader.call("FT.SEARCH", read, "*", "NOCONTENT")[1:]
    assert sorted(found) == sorted(key.encode() for key in keys)


def test_claims_are_granted_in_the_order_of_arrival(cluster, front):
    """A client with an option of its own joins no batch."""
    owner, (key, other, _) = cluster.primaries[0], new_keys()
    front.call("RPUSH", key, *range(12))
    clients = [cluster.nodes[i % 4].client() for i in range(12)]
    owner.call("DEBUG", "LOCK-KEY", key, 1)
    try:
        for client in clients:
            waits = counter(owner, "waits")
            client.call("CLIENT", "NO-TOUCH", "ON")
            client.send(encode(["LMPOP", 2, key, other, "LEFT"]))
            until(lambda waits=waits: counter(owner, "waits") > waits)
    finally:
        owner.call("DEBUG", "LOCK-KEY", key, 0)
    assert [int(value_of(client.read_raw())[1][0]) for client in clients] == list(range(12))


@pytest.mark.parametrize("mode", ["async", pytest.param("sync", marks=pytest.mark.full)])
def test_writes_to_a_hot_key_survive_its_owner(mode):
    script, (hot, other, _) = "redis.call('INCR', KEYS[2]) return redis.call('INCR', KEYS[1])", new_keys()
    with start_cluster(primaries=3, appendonly="yes", args=PROXY) as cluster:
        owner, *fronts = cluster.primaries
        group = [owner, cluster.add(owner)]
        cluster.settle()
        set_mode(group, mode)
        owner.call("DEBUG", "LOCK-KEY", hot, 1)
        clients = [node.client() for node in fronts]
        for earlier, client in enumerate(clients):
            client.send(encode(["EVAL", script, 2, hot, other]))
            until(lambda earlier=earlier: counter(owner, "waits") > earlier)
        owner.kill()
        assert sorted(client.read_raw() for client in clients) == [b":1\r\n", b":2\r\n"]
        assert fronts[0].call("MGET", hot, other) == [b"2", b"2"]


def send_to_hot_key(cluster, hot, clients, requests):
    """The requests meet a lock, so that they join a line."""
    owner = cluster.primaries[0]
    waits = counter(owner, "waits")
    owner.call("DEBUG", "LOCK-KEY", hot, 1)
    try:
        for client, commands in zip(clients, requests, strict=True):
            client.send(b"".join(map(encode, commands)))
        until(lambda: counter(owner, "waits") >= waits + 2)
    finally:
        owner.call("DEBUG", "LOCK-KEY", hot, 0)


def test_a_write_to_a_hot_key_keeps_its_clients_watch(cluster):
    hot, watched = new_keys()[0], new_keys()[0]
    clients = [cluster.nodes[1 + i % 3].client() for i in range(6)]
    for client in clients:
        client.call("WATCH", watched)
    send_to_hot_key(cluster, hot, clients, [[("MSET", hot, 1, new_keys()[1], 1)] for _ in clients])
    assert [client.read_raw() for client in clients] == [b"+OK\r\n"] * 6
    cluster.primaries[0].call("SET", watched, "changed")
    assert [client.pipeline(multi(("SET", watched, "lost")))[-1] for client in clients] == [None] * 6


def test_a_batched_script_publishes_once_and_from_its_clients_node(cluster, front):
    """The subscriber is on that node, so its messages have a known order."""
    script = "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) redis.call('PUBLISH', ARGV[1], 'first')"

    def was_batched():
        hot, batched = new_keys()[0], counter(front, "batched")
        clients = [cluster.nodes[3 - i % 3].client() for i in range(12)]
        with front.client() as listener:
            listener.call("SUBSCRIBE", hot)
            requests = [[("EVAL", script, 2, hot, new_keys()[1], hot if i % 3 == 0 else "unheard")] for i in range(12)]
            send_to_hot_key(cluster, hot, clients, requests)
            assert [client.read_raw() for client in clients] == [b"$-1\r\n"] * 12
            clients[0].call("PUBLISH", hot, "last")
            assert [value_of(listener.read_raw())[2] for _ in range(5)] == [b"first"] * 4 + [b"last"]
        return counter(front, "batched") > batched

    soon(was_batched)


def test_a_batched_script_that_is_killed_does_not_run_again(cluster, front):
    """It joins the line of a write that waits for a lock."""
    owner, (hot, other, _) = cluster.primaries[0], new_keys()
    front.call("CONFIG", "SET", "busy-reply-threshold", 1)
    try:
        with front.client() as first, front.client() as client:
            waits = counter(owner, "waits")
            owner.call("DEBUG", "LOCK-KEY", hot, 1)
            first.send(encode(["MSET", hot, 0, other, 0]))
            until(lambda: counter(owner, "waits") > waits)
            client.send(encode(["EVAL", "while true do end", 2, hot, other]))
            owner.call("DEBUG", "LOCK-KEY", hot, 0)
            until(lambda: not front.error("SCRIPT", "KILL"))
            assert b"killed by user" in client.read_raw() and first.read_raw() == b"+OK\r\n"
    finally:
        front.call("CONFIG", "SET", "busy-reply-threshold", 5000)


def test_a_woken_client_looks_at_its_keys_at_once(cluster, front):
    def trips_after_the_push():
        keys = new_keys()
        with front.client() as waiter:
            waiter.send(encode(["BRPOP", *keys, 0]))
            until(lambda: all("\nblocked_clients:1\r" in node.text("INFO", "clients") for node in cluster.primaries))
            before = counter(front, "trips")
            cluster.primaries[2].call("LPUSH", keys[2], "job")
            assert waiter.read_raw() == encode([keys[2], "job"])
        return counter(front, "trips") - before

    soon(lambda: trips_after_the_push() == 3)


def held_batch(cluster, front):
    """Returns a client whose pipeline has its claims on two nodes and has not run, and its keys. A node may refuse claims, so this tries again."""
    while True:
        client, keys, end = front.client(), [key for _ in range(3) for key in new_keys()[:2]], time.monotonic() + 1
        front.call("DEBUG", "HOLD-COMMITS", "BATCH")
        client.send(b"".join(encode(["INCR", key]) for key in keys))
        while time.monotonic() < end:
            if all(counter(node, "parts") == 1 for node in cluster.primaries[:2]):
                return client, keys
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        assert all(client.read_raw() for _ in keys)
        until(lambda: is_idle(cluster.nodes))


def test_a_scan_does_not_see_a_batch_in_part(cluster, front):
    """It waits for the batch, or ends claims that have not been used."""
    client, keys = held_batch(cluster, front)
    cursor = None
    while cursor != b"0":  # One call asks one group, and the groups' order is that of their random ids.
        cursor = cluster.primaries[0].call("SCAN", cursor or 0, "MATCH", "none", "COUNT", 100000)[0]
    assert not all(counter(node, "parts") for node in cluster.primaries[:2])
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    assert all(client.read_raw() == b":1\r\n" for _ in keys)


def test_a_slot_move_that_begins_inside_a_batch_waits_for_it(cluster, front):
    (client, keys), (_, source, target) = held_batch(cluster, front), cluster.primaries
    slot = slot_of(keys[1])
    source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.id)
    until(lambda: b"switching" in source.connection.call_raw("CLUSTER", "MIGRATION", "STATUS", "ALL") or counter(source, "parts") == 0)
    front.call("DEBUG", "HOLD-COMMITS", "NONE")
    assert [client.read_raw() for _ in keys] == [b":1\r\n"] * len(keys)
    soon(lambda: target.call("CLUSTER", "COUNTKEYSINSLOT", slot) >= 1 and front.info()["migrations_active"] == "0")
    assert front.call("MGET", *keys) == [b"1"] * len(keys)
    target.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", source.id)
    soon(lambda: source.call("CLUSTER", "COUNTKEYSINSLOT", slot) >= 1 and front.info()["migrations_active"] == "0")
    cluster.settle()


@pytest.mark.full
def test_a_request_that_has_lost_its_claim_does_not_run_after_the_later_ones_show(cluster, front):
    (client, keys), (first, second, _) = held_batch(cluster, front), cluster.primaries
    assert first.call("GET", keys[0]) is None  # It waits until the claims on that node lapse.
    first.call("DEBUG", "LOCK-KEY", keys[0], 1)
    try:
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        until(lambda: counter(second, "parts") == 0)
        is_shown = second.call("GET", keys[1]) is not None
    finally:
        first.call("DEBUG", "LOCK-KEY", keys[0], 0)
    has_run = client.read_raw() == b":1\r\n"
    assert not (is_shown and has_run) and first.call("EXISTS", keys[0]) == has_run


def test_a_request_that_meets_a_failover_does_not_run_after_another_has_shown_the_later_ones():
    """The first group is kept from running its requests. The second has run its own when it fails over."""
    with start_cluster(primaries=3, replicas=1, args=PROXY) as cluster:
        cluster.wait_ok()
        first, second, front = cluster.primaries
        successors = [in_sync(group)[1] for group in groups_of(cluster)[:2]]
        client, keys = held_batch(cluster, front)
        first.call("CLIENT", "PAUSE", 60_000, "WRITE")
        front.call("DEBUG", "HOLD-COMMITS", "NONE")
        until(lambda: calls_of(second, "incr") >= 3 or counter(second, "parts") == 0)
        hand_over(successors[1])
        soon(lambda: group_info(successors[1])["state"] == "serving")
        is_shown = successors[1].call("GET", keys[1]) is not None
        hand_over(successors[0])
        soon(lambda: group_info(successors[0])["state"] == "serving")
        first.call("CLIENT", "UNPAUSE")
        replies = [client.read_raw() for _ in keys]
        assert not (is_shown and replies[0] == b":1\r\n")
        assert all(reply == b":1\r\n" or reply.startswith(b"-TRYAGAIN") for reply in replies)
        assert front.call("MGET", *keys) == [b"1" if reply == b":1\r\n" else None for reply in replies]


def test_a_node_that_stops_with_many_waiting_claims_keeps_the_key_for_one_lease(cluster, front):
    """Only the first claim may be granted. A client with an option of its own joins no line."""
    owner, (key, _, _) = cluster.primaries[0], new_keys()
    clients = [front.client() for _ in range(6)]
    waits, calls = counter(owner, "waits"), calls_of(owner, "incr")
    owner.call("DEBUG", "LOCK-KEY", key, 1)
    for client in clients:
        client.call("CLIENT", "NO-TOUCH", "ON")
        client.send(b"".join(map(encode, multi(("EVAL", "return redis.call('INCR', ARGV[1])", 0, key)))))
    until(lambda: counter(owner, "waits") >= waits + len(clients))
    front.signal(signal.SIGSTOP)
    try:
        owner.call("DEBUG", "LOCK-KEY", key, 0)
        until(lambda: calls_of(owner, "incr") > calls)
        assert owner.call("GET", key) is None and calls_of(owner, "incr") == calls + 1
    finally:
        front.signal(signal.SIGCONT)
    assert sorted([client.read_raw() for _ in range(3)][-1] for client in clients) == [b"*1\r\n:%d\r\n" % n for n in range(1, 7)]
