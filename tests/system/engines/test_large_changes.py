"""A small change of a large stream or sketch costs that change, in a TXN and under history, and has the same result as without them."""
import itertools
import random
import re

import pytest

from moonlib.contents import pairs_of
from moonlib.psync import info
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.setups import FULL
from moonlib.together import until
from moonlib.watch import cpu_seconds

SEEDS = range(30 if FULL else 2)
FUTURE = 9 * 10 ** 12  # After an entry with this time, the IDs that XADD chooses do not depend on the clock.
IDLE = re.compile(r"(?<='\]), \d+(?=, \d+\])")
NOT_DUMPED = ("idmp", "pids", "iids")
SEQUENCE = itertools.count(1000, 1000)


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=["--enable-debug-command", "yes"]) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(timeout=120) as c:
        yield c
    with node.client() as c:
        c.pipeline([("CONFIG", "SET", "txn-max-bytes", "64mb", "stream-node-max-entries", 100, "maxmemory-work", 0), ("TEMPORAL.RETAIN", "k", 0), ("FLUSHALL",)])
        until(lambda: history_bytes(c) == 0)


def history_bytes(c):
    return int(info(c, "modules")["temporal_used_memory"])


def run(c, key, lines):
    """Runs commands in which `k` stands for the key. Returns the replies, with that key, the errors and the idle times of claimed
    entries made comparable."""
    replies = c.pipeline([[key if word == "k" else word for word in line.split()] for line in lines])
    return [str(reply).replace(key, "k") if isinstance(reply, ReplyError) else IDLE.sub("", repr(reply).replace(f"b'{key}'", "k")) for reply in replies]


def stream_of(count):
    return [*(f"XADD k {i + 1}-0 f {i:040}" for i in range(count)), "XGROUP CREATE k g 0", "XGROUP CREATE k h 0", f"XGROUP CREATE k busy {count // 2}",
            "XREADGROUP GROUP g a COUNT 30 STREAMS k >", "XREADGROUP GROUP g b COUNT 30 STREAMS k >", "XREADGROUP GROUP h a COUNT 20 STREAMS k >",
            "XREADGROUP GROUP busy a STREAMS k >", f"XACK k g {' '.join(map(str, range(2, 20, 3)))}", f"XACK k h {' '.join(map(str, range(1, 18)))}"]


