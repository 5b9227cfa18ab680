"""Regression tests for requests that could crash or stall a node, bypass a quota, or reveal a secret."""
import hashlib
import random
import secrets
import stat
import subprocess
from pathlib import Path

import pytest

from moonlib.cluster import start_cluster
from moonlib.psync import catch_up, follow
from moonlib.server import StartFailed, free_port, moon_binary, start_moon
from moonlib.together import let_pass, until
from moonlib.watch import cpu_seconds
from moonlib.workspaces import Workspace, refusal
from system.engines.search.test_saved import checkpoint


def peak_mb(node):
    return next(int(line.split()[1]) for line in Path(f"/proc/{node.pid}/status").read_text("ascii").splitlines() if line.startswith("VmHWM")) >> 10


def figure(client, name):
    return int(client.call("INFO", "everything").decode().split(f"\n{name}:")[1].split()[0])


def seconds_of(client, commands):
    before = cpu_seconds(client)
    client.pipeline(commands)
    return cpu_seconds(client) - before


def files_with(text, folder):
    return [path for path in Path(folder).rglob("*") if path.is_file() and text in path.read_bytes()]


def moonctl(*words):
    return subprocess.run([Path(moon_binary()).with_name("moonctl"), *map(str, words)], capture_output=True, check=False, timeout=120)


# ---- memory

def test_large_sketches_are_saved_in_pieces(tmp_path):
    keys = ["bloom", "layers", "cuckoo", "counts", "top"]
    with start_moon(folder=tmp_path) as node, node.client() as c:
        c.pipeline([("BF.RESERVE", "bloom", 0.01, 60_000_000), ("BF.RESERVE", "layers", 1e-200, 3000), ("CF.RESERVE", "cuckoo", 1_000_000),
                    ("CMS.INITBYDIM", "counts", 50000, 5), ("TOPK.RESERVE", "top", 5, 20000, 4, 0.9), ("BF.MADD", "bloom", *range(50)),
                    ("BF.MADD", "layers", *range(10000)), ("CF.ADD", "cuckoo", "a"), ("CMS.INCRBY", "counts", "a", 7), ("TOPK.ADD", "top", "a")])
        before, dumps = peak_mb(node), [c.call("DUMP", key) for key in keys[1:]]
        c.call("SAVE")
        assert peak_mb(node) - before < 50
    with start_moon(folder=tmp_path) as node, node.client() as c:
        assert [c.call("DUMP", key) for key in keys[1:]] == dumps
        assert c.call("BF.MEXISTS", "bloom", 0, 49, 50) == [1, 1, 0]


def test_history_refuses_a_copy_that_has_no_room():
    with start_moon(args=["--maxmemory", "20mb"]) as node, node.client() as c:
        c.pipeline([("CMS.INITBYDIM", "k", 1_000_000, 3), ("TEMPORAL.RETAIN", "k", 60000)])
        assert c.call("CMS.INCRBY", "k", "a", 1) == [1] and "history" in refusal(c, "CMS.MERGE", "k", 1, "k")
        c.call("CONFIG", "SET", "maxmemory", "100mb")
        assert c.call("CMS.MERGE", "k", 1, "k") == b"OK"


def test_a_reply_of_labels_is_within_the_budget():
    with start_moon(shards=2, args=["--maxmemory", "16mb"]) as node, node.client() as c:
        c.pipeline([("TS.ADD", i, 1, 1, "LABELS", "a", "b") for i in range(300)])
        assert refusal(c, "TS.MGET", "SELECTED_LABELS", *["x" * 1000] * 300, "FILTER", "a=b").startswith("OOM")
        assert len(c.call("TS.MGET", "FILTER", "a=b")) == 300


def test_a_reply_is_within_the_share_of_its_tenant():
    with start_moon(shards=2) as node, node.client() as admin, Workspace(node, "BYTES", "1mb").client() as c:
        admin.call("SETRANGE", "large", 50 << 20, "x")
        c.pipeline([("SET", "k", "v" * 100_000), ("RPUSH", "l", *["k"] * 500)])
        for request in [("MGET", *["k"] * 500), ("SORT", "l", "BY", "none", "GET", "*")]:
            assert refusal(c, *request).startswith("OOM")
        assert "by this command alone" in refusal(c, "SORT", "l", "BY", "none", "GET", "*", "STORE", "to")
        assert len(c.call("MGET", *["k"] * 100)) == 100


