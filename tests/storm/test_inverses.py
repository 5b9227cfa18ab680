"""Draws the commands on large strings, lists, sets, sorted sets and hashes from the command table, runs them, and takes them back. Nothing of them may
remain, also not on the replica, in the WAL, in history, in events or in an index."""
import itertools
import random

import pytest

from grammar import KINDS, MEMBERS, Draw, Table, text_of
from moonlib.across import PROXY, counter, is_idle
from moonlib.cluster import soon, start_cluster
from moonlib.group_replication import caught_up, reader
from moonlib.resp import parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.workspaces import Workspace
from test_three_groups import RUN_EACH, UNEQUAL, UNEQUAL_WORDS, send

GROUPS = ("list", "set", "sorted-set", "hash", "geo", "bitmap", "string")
KEYS = [f"{KINDS[group]}:{n}{{a}}" for group in GROUPS[:-1] for n in (1, 2)]
SERIALS = itertools.count()
FOREIGN = "runs{b}"
# The other primary refuses the last call as too large. So the script is first undone in place, and then aborted across nodes.
FAILS = RUN_EACH.replace("redis.call('INCR', ARGV[at])", "redis.call('SET', ARGV[at], string.rep('x', 200000))")
STATE = [("DEBUG", "DIGEST-VALUE", *KEYS), *(("PEXPIRETIME", key) for key in KEYS)]
TRACES = [*(("TEMPORAL.HISTORY", key, "REV", "COUNT", 1) for key in KEYS), ("FT.SEARCH", "hashes", "@text:red", "NOCONTENT")]


@pytest.fixture(scope="module", name="servers")
def fixture_servers():
    with start_cluster(primaries=2, shards=2, appendonly="yes", args=PROXY) as cluster, start_moon(args=PROXY[2:]) as single:
        other, owner = cluster.primaries
        replica = cluster.add(owner)
        cluster.settle()
        other.call("CONFIG", "SET", "txn-max-bytes", 100_000)
        yield cluster, replica, single


def fill(draw, key):
    """A value is large by the number of its elements, or by the size of so few that commands empty it."""
    names = draw.one([*MEMBERS, *(f"{n:012}" for n in range(1100))], [*MEMBERS[:draw.one(0, 3)], "m" * 9000])
    pairs = [word for n, name in enumerate(names) for word in (name, n % 9)]
    command = {"s": ("SET", key, "0123456789" * 1000), "l": ("RPUSH", key, *names, *names[:draw.one(0, 5)]),
               "t": ("SADD", key, *names), "h": ("HSET", key, "text", "red", "f", 1, *pairs)}
    return [("DEL", key), command.get(key[0], ("ZADD", key, *pairs[::-1])), *[("PEXPIREAT", key, 1 << 42)] * draw.one(0, 1)]


def commands_of(draw, group, is_repeatable):
    names = [name for name in draw.table.names if text_of(draw.table.docs[name], b"group") == group and not name.startswith(("himport", "lcs"))]
    commands = [draw.command(draw.one(*names)) for _ in range(draw.one(1, 3, 12))]
    if draw.chance(0.3):
        key = draw.key(KINDS[group])
        commands.insert(draw.rng.randrange(len(commands)), draw.one(["PERSIST", key], ["PEXPIREAT", key, 1 << 43], ["DEL", key]))
    return [c for c in commands if not (is_repeatable and (UNEQUAL.search(c[0].lower()) or UNEQUAL_WORDS & set(map(str, c))))]


def script_of(script, commands):
    """Each script is new, because one that is known to leave does not begin in place."""
    return [("EVAL", f"{script} -- {next(SERIALS)}", 1, KEYS[0], *(word for command in commands for word in (len(command), *command)), FOREIGN)]


def take_back(draw, group, client):
    commands, before = commands_of(draw, group, False), client.pipeline_raw(STATE + TRACES)
    if draw.chance(0.5):
        send(client, [("TXN", "BEGIN"), *commands, ("TXN", "ABORT")])
    else:
        assert send(client, script_of(FAILS, commands)) == [("error", b"ERR transaction too large")], commands
    assert client.pipeline_raw(STATE + TRACES) == before, commands