def state_of(c, key, without=("iids-dup",)):
    """Returns what a client can see of a value. For a stream it leaves out the times, the layout in memory and the facts `without`."""
    if c.call("TYPE", key) != b"stream":
        return c.call("DEBUG", "DIGEST-VALUE", key)
    facts = pairs_of(c.call("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    groups = [{**group, b"pending": [(at, owner, count) for at, owner, _, count in group[b"pending"]], b"consumers": [one[1] for one in group[b"consumers"]]}
              for group in (dict(zip(group[::2], group[1::2])) for group in facts["groups"])]
    return {**{name: fact for name, fact in facts.items() if not name.startswith(("radix", *without))}, "groups": groups}


# ---- The same results

def stream_command(rng, size):
    """Returns a write that does not fail on a stream of `size` entries, given that the groups g and h exist."""
    def ids():
        return [str(rng.choice([rng.randint(1, 12), rng.randint(1, 90), rng.randint(size - 6, size), rng.randint(1, size)])) for _ in range(rng.randint(1, 6))]

    named, counted = " ".join(ids()), " ".join(["IDS", str(len(some := ids())), *some])
    group, consumer, count, refs = rng.choice("ggh"), rng.choice("abc"), rng.randint(1, 9), rng.choice(["KEEPREF", "DELREF", "ACKED"])
    trim = refs + " " + rng.choice([f"MAXLEN {rng.choice('~=')} {size - rng.randint(0, 170)}", f"MINID {rng.choice('~=')} {rng.randint(1, 170)}", "MAXLEN ~ 0 LIMIT 7"])
    return rng.choice([
        f"XADD k {FUTURE}-* f v", f"XADD k NOMKSTREAM {trim} {FUTURE}-* f v", f"XTRIM k {trim}", "XLEN k", f"XDEL k {named}", f"XDEL k {FUTURE}-{count}",
        f"XDELEX k {refs} {counted}", f"XACKDEL k {group} {refs} {counted}", f"XACK k {group} {named}", f"XNACK k {group} FAIL {counted}",
        f"XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS k >", f"XREADGROUP GROUP {group} {consumer} NOACK COUNT {count} STREAMS k >",
        f"XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS k {ids()[0]}", f"XCLAIM k {group} {consumer} 0 {named}",
        f"XCLAIM k {group} {consumer} 0 {named} FORCE RETRYCOUNT {count} LASTID {ids()[0]}", f"XAUTOCLAIM k {group} {consumer} 0 {ids()[0]} COUNT {count}",
        f"XAUTOCLAIM k {group} {consumer} 9999999 ({ids()[0]} COUNT 2", f"XGROUP SETID k {group} {ids()[0]}", f"XGROUP CREATECONSUMER k {group} {consumer}",
        f"XGROUP DELCONSUMER k {group} {consumer}", f"XGROUP DESTROY k h;XGROUP CREATE k h {ids()[0]}", "XGROUP CREATE k new $;XGROUP DESTROY k new",
        f"XREADGROUP GROUP {group} {consumer} COUNT {count} CLAIM {rng.choice([0, 0, 9999999])} STREAMS k >",
        f"XREADGROUP GROUP {group} {consumer} COUNT {count} STREAMS k k k {rng.choice(['>', ids()[0]])} {rng.choice(['>', ids()[0]])} >",
        f"XGROUP SETID k {group} {ids()[0]} ENTRIESREAD {size + 900}", f"XSETID k {FUTURE}-{next(SEQUENCE)} ENTRIESADDED {size + 100 * rng.randint(5, 9)}",
        f"XCFGSET k IDMP-MAXSIZE {rng.choice([3, 3, 3, 4])}", f"XADD k IDMP {consumer} {count} * f v", f"XADD k IDMPAUTO {consumer} {trim} * f {count % 4}"])


def sketch_command(rng, kind):
    items = " ".join(str(rng.choice([rng.randint(-3, 40), rng.randint(0, 3000)])) for _ in range(rng.randint(1, 5)))
    if kind == "t-digest":
        return f"TDIGEST.ADD k {items}"
    return rng.choice([f"TOPK.REPLAY k {items.split()[0]} {rng.randint(0, 9)} SEED {rng.randrange(99)}"] * 3 + [f"TOPK.COUNT k {items}", "TOPK.LIST k WITHCOUNT"])


def fill_and_draw(c, kind, rng):
    """Creates the key k, and returns a function that draws commands for it."""
    c.call("CONFIG", "SET", "stream-node-max-entries", 4)
    run(c, "k", {"stream": [*stream_of(600), f"XADD k {FUTURE} f v", "XCFGSET k IDMP-MAXSIZE 3", *(f"XADD k IDMP {name} {i} * f v" for name in "ab" for i in range(4))],
                 "top-k": ["TOPK.RESERVE k 8 2000 3 0.9", "TOPK.ADD k " + " ".join(map(str, range(30)))],
                 "t-digest": ["TDIGEST.CREATE k COMPRESSION 200", "TDIGEST.ADD k " + " ".join(str(i % 900) for i in range(1150))]}[kind])
    return lambda count: [line for _ in range(count) for line in (stream_command(rng, 600) if kind == "stream" else sketch_command(rng, kind)).split(";")]


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["stream", "top-k", "t-digest"])
def test_a_transaction_on_a_partial_copy_does_what_its_commands_do(c, kind, seed):
    rng = random.Random(seed)
    draw = fill_and_draw(c, kind, rng)
    c.call("COPY", "k", "plain")
    for _ in range(5):
        lines = draw(rng.choice([3, 20, 80]))
        # A trim by whole blocks is committed as an exact one, which leaves the same entries.
        assert run(c, "k", ["TXN BEGIN", *lines, "TXN COMMIT"])[1:-1] == run(c, "plain", lines), lines
        assert state_of(c, "k") == state_of(c, "plain"), lines


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("kind", ["stream", "t-digest"])
def test_history_without_a_copy_gives_every_past_value(c, kind, seed):
    rng, moments = random.Random(seed), {}
    draw = fill_and_draw(c, kind, rng)
    c.call("TEMPORAL.RETAIN", "k", 86400000)
    for turn in range(8):
        moments[c.call("TEMPORAL.SNAPSHOT_AT")] = state_of(c, "k", NOT_DUMPED)
        run(c, "k", ["TXN BEGIN", *draw(4), "TXN COMMIT"] if turn % 2 else draw(4))
    for copies_it in [("PING",), ("EXPIRE", "k", 99999)]:
        c.call(*copies_it)
        for ms, value in moments.items():
            c.call("RESTORE", "past", 0, c.call("TEMPORAL.GET", "k", "AS_OF", ms, "DUMP"), "REPLACE")
            assert state_of(c, "past", NOT_DUMPED) == value


def test_history_leaves_out_entries_that_came_after_the_last_id_was_lowered(c):
    run(c, "k", [*(f"XADD k {i + 1} f {i:0200}" for i in range(1000)), "XSETID k 5000", "TEMPORAL.RETAIN k 86400000"])
    before, at = c.call("DUMP", "k"), c.call("TEMPORAL.SNAPSHOT_AT")
    run(c, "k", ["XTRIM k MAXLEN 999", "XSETID k 1000", "XADD k 1001 f v", "XADD k 1002 f v", "XDEL k 1001"])
    assert c.call("TEMPORAL.GET", "k", "AS_OF", at, "DUMP") == before and history_bytes(c) < 10000