@pytest.mark.parametrize("copying", [[("TXN", "BEGIN"), ("XADD", "s", "*", "a", 1), ("TXN", "COMMIT")], [("COPY", "s", "t", "REPLACE")]])
def test_copies_are_freed_as_fast_as_they_are_made(copying):
    with start_moon() as node, node.client() as c:
        c.pipeline([("XADD", "s", "*", "a", "x" * 200)] * 10000)
        before = peak_mb(node)
        c.pipeline(copying * 100)
        assert peak_mb(node) - before < 60


# ---- secrets and rights

def test_only_the_cluster_publishes_sentinel_events():
    with start_cluster(1) as cluster, cluster.nodes[0].client() as c:
        for channel in ("+switch-master", "-sdown"):
            assert "only the cluster" in refusal(c, "PUBLISH", channel, "x")
            assert "only the cluster" in refusal(c, "EVAL", "return redis.call('PUBLISH', ARGV[1], 'x')", 0, channel)
            assert b"only the cluster" in c.pipeline_raw([("MULTI",), ("PUBLISH", channel, "x"), ("EXEC",)])[-1]
        assert c.call("PUBLISH", "+4912345", "x") == 0


def test_hashes_of_passwords_are_private_and_encrypted_in_backups(tmp_path):
    key, hashed = tmp_path / "key", hashlib.sha256(b"sesame").hexdigest().encode()
    key.write_text(secrets.token_hex(32))
    key.chmod(0o600)
    with start_cluster(1, appendonly="yes", args=["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key]) as cluster:
        node = cluster.nodes[0]
        node.call("ACL", "SETUSER", "ann", "on", ">sesame", "+@all")
        assert not files_with(hashed, node.folder)
        node.call("ACL", "SETUSER", "default", "-backup.seal")
        refused = moonctl("backup", "create", tmp_path / "b", "-p", node.port)
        assert refused.returncode != 0 and b"+backup.seal" in refused.stderr
        node.call("ACL", "SETUSER", "default", "+backup.seal")
        assert moonctl("backup", "create", tmp_path / "b", "-p", node.port).returncode == 0
    assert not files_with(hashed, tmp_path / "b")
    with start_moon() as target, target.client() as c:
        assert moonctl("restore", tmp_path / "b", "-p", target.port, "--key-file", key).returncode == 0
        c.call("AUTH", "ann", "sesame")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("has_snapshot", [False, pytest.param(True, marks=pytest.mark.full)])
def test_the_raft_log_follows_the_key(tmp_path, has_snapshot):
    """Encryption is turned on, the key is rotated, and encryption is turned off."""
    key, folder, port, hashed = tmp_path / "key", tmp_path / "node", free_port(), hashlib.sha256(b"sesame").hexdigest().encode()
    old, new = secrets.token_hex(32), secrets.token_hex(32)
    folder.mkdir()

    def start(cipher, *keys):
        key.write_text("\n".join(keys))
        return start_moon(folder=folder, port=port, args=["--cluster-enabled", "yes", "--save", "", "--encryption-at-rest", cipher, "--encryption-key-file", key])
    with start("off", old) as node, node.client() as c:
        c.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        c.call("ACL", "SETUSER", "ann", "on", ">sesame", "+@all")
        until(lambda: c.call("ACL", "SETUSER", "busy", "reset", "~" + secrets.token_hex(9)) and (not has_snapshot or list(folder.glob("raft/snap-*"))), seconds=600)
    assert {stat.S_IMODE(path.stat().st_mode) for path in files_with(hashed, folder)} == {0o600}
    for turn, (cipher, *keys) in enumerate([("aes-256-gcm", old), ("aes-256-gcm", new, old), ("aes-256-gcm", new), ("off", new), ("off", old)]):
        with start(cipher, *keys) as node, node.client() as c:
            c.call("ACL", "SETUSER", f"user{turn}")
            c.call("AUTH", "ann", "sesame")
            assert len(c.call("ACL", "USERS")) == turn + 4
        assert bool(files_with(hashed, folder)) == (cipher == "off")
        if turn == 2:
            with pytest.raises(StartFailed, match="encryption-key-file"):
                start(cipher, old)


def test_a_dump_or_copy_does_not_bring_a_rule_back():
    with start_moon(shards=4) as node, node.client() as admin, node.client() as app:
        admin.call("ACL", "SETUSER", "app", "on", "nopass", "~app:*", "+@all")
        app.call("AUTH", "app", "x")
        for i in range(8):
            own, foreign = f"app:{i}", f"ops:{i}"
            admin.pipeline([("TS.CREATE", own), ("TS.CREATE", foreign), ("TS.CREATERULE", *[own, foreign][::1 if i % 2 else -1], "AGGREGATION", "sum", 10)])
            dump = app.call("DUMP", own)
            assert refusal(app, "COPY", own, "app:kept").startswith("NOPERM")
            admin.call("DEL", own)
            assert refusal(app, "RESTORE", own, 0, dump).startswith("NOPERM")
            assert b"NOPERM" in app.pipeline_raw([("MULTI",), ("RESTORE", own, 0, dump), ("EXEC",)])[-1]
            admin.call("RESTORE", own, 0, dump)


def test_moonctl_escapes_the_names_that_it_prints(tmp_path):
    with start_moon() as node, node.client() as c:
        c.call("MQ", "CREATE", "q\x1b[2J")
        said = moonctl("export", "rdb", tmp_path / "dump.rdb", "-p", node.port).stderr
        assert b"q\\x1b[2J" in said and b"\x1b" not in said


# ---- tenants

@pytest.mark.parametrize("define", [
    lambda i: ("FT.DICTADD", "words", *(f"{i}.{k}" * 10 for k in range(200))), lambda i: ("FT.DICTADD", i, "word"),
    lambda i: ("FT.SYNUPDATE", "i", i, *(f"{i}x{k}" * 10 for k in range(200))),
    lambda i: ("FT.CREATE", i, "SCHEMA", *[w for k in range(i + 1) for w in (k, *"VECTOR HNSW 6 TYPE FLOAT32 DIM 8192 DISTANCE_METRIC L2".split())])],
    ids=["words", "dictionaries", "synonyms", "vectors"])
def test_definitions_count_toward_the_quota(define):
    with start_moon(shards=2) as node, node.client() as admin, Workspace(node, "BYTES", 400_000).client() as c:
        c.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        before = figure(admin, "used_memory")
        assert any(b"quota" in c.call_raw(*define(i)) for i in range(150))
        assert figure(admin, "used_memory") - before < 2 << 20


def test_a_deleted_dictionary_frees_the_quota():
    with start_moon(shards=2) as node, Workspace(node, "BYTES", 200_000).client() as c:
        words = [f"{k:050}" for k in range(300)]
        for _ in range(20):
            assert c.pipeline([("FT.DICTADD", "d", *words), ("FT.DICTDEL", "d", *words)]) == [300, 300]


@pytest.mark.full
def test_a_tenant_has_a_share_of_the_definitions():
    with start_cluster(1) as cluster, Workspace(cluster.nodes[0]).client() as c, Workspace(cluster.nodes[0]).client() as neighbour:
        assert any(b"an eighth" in c.call_raw("FT.DICTADD", i, *range(500)) for i in range(200))
        neighbour.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")


# ---- Step limits of commands

@pytest.mark.parametrize("prepare, command", [
    ([("TOPK.RESERVE", "k", 1, 1, 5000, 0.999999)], ("TOPK.INCRBY", "k", "a", 100000, "b", 100000)),
    *[([("SADD", "k", *range(5000))], (name, *first, *["k"] * 500)) for name, *first in [("SUNIONSTORE", "to"), ("ZUNION", 500), ("SINTERCARD", 500)]],
    ([("SET", "k", "v" * 100_000)], ("BITOP", "AND", "to", *["k"] * 500)),
    ([("JSON.SET", "k", "$", str([0] * 9000))], ("JSON.MGET", *["k"] * 500, "$")),
    ([("JSON.SET", "k", "$", str([0] * 9000))], ("JSON.MSET", *["k", "$[?(@ > 0)]", 1] * 500)),
    ([("HSET", "k", "f", "v" * 100_000)], ("HGETEX", "k", "EX", 9, "FIELDS", 500, *["f"] * 500)),
    ([("RPUSH", "k", *range(5000))], ("SORT", "k", *["GET", "#"] * 500)),
    ([("XADD", "k", 1, "f", "v" * 100_000), ("XGROUP", "CREATE", "k", "g", 0)], ("XCLAIM", "k", "g", "ann", 0, *["1", "1-0"] * 250, "FORCE")),
    ([("XADD", "k", 1, "f", "v" * 100_000), ("XGROUP", "CREATE", "k", "g", 0)], ("XREADGROUP", "GROUP", "g", "ann", "STREAMS", *["k"] * 500, ">", *[0] * 499)),
    ([("BF.RESERVE", "k", 0.01, 1, "EXPANSION", 1)], ("BF.MADD", "k", *range(5000))),
    ([("TOPK.RESERVE", "k", 500000)], ("TOPK.QUERY", "k", *range(2000))),
    ([("CMS.INITBYDIM", "k", 2, 10000)], ("CMS.QUERY", "k", *range(5000))),
    ([("TDIGEST.CREATE", "k", "COMPRESSION", 10000), ("TDIGEST.ADD", "k", *range(30000))], ("TDIGEST.MERGE", "m", 2000, *["k"] * 2000)),
    ([("TDIGEST.CREATE", "k", "COMPRESSION", 10000), ("TDIGEST.ADD", "k", *range(30000))], ("TDIGEST.RANK", "k", *range(5000))),
    ([("TS.CREATE", "k"), ("TS.MADD", *[w for i in range(10000) for w in ("k", i, 1)])],
     ("TS.NRANGE", 1000, *["k"] * 1000, "-", "+", "AGGREGATION", *["sum"] * 1000, 100000))], ids=lambda words: words[0] if isinstance(words, tuple) else "")
@pytest.mark.heavy
def test_multiplied_work_is_refused(prepare, command):
    with start_moon() as node, node.client() as c:
        c.pipeline(prepare)
        before = c.call("DUMP", "k")
        assert "too many steps" in refusal(c, *command)
        assert c.call("DUMP", "k") == before and c.call("DBSIZE") == 1


@pytest.mark.speed
@pytest.mark.parametrize("operation", ["AND", "OR", "XOR", "ONE", "DIFF"])
def test_bitop_does_not_pay_for_the_longest_string_with_each_short_one(operation):
    size, short = 8 << 20, range(100_000)
    with start_moon(shards=1) as node, node.client(timeout=60) as c:
        c.pipeline([("SETRANGE", "long", size - 1, "a"), ("MSET", *(word for key in short[::2] for word in (key, "b")))])
        apart = seconds_of(c, [("BITOP", operation, "to", "long", 0), ("BITOP", operation, "to", *short)])
        together = seconds_of(c, [("BITOP", operation, "to", "long", *short)])
        assert c.call("GETRANGE", "to", size - 1, size) == (b"\0" if operation == "AND" else b"a")
        assert together < 3 * apart + 0.05


def test_a_replica_gets_long_names_once_for_many_stream_entries():
    key, group, consumer, ids = "k" * 5000, "g" * 5000, "c" * 5000, range(1, 1001)
    with start_moon() as node, start_moon() as replica, node.client() as c, replica.client() as r:
        c.pipeline([*[("XADD", key, i, "f", "v") for i in range(1, 2001)], ("XGROUP", "CREATE", key, group, 0)])
        follow(r, node.port)
        for command in [("XREADGROUP", "GROUP", group, consumer, "STREAMS", key, ">"), ("XCLAIM", key, group, consumer + "2", 0, *ids, "JUSTID"),
                        ("XNACK", key, group, "FAIL", "IDS", 1000, *ids), ("XACKDEL", key, group, "IDS", 1000, *ids), ("XTRIM", key, "DELREF", "MAXLEN", 10)]:
            before = figure(c, "master_repl_offset")
            c.call(*command)
            catch_up(c, r)
            assert figure(c, "master_repl_offset") - before < 1 << 20, command[0]
            assert c.call("XPENDING", key, group) == r.call("XPENDING", key, group)


@pytest.mark.parametrize("fill, change", [
    (("HSET", *range(8000)), ("HDEL", *range(3000))), (("TDIGEST.CREATE",), ("TDIGEST.ADD", *range(3000))),
    (("JSON.SET", "$", str([1] * 3000)), ("JSON.NUMINCRBY", "$[*]", 1))], ids=lambda words: words[0])
def test_a_long_key_is_not_repeated_for_each_element_in_history_or_for_a_replica(fill, change):
    key = "k" * 30000
    with start_moon() as node, start_moon() as replica, node.client() as c, replica.client() as r:
        c.pipeline([(fill[0], key, *fill[1:]), ("TEMPORAL.RETAIN", "k", 100000)])
        follow(r, node.port)
        before = figure(c, "master_repl_offset")
        c.call(change[0], key, *change[1:])
        catch_up(c, r)
        assert figure(c, "master_repl_offset") - before < 4 << 20


def test_a_long_key_is_not_repeated_for_each_field_with_a_ttl():
    key, fields = "k" * 30000, range(3000)
    with start_moon() as node, start_moon() as replica, node.client() as c, replica.client() as r:
        c.call("HSETEX", key, "EX", 9000, "FIELDS", len(fields), *(word for field in fields for word in (field, 1)))
        c.call("HEXPIRE", key, 8000, "FIELDS", 1, 7)
        follow(r, node.port)
        for value in (1, 2):  # The first round checks the full sync.
            catch_up(c, r)
            assert figure(c, "master_repl_offset") < 4 << 20 and r.call("HGET", key, 5) == b"%d" % value
            assert r.call("HPEXPIRETIME", key, "FIELDS", 9, *fields[:9]) == c.call("HPEXPIRETIME", key, "FIELDS", 9, *fields[:9])
            c.call("HSETEX", key, "KEEPTTL", "FIELDS", len(fields), *(word for field in fields for word in (field, 2)))


def test_change_capture_refuses_to_repeat_a_long_key_without_bound():
    key = "k" * 100_000
    with start_moon(appendonly="yes") as node, node.client() as c:
        c.pipeline([("EVAL", "for i = 1, 2000 do redis.call('XADD', 'k', i, 'f', 1) end", 0), ("RENAME", "k", key),
                    ("XGROUP", "CREATE", key, "g", 0), ("XREADGROUP", "GROUP", "g", "a", "STREAMS", key, ">")])
        cursor = c.call("CDC.READ", "*", "$")[0]
        c.call("XAUTOCLAIM", key, "g", "b", 0, 0, "COUNT", 20, "JUSTID")
        cursor, *events = c.call("CDC.READ", "*", cursor, "BLOCK", 0)
        assert len(events) >= 20
        c.call("XAUTOCLAIM", key, "g", "a", 0, 0, "COUNT", 2000, "JUSTID")
        assert "very long name" in refusal(c, "CDC.READ", "*", cursor, "BLOCK", 0)


def test_trimming_with_delref_sends_a_replica_only_the_references_that_existed():
    with start_moon() as node, start_moon() as replica, node.client() as c, replica.client() as r:
        c.pipeline([*(("XADD", "k", i + 1, "f", "v") for i in range(1000)), *(("XGROUP", "CREATE", "k", i, 0) for i in range(300)),
                    ("XREADGROUP", "GROUP", 7, "a", "COUNT", 950, "STREAMS", "k", ">")])
        follow(r, node.port)
        before = figure(c, "master_repl_offset")
        assert c.call("XTRIM", "k", "DELREF", "MINID", 931) == 930
        catch_up(c, r)
        assert figure(c, "master_repl_offset") - before < 20000 and c.call("XPENDING", "k", 7)[0] == r.call("XPENDING", "k", 7)[0] == 20


def test_ids_times_groups_count_as_steps():
    with start_moon() as node, node.client() as c:
        c.pipeline([("XADD", "k", 1, "f", "v"), *(("XGROUP", "CREATE", "k", i, 0) for i in range(300))])
        assert "too many steps" in refusal(c, "XDELEX", "k", "DELREF", "IDS", 9000, *range(9000)) and c.call("XLEN", "k") == 1
        assert c.call("XDELEX", "k", "DELREF", "IDS", 2000, *range(2000))[:3] == [-1, 1, -1]


LARGE_VALUES = {
    "string": [("SETRANGE", 4 << 20, "x")], "list": [("RPUSH", *range(20000))], "set": [("SADD", *(f"m{i}" for i in range(20000)))], "hash": [("HSET", *range(40000))],
    "sorted set": [("ZADD", *range(40000))], "document": [("JSON.SET", "$", str(list(range(200000))))], "filter": [("BF.INSERT", "CAPACITY", 500000, "ITEMS", *range(20000))]}


@pytest.mark.parametrize("kind", LARGE_VALUES)
def test_a_long_key_is_not_repeated_for_every_few_elements_in_the_wal_or_a_checkpoint(tmp_path, kind):
    key = "k" * 1_000_000

    def start():
        return start_moon(shards=1, folder=tmp_path, appendonly="yes", args=["--enable-debug-command", "yes", "--save", ""])

    with start() as node, node.client() as c:
        c.pipeline([(words[0], "k", *words[1:]) for words in LARGE_VALUES[kind]])
        most, before = 3 * c.call("MEMORY", "USAGE", "k", "SAMPLES", 0) + 5 * len(key), figure(c, "aof_current_size")
        c.pipeline([("COPY", "k", key), ("DEL", "k"), ("WAITAOF", 1, 0, 0)])
        assert figure(c, "aof_current_size") - before < most
        digest = c.call("DEBUG", "DIGEST")
    with start() as node, node.client() as c:
        assert c.call("DEBUG", "DIGEST") == digest
        checkpoint(c)
        assert len(key) < figure(c, "aof_base_size") < most
    with start() as node, node.client() as c:
        assert c.call("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("parts", [[("HSETEX", "k", "EX", 100000 + i, "FIELDS", 1, i, 1) for i in range(1000)],
                                   [("XGROUP", "CREATE", "k", i, 0, "MKSTREAM") for i in range(1000)]], ids=["expiry times", "groups"])
def test_a_value_of_many_parts_is_refused_a_key_that_the_wal_would_repeat_for_each(parts):
    key = "k" * 200_000
    with start_moon(shards=2, appendonly="yes") as node, node.client() as c:
        c.pipeline(parts)
        for command in [("COPY", "k", key), ("RENAME", "k", key), ("RENAME", "k", "{k}" + key), ("RESTORE", key, 0, c.call("DUMP", "k"))]:
            assert "Use a shorter key" in refusal(c, *command), command[0]
        assert c.call("KEYS", "*") == [b"k"] and c.call("COPY", "k", key[:10_000]) == 1


def test_a_workspaces_time_limit_ends_the_printing_of_repeated_matches():
    with start_moon(args=["--busy-reply-threshold", 1]) as node, Workspace(node).client() as tenant:
        tenant.call("JSON.SET", "k", "$", str([list(range(5000))]))
        assert "busy-reply-threshold" in refusal(tenant, "JSON.GET", "k", "$[" + "0," * 999 + "0]")


LONG_NAME, COSTLY_PATTERN = "a" * 100_000, "*[" + "b" * 100_000 + "]"


@pytest.mark.parametrize("command", ["CONFIG GET", "COMMAND LIST FILTERBY PATTERN", "FT.CONFIG GET", "FUNCTION LIST LIBRARYNAME", "PUBSUB CHANNELS"])
def test_a_pattern_over_names_pays_its_steps(command):
    with start_moon() as node, node.client() as c, node.client() as listener:
        listener.call("SUBSCRIBE", LONG_NAME)
        c.call("FUNCTION", "LOAD", f"#!lua name={LONG_NAME[:200]}\nredis.register_function('f', function() end)")
        assert c.pipeline([("PING",), (*command.split(), COSTLY_PATTERN)])[0] == b"PONG"
        assert "too many steps" in refusal(c, *command.split(), COSTLY_PATTERN)


def test_patterns_of_clusterscan_and_of_rights_pay_their_steps():
    with start_cluster(primaries=1) as cluster, cluster.nodes[0].client() as c:
        c.call("SET", LONG_NAME, 1)
        cursor = c.call("CLUSTERSCAN", 0, "SLOT", slot := c.call("CLUSTER", "KEYSLOT", LONG_NAME))[0]
        assert "too many steps" in refusal(c, "CLUSTERSCAN", cursor, "SLOT", slot, "MATCH", COSTLY_PATTERN)
    with start_moon() as node, node.client() as c:
        c.pipeline([("ACL", "SETUSER", "u", "on", "nopass", "+@all", "~" + COSTLY_PATTERN, "~ok*"), ("AUTH", "u", "any")])
        assert refusal(c, "GET", LONG_NAME).startswith("NOPERM") and c.call("GET", "ok" + LONG_NAME) is None


def test_a_subscribed_pattern_pays_its_steps():
    """A client's message is refused. An event cannot be, so the subscriber is disconnected, and others get the event."""
    with start_moon(args=["--notify-keyspace-events", "K$"]) as node, node.client() as c, node.client() as costly, node.client() as plain:
        costly.call("PSUBSCRIBE", COSTLY_PATTERN)
        plain.call("PSUBSCRIBE", "__keyspace*")
        assert "too many steps" in refusal(c, "PUBLISH", LONG_NAME, "x") and c.call("PUBLISH", "short", "x") == 0
        c.call("SET", LONG_NAME, 1)
        assert b"too many steps" in costly.read_raw() and plain.read_raw().endswith(b"set\r\n")
        until(lambda: c.call("PUBSUB", "NUMPAT") == 1)


def test_work_that_need_not_be_repeated_is_not():
    with start_moon() as node, node.client() as c:
        c.pipeline([("CMS.INITBYDIM", "s", 100000, 5), ("CMS.INITBYDIM", "m", 100000, 5), ("CMS.INCRBY", "s", "a", 2), ("TOPK.RESERVE", "t", 1, 1, 5000, 1)])
        assert seconds_of(c, [("CMS.MERGE", "m", 5000, *["s"] * 5000), ("TOPK.INCRBY", "t", "a", 70000, "b", 100000)]) < 0.5
        assert c.call("CMS.QUERY", "m", "a") == [10000] and c.call("TOPK.COUNT", "t", "b") == [30001]
        c.call("CMS.INITBYDIM", "deep", 10, 1000)
        for command, key, *more in [("TOPK.ADD", "t"), ("TOPK.COUNT", "t"), ("CMS.INCRBY", "deep", 1), ("CMS.QUERY", "deep")]:
            assert "too many steps" in str(c.pipeline([(command, key, "x" * 60000, *more)])[0]), command


def test_reads_between_additions_do_not_change_a_digest():
    values = [round(random.Random(i).gauss(0, 9), 1) for i in range(9000)]
    with start_moon() as node, node.client() as c:
        c.pipeline([("TDIGEST.CREATE", key, "COMPRESSION", 400) for key in "ab"] + [("TDIGEST.ADD", "a", *values)])
        c.pipeline([each for value in values for each in (("TDIGEST.ADD", "b", value), ("TDIGEST.RANK", "b", value))])
        assert c.call("DUMP", "a") == c.call("DUMP", "b")


@pytest.mark.parametrize("aggregator", ["sum", "avg", "max", "min", "last", "count"])
def test_a_rule_follows_replaced_samples(aggregator):
    draw = random.Random(5)
    with start_moon() as node, node.client() as c:
        c.pipeline([("TS.CREATE", "s", "DUPLICATE_POLICY", "last"), ("TS.CREATE", "d"), ("TS.CREATERULE", "s", "d", "AGGREGATION", aggregator, 1000)])
        for _ in range(300):
            c.call("TS.ADD", "s", draw.randrange(1, 6), draw.choice([1e200, draw.randrange(-9, 99), draw.randrange(9), 3, 4, 5]))
            kept, whole = c.call("TS.GET", "d", "LATEST"), c.call("TS.RANGE", "s", 0, 999, "AGGREGATION", aggregator, 1000)[0]
            assert float(kept[1]) == pytest.approx(float(whole[1]))


def test_costs_do_not_grow_with_groups_or_samples():
    with start_moon() as node, node.client() as c:
        c.pipeline([("XGROUP", "CREATE", "s", i, 0, "MKSTREAM") for i in range(10000)])
        c.pipeline([("TS.CREATE", "t"), ("TS.CREATE", "d"), ("TS.CREATERULE", "t", "d", "AGGREGATION", "sum", 10**6),
                    ("TS.MADD", *[w for i in range(50000) for w in ("t", i + 1, i)])])
        assert seconds_of(c, [("XADD", "s", "MAXLEN", 1, "*", "a", 1)] * 5000) < 0.15
        assert seconds_of(c, [("TS.INCRBY", "t", 1, "TIMESTAMP", 50000)] * 2000) < 0.15


def test_a_command_on_named_fields_leaves_other_expired_ones(tmp_path):
    with start_moon(folder=tmp_path, appendonly="yes", args=["--enable-debug-command", "yes"]) as node, node.client() as c:
        fields = [f"f{i:04}" for i in range(9000)]
        c.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("HSET", "h", "stays", 1), ("HSETEX", "h", "PX", 50, "FIELDS", 9000, *[w for f in fields for w in (f, 7)])])
        let_pass(0.06, "the fields expire")
        assert c.pipeline([("HGET", "h", "stays"), ("HGET", "h", "f8999"), ("EXISTS", "h"), ("HSET", "h", "f8998", 1), ("HINCRBY", "h", "f8997", 1),
                           ("HSETNX", "h", "f8996", 1), ("HDEL", "h", "f8995"), ("HEXPIRE", "h", 99, "FIELDS", 1, "f8994"),
                           ("HPERSIST", "h", "FIELDS", 1, "f8993")]) == [b"1", None, 1, 1, 1, 1, 0, [-2], [-2]]
        assert figure(c, "expired_subkeys") < 3000
    with start_moon(folder=tmp_path, appendonly="yes") as node, node.client() as c:
        assert c.call("HVALS", "h") == [b"1"] * 4


