"""TXN BEGIN, COMMIT and ABORT: isolation, conflicts, large values, limits, roles and slots."""
import contextlib
import functools
import itertools
import random
import shlex

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.groups import hand_over, in_sync, serving
from moonlib.offload import ON, chill
from moonlib.pair import DEBUG
from moonlib.psync import catch_up, follow, info
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.slots import key_on
from moonlib.together import client_of, let_pass, together, until
from moonlib.watch import cpu_seconds
from system.node.data.persistence.test_checkpoint import wait_rewritten

BEGIN, COMMIT, ABORT = ("TXN", "BEGIN"), ("TXN", "COMMIT"), ("TXN", "ABORT")
KEYS = [key_on(shard, 3) for shard in range(3)]


@pytest.fixture(name="node")
def fixture_node(nodes):
    return nodes.get(3, "epoll")


@pytest.fixture(name="a")
def fixture_a(node):
    with node.client() as client:
        yield client


@pytest.fixture(name="b")
def fixture_b(node):
    with node.client() as client:
        yield client


def run(client, *commands):
    """Runs the commands, none of which may fail. A command may be given as one string."""
    replies = client.pipeline([shlex.split(c) if isinstance(c, str) else c for c in commands])
    assert not [reply for reply in replies if isinstance(reply, ReplyError)]
    return replies


def fails(client, command, words):
    with pytest.raises(ReplyError, match=words):
        client.call(*(shlex.split(command) if isinstance(command, str) else command))


def digest(client):
    return client.call("DEBUG", "DIGEST")


@contextlib.contextmanager
def setting(client, name, value):
    before = client.call("CONFIG", "GET", name)[1]
    client.call("CONFIG", "SET", name, value)
    try:
        yield
    finally:
        client.call("CONFIG", "SET", name, before)


def shown(reply):
    if isinstance(reply, list):
        return " ".join(map(shown, reply))
    return reply.decode() if isinstance(reply, bytes) else str(reply)


def test_begin_and_end(a):
    for line in "TXN COMMIT", "txn.abort":
        fails(a, line, "not in a cross-store transaction")
    fails(a, "TXN BEGIN SOON", "syntax")
    a.call("MULTI")
    fails(a, BEGIN, "cannot use TXN while in MULTI")
    run(a, "DISCARD", "txn.begin readcommitted", "SET k 1", "SELECT 2", "HSET k f 2", "HELLO 3")
    fails(a, BEGIN, "already in")
    fails(a, "MULTI", "cannot use MULTI while in TXN")
    fails(a, "EXEC", "without MULTI")
    fails(a, "GET k", "WRONGTYPE")
    assert run(a, "HGETALL k", "TXN.COMMIT", "HGET k f", "SELECT 0", "GET k") == [{b"f": b"2"}, b"OK", b"2", b"OK", b"1"]


@pytest.mark.parametrize("ending", ["TXN ABORT", "RESET", "QUIT"])
def test_without_a_commit_nothing_is_left(a, b, ending):
    b.pipeline([shlex.split("FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2")])
    fill(b, "", 600)
    run(b, "MQ CREATE q")
    search = ["FT.SEARCH docs new", "FT.SEARCH docs '*=>[KNN 1 @v $v]' PARAMS 2 v abcd DIALECT 2"]
    before, rng = digest(b), random.Random(1)
    run(a, BEGIN, "HSET doc:1 t new v abcd", "MQ PUBLISH q f v", *search, *(small_command(rng, "", i) for i in range(200)))
    assert digest(b) == before and int(info(b, "txn")["txn_used_memory"]) > 0
    run(a, ending)
    until(lambda: info(b, "txn")["txn_open"] == info(b, "txn")["txn_used_memory"] == "0")
    assert digest(b) == before and run(b, *search) == [[0], [0]]


def test_a_refused_command_or_a_failed_write_stops_the_commit(a):
    for line in ["FLUSHALL", "SWAPDB 0 1", "BLPOP l 0", "XREAD BLOCK 0 STREAMS s $", "SUBSCRIBE c", "CONFIG SET maxmemory 1", "MOVE k 1",
                 "COPY k j DB 1", "SORT l BY w*", "FT.CREATE i SCHEMA t TEXT", "NOSUCH", "GET", "TXN SO", "LPUSH k 1", "VADD v VALUES 2 1 e",
                 "GRAPH.QUERY g 'CREATE ({a: 1 / 0})'", "EVAL 'redis.call(\"SET\", \"other\", 1)' 0", "EVAL 'redis.call(\"FLUSHALL\")' 0"]:
        replies = a.pipeline([BEGIN, ("SET", "k", 1), shlex.split(line), ("SET", "j", 1), COMMIT, ("DBSIZE",)])
        assert isinstance(replies[2], ReplyError) and str(replies[4]).startswith("EXECABORT") and replies[5] == 0, line


CONFLICTS = [  # Each case has the transaction's commands, harmless concurrent commands, conflicting ones, and the name in the error.
    ("GET s", "SET other 1", "SET s 1", "key 's'"),
    ("SET s 2", "GET s", "DEL s", "key 's'"),
    ("EXISTS none", "DEL none", "SET none 1", "key 'none'"),
    ("GET s", "SWAPDB 1 2", "SWAPDB 0 1", "key"),
    ("GET s", "COPY s s DB 1", "FLUSHDB", "key"),
    ("XREADGROUP GROUP g a STREAMS x >", "XLEN x", "XREADGROUP GROUP g b STREAMS x >", "key 'x'"),
    ("GRAPH.QUERY g 'MATCH (n) RETURN n'", "GRAPH.QUERY g 'MATCH (n) RETURN n'", "GRAPH.ADDNODE g L", "key 'g'"),
    ("KEYS s*", "MSET s 5 other 1", "SET s2 1", "key 's2'"),
    ("SCAN 0 MATCH s*", "SET other 1", "DEL s", "key 's'"),
    ("DBSIZE", "SET s 5", "SET s2 1", "key 's2'"),
    ("FT.SEARCH notes word", "HSET other t word", "HSET note:1 t word", "index 'notes'"),
    ("FT.AGGREGATE notes *", "SET s 5", "FT.DROPINDEX notes", "index 'notes'"),
]