def keep(draw, group, client, reference):
    commands = commands_of(draw, group, True)
    request = draw.one([("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")], [("MULTI",), *commands, ("INCR", FOREIGN), ("EXEC",)], script_of(RUN_EACH, commands))
    is_ordered = group in ("list", "sorted-set")
    ours, theirs = (c.pipeline_raw(request) if is_ordered else send(c, request) for c in (client, reference))
    assert ours == theirs, request
    assert client.pipeline(STATE) == reference.pipeline(STATE), request


@pytest.mark.parametrize("seed", range(6 if FULL else 3))
def test_what_is_taken_back_leaves_nothing_and_what_is_kept_is_as_on_one_node(servers, seed):
    cluster, replica, single = servers
    owner = cluster.primaries[1]
    with single.client(resp=3) as describer, single.client() as reference, owner.client() as client, owner.client() as listener:
        draw, undos = Draw(Table(describer), seed), counter(owner, "undos")
        draw.tag = "{a}"
        for c in (reference, client):
            c.call("FLUSHALL")
        client.call("FT.CREATE", "hashes", "PREFIX", 1, "h:", "SCHEMA", "text", "TEXT")
        client.call("TEMPORAL.RETAIN", "", 10 ** 8 if seed % 3 == 1 else 0)
        client.call("CONFIG", "SET", "notify-keyspace-events", "KA" if seed % 3 == 2 else "")
        for turn in range(600 if FULL else 60):
            group = draw.one(*GROUPS)
            refill = [command for key in KEYS if turn == 0 or (key[0] == KINDS[group] and draw.chance(0.8)) for command in fill(draw, key)]
            assert send(client, refill) == send(reference, refill)
            if turn % 20 == 0:
                client.call_raw("BGREWRITEAOF")
            take_back(draw, group, client)
            keep(draw, group, client, reference)
        soon(lambda: is_idle(cluster.primaries))
        client.call("CONFIG", "SET", "notify-keyspace-events", "EA")
        listener.call("PSUBSCRIBE", "__keyevent@0__:*")
        for _ in range(30):
            take_back(draw, draw.one(*GROUPS), client)
        client.call("PUBLISH", "__keyevent@0__:end", "end")
        assert listener.read_raw().endswith(b"\r\nend\r\n") and counter(owner, "undos") > undos
        caught_up(owner, replica)
        with reader(replica) as copy:
            assert copy.pipeline(STATE) == reference.pipeline(STATE)


@pytest.mark.parametrize("has_slot", [True, False])
def test_a_change_stream_shows_nothing_of_a_script_that_was_undone(has_slot):
    """It has a cluster of its own, because a node whose stream was read changes nothing in place any more."""
    with start_cluster(primaries=2, appendonly="yes", args=PROXY) as cluster, cluster.primaries[1].client() as client:
        if has_slot:
            client.call("CDC.SLOT", "CREATE", "undone", "$")
        cursor = "@undone" if has_slot else client.call("CDC.READ", "*", "$")[0]
        cluster.primaries[0].call("CONFIG", "SET", "txn-max-bytes", 100_000)
        assert send(client, script_of(FAILS, [["SET", "taken-back{a}", 1]])) == [("error", b"ERR transaction too large")]
        client.call("SET", "kept{a}", 1)
        stream = soon(lambda: b"kept{a}" in (raw := client.call_raw("CDC.READ", "*", cursor)) and raw)
        assert b"taken-back" not in stream and counter(cluster.primaries[1], "undos") == 1


def test_the_wal_has_what_the_primary_has(servers):
    cluster, replica, _ = servers
    owner = cluster.primaries[1]
    with owner.client(resp=3) as describer, owner.client() as client:
        draw = Draw(Table(describer), 0)
        draw.tag = "{a}"
        client.pipeline([("TEMPORAL.RETAIN", "", 0), ("CONFIG", "SET", "notify-keyspace-events", ""), *(c for key in KEYS for c in fill(draw, key))])
        for _ in range(60):
            take_back(draw, draw.one(*GROUPS), client)
        before = client.pipeline(STATE)
    replica.kill()
    owner.kill()
    owner.start()
    replica.start()
    soon(lambda: owner.connection.pipeline(STATE) == before)