# ---- The cost

def fill_large(c, kind, scale):
    values = " ".join(map(str, range(5000)))
    run(c, "k", {"stream": stream_of(4000 * scale), "top-k": [f"TOPK.RESERVE k 20 {10000 * scale} 4 0.9", f"TOPK.ADD k {values}"],
                 "t-digest": [f"TDIGEST.CREATE k COMPRESSION {4000 * scale}", *[f"TDIGEST.ADD k {values}"] * 4 * scale]}[kind.split()[0]])
    assert c.call("MEMORY", "USAGE", "k") > 300_000 * scale


CHANGES = {
    "stream": ["XDEL k 1 2000 2001 3999", "XTRIM k MINID 30", "XADD k MINID ~ 60 * f v", "XREADGROUP GROUP g a COUNT 5 STREAMS k >", "XREADGROUP GROUP g b COUNT 5 STREAMS k 0",
               "XCLAIM k g c 0 31 32", "XAUTOCLAIM k g c 0 - COUNT 3", "XNACK k g FAIL IDS 1 40", "XACKDEL k g ACKED IDS 1 41", "XDELEX k DELREF IDS 1 42", "XACK k g 43",
               "XGROUP SETID k g 50", "XGROUP CREATECONSUMER k g d", "XGROUP DELCONSUMER k g b", "XGROUP DESTROY k h", "XGROUP CREATE k h $"],
    "stream options": ["XADD k IDMP p 1 * f v", "XADD k IDMPAUTO p * f v", "XCFGSET k IDMP-MAXSIZE 7", "XREADGROUP GROUP g c COUNT 3 CLAIM 0 STREAMS k >",
                       "XREADGROUP GROUP g b COUNT 2 STREAMS k k 0 >", "XTRIM k ACKED MINID 9", "XTRIM k DELREF MINID 12", "XADD k DELREF MINID ~ 90 * f v"],
    "stream counters": [f"XSETID k {FUTURE} ENTRIESADDED 99999"],
    "top-k": ["TOPK.ADD k a b", "TOPK.INCRBY k c 9", "TOPK.QUERY k c", "TOPK.LIST k"],
    "t-digest": ["TDIGEST.ADD k 1.5 77", "TDIGEST.ADD k -4"],
}


@pytest.mark.parametrize("scale", [1, pytest.param(10, marks=pytest.mark.full)])
@pytest.mark.parametrize("kind", CHANGES)
def test_the_memory_for_small_changes_does_not_grow_with_the_value(c, kind, scale):
    fill_large(c, kind, scale)
    c.pipeline([("CONFIG", "SET", "txn-max-bytes", 60000), ("TEMPORAL.RETAIN", "k", 86400000)])
    for lines in ["TXN BEGIN", *CHANGES[kind], "TXN COMMIT"], CHANGES[kind]:
        assert not [reply for reply in run(c, "k", lines) if re.match("[A-Z]{3}", reply)]
    assert history_bytes(c) < 30000


@pytest.mark.parametrize("command", ["XTRIM k MAXLEN 1", "XREADGROUP GROUP g a STREAMS k >"])
def test_a_partial_copy_stays_within_the_work_budget(c, command):
    c.pipeline([("XGROUP", "CREATE", "k", "g", 0, "MKSTREAM"), *[("XADD", "k", "*", "f", "v" * 10000)] * 400, ("CONFIG", "SET", "maxmemory-work", "1mb")])
    assert run(c, "k", ["TXN BEGIN", command, "TXN ABORT"])[1].startswith("OOM")


@pytest.mark.full
def test_a_crowded_cuckoo_filter_costs_a_transaction_about_what_it_costs_outside(c):
    def insert(*around):
        run(c, "k", ["DEL k", "CF.RESERVE k 100000 BUCKETSIZE 255 MAXITERATIONS 65535"])
        before = cpu_seconds(c)
        return run(c, "k", [*around[:1], "CF.INSERT k ITEMS" + " a" * 600, "CF.COUNT k a", *around[1:]]), cpu_seconds(c) - before

    (plain, plain_seconds), (inside, seconds) = insert(), insert("TXN BEGIN", "TXN ABORT")
    assert inside[1:-1] == plain and seconds < 15 * plain_seconds


@pytest.mark.full
@pytest.mark.parametrize("kind", CHANGES)
def test_the_time_of_a_transaction_does_not_grow_with_the_value(c, kind):
    def seconds(scale):
        c.call("FLUSHALL", "SYNC")
        fill_large(c, kind, scale)
        before = cpu_seconds(c)
        run(c, "k", ["TXN BEGIN", *CHANGES[kind], "TXN ABORT"] * 2000)
        return cpu_seconds(c) - before

    small, large = seconds(1), seconds(10)
    print(f"{kind}: {small / 2e-3:.0f} and {large / 2e-3:.0f} µs a transaction")
    assert large < 2.5 * small