@pytest.mark.parametrize("use, harmless, harmful, named", CONFLICTS)
def test_conflicts(a, b, use, harmless, harmful, named):
    is_predicate = use.startswith(("KEYS", "SCAN", "DBSIZE", "FT."))
    for begin, meanwhile, commits in (BEGIN, harmless, True), (BEGIN, harmful, False), ("TXN BEGIN READCOMMITTED", harmful, is_predicate):
        run(b, "FLUSHALL", "SET s 1", "XADD x * f v", "XGROUP CREATE x g 0", "GRAPH.ADDNODE g L")
        b.pipeline([shlex.split("FT.CREATE notes PREFIX 1 note: SCHEMA t TEXT")])
        run(a, begin, use)
        run(b, meanwhile)
        run(a, *(("SET", key, 1) for key in KEYS))
        assert shown(a.pipeline([COMMIT])).startswith("OK" if commits else "TXNCONFLICT " + named)
        assert b.call("EXISTS", *KEYS) == 3 * commits


def test_listings_show_own_writes(a):
    run(a, "MSET old 1 gone 1 changed 1", BEGIN, "DEL gone", "SET changed 2", "HSET new f 1", "SET newer 1")
    size, keys, (_, hashes) = run(a, "DBSIZE", "KEYS *", "SCAN 0 COUNT 100000 TYPE hash")
    assert (size, sorted(keys), hashes) == (4, [b"changed", b"new", b"newer", b"old"], [b"new"])
    fails(a, "SCAN x", "cursor")
    run(a, COMMIT)


def test_chance_and_time_are_committed_as_they_were_answered(a):
    run(a, ("SADD", "s", *range(100)), BEGIN, "SPOP s 50", "XADD x * f v", "SET t 1 EX 1000",
        "GRAPH.QUERY g 'CREATE ({r: rand(), t: timestamp()})'",
        ("EVAL", "for _, k in ipairs(KEYS) do redis.call('SET', k, redis.call('TIME')[2]) end", 3, *KEYS))
    reads = ["SORT_RO s", "XRANGE x - +", "PEXPIRETIME t", "GRAPH.GETNODE g 0", ("MGET", *KEYS)]
    assert run(a, *reads, COMMIT)[:-1] == run(a, *reads)


def test_expiry(a, b):
    b.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    for ms in (50 << i for i in range(10)):
        replies = run(a, ("SET", "lock", 1, "PX", ms), BEGIN, "PEXPIRETIME lock", "SET guarded 1")
        if replies[2] > 0:
            break
        run(a, ABORT)
    until(lambda: int((now := b.call("TIME"))[0]) * 1000 + int(now[1]) // 1000 > replies[2])
    fails(a, COMMIT, "TXNCONFLICT key 'lock' has expired")
    run(b, "CLIENT PAUSE 600000 WRITE")  # The pause keeps the expired value stored.
    assert run(a, BEGIN, "GET lock")[1] is None
    run(b, "CLIENT UNPAUSE")
    assert run(a, "RPUSH lock x", COMMIT, "LRANGE lock 0 -1", "TTL lock") == [1, b"OK", [b"x"], -1]
    b.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)


def test_others_hear_of_it_at_the_commit(node, a, b):
    with node.client() as listener, setting(b, "notify-keyspace-events", "Kg"), node.client() as waiter:
        listener.call("PSUBSCRIBE", "*")
        waiter.send(encode(["BLPOP", "jobs", 0]))
        run(a, BEGIN, "PUBLISH c dropped", "SET x 1", "DEL x", "RPUSH jobs dropped", ABORT)
        run(a, BEGIN, "PUBLISH c sent", "SET x 1", "RENAME x y", "RPUSH jobs 1 2", COMMIT)
        assert {to_python(parse(listener.read_raw()))[3] for _ in range(3)} == {b"sent", b"rename_from", b"rename_to"}
        assert to_python(parse(waiter.read_raw())) == [b"jobs", b"1"]


def test_events_name_fields_not_values(node, a, b):
    with node.client() as listener, setting(b, "notify-keyspace-events", "Sh"):
        listener.call("PSUBSCRIBE", "__subkeyspace@*")
        run(a, BEGIN, "HSET h f secret g 2", COMMIT)
        assert to_python(parse(listener.read_raw()))[3] == b"hset|1:f,1:g"


def test_published_messages_conflict_with_nobody(a, b):
    run(b, "MQ CREATE q MAXLEN 3 LEASE 600000")
    fails(a, "MQ PUBLISH q n 0", "requires an active transaction")
    assert run(a, BEGIN, "MQ PUBLISH q n 2")[1] == b"QUEUED"
    assert len(run(b, BEGIN, "MQ PUBLISH q n 1", COMMIT, "MQ POP q COUNT 9")[-1]) == 1
    b.send(encode(["MQ", "POP", "q", "BLOCK", 0]))
    run(a, COMMIT)
    assert to_python(parse(b.read_raw()))[0][1] == [b"n", b"2"]
    for meanwhile, error in ("MQ PUSH q n 3", "QUEUEFULL"), ("DEL q", "NOQUEUE"):
        run(a, BEGIN, "SET k 1", "MQ PUBLISH q n 4")
        run(b, meanwhile)
        fails(a, COMMIT, error)
        assert run(b, "GET k", "MQ CREATE q MAXLEN 0")[0] is None
    run(a, BEGIN, "MQ PUBLISH q n 5", "DEL q")
    fails(a, COMMIT, "NOQUEUE")


