"""A transaction or script that has begun runs to its end."""
import pathlib
import secrets

import pytest

from moonlib import psync
from moonlib.cluster import start_cluster
from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.group_replication import STEADY, caught_up, reader
from moonlib.groups import in_sync, set_mode
from moonlib.pair import DEBUG, Pair, has_reply
from moonlib.resp import ReplyError, encode, value_of
from moonlib.server import start_moon
from moonlib.setups import FULL, usually
from moonlib.slots import key_on
from moonlib.together import until, until_at_rest
from system.node.data.persistence.test_disk_faults import UNKNOWN, fill, fixture_small_disk, until_prepared  # noqa: F401 (fixture)

MIB = 1 << 20
PIECES = 140 if FULL else 70  # Each piece is 1 MiB, which makes more than the three segments that a WAL preallocates.
PIECE = b"x" * MIB
WRITE_ALL = "local v = string.rep('x', 2^20) for _, k in ipairs(ARGV) do redis.call('SET', k, v) end return #ARGV"
WRITE_KEYS = WRITE_ALL.replace("ARGV", "KEYS")
LARGE = ["--auto-aof-rewrite-percentage", 0, "--txn-max-bytes", "1gb"]

# Each of these ways sets all keys to a value of 1 MiB.
WAYS = {
    "exec": lambda keys: [("MULTI",), *(("SET", key, PIECE) for key in keys), ("EXEC",)],
    "script": lambda keys: [("EVAL", WRITE_KEYS, len(keys), *keys)],
    "undeclared": lambda keys: [("EVAL", WRITE_ALL, 1, keys[0], *keys)],
    "scripts in exec": lambda keys: [("MULTI",), *(("EVAL", WRITE_KEYS, 1, key) for key in keys), ("EXEC",)],
    "txn": lambda keys: [("TXN", "BEGIN"), *(("SET", key, PIECE) for key in keys), ("TXN", "COMMIT")],
    "mset": lambda keys: [("MSET", *(word for key in keys for word in (key, PIECE)))],
}


def errors_in(reply):
    if isinstance(reply, list):
        return [error for element in reply for error in errors_in(element)]
    return [reply] if isinstance(reply, ReplyError) else []


def keys_mostly_on(tag):
    """Returns keys of which nearly all are on one shard, and a few on the others."""
    return [f"{{{tag}}}{i}" for i in range(PIECES)] + [f"apart{i}" for i in range(6)]


def lengths(client, keys):
    return set(client.pipeline([("STRLEN", key) for key in keys]))


@pytest.mark.parametrize("way, shards, fsync, encrypted", [
    ("exec", 1, "everysec", False), ("script", 1, "always", True), ("undeclared", 4, "everysec", True),
    ("scripts in exec", 4, "no", False), ("txn", 4, "everysec", False), ("mset", 4, "always", False),
    *((way, 16, "always", True) for way in WAYS if FULL)])
@pytest.mark.heavy
def test_it_is_applied_whole_and_kept_once_answered(tmp_path, way, shards, fsync, encrypted):
    (tmp_path / "key").write_text(secrets.token_hex(32))
    cipher = ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", tmp_path / "key"] if encrypted else []
    options = {"folder": str(tmp_path), "appendonly": "yes", "args": ["--appendfsync", fsync, *LARGE, *cipher]}
    keys = keys_mostly_on("t")
    with start_moon(shards=shards, **options) as node:
        replies = node.client().pipeline(WAYS[way](keys))
        node.kill()
    assert not errors_in(replies)[:1]
    with start_moon(shards=2, **options) as node:
        assert lengths(node.client(), keys) == {MIB}


def hung_pair(faulty):
    """Starts a node whose writes reach the kernel, but whose next WAL segment never becomes ready."""
    f = faulty(2, "everysec", [*DEBUG, *LARGE])
    pair = Pair(f.node)
    until(lambda: int(psync.info(pair.conns[0], "persistence")["journal_segments"]) >= 6)
    until_at_rest(f.node.pid)
    f.tell("hang")
    return f, pair


def until_prepared_segments_are_full(f):
    """Waits until the preallocated segments of WAL 0 are full. It watches the files, because a shard does not answer while its replies wait
    for the WAL."""
    def ends_in_data(path):
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - 4096))
            return any(file.read(4096))

    until(lambda: sum(map(ends_in_data, f.folder.rglob("log-*-00-*"))) >= 3, pause=0.01)