def test_a_small_limit_is_for_the_keys():
    """Redis 8.8 holds 27,400 of these keys in 5 MB."""
    with start_moon(args=["--maxmemory", "5mb", "--maxmemory-policy", "allkeys-lru"]) as node, node.client() as c:
        for first in range(0, 36_000, 500):
            c.call("MSET", *(word for i in range(first, first + 500) for word in (f"key:{i:08}", "v" * 100)))
        assert c.call("DBSIZE") > 26_000


def test_offloading_makes_room_for_the_buffers_of_the_wal():
    with start_moon(shards=2, appendonly="yes", args=["--maxmemory", "20mb", "--disk-offload", "yes"]) as node, node.client() as c:
        for first in range(0, 30_000, 500):
            c.call("MSET", *(word for i in range(first, first + 500) for word in (i, "v" * 1000)))
        until(lambda: figure(c, "used_memory") <= 20 << 20)
        assert c.call("DBSIZE") == 30_000


def test_a_vector_set_shrinks_and_still_finds_its_elements():
    draw = random.Random(3)
    vectors = [[draw.gauss(0, 1) for _ in range(40)] for _ in range(3000)]
    with start_moon() as node, node.client() as c:
        adds = [("VALUES", 40, *vector, i, "EF", 20, "SETATTR", f'{{"n":{i}}}') for i, vector in enumerate(vectors)]
        c.pipeline([("VADD", "old", *add) for add in adds] + [("VADD", "new", *add) for add in adds[::10]])
        c.pipeline([("MULTI",), *[("VREM", "old", i) for i in range(3000) if i % 10], ("EXEC",)])
        until(lambda: c.call("MEMORY", "USAGE", "old") < 2 * c.call("MEMORY", "USAGE", "new"))
        assert c.call("VSIM", "old", "VALUES", 40, *vectors[2990], "COUNT", 1) == [b"2990"]
        assert c.call("VSIM", "old", "VALUES", 40, *vectors[0], "FILTER", ".n == 1230") == [b"1230"]