def test_a_queue_is_a_key_like_others(node, a, b):
    first = run(a, BEGIN, "MQ CREATE q MAXDELIVERY 1", "MQ PUSH q n 1", "MQ PUBLISH q n 2", COMMIT)[2]
    for ending, left in (ABORT, 2), (COMMIT, 1):
        assert run(a, BEGIN, "MQ POP q", ("MQ", "ACK", "q", first), ending, "MQ LEN q")[2:] == [1, b"OK", left]
    run(a, BEGIN, "MQ POP q LEASE 1", COMMIT)
    until(lambda: b.call("MQ", "DLQLEN", "q") == 1)
    with node.client() as listener:
        run(b, "MQ TRIGGER q news DEBOUNCE 1")
        listener.call("PSUBSCRIBE", "*")
        run(a, BEGIN, "MQ PUBLISH q n 3", COMMIT)
        assert b"news" in listener.read_raw()


# ---- transactions that share a graph, a vector set or a queue

def cypher(text):
    return ("GRAPH.QUERY", "g", text)


def shared_values(client, size):
    """Returns the ids of two leased messages. At size 2 the values are copied whole, and at 600 in part."""
    run(client, cypher(f"UNWIND range(0, {size}) AS i CREATE (:N {{id: i, n: 0}})"), cypher("MATCH (a {id: 0}), (b {id: 1}) CREATE (a)-[:R]->(b)"),
        cypher("CREATE INDEX FOR (n:N) ON (n.id)"), "MQ CREATE q",
        *[("VADD", "v", "VALUES", 2, 1, i, f"e{i}") for i in range(size + 1)], *[("MQ", "PUSH", "q", "n", i) for i in range(size + 1)])
    return [message[0] for message in client.call("MQ", "POP", "q", "COUNT", 2)]


OVERLAPS = [  # The transaction's command, a write that does not concern it, and a write that does.
    (cypher("MATCH (a:N {id: 0}) SET a.n = a.n + 1 RETURN a"), cypher("MATCH (a:N {id: 1}) SET a.n = 7"), cypher("MATCH (a:N {id: 0}) SET a.n = 7")),
    (cypher("MATCH (a:N) WHERE a.n > 5 RETURN count(a)"), cypher("CREATE (:N {n: 5})"), cypher("CREATE (:N {n: 6})")),
    (cypher("MERGE (a:N {id: -1})"), cypher("MERGE (a:N {id: -2})"), cypher("MERGE (a:N {id: -1})")),
    (cypher("CREATE (a:N {u: randomUUID(), t: timestamp()}) RETURN a"), "GRAPH.ADDNODE g N", "DEL g"),
    ("GRAPH.ADDEDGE g 1 2 R", "GRAPH.ADDEDGE g 0 2 R", "GRAPH.DELNODE g 2"),
    ("GRAPH.DELNODE g 2", "GRAPH.DELNODE g 1", "GRAPH.DELNODE g 2"),
    ("GRAPH.NEIGHBORS g 0", "GRAPH.ADDEDGE g 1 2 R", "GRAPH.ADDEDGE g 0 2 R"),
    ("VADD v VALUES 2 3 4 new", "VADD v VALUES 2 3 4 other", "VADD v VALUES 2 4 3 new"),
    ("VEMB v e0", "VREM v e1", "VREM v e0"),
    ("MQ ACK q {0}", "MQ PUSH q n 1", "MQ ACK q {0}"),
    ("MQ ACK q {0}", "MQ ACK q {1}", "DEL q"),
    ("EVAL 'return redis.call(\"VCARD\", KEYS[1])' 1 v", "VCARD v", "VSETATTR v e0 {{}}"),  # A script is never run again.
]


@pytest.mark.parametrize("size, in_workspace", [(2, False), (600, False), (600, True)])
def test_transactions_conflict_only_where_they_overlap(node, a, b, size, in_workspace):
    operator = node.client()
    if in_workspace:
        workspace = operator.call("WS", "CREATE", "shop")
        for client in a, b:
            run(client, ("WS", "AUTH", workspace))
    ids = [message.decode() for message in shared_values(b, size)]
    dumps = [b.call("DUMP", key) for key in "gvq"]
    for commands in OVERLAPS:
        use, harmless, harmful = (command.format(*ids) if isinstance(command, str) else command for command in commands)
        for meanwhile, outcome in (harmless, "OK"), (harmful, "TXNCONFLICT key"):
            run(b, *[("RESTORE", key, 0, dump, "REPLACE") for key, dump in zip("gvq", dumps)])
            run(a, BEGIN, use)
            run(b, meanwhile)
            before = digest(operator)
            assert shown(a.pipeline([COMMIT])).startswith(outcome), (use, meanwhile)
            assert outcome == "OK" or digest(operator) == before
    if in_workspace:
        run(operator, ("WS", "DROP", workspace))
    operator.close()