# After that write, each of its commands would need the whole value in a copy.
BY_POSITION = {"RPUSH": ["LPOP 100", "LTRIM 3 -3", "LREM -1 new", "LINSERT BEFORE absent x", "LSET 2500 x", "LRANGE 0 3", "LPOS new"],
               "SADD": ["SPOP 3", "SRANDMEMBER", "SSCAN 0"], "HSET": ["HRANDFIELD", "HSCAN 0", "HGETDEL FIELDS 1 new", "HEXPIRE 999 FIELDS 1 new"],
               "ZADD": ["ZREVRANK new", "ZRANGE 0 0", "ZREMRANGEBYRANK 0 5", "ZREMRANGEBYSCORE 0 50", "ZPOPMIN 3", "ZCOUNT 0 9000"],
               "SETRANGE": ["APPEND more", "SETBIT 9000000 1", "BITFIELD INCRBY u9 7 1", "GETRANGE 0 9", "STRLEN"]}


@pytest.mark.parametrize("write", BY_POSITION)
def test_no_large_value_is_copied_and_its_tenant_pays_for_what_it_takes(write):
    """The value is larger than txn-max-bytes, so a copy would be refused."""
    elements = [word for n in range(5000) for word in (n, f"{n:040}")]
    commands = [c for name, *words in map(str.split, BY_POSITION[write]) for c in ([write, "k", 1, "new"], [name, "k", *words])]
    with start_moon(args=["--txn-max-bytes", 100_000]) as node, (tenant := Workspace(node)).client() as c:
        c.call("SET", "stays", 1)
        empty = tenant.info()["bytes"]
        c.call(write, "k", *([300_000, "x"] if write == "SETRANGE" else elements))
        assert c.call("MEMORY", "USAGE", "k") > 100_000
        for request in [("TXN", "BEGIN"), *commands * 20, ("TXN", "ABORT")], [("TXN", "BEGIN"), *commands[:-2], ("TXN", "COMMIT")]:
            assert not [reply for reply in c.pipeline_raw(request) if reply.startswith(b"-")]
        assert c.call("DEL", "k") == 1 and tenant.info()["bytes"] == empty


def test_a_store_copies_neither_its_source_nor_its_target():
    with start_moon(args=["--txn-max-bytes", 100_000]) as node, node.client() as c:
        c.pipeline([("ZADD", key, *(word for n in range(5000) for word in (n, f"{n:040}"))) for key in ("from", "to")])
        assert c.pipeline([("TXN", "BEGIN"), ("ZRANGESTORE", "to", "from", 0, 1), ("ZADD", "from", -1, "new"), ("ZRANGESTORE", "other", "from", 0, 0),
                           ("TXN", "COMMIT"), ("ZCARD", "to"), ("ZRANGE", "other", 0, -1)])[4:] == [b"OK", 2, [b"new"]]


def test_a_sort_copies_neither_its_source_nor_its_target():
    with start_moon(args=["--txn-max-bytes", 100_000]) as node, node.client() as c:
        c.pipeline([("RPUSH", key, *(f"{n:040}" for n in range(5000))) for key in ("from", "to")])
        assert c.pipeline([("TXN", "BEGIN"), ("SORT", "from", "LIMIT", 1, 1), ("RPUSH", "from", -1), ("SORT", "from", "LIMIT", 0, 1, "STORE", "to"),
                           ("TXN", "COMMIT"), ("LRANGE", "to", 0, -1)])[1:] == [[b"%040d" % 1], 5001, 1, b"OK", [b"-1"]]


