"""What rests on a key's earlier server stays right when a failover, a slot move or a tag rule gives it another (docs/operating/proxy.md)."""
import contextlib
import itertools
import random
import select
import signal
import time

import pytest

from moonlib.across import PROXY, apart, slot_of
from moonlib.cluster import SLOTS, soon, start_cluster
from moonlib.copies import move_slots
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.resp import ReplyError, encode, value_of
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

NUMBERS, USED_SLOTS = itertools.count(), set()


@contextlib.contextmanager
def frozen(*nodes):
    for node in nodes:
        node.signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            node.signal(signal.SIGCONT)


@contextlib.contextmanager
def six_and_one():
    """Gives three groups, and a node without keys."""
    with start_cluster(primaries=3, replicas=1, shards=2, appendonly="yes", args=PROXY) as cluster:
        groups, front = groups_of(cluster), cluster.add()
        cluster.settle()
        cluster.wait_ok()
        for group in groups:
            in_sync(group)
        yield groups, front


@pytest.fixture(scope="module", name="nodes")
def fixture_nodes():
    with six_and_one() as nodes:
        yield nodes


def new_key():
    """Returns a key of the first group, which a rule for its prefix puts into another."""
    key = next(key for n in NUMBERS if slot_of(prefix := f"family{n}:") * 3 >= SLOTS and slot_of(key := apart(prefix)[0]) not in USED_SLOTS)
    USED_SLOTS.add(slot_of(key))
    return key


def failover(groups, _):
    replica = in_sync(groups[0])[1]
    hand_over(replica)
    soon(lambda: in_sync(groups[0])[0] is replica)


def slot_move(groups, key):
    move_slots(serving(groups[0]), serving(groups[1]), slot_of(key), slot_of(key))


def rule(groups, key):
    soon(lambda: not serving(groups[1]).error("CLUSTER", "TAGRULES", "ADD", key.split(":")[0] + ":"))


CHANGES = pytest.mark.parametrize("change", [failover, slot_move, rule])


@CHANGES
@pytest.mark.parametrize("kind", ["SSCAN", "HSCAN", "ZSCAN", "script"])
def test_a_cursor_misses_nothing(nodes, change, kind):
    (groups, front), key, members = nodes, new_key(), [b"%d.5" % n for n in range(1000)]
    pairs = [word for member in members for word in (member, member)]
    front.call(*{"HSCAN": ("HSET", key, *pairs), "ZSCAN": ("ZADD", key, *pairs)}.get(kind, ("SADD", key, *members)))
    call = ("EVAL", "return redis.call('SSCAN', KEYS[1], unpack(ARGV))", 1) if kind == "script" else (kind,)
    cursor, seen = 0, set()
    while cursor != b"0":
        cursor, found = front.call(*call, key, cursor, "COUNT", 50)
        if len(seen) <= len(members) // 2 < len(seen | set(found)):
            change(groups, key)
        seen |= set(found)
    assert seen == set(members)


def test_a_scripts_scan_of_one_slot_misses_nothing(nodes):
    (groups, front), tag = nodes, new_key()
    keys = {b"{%s}%d" % (tag.encode(), n) for n in range(1000)}
    front.call("MSET", *(word for key in keys for word in (key, 1)))
    cursor, seen = 0, set()
    while cursor != b"0":
        cursor, found = front.call("EVAL", "return redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', 50)", 0, cursor, f"{{{tag}}}*")
        if len(seen) <= len(keys) // 2 < len(seen | set(found)):
            failover(groups, tag)
        seen |= set(found)
    assert seen == keys