@pytest.mark.parametrize("size", [2, 600])
def test_commands_that_run_again_at_maxmemory_commit_whole_or_not_at_all(a, b, size):
    first, _ = shared_values(b, size)
    work = [BEGIN, "SET plain 1", "GRAPH.ADDNODE g N", "VADD v VALUES 2 3 4 new", ("MQ", "ACK", "q", first)]
    others = ["GRAPH.ADDNODE g N", "VREM v e0", "MQ PUSH q n 1"]
    run(a, *work)
    run(b, *others)
    before = digest(b)
    with setting(b, "maxmemory", 1):
        fails(a, COMMIT, "OOM")
    assert digest(b) == before
    run(a, *work)
    run(b, *others)
    with setting(b, "maxmemory", "1gb"):
        run(a, COMMIT)
    assert run(b, "GET plain", "VISMEMBER v new", ("MQ", "ACK", "q", first)) == [b"1", 1, 0]


@pytest.mark.parametrize("size", [2, 600])
def test_a_transaction_keeps_its_ids_and_random_values_while_others_write(node, a, b, size):
    shared_values(b, size)
    with node.client() as c:
        mine, theirs = (run(client, BEGIN, "GRAPH.ADDNODE g N")[1] for client in (a, c))
        plain = b.call("GRAPH.ADDNODE", "g", "N")
        assert len({mine, theirs, plain}) == 3
        drawn = a.call(*cypher(f"MATCH (a) WHERE id(a) = {mine} CREATE (a)-[e:R {{u: randomUUID(), t: timestamp()}}]->(:N) RETURN e"))[1]
        run(c, ("GRAPH.ADDEDGE", "g", theirs, plain, "R"), COMMIT)
        for client in a, b:
            run(client, cypher("MATCH (a:N {id: 0}) SET a.n = a.n + 1"))
        run(a, COMMIT)
    assert b.call(*cypher(f"MATCH (a)-[e]->() WHERE id(a) = {mine} RETURN e"))[1] == drawn
    assert b.call(*cypher("MATCH (a:N {id: 0}) RETURN a.n"))[1] == [[2]]
    assert b.call(*cypher("MATCH ()-[e]->() RETURN count(e)"))[1] == [[3]]


def test_a_constraint_holds_between_transactions(a, b):
    shared_values(b, 2)
    run(b, "GRAPH.CONSTRAINT CREATE g UNIQUE NODE N PROPERTIES 1 id")
    for client in a, b:
        run(client, BEGIN, cypher("CREATE (:N {id: -1})"))
    run(b, COMMIT)
    fails(a, COMMIT, "TXNCONFLICT key 'g'")


def test_an_acknowledgement_copies_only_its_message_and_makes_room(a, b):
    first, second = shared_values(b, 600)
    run(b, "MQ CREATE q MAXLEN 601")
    with setting(b, "txn-max-bytes", 20000):
        assert run(a, BEGIN, ("MQ", "ACK", "q", first, first), "MQ PUBLISH q n 1", COMMIT)[1] == 1
        run(a, BEGIN, ("MQ", "ACK", "q", second), "MQ PUBLISH q n 1")
        fails(a, "MQ PUBLISH q n 2", "QUEUEFULL")
    assert b.call("MQ", "LEN", "q") == 601


def test_writers_of_unrelated_graph_nodes_need_one_attempt(node, b):
    shared_values(b, 600)

    def write(who):
        with node.client() as client:
            for n in range(25):
                new = run(client, BEGIN, ("GRAPH.ADDNODE", "g", "N", "n", n))[1]
                run(client, ("GRAPH.ADDEDGE", "g", who, new, "R"))
                assert client.call(*cypher(f"MATCH (a:N {{id: {who}}}) SET a.n = a.n + 1 RETURN a.n"))[1] == [[n + 1]]
                run(client, ("VADD", "v", "VALUES", 2, 1, n, f"{who}-{n}"), COMMIT)

    together(*[functools.partial(write, who) for who in range(16)])
    assert b.call(*cypher("MATCH ()-[e]->(a) RETURN count(e), count(DISTINCT a)"))[1] == [[401, 401]] and b.call("VCARD", "v") == 1001


# ---- large values