def test_an_inverse_stays_within_the_work_budget():
    with start_moon(args=["--txn-max-bytes", 100_000]) as node, node.client() as c:
        c.pipeline([*[("RPUSH", "k", *[1] * 10_000)] * 50, ("CONFIG", "SET", "maxmemory-work", "4mb")])
        assert c.pipeline_raw([("TXN", "BEGIN"), ("LTRIM", "k", 1, -2), ("LLEN", "k"), ("TXN", "COMMIT")])[2:] == [b":499998\r\n", b"+OK\r\n"]
        for command in ("LTRIM", "k", 0, 0), ("LREM", "k", 0, 1), ("LMPOP", 1, "k", "LEFT", "COUNT", 400_000):
            assert b"too large" in c.pipeline_raw([("TXN", "BEGIN"), command, ("TXN", "ABORT")])[1]
        assert c.call("LLEN", "k") == 499998
        c.call("HSET", "h", "f", "v" * 1_000_000)
        times = [("HEXPIRE", "h", 999, "FIELDS", 1, "f"), ("HPERSIST", "h", "FIELDS", 1, "f")] * 20
        assert c.pipeline([("TXN", "BEGIN"), *times, ("TXN", "COMMIT")]) == [b"OK", *[[1]] * 40, b"OK"]


def test_a_loan_does_not_get_around_a_quota():
    with start_moon() as node, (tenant := Workspace(node)).client() as c:
        c.call("RPUSH", "k", *range(5000))
        tenant.quota("BYTES", tenant.info()["bytes"] + 50_000)
        assert b"quota" in b"".join(c.pipeline_raw([("TXN", "BEGIN"), *(("LSET", "k", n, "x" * 9000) for n in range(9)), ("TXN", "COMMIT")]))
        assert c.call("LINDEX", "k", 0) == b"0"


def fill_large(key, kind):
    names = [f"{n:0100}" for n in range(1500)]
    return {"list": [("RPUSH", key, *names)], "set": [("SADD", key, *names)], "string": [("SET", key, "".join(names))],
            "hash": [("HSET", key, *(word for name in names for word in (name, 1)))], "zset": [("ZADD", key, *(word for name in names for word in (1, name)))],
            "stream": [*(("XADD", key, f"{n + 1}-1", "f", name) for n, name in enumerate(names)), ("XGROUP", "CREATE", key, "g", 0),
                       ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1400, "STREAMS", key, ">")]}[kind]


def requests_of(commands):
    """A TXN on one node and on two, a MULTI on two, and a script that begins in place and has to leave."""
    return [[("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")], [("TXN", "BEGIN"), *commands, ("INCR", FOREIGN), ("TXN", "COMMIT")],
            [("MULTI",), *commands, ("INCR", FOREIGN), ("EXEC",)], script_of(RUN_EACH, commands)]


@pytest.fixture(name="pair")
def fixture_pair(servers):
    """Clients of the cluster, where no large value may be copied, and of the single node."""
    cluster, replica, single = servers
    owner = cluster.primaries[1]
    with owner.client() as client, single.client() as reference:
        client.pipeline([("FLUSHALL",), ("TEMPORAL.RETAIN", "", 0), ("CONFIG", "SET", "txn-max-bytes", 100_000)])
        reference.call("FLUSHALL")
        yield client, reference
        owner.call("CONFIG", "SET", "txn-max-bytes", 64 << 20)
        soon(lambda: is_idle(cluster.primaries))
        caught_up(owner, replica)
        with reader(replica) as copy:
            keys = reference.call("KEYS", "*{a}")
            assert copy.call("DEBUG", "DIGEST-VALUE", *keys) == owner.call("DEBUG", "DIGEST-VALUE", *keys)


SMALL_WRITES = {"list": "RPUSH k 1", "set": "SADD k 1", "string": "EXISTS k", "hash": "HSET k f 1", "zset": "ZADD k 2 m", "stream": "XADD k 1500-* f v"}