def resident_bytes(node):
    return int(pathlib.Path(f"/proc/{node.pid}/statm").read_text().split()[1]) * 4096


@pytest.mark.parametrize("home", [0, 1], ids=["own shard", "other shard"])
@pytest.mark.parametrize("way", ["script", "copy"])
def test_no_reply_leaves_before_the_kernel_has_all_of_it(faulty, way, home):
    f, pair = hung_pair(faulty)
    writer, others = pair.on(home), [pair.on(0), pair.on(1)]
    keys = [f"{{{pair.a}}}{i}" for i in range(PIECES if way == "script" else 1)]
    assert writer.call("SETRANGE", pair.a, PIECES * MIB, "x") == PIECES * MIB + 1
    for other in others:
        assert other.pipeline([("MULTI",), ("INCR", pair.a2)]) == [b"OK", b"QUEUED"]
    until_at_rest(f.node.pid)  # Only a sleeping shard is borrowed.
    writer.send(encode(WAYS[way](keys)[0] if way == "script" else ("COPY", pair.a, keys[0])))
    until_prepared_segments_are_full(f)
    for other in others:
        other.send(encode(["EXEC"]))
    assert not has_reply(writer, 0.2) and not any(map(has_reply, others))
    f.heal()
    assert value_of(writer.read_raw()) == len(keys)
    assert sorted(value_of(other.read_raw()) for other in others) == [[1], [2]]


def test_a_crash_in_the_middle_of_its_log_keeps_nothing_of_it(faulty):
    f, pair = hung_pair(faulty)
    writer = pair.on(0)
    keys = keys_mostly_on(pair.a)
    assert writer.call("SET", pair.a, "before") == b"OK"
    writer.send(encode(WAYS["undeclared"](keys)[0]))
    until_prepared_segments_are_full(f)
    assert not has_reply(writer)
    f.node.kill()
    f.heal()
    with f.start() as node:
        assert node.client().call("KEYS", "*") == [pair.a.encode()]


@pytest.mark.parametrize("way", ["copy", "undeclared"])
def test_a_pipeline_of_short_requests_that_log_much_waits_for_the_disk(faulty, way):
    f, pair = hung_pair(faulty)
    writer, count = pair.on(1), 60
    copy = ("COPY", pair.a, pair.a2, "REPLACE")
    request = copy if way == "copy" else ("EVAL", "return redis.call(unpack(ARGV))", 1, pair.b, *copy)
    assert writer.call("CONFIG", "SET", "shard-lending", "no") == b"OK"
    writer.call("SETRANGE", pair.a, 4 * MIB, "x")
    before = resident_bytes(f.node)
    writer.send(encode(request) * count)
    until_prepared_segments_are_full(f)
    until_at_rest(f.node.pid)
    assert resident_bytes(f.node) - before < 140 * MIB  # The transaction has 240 MiB.
    f.heal()
    assert [writer.read_raw() for _ in range(count)] == [b":1\r\n"] * count


@pytest.mark.parametrize("way", ["exec", "script"])
def test_a_disk_that_fails_meanwhile_does_not_cut_it_short(faulty, way):
    """The WAL of shard 1 fails while shard 0 is between two writes."""
    f = faulty(2, "everysec", DEBUG)
    pair = Pair(f.node)
    writer, other = pair.on(0), pair.on(1)
    other.call("PING")  # Shard 0 hands new connections to the other shards, so connect before it is busy.
    wait = "while not string.find(redis.call('INFO', 'persistence'), 'journal_refusing_shards:1') do end"
    both = f"redis.call('INCR', KEYS[1]) {wait} return {{1, false, redis.call('INCR', KEYS[1])}}"
    requests = [("MULTI",), ("INCR", pair.a), ("EVAL", wait, 1, pair.a), ("INCR", pair.a), ("EXEC",)]
    requests = requests if way == "exec" else [("EVAL", both, 1, pair.a)]
    writer.send(b"".join(map(encode, requests)))
    until(lambda: b"cmdstat_incr" in other.call("INFO", "commandstats"))
    f.tell("fail", log=1)
    other.send(encode(("SET", pair.b, 1)))
    assert [value_of(writer.read_raw()) for _ in requests][-1] == [1, None, 2]
    assert writer.call_raw("INCR", pair.a).startswith(b"-MISCONF")