def fill(client, p, n):
    names = [f"element-{i:024}" for i in range(n)]
    pairs = [word for i, name in enumerate(names) for word in (name, i)]
    run(client, ("HSET", p + "h", *pairs), ("HPEXPIREAT", p + "h", 4102444800000, "FIELDS", 1, names[0]), ("ZADD", p + "z", *pairs[::-1]),
        ("SADD", p + "s", *names), ("RPUSH", p + "l", *names), ("SET", p + "t", "".join(names)),
        *(("XADD", p + "x", f"1-{i}", "f", name * 30) for i, name in enumerate(names[:n // 30])),
        *(("VADD", p + "v", "VALUES", 2, i, 1, name, "SETATTR", f'"{name * 30}"') for i, name in enumerate(names[:n // 30])),
        ("BF.RESERVE", p + "b", 1e-30, 601 if n == 600 else 2 * n), ("BF.MADD", p + "b", *range(n)), ("CF.RESERVE", p + "c", 20 * n), ("CMS.INITBYDIM", p + "m", 2 * n, 3),
        ("GRAPH.QUERY", p + "g", f"UNWIND range(1, {n}) AS i CREATE (:N {{i: i}})"), ("GRAPH.QUERY", p + "g", "CREATE INDEX FOR (n:N) ON (n.i)"))


def small_command(rng, p, serial):
    """Returns a random command that does not need a copy of the whole value."""
    i = rng.randint(-3, 6)
    e, key = f"element-{i:024}", p + rng.choice("hzsltxvgbcm")
    return rng.choice([
        f"HSET {p}h {e} {serial}", f"HDEL {p}h {e}", f"HINCRBY {p}h {e} 2", f"HINCRBYFLOAT {p}h {e} 1", f"HSETNX {p}h {e} 1", f"HLEN {p}h",
        f"SADD {p}s {e}", f"SREM {p}s {e}", f"SMOVE {p}s {p}s2 {e}", f"SCARD {p}s", f"SISMEMBER {p}s {e}",
        f"ZADD {p}z GT CH 3 {e}", f"ZINCRBY {p}z 2 {e}", f"ZREM {p}z {e}", f"ZCARD {p}z",
        f"LPUSH {p}l {serial}", f"RPUSH {p}l {serial}", f"LPOP {p}l 3", f"RPOP {p}l", f"RPOPLPUSH {p}l {p}l",
        f"XADD {p}x 1-* f {serial}", f"XLEN {p}x", f"VADD {p}v VALUES 2 {serial} 1 {e}", f"VREM {p}v {e}", f"VCARD {p}v", f"VGETATTR {p}v {e}",
        f"GRAPH.QUERY {p}g 'MERGE (n:N {{i: {i}}}) SET n.s = {serial} CREATE (n)-[:R]->(m) RETURN id(m)'",
        f"GRAPH.QUERY {p}g 'MATCH (n:N {{i: {i}}}) DETACH DELETE n'", f"GRAPH.QUERY {p}g 'MATCH (n:N {{i: {i}}})--(m) RETURN n, count(m)'",
        f"ZPOPMIN {p}z", f"ZPOPMAX {p}z 2", f"BF.ADD {p}b {e}", f"BF.MEXISTS {p}b {e} 1", f"CF.ADD {p}c {e}", f"CF.DEL {p}c {e}", f"CF.COUNT {p}c {e}",
        f"CMS.INCRBY {p}m {e} 2", f"CMS.QUERY {p}m {e}", f"BF.INFO {p}b",
        f"EXPIREAT {key} {4102444800 + serial}", f"PERSIST {key}", f"TYPE {key}"])


def any_command(rng, p, serial):
    if rng.random() < 0.9:
        return small_command(rng, p, serial)
    key = p + rng.choice("hzsltxvg")
    return rng.choice([f"ZRANGE {p}z 0 5", f"LPOP {p}l 70", f"XREVRANGE {p}x + - COUNT 3", f"APPEND {p}t x", f"SET {p}t 1 GET",
                       f"VRANGE {p}v - + 5", f"DEL {key}", f"COPY {key} {p}copy REPLACE", f"XADD {p}x MAXLEN 15 1-* f v",
                       f"SREM {p}s " + " ".join(f"element-{i:024}" for i in range(-3, 600))])


@pytest.mark.parametrize("seed", range(60 if FULL else 3))
def test_large_values_behave_as_outside(a, b, seed):
    def replies(p, draw, count):
        rng = random.Random(seed)
        lines = [draw(rng, p, serial) for serial in range(count)]
        return [reply[:-1] if line.startswith("GRAPH") else reply for line, reply in zip(lines, run(a, *lines), strict=True)]

    fill(b, "in:", 600)
    fill(b, "out:", 600)
    for draw in small_command, any_command:
        run(a, BEGIN)
        inside = replies("in:", draw, 200)
        run(a, COMMIT)
        assert inside == replies("out:", draw, 200)
        for key in [*"hzsltxvgbcm", "s2", "copy"]:
            assert len(set(a.call("DEBUG", "DIGEST-VALUE", "in:" + key, "out:" + key))) == 1, key


def test_a_large_series_is_shared_with_its_transactions(a, b):
    rng = random.Random(4)
    for p in "in:", "out:":
        run(b, f"TS.CREATE {p}s DUPLICATE_POLICY last", f"TS.CREATE {p}d", f"TS.CREATERULE {p}s {p}d AGGREGATION max 3",
            *(("TS.MADD", *(word for i in range(at, at + 5000) for word in (p + "s", i, i * 0.37))) for at in range(0, 50000, 5000)))
    for turn in range(20):
        lines = [rng.choice([f"TS.ADD %ss {50000 + 9 * turn + i} {i}", f"TS.ADD %ss {rng.randrange(50000)} 1e9", f"TS.DEL %ss {49900 - 200 * turn} 60000",
                             "TS.REVRANGE %sd - + COUNT 9 LATEST"]) for i in range(9)]
        run(a, BEGIN, *(line % "in:" for line in lines), ABORT)
        assert run(a, BEGIN, *(line % "in:" for line in lines), COMMIT)[1:-1] == run(b, *(line % "out:" for line in lines))
    assert all(len(set(map(str, run(b, f"TS.RANGE in:{key} - +", f"TS.RANGE out:{key} - +")))) == 1 for key in "sd")
    before = cpu_seconds(b)
    run(a, *[BEGIN, "TS.INCRBY in:s 1 TIMESTAMP 70000", COMMIT] * 300)
    assert cpu_seconds(b) - before < 0.1
    run(a, BEGIN, "TS.ADD in:s 70001 1")
    run(b, "DEL in:s")
    fails(a, COMMIT, "TXNCONFLICT")


def test_a_large_stream_is_trimmed_and_acknowledged_without_a_copy(a, b):
    rng, serials = random.Random(6), itertools.count(4001)
    for p in "in:", "out:":
        run(b, *(f"XADD {p}x {i + 1}-0 f {i:040}" for i in range(4000)), f"XGROUP CREATE {p}x g 0", f"XREADGROUP GROUP g c COUNT 200 STREAMS {p}x >")
    for turn in range(16):
        lines = [rng.choice([f"XADD %sx MAXLEN {rng.choice('~=')} {4005 - 25 * turn} {next(serials)}-0 f v", "XLEN %sx", f"XACK %sx g {turn} {rng.randint(1, 30)} 999",
                             "XACK %sx none 1", *[f"XADD %sx {next(serials)}-0 f v"] * (turn > 11)]) for _ in range(8)]
        with setting(b, "txn-max-bytes", 60000 if turn <= 11 else 1 << 26):
            assert run(a, BEGIN, *(line % "in:" for line in lines), COMMIT)[1:-1] == run(b, *(line % "out:" for line in lines))
    assert all(len(set(map(str, run(b, line % "in:", line % "out:")))) == 1 for line in ("XRANGE %sx - +", "XPENDING %sx g"))


def test_small_writes_do_not_copy_large_values(a, b):
    fill(b, "", 4000)
    rng = random.Random(1)
    with setting(b, "txn-max-bytes", 60000):
        assert all(b.call("MEMORY", "USAGE", key) > 60000 for key in "hzsltxvgbcm")
        for serial in range(150):
            run(a, BEGIN, "STRLEN t", small_command(rng, "", serial), COMMIT)
        run(a, BEGIN, "HSET h f 1")
        fails(a, "COPY h other", "raise txn-max-bytes")
        fails(a, COMMIT, "EXECABORT")
    run(a, BEGIN, "GRAPH.ADDNODE g L")
    run(b, "DEL g")
    for command in "GRAPH.GETNODE g 1", COMMIT:
        fails(a, command, "TXNCONFLICT key 'g'")


@pytest.mark.parametrize("size", [1, 600])
def test_indexes_of_a_graph_show_own_writes_only_to_the_writer(a, b, size):
    search = ("GRAPH.RO_QUERY", "g", "CALL db.idx.fulltext.queryNodes('N', 'new') YIELD node RETURN node.t")
    run(b, f"GRAPH.QUERY g 'UNWIND range(1, {size}) AS i CREATE (:N {{t: \"old\"}})'", "GRAPH.QUERY g 'CREATE FULLTEXT INDEX FOR (n:N) ON (n.t)'")
    for ending, found in (ABORT, []), (COMMIT, [[b"new"]]):
        run(a, BEGIN, "GRAPH.QUERY g 'CREATE (:N {t: \"new\"})'")
        fails(b, "GRAPH.QUERY g 'CREATE ({a: 1 / 0})'", "zero")  # The rollback of this statement starts the upkeep of the index.
        assert [client.call(*search)[1] for client in (b, a, b)] == [[], [[b"new"]], []]
        assert run(a, ending, search)[1][1] == found


def test_a_value_that_goes_to_the_disk_meanwhile_has_not_changed():
    with start_moon(shards=2, args=[*ON, *DEBUG]) as own:
        a, b = own.client(), own.client()
        run(a, ("HSET", "h", *range(4000)), BEGIN)
        for command, wanted in ("HINCRBY h 2 10", 13), ("HGET h 4", b"5"), (COMMIT, b"OK"), ("HGET h 2", b"13"):
            chill(b, "h")
            assert run(a, command) == [wanted]


# ---- limits, rights, roles

@pytest.mark.parametrize("written", [0, 1])
def test_a_key_whose_copy_was_refused_is_still_there(a, b, written):
    run(b, ("HSET", "h", *range(20_000)))
    with setting(b, "txn-max-bytes", 60000):
        run(a, BEGIN, *["HSET h f 1"] * written)
        fails(a, "COPY h other", "raise txn-max-bytes")
        assert run(a, "EXISTS h", "HLEN h", "HEXISTS h f") == [1, 10_000 + written, written]
        fails(a, COMMIT, "EXECABORT")


def test_limits(a, b):
    with setting(b, "txn-max-keys", 2):
        run(a, BEGIN, "MSET a 1 b 2", "GET a")
        fails(a, "GET c", "raise txn-max-keys")
        fails(a, COMMIT, "EXECABORT")
    run(a, BEGIN, "SET a 1")
    with setting(b, "maxmemory", 1):
        fails(a, COMMIT, "OOM")
    run(a, BEGIN, "SET a 1")
    with setting(b, "txn-idle-timeout", 1):
        until(lambda: info(b, "txn")["txn_timeouts"] == "1", pause=0.05)
    for command in "SET b 1", COMMIT:
        fails(a, command, "txn-idle-timeout")
    assert a.call("DBSIZE") == 0


def test_rights(a):
    run(a, "ACL SETUSER clerk on nopass ~own:* +set +@transaction", "AUTH clerk x", BEGIN, "SET own:1 1", COMMIT, BEGIN)
    fails(a, "SET foreign 1", "NOPERM")
    fails(a, COMMIT, "EXECABORT")


def test_in_a_workspace(node, a, b):
    workspace = b.call("WS", "CREATE", "shop")
    with node.client() as neighbour:
        run(neighbour, ("WS", "AUTH", workspace), "SET old 1")
        run(a, ("WS", "AUTH", workspace), BEGIN, "DEL old", "EVAL 'redis.call(\"SET\", KEYS[1], 1)' 1 new")
        assert run(a, "KEYS *", "DBSIZE") == [[b"new"], 1]
        run(b, "SET outside 1")
        run(a, COMMIT, BEGIN, "DBSIZE")
        run(neighbour, "SET inside 1")
        fails(a, COMMIT, "TXNCONFLICT key 'inside'")
    run(b, ("WS", "QUOTA", workspace, "KEYS", 3))
    run(a, BEGIN, "SET x 1", "SET y 1")
    fails(a, COMMIT, "quota")
    run(b, ("WS", "DROP", workspace))


def test_a_large_commit_has_one_time_in_history_and_outlasts_a_kill(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes", args=DEBUG) as own:
        c = own.client(timeout=120)
        run(c, "TEMPORAL.RETAIN t: 3600000", BEGIN, *(("SET", f"t:{i}", 1) for i in range(2000)),
            *(("SET", i, b"x" * (1 << 20)) for i in range(30 if FULL else 2)), COMMIT)
        assert len(set(map(shown, run(c, *(("TEMPORAL.HISTORY", f"t:{i}") for i in range(0, 2000, 50)))))) == 1
        before = digest(c)
        own.kill()
    with start_moon(shards=3, folder=str(tmp_path), appendonly="yes", args=DEBUG) as own:
        assert digest(own.client(timeout=120)) == before


@pytest.mark.parametrize("log", ["yes", "no"])
def test_encrypted_checkpoints_and_dumps_hold_whole_commits(tmp_path, log):
    (tmp_path / "key").write_text("ab" * 32)
    (data := tmp_path / "data").mkdir()
    options = {"folder": str(data), "appendonly": log,
               "args": [*DEBUG, "--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", str(tmp_path / "key")]}
    rng = random.Random(3)
    commits = [[BEGIN, *(("INCR", key) for key in KEYS), "MQ PUBLISH q f top-secret", *(small_command(rng, "", serial) for _ in range(8)), COMMIT]
               for serial in range(60)]
    with start_moon(shards=3, **options) as own:
        c, idle = own.client(timeout=120), own.client(timeout=120)
        fill(c, "", 600)
        run(c, "MQ CREATE q", ("DEBUG", "POPULATE", 200000 if FULL else 5000))
        run(idle, BEGIN, "SET uncommitted 1", "HSET h uncommitted 1", "GRAPH.ADDNODE g Uncommitted")
        values = ("DEBUG", "DIGEST-VALUE", *"hzsltxvgq", *KEYS, "uncommitted")
        states = [run(c, *commits[0], values)[-1]]
        states += [run(c, "BGREWRITEAOF" if log == "yes" else "BGSAVE", *commits[1], values)[-1]]
        states += [run(c, *commit, values)[-1] for commit in commits[2:]]
        if log == "yes":
            wait_rewritten(c, 1, seconds=120)
        until(lambda: info(c, "persistence")["rdb_bgsave_in_progress"] == "0", seconds=120)
        own.kill()
    assert not [path for path in data.rglob("*") if path.is_file() and b"top-secret" in path.read_bytes()]
    with start_moon(shards=2, **options) as own:
        assert own.client(timeout=120).call(*values) in (states[-1:] if log == "yes" else states)


@pytest.mark.parametrize("shards", [1, 4] if FULL else [4])
def test_a_search_matches_all_documents_of_a_commit_or_none(shards):
    ended, old = [], 20000 if FULL else 0  # This many documents take several slices.

    def write(c):
        try:
            keys = [f"doc:{c.call('CLIENT', 'ID')}:{i}" for i in range(8)]
            for _ in range(50):
                run(c, BEGIN, *(("HSET", key, "t", "word") for key in keys), COMMIT, BEGIN, ("DEL", *keys), COMMIT)
        finally:
            ended.append(True)

    def search(c):
        while len(ended) < 2:
            replies = run(c, *[("FT.SEARCH", "docs", "word", "NOCONTENT", "SORTBY", "t", "TIMEOUT", 0)] * 10)
            assert {reply[0] - old for reply in replies} <= {0, 8, 16}

    with start_moon(shards=shards) as own:
        run(own.client(timeout=120), "FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT", *(("HSET", f"doc:{i}", "t", "word") for i in range(old)))
        together(*(client_of(own, work, timeout=120) for work in (write, search) * 2))


def test_a_repeated_search_is_answered_while_its_shard_waits_for_the_disk():
    """The repeated search begins while held replies are being released, and its own reply must wait for newer writes."""
    ended = []

    def commit(c):
        try:
            keys = [f"doc:{c.call('CLIENT', 'ID')}:{i}" for i in range(2)]
            for _ in range(200):
                run(c, BEGIN, *(("HSET", key, "t", "word") for key in keys), COMMIT)
        finally:
            ended.append(True)

    def write(c):
        while len(ended) < 2:
            c.call("MSET", KEYS[0], 1, KEYS[1], 1, KEYS[2], 1)

    def search(c):
        while len(ended) < 2:
            assert c.call("FT.SEARCH", "docs", "word", "NOCONTENT", "TIMEOUT", 0)[0] in (0, 2, 4)

    with start_moon(shards=3, args=["--appendonly", "yes", "--appendfsync", "always"]) as own:
        run(own.client(), "FT.CREATE docs PREFIX 1 doc: SCHEMA t TEXT")
        together(*(client_of(own, work) for work in (commit, write, search, search) * 2))


def test_beside_other_writers_and_clients_that_vanish():
    def transfer(c):
        while c.call("INCR", "rounds") < 300:
            *_, outcome = c.pipeline([BEGIN, ("INCR", KEYS[0]), ("DECR", KEYS[1]), COMMIT])
            assert shown(outcome).startswith(("OK", "TXNCONFLICT"))
            with node.client() as gone:
                gone.send(b"".join(map(encode, [BEGIN, ("INCR", KEYS[2]), COMMIT, BEGIN, ("INCR", KEYS[0])])))

    def overwrite(c):
        while (n := c.call("INCR", "rounds")) < 300:
            replies = run(c, *[("MSET", KEYS[0], n, KEYS[1], -n), ("MGET", *KEYS[:2])] * 5)
            assert all(int(x) + int(y) == 0 for x, y in replies[1::2])

    with start_moon(shards=3, args=["--shard-lending", "no"]) as node, node.client() as a:
        together(*(client_of(node, work, timeout=120) for work in (transfer, overwrite) * 2))
        until(lambda: info(a, "txn")["txn_open"] == "0")


def test_a_replica_gets_commits_and_makes_none(node, a):
    with start_moon(shards=2, args=DEBUG) as other:
        admin, client = other.client(), other.client()
        run(client, BEGIN, "SET late 1")
        follow(admin, node.port)
        fails(client, COMMIT, "READONLY")
        rng = random.Random(2)
        fill(a, "", 600)
        for serial in range(30):
            run(a, BEGIN, *(("INCR", key) for key in KEYS), *(small_command(rng, "", serial) for _ in range(5)), COMMIT)
            assert len(set(run(client, "MULTI", *(("GET", key) for key in KEYS), "EXEC")[-1])) == 1
        catch_up(a, admin)
        assert digest(admin) == digest(a) and run(client, BEGIN, ("GET", KEYS[0]), COMMIT)[1] == b"30"


def test_slots_that_move_or_are_elsewhere():
    with start_cluster(primaries=2, shards=2, args=["--cluster-mode", "proxy", "--cluster-lease-time", 10000]) as cluster:
        source, target = cluster.primaries
        c = source.client()
        run(c, BEGIN, "SET {06S} 1", "SET b 1", COMMIT, BEGIN)  # The keys are in the slots 0 and 3300.
        run(c, "SET a 1", "MSET a 3 b 3")
        run(c, ABORT, BEGIN, "SET {06S}new 1", "SET b 2")
        source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", target.id)
        soon(lambda: b"success" in source.call("CLUSTER", "GETSLOTMIGRATIONS")[0])
        fails(c, COMMIT, "TXNCONFLICT slot 0")
        assert c.call("MGET", "a", "b", "{06S}", "{06S}new") == [None, b"1", b"1", None]


@pytest.mark.full
def test_a_primary_that_hands_over_commits_nothing():
    with start_cluster(primaries=1, replicas=2, shards=2) as cluster:
        primary, replica, _ = in_sync(cluster.nodes)
        c = primary.client()
        run(c, BEGIN, "SET a 1", "SET b 1", COMMIT, BEGIN, "SET a 2")
        hand_over(replica)
        soon(lambda: serving(cluster.nodes) is replica)
        fails(c, COMMIT, "TXNCONFLICT|READONLY")
        assert replica.call("GET", "a") == replica.call("GET", "b") == b"1"


@pytest.mark.full
def test_no_commit_is_lost_while_its_slot_moves():
    with start_cluster(primaries=2, shards=3, args=["--shard-lending", "no", "--cluster-lease-time", 10000]) as cluster:
        sides, committed, done = list(cluster.primaries), [], []

        def count(key):
            clients = [side.client() for side in cluster.primaries]
            while not done:
                outcomes = clients[0].pipeline([BEGIN, ("INCR", key), COMMIT] * 20)[2::3]
                committed.append(outcomes.count(b"OK"))
                if outcomes[-1] != b"OK":
                    clients.reverse()

        def move():
            try:
                for _ in range(12):
                    soon(lambda: sides[0].error("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, 0, "NODE", sides[1].id) == "")
                    soon(lambda: b"success" in sides[0].call("CLUSTER", "GETSLOTMIGRATIONS")[0])
                    cluster.settle()
                    sides.reverse()
            finally:
                done.append(True)

        keys = [f"{{06S}}{i}" for i in range(3)]
        together(move, *(lambda key=key: count(key) for key in keys))
        assert sum(map(int, sides[0].call("MGET", *keys))) == sum(committed) > 0


def test_an_abort_keeps_the_fields_that_have_expired_only_in_the_transaction(node):
    with node.client() as c:
        c.pipeline([("DEL", "timed"), ("HSET", "timed", *(word for n in range(2000) for word in (f"field{n}", n)))])
        before = c.call("DEBUG", "DIGEST-VALUE", "timed")
        c.pipeline([BEGIN, ("HPEXPIRE", "timed", 1, "FIELDS", 2, "field1", "field2")])
        let_pass(0.01, "the fields expire")
        assert c.pipeline([("HSET", "timed", "new", 1), ("HGET", "timed", "field1"), ABORT]) == [1, None, b"OK"]
        assert c.call("DEBUG", "DIGEST-VALUE", "timed") == before


NAMES = [f"name{i}" for i in range(3000)]
PAIRS = [word for name in NAMES for word in (1, name)]
FIELDS = [word for name in NAMES for word in (name, 1)]
MANY_CHANGES = {
    "TTLs of fields": (("HSET", *FIELDS), [("HPEXPIRE", 1_000_000, "FIELDS", len(NAMES), *NAMES)]),
    "bit fields": (("SETRANGE", 100_000, "x"), [("BITFIELD", *[word for i in range(3000) for word in ("SET", "u8", 8 * i, 1)])]),
    "a pop by chance": (("SADD", *range(100_000)), [("SPOP", 90_000)]),
    "a read after many changes": (("ZADD", *PAIRS), [("ZADD", *[word for name in NAMES for word in (2, name + "new")]), ("ZRANK", "name0")]),
}


@pytest.mark.parametrize("kind", MANY_CHANGES)
def test_a_long_key_is_not_paid_for_each_element(a, kind):
    key, (fill, commands) = "k" * 1_000_000, MANY_CHANGES[kind]
    a.call(fill[0], key, *fill[1:])
    digest, before = a.call("DEBUG", "DIGEST-VALUE", key), cpu_seconds(a)
    replies = a.pipeline([BEGIN, *((name, key, *rest) for name, *rest in commands), ABORT])
    assert cpu_seconds(a) - before < 0.5
    assert not any(isinstance(reply, ReplyError) for reply in replies) and a.call("DEBUG", "DIGEST-VALUE", key) == digest