@pytest.mark.parametrize("kind", SMALL_WRITES)
def test_a_rename_copies_neither_its_source_nor_its_target(pair, kind):
    old, live, new = keys = ["old{a}", "live{a}", "new{a}"]
    write = [live if word == "k" else word for word in SMALL_WRITES[kind].split()]
    swap = [("RENAMENX", new, live), ("RENAME", new, new), ("RENAME", live, old), ("RENAME", new, live), write, ("PEXPIREAT", old, 1 << 42), ("EXISTS", *keys)]
    # A stream's digest has the times of its deliveries.
    state = [*((("XRANGE", key, "-", "+") if kind == "stream" else ("DEBUG", "DIGEST-VALUE", key)) for key in keys), *(("PEXPIRETIME", key) for key in keys)]
    for request in requests_of(swap):
        refill = [("DEL", live), *fill_large(live, "zset"), *fill_large(new, kind), ("PEXPIREAT", new, 1 << 43)]
        ours, theirs = (c.pipeline_raw(refill + request + state)[len(refill):] for c in pair)
        assert ours == theirs
    pair[0].call("CONFIG", "SET", "txn-max-bytes", 64 << 20)
    for request in requests_of([("DEL", old), ("SET", old, 1), ("RENAME", live, old), [old if word == live else word for word in write], ("RENAME", old, live)]):
        assert pair[0].pipeline_raw(request + state) == pair[1].pipeline_raw(request + state)


def test_a_renamed_value_conflicts_and_counts_like_any_other():
    with start_moon(shards=1) as node, (tenant := Workspace(node)).client() as c, tenant.client() as other:
        c.pipeline([*fill_large("from", "list"), *fill_large("to", "set")])
        for key, later in itertools.product(("from", "to"), (("LRANGE", "to", 0, 0), ("TXN", "COMMIT"))):
            c.pipeline([("TXN", "BEGIN"), ("RENAME", "from", "to")])
            other.call("PEXPIREAT", key, (1 << 42) + next(SERIALS))
            assert c.pipeline_raw([later, ("TXN", "ABORT")])[0].startswith(b"-TXNCONFLICT")
        tenant.quota("BYTES", tenant.info()["bytes"] + 20_000)
        assert c.pipeline([("TXN", "BEGIN"), ("RENAME", "from", "to"), *(("SET", n, "x" * 9000) for n in range(4)), ("TXN", "COMMIT"), ("LLEN", "to")])[6:] == [b"OK", 1500]


@pytest.mark.parametrize("seed", range(6 if FULL else 1))
def test_a_large_stream_is_written_and_then_read_without_a_copy(pair, seed):
    rng, key = random.Random(seed), "events{a}"

    def command():
        n, count = rng.choice([rng.randrange(1520), rng.randrange(1490, 1520), rng.randrange(20)]), rng.randrange(1, 40)
        return [key if word == "k" else word for word in rng.choice([
            "XADD k MAXLEN ~ 1450 1500-* f v", "XADD k 1500-* f v", f"XDEL k {n}-1 {n + 1}-1", f"XACK k g {n}-1", "XREADGROUP GROUP g d COUNT 2 STREAMS k >",
            f"XRANGE k {n} + COUNT {count}", f"XRANGE k ({n}-1 {n + count}", f"XREVRANGE k {n} - COUNT {count}", f"XREVRANGE k {n + count} ({n}-1", "XRANGE k x y",
            f"XREVRANGE k + - COUNT {count}", f"XREAD COUNT {count} STREAMS k {n}-1", "XREAD STREAMS k +", "XREAD STREAMS k $", "XPENDING k g - + 0"]).split()]

    for c in pair:
        c.pipeline(fill_large(key, "stream"))
    for _ in range(15):
        for request in requests_of([("XADD", key, "1500-*", "f", "v"), *(command() for _ in range(4))]):
            assert pair[0].pipeline_raw(request) == pair[1].pipeline_raw(request), request
    request = [("TXN", "BEGIN"), ("XCLAIM", key, "g", "e", 0, "702-1", "JUSTID"), ("XACK", key, "g", "701-1"),
               *(("XPENDING", key, "g", 700, "+", 3, *consumer) for consumer in ([], ["c"], ["e"])), ("TXN", "ABORT")]
    ours, theirs = ([[entry[:2] for entry in reply] for reply in c.pipeline(request)[3:6]] for c in pair)
    assert ours == theirs


def without_times(reply):
    """Drops what depends on the clock, and the counts of blocks, which depend on where a transaction has put its new entries."""
    if isinstance(reply, list):
        return [without_times(item) for item in reply]
    if isinstance(reply, dict):
        return {name: without_times(item) for name, item in reply.items() if not name.startswith((b"radix", b"idle", b"inactive"))}
    return None if isinstance(reply, int) and reply > 1 << 40 else reply