@pytest.mark.parametrize("shards", usually(2, of=[1, 2]))
def test_one_that_is_larger_than_the_free_space_is_written_when_there_is_room(small_disk, shards):
    """Meanwhile its reply says that the outcome is unknown."""
    disk = small_disk((PIECES + 200) * MIB)
    options, keys = {"folder": str(disk), "appendonly": "yes", "args": LARGE}, keys_mostly_on("t")
    with start_moon(shards=shards, **options) as node:
        writer = node.client()
        until_prepared(node, shards)
        fill(disk, MIB)
        writer.send(encode(WAYS["script"](keys)[0]))
        until(lambda: "refuses writes" in node.log_tail())
        assert writer.read_raw() == UNKNOWN
        (disk / "ballast").unlink()
        until(lambda: writer.call_raw("SET", keys[0] + "after", 1) == b"+OK\r\n", pause=0.05)
        node.kill()
    with start_moon(**options) as node:
        assert lengths(node.client(), keys) == {MIB}


DEFINITIONS = {
    "index": (lambda name: ("FT.CREATE", name, "PREFIX", 1, "none:", "SCHEMA", "n", "NUMERIC"), ("FT._LIST",)),
    "words": (lambda name: ("FT.DICTADD", "words", name), ("FT.DICTDUMP", "words")),
    "history": (lambda name: ("TEMPORAL.RETAIN", name, 60000), ("TEMPORAL.RULES",)),
    "workspace": (lambda name: ("WS", "CREATE", name), ("WS", "LIST")),
}


def test_a_definition_is_made_on_all_shards_or_none_when_memory_fills_up(tmp_path):
    """A shard checks memory once per iteration, so the shard that has just filled it still admits a command that the others would
    refuse."""
    options, accepted, tried = {"folder": str(tmp_path), "appendonly": "yes"}, set(), {}
    with start_moon(shards=3, **options) as node:
        c = node.client()
        c.call("CONFIG", "SET", "maxmemory", int(psync.info(c, "memory")["used_memory"]) + 20 * MIB)
        for shard in range(3):
            grow = ("SETRANGE", key_on(shard, 3), 30 * MIB, "x")
            for kind, (define, _) in DEFINITIONS.items():
                for way in ("plain", "exec") if kind in ("workspace", "history") else ("plain", "exec", "script"):
                    name = f"{kind}-{way}-{shard}-"
                    script = "redis.call('SETRANGE', KEYS[1], 30 * 2^20, 'x') return redis.call(unpack(ARGV))"
                    replies = c.pipeline({"plain": [grow, define(name)], "exec": [grow, ("MULTI",), define(name), ("EXEC",)],
                                          "script": [("EVAL", script, 1, grow[1], *define(name))]}[way])
                    errors = errors_in(replies)
                    assert not errors or (way != "script" and "OOM" in str(errors[0])), (name, errors)
                    assert not isinstance(replies[-1], list) or not errors, (name, replies)
                    tried[name] = kind
                    accepted |= set() if errors else {name}
                    c.call("DEL", grow[1])
                    until(lambda: c.call_raw("SET", "probe", 1) == b"+OK\r\n")
    with start_moon(shards=2, **options) as node:
        c = node.client()
        assert {name for name, kind in tried.items() if name.encode() in c.call_raw(*DEFINITIONS[kind][1])} == accepted


@pytest.mark.parametrize("way", usually("exec", of=WAYS))
def test_a_replica_gets_all_of_it(way):
    keys = keys_mostly_on("t")
    with start_moon(shards=2, appendonly="yes", args=LARGE) as primary, start_moon(shards=3, appendonly="yes", args=LARGE) as replica:
        c, r = primary.client(), replica.client()
        psync.follow(r, primary.port)
        assert not errors_in(c.pipeline(WAYS[way](keys)))[:1]
        psync.catch_up(c, r)
        assert lengths(r, keys) == {MIB}


@pytest.mark.parametrize("way, mode", usually(("script", "sync"), of=[(way, mode) for way in WAYS for mode in ("sync", "async")]))
def test_a_replica_in_a_cluster_gets_all_of_it(way, mode):
    keys = [f"{{t}}{i}" for i in range(PIECES)]
    with start_cluster(1, 1, shards=2, appendonly="yes", args=[*STEADY, *LARGE]) as cluster:
        primary, replica = cluster.nodes
        set_mode(cluster.nodes, mode)
        in_sync(cluster.nodes)
        assert not errors_in(primary.connection.pipeline(WAYS[way](keys)))[:1]
        caught_up(primary, replica)
        assert lengths(reader(replica), keys) == {MIB}