@pytest.mark.parametrize("where", ["at the slot", "elsewhere"])
def test_a_scripts_scan_of_one_slot_refuses_the_cursor_of_a_plain_scan(nodes, where):
    (groups, front), tag = nodes, new_key()
    node, pattern = serving(groups[0]) if where == "at the slot" else front, f"{{{tag}}}*"
    node.call("MSET", *(word for n in range(1000) for word in (f"{{{tag}}}{n}", 1)))
    script = ("EVAL", "return redis.call('SCAN', ARGV[1], 'MATCH', ARGV[2], 'COUNT', 50)", 0)
    own = node.call(*script, 0, pattern)[0]
    assert own != b"0" and not node.error(*script, own, pattern)
    plain = next(cursor for count in itertools.count(50) if int(cursor := node.call("SCAN", 0, "MATCH", pattern, "COUNT", count)[0]) % SLOTS != slot_of(tag))
    assert "only the cursors that it has returned to a script" in (node.error(*script, plain, pattern) or "")


SCANS = {"plain": lambda client, cursor: client.call("SCAN", cursor, "COUNT", 50),
         "script": lambda client, cursor: client.call("EVAL", "return redis.call('SCAN', ARGV[1], 'COUNT', 50)", 0, cursor),
         "MULTI": lambda client, cursor: client.pipeline([("MULTI",), ("SCAN", cursor, "COUNT", 50), ("EXEC",)])[-1][0]}