@pytest.mark.parametrize("seed", range(6 if FULL else 2))
def test_a_written_stream_is_described_without_a_copy(seed):
    """A TXN, in which no copy fits, must reply as plain commands do on a twin of the stream."""
    rng = random.Random(seed)

    def draw(lines):
        n = rng.choice([rng.randrange(1510), rng.randrange(1390, 1410), rng.randrange(1495, 1510), rng.randrange(5)])
        return rng.choice(lines).format(n=n, m=n + 1, g=rng.choice("ggh"), c=rng.choice("def"), few=rng.randrange(1, 9)).split()

    writes = ["XADD k 1500-* f v", "XADD k MAXLEN 1490 1500-* f v", "XDEL k {n}-1 {m}-1", "XACK k {g} {n}-1 {m}-1", "XACKDEL k {g} DELREF IDS 1 {n}-1",
              "XREADGROUP GROUP {g} {c} COUNT {few} STREAMS k >", "XCLAIM k {g} {c} 0 {n}-1 {m}-1 FORCE JUSTID", "XCLAIM k {g} {c} 0 {n}-1 TIME 1 JUSTID",
              "XNACK k {g} FAIL IDS 1 {n}-1", "XGROUP CREATECONSUMER k {g} {c}", "XGROUP DELCONSUMER k {g} {c}", "XGROUP CREATE k h {n}", "XGROUP DESTROY k h",
              "XCFGSET k IDMP-MAXSIZE 9{few}", "PERSIST k"]
    reads = ["XINFO STREAM k", "XINFO STREAM k FULL", "XINFO STREAM k FULL COUNT {few}", "XINFO GROUPS k", "XINFO CONSUMERS k {g}", "XPENDING k {g}",
             "XPENDING k {g} {n} + {few}", "XPENDING k {g} {n} {m} 9999", "XPENDING k {g} - + {few} {c}", "XPENDING k {g} IDLE 99999999 - + {few}",
             "XPENDING k {g} IDLE 99999999 {n} + 9999 c", "XPENDING k {g} - + -1", "XPENDING k {g} IDLE x"]

    def shown(command, reply):
        if reply.startswith(b"-"):
            return reply
        value = without_times(to_python(parse(reply)))
        return [entry[:2] + entry[3:] for entry in value] if command[0] == "XPENDING" and len(command) > 3 else value

    with start_moon(args=["--txn-max-bytes", 100_000]) as node, node.client(resp=3) as c, node.client(resp=3) as twin:
        twin.call("SELECT", 1)
        for one in c, twin:
            one.pipeline(fill_large("k", "stream"))
        for _ in range(60):
            commands = [("XADD", "k", "1500-*", "f", "v"), *(draw(rng.choice([writes, reads])) for _ in range(5)), draw(reads)]
            # A write that fails would end the TXN.
            commands, theirs = zip(*((command, reply) for command, reply in zip(commands, twin.pipeline_raw(commands), strict=True)
                                     if command[0] in ("XINFO", "XPENDING") or not reply.startswith(b"-")), strict=True)
            ours = c.pipeline_raw([("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")])
            assert list(map(shown, commands, ours[1:])) == list(map(shown, commands, theirs)), commands
            assert ours[-1] == b"+OK\r\n"


def test_a_written_stream_reports_its_blocks_and_producers():
    with start_moon(args=["--txn-max-bytes", 100_000]) as node, node.client(resp=3) as c:
        c.pipeline([*fill_large("k", "stream"), ("XCFGSET", "k", "IDMP-DURATION", 86400), *(("XADD", "k", "IDMP", n % 3, n % 7, "*", "f", "v") for n in range(30))])
        before = c.call("XINFO", "STREAM", "k")
        _, _, same, _, more, _ = c.pipeline([("TXN", "BEGIN"), ("XACK", "k", "g", "9-1"), ("XINFO", "STREAM", "k"), ("XADD", "k", "IDMP", 0, "new", "*", "f", "v"),
                                             ("XINFO", "STREAM", "k"), ("TXN", "COMMIT")])
        assert same == before and more == c.call("XINFO", "STREAM", "k")