@pytest.mark.parametrize("shards", [1, 3])
def test_a_scan_misses_nothing_while_the_cluster_shrinks_to_one_group_and_grows(shards):
    keys = {b"key%d" % n for n in range(2000)}
    with start_cluster(primaries=2, shards=shards, args=PROXY) as cluster, cluster.nodes[0].client() as client:
        cluster.wait_ok()
        kept, other = cluster.nodes
        client.pipeline([("SET", key, 1) for key in keys])
        for source, target in ((other, kept), (kept, other)):
            begun = [(scan, *scan(client, 0)) for scan in SCANS.values()]
            move_slots(source, target, SLOTS // 2, SLOTS - 1)
            for scan, cursor, found in begun:
                seen = set(found)
                while cursor != b"0":
                    cursor, found = scan(client, cursor)
                    seen |= set(found)
                assert seen == keys
            cursor, seen, turns = 0, [], itertools.cycle(SCANS.values())
            while cursor != b"0" and len(seen) <= len(keys):
                cursor, found = next(turns)(client, cursor)
                seen += found
            assert sorted(seen) == sorted(keys)


def test_clusterscan_misses_no_key_that_a_rule_moves_behind_it(nodes):
    groups, front = nodes
    prefix = next(prefix for n in NUMBERS if slot_of(prefix := f"behind{n}:") < 100)
    keys, cursor, seen = {b"%s%d" % (prefix.encode(), n) for n in range(300)}, 0, set()
    front.call("MSET", *(word for key in keys for word in (key, 1)))
    while cursor != b"0":
        cursor, found = front.call("CLUSTERSCAN", cursor, "MATCH", prefix + "*", "COUNT", 1000)
        if len(seen) <= len(keys) // 2 < len(seen | set(found)):
            rule(groups, prefix)
        seen |= set(found)
    assert seen == keys


def test_a_scan_that_takes_turns_at_the_members_ends(nodes):
    (groups, front), key = nodes, new_key()
    front.call("SADD", key, *(f"member{n}" for n in range(1000)))
    clients = [node.client() for node in in_sync(groups[0])]
    for client in clients:
        client.call("READONLY")
        until(lambda client=client: client.call("SCARD", key) == 1000)
    cursor, seen = 0, set()
    for client in clients[::-1] * 30:
        cursor, found = client.call("SSCAN", key, cursor, "COUNT", 50)
        seen |= set(found)
        if cursor == b"0":
            break
    assert (cursor, len(seen)) == (b"0", 1000)


def test_a_querys_cursor_names_none_of_a_later_process():
    def new_cursor():
        return soon(lambda: not node.error("FT.INFO", "idx") and node.call("FT.AGGREGATE", "idx", "*", "LOAD", 1, "n", "WITHCURSOR", "COUNT", 1))[1]

    with start_cluster(primaries=1, appendonly="yes", args=PROXY) as cluster:
        (node,) = cluster.nodes
        node.client().pipeline([("FT.CREATE", "idx", "SCHEMA", "n", "NUMERIC"), *(("HSET", n, "n", n) for n in range(5))])
        old = new_cursor()
        node.stop()
        node.start()
        cluster.wait_ok()
        assert node.call("FT.CURSOR", "READ", "idx", new_cursor())[1] != 0
        assert "Cursor not found" in node.error("FT.CURSOR", "READ", "idx", old)


def test_one_scan_goes_on_through_the_groups(nodes):
    keys = [f"page:{n}" for n in range(90)]
    with nodes[1].client() as client:
        client.pipeline([("SELECT", 3), *(("SET", key, 1) for key in keys)])
        cursor, found = client.call("SCAN", 0, "COUNT", 100)
        assert (cursor, sorted(found)) == (b"0", sorted(map(str.encode, keys)))
        assert client.call("SCAN", 0, "COUNT", 5)[0] != b"0"


@CHANGES
@pytest.mark.parametrize("is_local", [False, True], ids=["forwarded", "local"])
@pytest.mark.parametrize("read, add", [
    (("XREAD", "BLOCK", 0, "STREAMS", "KEY", "$"), ("XADD", "KEY", "TIME", "n", 1)),
    (("XREAD", "BLOCK", 0, "STREAMS", "KEY", "+"), ("XADD", "KEY", "TIME", "n", 1)),
    (("TS.READ", "KEY", "$", "BLOCK", 0, 1), ("TS.ADD", "KEY", "TIME", 1))], ids=["$", "+", "series"])
def test_a_blocked_reader_skips_nothing(nodes, change, is_local, read, add):
    """Two entries arrive while the reader's node is held up, or, if it has to take part in the change, right after that."""
    def words(command, time=None):
        return [{"KEY": key, "TIME": time}.get(word, word) for word in command]

    (groups, front), key = nodes, new_key()
    owner, writer = serving(groups[0]), serving(groups[2])
    if "$" in read:
        writer.call(*words(add, 1001))
    with (owner if is_local else front).client() as reader:
        reader.send(encode(words(read)))
        until(lambda: "\nblocked_clients:1\r" in owner.text("INFO", "clients"))
        with frozen(*[front][:not is_local and change is not rule]):
            change(groups, key)
            writer.client().pipeline([("MULTI",), words(add, 2002), words(add, 3003), ("EXEC",)])
        reply = reader.read_raw()
    assert b"2002" in reply and b"1001" not in reply


@pytest.mark.parametrize("has_left", [False, True], ids=["key stays", "key has left"])
def test_a_reader_across_nodes_that_begins_during_a_move_key_by_key_skips_nothing(nodes, has_left):
    (groups, front), key = nodes, new_key()
    source, target, other = serving(groups[0]), serving(groups[1]), apart(key)[2]
    front.client().pipeline([("XADD", name, 1001, "n", 1) for name in (key, other)])
    target.call("CLUSTER", "SETSLOT", slot_of(key), "IMPORTING", source.id)
    source.call("CLUSTER", "SETSLOT", slot_of(key), "MIGRATING", target.id)
    migrate = ("MIGRATE", "127.0.0.1", target.port, key, 0, 60000)
    if has_left:
        source.call(*migrate)
    with front.client() as reader:
        reader.send(encode(["XREAD", "BLOCK", 3000, "STREAMS", key, other, "$", "$"]))
        let_pass(0.5, "the reader begins, and has to wait for the move")
        front.call("XADD", key, 2002, "n", 1)
        source.call(*migrate)
        target.call("CLUSTER", "SETSLOT", slot_of(key), "NODE", target.id)
        assert value_of(reader.read_raw()) == [[key.encode(), [[b"2002-0", [b"n", b"1"]]]]]


@pytest.mark.parametrize("resp", [2, 3])
def test_the_ends_are_found_for_any_client_and_key(nodes, resp):
    """The user may not call the commands that find them."""
    front, tag = nodes[1], new_key()
    full, missing, text, series = (f"{{{tag}}}{n}" for n in range(4))
    front.client().pipeline([("XADD", full, 1, "n", 1), ("SET", text, 1), ("TS.ADD", series, 1, 1), ("ACL", "SETUSER", "reader", "on", "nopass", "~*", "+xread", "+ts.read")])
    with front.client(resp=resp) as reader:
        soon(lambda: reader.call_raw("AUTH", "reader", "any") == b"+OK\r\n")
        assert reader.call("XREAD", "BLOCK", 1, "STREAMS", full, missing, "$", "+") is None
        assert b"1-0" in reader.call_raw("XREAD", "BLOCK", 1, "STREAMS", missing, full, "$", "+")
        assert reader.call_raw("XREAD", "BLOCK", 1, "STREAMS", full, text, "$", "$").startswith(b"-WRONGTYPE")
        assert [len(reader.call("TS.READ", key, end, "BLOCK", 1, 1)) for key, end in ((series, "$"), (series, "+"), (missing, "$"))] == [0, 1, 0]
    with Workspace(front, "SPREAD").client() as tenant:
        assert tenant.pipeline([("XADD", "events", 1, "n", 1), ("XREAD", "BLOCK", 1, "STREAMS", "events", "$")])[1] is None


@CHANGES
@pytest.mark.parametrize("is_local", [False, True], ids=["forwarded", "local"])
def test_wait_follows_a_write_that_was_kept(nodes, change, is_local):
    (groups, front), key = nodes, new_key()
    with (serving(groups[0]) if is_local else front).client() as client:
        client.call("SET", key, 1)
        change(groups, key)
        assert client.pipeline([("WAIT", 1, 0), ("WAITAOF", 1, 1, 0)]) == [1, [1, 1]]


def test_wait_asks_the_group_to_which_a_write_has_moved(nodes):
    (groups, front), key = nodes, new_key()
    with front.client() as client:
        client.call("SET", key, 1)
        slot_move(groups, key)
        assert client.call("GET", key) == b"1"  # Now its node knows of the move.
        primary, replica = in_sync(groups[1])
        with frozen(replica):
            primary.call("INCR", key)
            assert client.call("WAIT", 1, 100) == 0


def test_wait_confirms_a_write_whose_group_has_left_the_cluster():
    with start_cluster(primaries=2, appendonly="yes", args=PROXY) as cluster, cluster.nodes[0].client() as client:
        cluster.wait_ok()
        kept, other = cluster.nodes
        client.call("SET", apart("left")[2], 1)
        move_slots(other, kept, SLOTS // 2, SLOTS - 1)
        soon(lambda: not kept.error("CLUSTER", "FORGET", other.id))
        soon(lambda: other.id not in kept.text("CLUSTER", "NODES"))
        assert client.call("WAITAOF", 1, 0, 0) == [1, 0]


@pytest.mark.parametrize("wait", [("WAIT", 1, 0), ("WAITAOF", 1, 0, 0)], ids=["WAIT", "WAITAOF"])
@pytest.mark.parametrize("mode", ["async", "sync"])
def test_wait_confirms_nothing_that_a_failover_may_have_dropped(wait, mode):
    with six_and_one() as (groups, front), front.client() as client, front.client() as confirmed:
        key, wanted = new_key(), 1 if wait[0] == "WAIT" else [1, 0]
        set_mode(groups[0], mode)
        assert confirmed.pipeline([("SET", key, 1), ("WAIT", 1, 0)])[1] == 1 and client.call("SET", key, 2) == b"OK"
        (primary := serving(groups[0])).kill()
        serving(groups[0])
        primary.start()
        in_sync(groups[0])
        assert mode == "sync" or client.pipeline([("MULTI",), ("GET", key), wait, ("EXEC",)])[-1][1] in (0, [0, 0])
        for reply in client.pipeline([wait, wait]):
            assert str(reply).startswith("IOERR A primary was lost") if mode == "async" else not isinstance(reply, ReplyError)
        assert client.pipeline([("SET", key, 3), wait])[1] >= wanted and confirmed.call(*wait) >= wanted


@pytest.mark.parametrize("size", [100_000, 3_000_000])
def test_a_failover_in_sync_mode_is_only_a_delay(size):
    """The primary has run what it has got, and dies while it waits for its replica."""
    with six_and_one() as (groups, front):
        set_mode(groups[0], "sync")
        primary, replica = in_sync(groups[0])
        counter, left, absent, other, *jobs = (new_key() for _ in range(8))
        for key in jobs:
            front.call("RPUSH", key, "x" * size)
        script = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"
        pipelines = [([("INCR", counter), ("TTL", counter), ("EXPIRE", counter, 600)], [1, -1, 1]),
                     ([("DEL", absent, other, new_key(), new_key()), ("GET", absent), ("SET", absent, 1)], [0, None, b"OK"]),
                     ([("EVAL", script, 1, left, apart("there")[2]), ("GET", left)], [1, b"1"]),
                     *(([("BRPOP", key, 0)], [[key.encode(), b"x" * size]]) for key in jobs)]
        clients = [front.client() for _ in pipelines]
        with frozen(replica):
            for client, (commands, _) in zip(clients, pipelines, strict=True):
                client.send(b"".join(map(encode, commands)))
            until(lambda: all(f"cmdstat_{name}" in primary.text("INFO", "commandstats") for name in ("expire", "del", "brpop:calls=4")))
            primary.kill()
        for client, (commands, wanted) in zip(clients, pipelines, strict=True):
            assert [value_of(client.read_raw()) for _ in commands] == wanted
        assert front.call("EXISTS", *jobs) == 0


def test_a_node_that_has_handed_over_still_commits_its_clients_scripts(nodes):
    """The pipeline has gone over the client's channel to its own node, which then numbers all later requests too."""
    groups, keys = nodes[0], [key for n in range(4) for key in apart(f"handed{n}:")]
    with in_sync(groups[0])[0].client() as client:
        client.pipeline([("SET", key, 1) for key in keys[::-1]])
        failover(groups, None)
        assert client.call("EVAL", "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])", 1, *keys[:2]) == 2


READ = "return redis.call('GET', KEYS[1])"
# What precedes a write of the same key, and the replies.
BEFORE_A_WRITE = {"MULTI": ([("MULTI",), ("GET", "KEY"), ("EXEC",)], [b"OK", b"QUEUED", [b"old"]]),
                  "EVAL_RO": ([("EVAL_RO", READ, 1, "KEY")], [b"old"]),
                  "script": ([("EVAL", f"redis.call('INCR', KEYS[2]) {READ}", 2, "KEY", "OTHER")], [b"old"]),
                  "COPY": ([("COPY", "KEY", "OTHER")], [1]),
                  "graph": ([("GRAPH.ADDNODE", "OTHER", "Person")], [0]),
                  "TXN": ([("TXN", "COMMIT")], [b"OK"])}


@pytest.mark.parametrize("kind", BEFORE_A_WRITE)
def test_a_failover_in_sync_mode_repeats_nothing_that_has_run(kind):
    """The replica is held up, so the first write keeps all replies on the primary until that dies."""
    with six_and_one() as (groups, front), contextlib.ExitStack() as stack:
        set_mode(groups[0], "sync")
        primary, replica = in_sync(groups[0])
        (commands, wanted), reads, clients = BEFORE_A_WRITE[kind], kind in ("MULTI", "EVAL_RO"), []
        for _ in range(6):  # Their keys and their peers are on various shards.
            client, keys = stack.enter_context(front.client()), {"KEY": new_key(), "OTHER": new_key()}
            client.pipeline([("SET", keys["KEY"], "old"), *[("TXN", "BEGIN"), ("INCR", keys["OTHER"])] * (kind == "TXN")])
            pipeline = [*[("APPEND", "KEY", "")] * reads, *commands, ("APPEND", "KEY", "er")]
            clients.append((client, [[keys.get(word, word) for word in command] for command in pipeline]))
        with frozen(replica):
            for client, pipeline in clients:
                client.send(b"".join(map(encode, pipeline)))
            let_pass(0.3, "the primary runs what it can, and no reply shows that")
            primary.kill()
        for client, pipeline in clients:
            assert [value_of(client.read_raw()) for _ in pipeline] == [*[3] * reads, *wanted, 5]


def test_a_commit_that_never_reached_its_primary_is_a_conflict():
    with six_and_one() as (groups, front), front.client() as client:
        set_mode(groups[0], "sync")
        key, primary = new_key(), in_sync(groups[0])[0]
        client.pipeline([("TXN", "BEGIN"), ("INCR", key)])
        primary.signal(signal.SIGSTOP)
        client.send(encode(["TXN", "COMMIT"]))
        assert client.read_raw().startswith(b"-TXNCONFLICT Node " + primary.id.encode())
        primary.kill()
        assert client.call("INCR", key) == 1


def test_a_txns_command_whose_keys_a_move_has_parted_is_a_conflict(nodes):
    """Its node forwards it, unless that has heard of the move first."""
    (groups, front), keys = nodes, (new_key(), new_key())
    with front.client() as client:
        client.pipeline([("TXN", "BEGIN"), ("GET", keys[0])])
        with frozen(front):
            slot_move(groups, keys[1])
            client.send(encode(["MGET", *keys]))
        reply = client.read_raw()
        assert reply.startswith(b"-TXNCONFLICT") or value_of(reply) == [None, None]


def test_the_primarys_own_disk_proves_nothing_after_a_failover():
    with six_and_one() as (groups, front), front.client() as client:
        primary, replica = in_sync(groups[0])
        primary.call("CONFIG", "SET", "appendfsync", "always")  # It answers before it gives the replica up.
        with frozen(replica):
            assert client.pipeline([("SET", new_key(), 1), ("WAITAOF", 1, 0, 0)])[1] == [1, 0]
            primary.kill()
        serving([replica])
        assert client.call_raw("WAITAOF", 1, 0, 0).startswith(b"-IOERR A primary was lost")


def test_readers_of_the_same_keys_claim_nothing(nodes):
    def reads():
        return int(front.text("INFO", "txn").split("way_pipeline_read:")[1].split()[0])

    front, keys = nodes[1], [key for n in range(4) for key in apart(f"shared{n}:")]
    clients, before = [front.client() for _ in range(24)], reads()
    for client in clients:
        client.send(b"".join(encode(["GET", key]) for key in keys))
    assert all(client.read_raw() == b"$-1\r\n" for client in clients for _ in keys)
    assert reads() - before == len(clients) * len(keys)


def test_an_owner_sees_and_pauses_a_pipelines_reads(nodes):
    (groups, front), keys = nodes, [key for n in range(4) for key in apart(f"seen{n}:")]
    reads, owner = [("GET", key) for key in keys], serving(groups[0])
    owner.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
    front.client().pipeline([*reads, *(("LRANGE", key, 0, -1) for key in keys)])
    assert {entry[3][0] for entry in owner.call("SLOWLOG", "GET", 100) if entry[3][1:2] == [keys[0].encode()]} == {b"GET", b"LRANGE"}
    owner.call("CONFIG", "SET", "slowlog-log-slower-than", 10000)
    began = time.monotonic()
    owner.call("CLIENT", "PAUSE", 500, "ALL")
    front.client().pipeline(reads)
    assert time.monotonic() - began > 0.45
    with owner.client() as monitor:
        monitor.call("MONITOR")
        front.client().pipeline(reads)
        front.call("DEL", keys[0])
        assert [monitor.read_raw().split()[3] for _ in range(5)] == [b'"GET"'] * 4 + [b'"DEL"']


def test_a_long_reply_that_was_lost_halfway_is_completed_from_its_receipt():
    """The client reads nothing, so most of the reply is still on the primary when that dies."""
    with six_and_one() as (groups, front), front.client() as client:
        set_mode(groups[0], "sync")
        key, job = new_key(), random.randbytes(40_000_000)
        front.call("RPUSH", key, job)
        in_sync(groups[0])
        client.send(encode(["LPOP", key]))
        until(lambda: select.select([client.socket], [], [], 0)[0])
        in_sync(groups[0])[0].kill()  # On a busy machine, the large receipt takes the replica out of sync for a moment.
        assert value_of(client.read_raw()) == job and client.call("EXISTS", key) == 0
