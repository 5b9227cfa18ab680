"""Careless tenants on a nearly full node in a container. It stays within its limit, and serves a modest neighbour."""
import contextlib
import itertools
import json
import os
import signal
import time
from pathlib import Path

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import start_cluster
from moonlib.container import in_container, peak_bytes
from moonlib.resp import HANG_SECONDS, Client, ReplyError, encode
from moonlib.server import free_port, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB
SIZES = [int(300 * 1.2**i) for i in range(20)]
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100]
MODEST = [("SET", "large", "x" * 600_000), ("RENAME", "large", "other"), ("DEL", "other"), ("MGET", *range(1000))]


def figure(client, name):
    return int(client.call("INFO", "memory").split(f"\n{name}:".encode())[1].split()[0])


def errors(replies):
    flat = [one for reply in replies for one in (reply if isinstance(reply, list) else [reply])]
    return [str(one) for one in flat if isinstance(one, ReplyError)]


def fill(admin, megabytes):
    for i in range(megabytes - figure(admin, "used_memory") // MIB):
        admin.pipeline([("SET", f"{i}:{j}", "x" * 8000) for j in range(128)])


def stored_before_quota(node, quota, commands):
    """Returns a client of a workspace whose elements may exceed the limit of one with a quota."""
    tenant = Workspace(node)
    with tenant.client() as c:
        for command in commands:
            c.call(*command)
    tenant.quota("BYTES", quota)
    return tenant.client()


@contextlib.contextmanager
def full_node(megabytes=100, *args, shards=2):
    with start_process(shards=shards, args=[*SETTINGS, *args], prefix=in_container(LIMIT)) as node:
        neighbour = Workspace(node, "BYTES", "2mb").client()
        for command in [*[("SET", i, "x" * 1000) for i in range(1000)], *MODEST]:
            neighbour.call(*command)
        fill(node.client(), megabytes)
        yield node
        for command in MODEST:
            neighbour.call(*command)
        assert peak_bytes(node) < LIMIT


FORMS = {
    "plain": lambda commands: commands,
    "MULTI": lambda commands: [("MULTI",), *commands, ("EXEC",)],
    "script": lambda commands: [("EVAL", "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))", 1, key, name, *rest) for name, key, *rest in commands],
    "TXN": lambda commands: [("TXN", "BEGIN"), *commands, ("TXN", "COMMIT")],
}


def leave_holes(c, form="plain"):
    """Keeps one value in each few pages, of ever other sizes. Returns the first error."""
    names = (f"{{a}}{i}" for i in itertools.count())
    for size in SIZES * 3:
        keys = list(itertools.islice(names, 4_000_000 // size))
        for at in range(0, len(keys), 20):
            if refused := errors(c.pipeline(FORMS[form]([("SET", key, "x" * size) for key in keys[at:at + 20]]))):
                return refused[0]
        c.call("DEL", *[key for i, key in enumerate(keys) if i % max(4, 16_000 // size)])
    return "no error"


@pytest.mark.parametrize("form", ["plain", "MULTI", "script"])
def test_the_image_of_a_moved_key_needs_room(form):
    with start_process(args=[*SETTINGS, "--save", ""], appendonly="yes", prefix=in_container(LIMIT)) as node:
        c = Workspace(node, "BYTES", "120mb").client()
        for _ in range(180):
            c.call("RPUSH", "k", *["x" * 200] * 1000)
        c.call("TEMPORAL.RETAIN", "", 10**9)
        refused = [errors(c.pipeline([("SELECT", i % 2), *FORMS[form]([("MOVE", "k", 1 - i % 2)])])) for i in range(6)]
        assert "no room for the copy" in str(refused) and peak_bytes(node) < LIMIT


def test_a_modest_multi_runs_whole_on_a_nearly_full_node():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--save", ""], prefix=in_container(LIMIT)) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "2mb").client()
        for i in range(124):
            assert not errors(admin.pipeline([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)]))
        for _ in range(10):
            assert c.pipeline([("FLUSHALL",), ("MULTI",), *[("SET", key, bytes(4000)) for key in range(100)], ("EXEC",)])[-1] == [b"OK"] * 100


def test_without_maxmemory_a_burst_near_the_ceiling_refuses_no_neighbour():
    with start_process(shards=2, appendonly="yes", args=["--workspace-time-share", 100, "--save", ""], prefix=in_container(LIMIT)) as node:
        admin, (neighbour, c) = node.client(), (Workspace(node, "BYTES", "8mb").client() for _ in range(2))
        full = next(i for i in itertools.count() if errors(admin.pipeline([("SET", f"{i}:{j}", "x" * 8000) for j in range(32)])))
        admin.call("DEL", *[f"{full - i}:{j}" for i in range(12) for j in range(32)])
        until(lambda: neighbour.call_raw("SET", "k", 1) == b"+OK\r\n")
        for i in range(60):
            c.pipeline([("SET", key % 5, "x" * 100_000) for key in range(60)])
            assert neighbour.call("SET", "k", "x" * 1000) == b"OK"
            c.pipeline([("SET", "k", "x" * (1_500_000 + i * 10_000)), ("DEL", "k")])
            assert neighbour.call("SET", "k", "x" * 1000) == b"OK"
        assert peak_bytes(node) < LIMIT


def test_a_reply_that_is_passed_on_is_not_ended_by_an_error():
    with start_cluster(2, args=SETTINGS, prefix=in_container(LIMIT)) as cluster:
        owner, front = (node.server for node in cluster.primaries)
        tenant = Workspace(owner, "SPREAD", "BYTES", "100mb")
        if owner.client().call("CLUSTER", "KEYSLOT", "k") >= 8192:
            owner, front = front, owner
        until(lambda: all(node.client().call_raw("WS", "AUTH", tenant.id) == b"+OK\r\n" for node in (owner, front)))
        c, admin, request = tenant.client(owner), front.client(), ("XRANGE", "{k}", "-", "+")
        for _ in range(100):
            c.pipeline([("XADD", "{k}", "*", "f", "x" * 2000)] * 100)
        tag = next(i for i in itertools.count() if admin.call_raw("GET", i) == b"$-1\r\n")
        for i in range(95):
            admin.pipeline([("SET", f"{{{tag}}}{i}:{j}", "x" * 10_000) for j in range(100)])
        whole = c.call_raw(*request)
        for _ in range(6):
            with tenant.client(front) as slow:
                slow.send(encode(request))
                at = 0
                while at < len(whole) and (part := slow.socket.recv(65536)) and not (at == 0 and part.startswith(b"-")):
                    assert whole.startswith(part, at), part[-200:]
                    at += len(part)
                    let_pass(0.004, "the client reads slowly")


def test_holes_outside_workspaces_stop_writes_before_the_limit():
    with start_process(args=[*SETTINGS, "--activedefrag", "no"], prefix=in_container(LIMIT)) as node, node.client() as c:
        fill(c, 100)
        assert "OOM" in leave_holes(c)
        assert peak_bytes(node) < LIMIT


def test_the_holes_of_a_queue_are_closed():
    with start_process(args=["--active-defrag-ignore-bytes", "1mb", "--enable-debug-command", "yes"], prefix=in_container(LIMIT)) as node:
        c = node.client()
        c.call("MQ", "CREATE", "q", "LEASE", 10**7)
        ids = [one for _ in range(60) for one in c.pipeline([("MQ", "PUSH", "q", "f", "x" * 900)] * 1000)]
        for _ in range(590):
            c.call("MQ", "POP", "q", "COUNT", 100)
        before = figure(c, "used_memory_rss")
        c.pipeline([("MQ", "ACK", "q", one) for i, one in enumerate(ids[:59_000]) if i % 20])
        until(lambda: figure(c, "used_memory_rss") < before - 30 * MIB)
        assert c.call("DEBUG", "CHECK") == b"OK"
        assert len(c.call("MQ", "POP", "q", "COUNT", 100)) == 100


def test_views_of_the_past_take_nothing_from_maxmemory():
    with full_node(120) as node:
        c = Workspace(node, "BYTES", "4mb").client()
        c.pipeline([("FT.CREATE", i, "TEMPORAL", "RETAIN", 10**8, "SCHEMA", "t", "TAG") for i in range(60)])
        c.pipeline([("HSET", i, "t", "a", "body", "x" * 5000) for i in range(40)])
        replies = [c.call_raw("FT.SEARCH", i, "*", "NOCONTENT", "AS_OF", int(time.time() * 1000) + 1) for i in range(60)]
        assert replies[0].startswith(b"*") and any(reply.startswith(b"-OOM no room for copies") for reply in replies)


def test_history_above_a_quota_takes_nothing_from_maxmemory():
    with full_node(100) as node:
        tenant = Workspace(node, "BYTES", "24mb")
        c, keys = tenant.client(), range(1, 24_000)
        c.call("SADD", 0, *range(500))
        c.pipeline([("COPY", 0, key) for key in keys])
        c.call("TEMPORAL.RETAIN", "", 10**9)
        for at in range(0, len(keys), 500):
            c.pipeline([("DEL", key) for key in keys[at:at + 500]])
        assert tenant.info()["bytes"] > 29 * MIB


def test_the_definitions_of_a_tenant_leave_a_member_its_memory():
    with start_cluster(1, args=SETTINGS, prefix=in_container(LIMIT)) as cluster:
        node = cluster.nodes[0]
        fill(node.client(), 70)
        c = Workspace(node, "BYTES", "24mb").client()
        for i in itertools.count():
            if refused := errors(c.pipeline([("FT.DICTADD", i, *[f"{j:0100}" for j in range(2000)])])):
                break
        assert i > 0 and refused[0].startswith("OOM the definitions of this workspace")
        assert c.call("FT.DICTDEL", 0, f"{0:0100}") == 1
        Workspace(node, "BYTES", "1mb").client().call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
        assert peak_bytes(node.server) < LIMIT


def test_tls_keeps_no_buffers_of_finished_requests(tmp_path):
    certs, port = Certificates(tmp_path), free_port()
    args = [*certs.args(certs.make("node", "DNS:node")), "--tls-port", port, "--tls-auth-clients", "no"]
    with contextlib.ExitStack() as pool, full_node(110, *args) as node:
        tenant, context, admin = Workspace(node, "BYTES", "1mb"), certs.context(), node.client()
        clients = [pool.enter_context(Client(port, tls=context)) for _ in range(100)]
        before = figure(admin, "allocator_allocated")
        for c in clients:
            c.pipeline([("WS", "AUTH", tenant.id), ("ECHO", "x" * 100_000)])
        until(lambda: figure(admin, "allocator_allocated") < before + 4 * MIB)


def draw_document():
    return json.dumps({"text": os.urandom(100_000).hex() + '\n"é', 'a"b': [{"": [], "n": i / 4, "o": {}, "s": "", "t": None} for i in range(500)]})


ADD_SAMPLES = "for i = 1, 20000 do redis.call('TS.ADD', KEYS[1], ARGV[1] * 20000 + i, math.random()) end"
LARGE_VALUES = {
    "JSON": lambda i: ("JSON.ARRAPPEND", "k", "$", draw_document()) if i else ("JSON.SET", "k", "$", "[" * 128 + f'"{"x" * 50_000}"' + "]" * 128),
    "array": lambda i: ("ARSET", "k", i * 1000, i, *[os.urandom(1000) for _ in range(200)]),
    "series": lambda i: ("EVAL", ADD_SAMPLES, 1, "k", i) if i else ("TS.CREATE", "k", "ENCODING", "UNCOMPRESSED"),
}


@pytest.mark.parametrize("changes", [False, True])
@pytest.mark.parametrize("kind", LARGE_VALUES)
def test_a_large_value_goes_into_an_rdb_file_without_a_copy(kind, changes, tmp_path):
    debug = ["--enable-debug-command", "yes", "--save", ""]
    with start_process(args=[*SETTINGS, *debug], folder=str(tmp_path), prefix=in_container(LIMIT)) as node:
        c, commands = node.client(), map(LARGE_VALUES[kind], itertools.count())
        while figure(c, "used_memory") < 115 * MIB:
            c.call(*next(commands))
        digest = c.call("DEBUG", "DIGEST-VALUE", "k")
        c.call("BGSAVE")
        if changes:
            until(lambda: any(file.stat().st_size > MIB for file in tmp_path.iterdir()))
            c.call(*next(commands))
        until(lambda: b"rdb_bgsave_in_progress:0" in c.call("INFO", "persistence"))
        assert peak_bytes(node) < LIMIT
    with start_process(args=debug, folder=str(tmp_path)) as node:
        assert node.client().call("DEBUG", "DIGEST-VALUE", "k") == digest


BACKLOGS = {
    "list": lambda: ("RPUSH", "k", *[os.urandom(1000) for _ in range(20)]),
    "stream": lambda: ("XADD", "k", "*", "f", os.urandom(20_000)),
}


@pytest.mark.parametrize("kind, encrypts", [("list", False), ("stream", False), ("stream", True)])
def test_a_backlog_that_changes_during_a_checkpoint_is_not_held_twice(kind, encrypts, tmp_path):
    key_file = tmp_path / "key"
    key_file.touch(0o600)
    key_file.write_text(os.urandom(32).hex() + "\n")
    args = [*SETTINGS, "--enable-debug-command", "yes", "--save", "", "--maxmemory-policy", "allkeys-lru", "--auto-aof-rewrite-percentage", 0,
            *(["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key_file] if encrypts else [])]
    options = {"args": args, "appendonly": "yes", "folder": str(tmp_path), "prefix": in_container(LIMIT)}
    with start_process(**options) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "94mb").client()
        admin.pipeline([("SET", i, i) for i in range(1000)])
        while figure(admin, "used_memory") < 90 * MIB:
            c.pipeline([BACKLOGS[kind]() for _ in range(10)])
        admin.call("BGREWRITEAOF")
        c.call(*BACKLOGS[kind]())
        until(lambda: b"aof_rewrite_in_progress:0" in admin.call("INFO", "persistence"))
        assert b"aof_last_bgrewrite_status:ok" in admin.call("INFO", "persistence")
        assert admin.call("DBSIZE") == 1001 and peak_bytes(node) < LIMIT
        digest = admin.call("DEBUG", "DIGEST")
    with start_process(**options) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest


def test_a_long_json_string_goes_into_a_checkpoint_in_pieces(tmp_path):
    args = [*SETTINGS, "--enable-debug-command", "yes", "--save", "", "--auto-aof-rewrite-percentage", 0]
    options = {"args": args, "appendonly": "yes", "folder": str(tmp_path), "prefix": in_container(LIMIT)}
    with start_process(**options) as node:
        c = node.client()
        for depth in (0, 128):
            c.call("JSON.SET", depth, "$", "[" * depth + f'"{"€" * 500_000}"' + "]" * depth)
        c.call("JSON.SET", "k", "$", '{"before": 1, "log": "", "after": 2}')
        for _ in range(280):
            c.call("JSON.STRAPPEND", "k", "$.log", f'"{"a€é€" * 22_222}"')
        c.call("CONFIG", "SET", "maxmemory-work", "4mb")
        c.call("BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
        assert peak_bytes(node) < LIMIT
        digest = c.call("DEBUG", "DIGEST")
    with start_process(**options) as node:
        assert peak_bytes(node) < LIMIT and node.client().call("DEBUG", "DIGEST") == digest


def test_a_long_json_string_that_grows_during_a_checkpoint_evicts_nothing(tmp_path):
    args = [*SETTINGS, "--enable-debug-command", "yes", "--save", "", "--maxmemory-policy", "allkeys-lru", "--auto-aof-rewrite-percentage", 0]
    options = {"args": args, "appendonly": "yes", "folder": str(tmp_path), "prefix": in_container(LIMIT)}
    with start_process(**options) as node:
        c = node.client()
        c.pipeline([("JSON.SET", "k", "$", '""'), ("EXPIRE", "k", 100_000)])
        for _ in range(280):
            c.call("JSON.STRAPPEND", "k", "$", f'"{os.urandom(100_000).hex()}"')
        fill(c, 90)
        keys = c.call("DBSIZE")
        c.call("BGREWRITEAOF")
        until(lambda: c.call("JSON.STRAPPEND", "k", "$", '"x"') and b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
        assert c.call("DBSIZE") == keys and peak_bytes(node) < LIMIT
        digest = c.call("DEBUG", "DIGEST")
    with start_process(**options) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest


def grow_backlog(c, kind):
    while figure(c, "used_memory") < 105 * MIB:
        c.pipeline([BACKLOGS[kind]() for _ in range(10)])


@pytest.mark.parametrize("migrates", [False, True])
def test_a_backlog_that_changes_on_its_way_to_another_member_is_not_held_twice(migrates):
    args = ["--enable-debug-command", "yes", "--save", "", "--auto-aof-rewrite-percentage", 0]
    with start_cluster(1, args=[*SETTINGS, *args], prefix=in_container(LIMIT)) as cluster:
        source, target = cluster.nodes[0], cluster.add(args=args, prefix=[])
        cluster.wait_ok()
        c = source.client()
        grow_backlog(c, "list")
        rewrite, digest = ("LSET", "k", 0, c.call("LINDEX", "k", 0)), c.call("DEBUG", "DIGEST")
        target.call("CLUSTER", *(("MIGRATION", "IMPORT", 0, 16_000) if migrates else ("REPLICATE", source.id)))
        until(lambda: c.pipeline([rewrite] * 100) and figure(target, "used_memory") > 90 * MIB)
        until(lambda: target.client().pipeline([("DEBUG", "DIGEST")]) == [digest])
        assert peak_bytes(source.server) < LIMIT


@pytest.mark.parametrize("encrypts", [False, True])
def test_a_snapshot_that_its_replica_does_not_read_waits_outside_memory(encrypts, tmp_path):
    key_file = tmp_path / "key"
    key_file.touch(0o600)
    key_file.write_text(os.urandom(32).hex() + "\n")
    args = ["--enable-debug-command", "yes", "--save", "", "--repl-diskless-sync-delay", 0]
    cipher = ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key_file] if encrypts else []
    with start_process(args=[*SETTINGS, *args, *cipher], prefix=in_container(LIMIT)) as node:
        c, replica = node.client(), node.client()
        grow_backlog(c, "stream")
        digest = c.call("DEBUG", "DIGEST")
        replica.call("REPLCONF", "capa", "eof")
        replica.socket.settimeout(HANG_SECONDS)
        replica.socket.sendall(encode(("PSYNC", "?", -1)))
        with replica.socket.makefile("rb") as link:
            mark, rdb = next(line for line in link if line.startswith(b"$EOF:"))[5:45], bytearray()
            c.call(*BACKLOGS["stream"]())
            while not rdb.endswith(mark):
                rdb += (piece := link.read1(MIB))
                assert piece
        assert peak_bytes(node) < LIMIT
    (tmp_path / "dump.rdb").write_bytes(rdb[:-len(mark)])
    with start_process(args=args, folder=str(tmp_path)) as node:
        assert node.client().call("DEBUG", "DIGEST") == digest


COSTLY_WRITES = {
    "string": (lambda i: ("APPEND", "k", "x" * 200_000), [("GETEX", "k", "EX", 999), ("GETSET", "k", 1), ("SET", "k", 1, "GET"), ("GETDEL", "k")]),
    "set": (lambda i: ("SADD", "k", *[os.urandom(1000) for _ in range(200)]), [("SPOP", "k", count) for count in (79_000, 60_000, 40_000)]),
    "JSON": (lambda i: ("JSON.ARRAPPEND", "k", "$", *[json.dumps({"n": 1, "a": "x" * 400})] * 450) if i else ("JSON.SET", "k", "$", "[]"),
             FORMS["TXN"]([("JSON.NUMINCRBY", "k", "$[::4].n", 1)])),
    "JSON pop": (lambda i: ("JSON.ARRAPPEND", "k", "$[0]", json.dumps(["x" * 980] * 190)) if i else ("JSON.SET", "k", "$", "[[]]"), [("JSON.ARRPOP", "k")]),
    "list in TXN": (lambda i: ("RPUSH", "k", *["x" * 1000] * 200), FORMS["TXN"]([("LTRIM", "k", 0, 9)])),
    "set in TXN": (lambda i: ("SADD", "k", *[os.urandom(1000) for _ in range(200)]), FORMS["TXN"]([("SPOP", "k", 80_000)])),
    "zset in TXN": (lambda i: ("ZADD", "k", *[word for _ in range(200) for word in (i, os.urandom(1000))]),
                    FORMS["TXN"]([("ZREMRANGEBYSCORE", "k", 1, 999)])),
}


@pytest.mark.parametrize("kind", COSTLY_WRITES)
def test_a_small_write_that_would_copy_a_large_value_is_refused(kind):
    grow, commands = COSTLY_WRITES[kind]
    with start_process(args=[*SETTINGS, "--enable-debug-command", "yes"], prefix=in_container(LIMIT)) as node:
        admin, c = node.client(), Workspace(node, "BYTES", "94mb").client()
        for i in range(400):
            c.call(*grow(i))
        fill(admin, 95)
        digest = admin.call("DEBUG", "DIGEST")
        assert errors(c.pipeline(commands))
        assert peak_bytes(node) < LIMIT and admin.call("DEBUG", "DIGEST") == digest
        assert not errors(c.pipeline(FORMS["TXN"]([("DEL", "k")])))


def test_a_migration_to_a_frozen_target_fails_before_its_changes_fill_the_source():
    with start_cluster(1, args=[*SETTINGS, "--save", ""], prefix=in_container(LIMIT)) as cluster:
        source, target = cluster.nodes[0], cluster.add(args=[], prefix=[])
        cluster.wait_ok()
        c, watcher = source.client(), target.client()
        fill(c, 90)
        target.call("CLUSTER", "MIGRATION", "IMPORT", 0, 16_000)
        while figure(watcher, "used_memory") < 10 * MIB:
            pass
        target.signal(signal.SIGSTOP)
        try:
            for _ in range(500):
                c.call("SET", "k", "x" * 200_000)
        finally:
            target.signal(signal.SIGCONT)
        until(lambda: "written faster than the target takes them" in source.log())
        assert peak_bytes(source.server) < LIMIT


@pytest.mark.parametrize("empty, append", [("[]", "JSON.ARRAPPEND"), ('""', "JSON.STRAPPEND")])
def test_an_index_is_suspended_before_it_copies_a_large_document(empty, append, tmp_path):
    options = {"args": [*SETTINGS, "--save", ""], "appendonly": "yes", "folder": str(tmp_path), "prefix": in_container(LIMIT)}
    for is_restart in (False, True):
        with start_process(**options) as node:
            c = node.client()
            if not is_restart:
                c.call("JSON.SET", "k", "$", f'{{"a":{empty}}}')
                for _ in range(300):
                    c.call(append, "k", "$.a", f'"{"x" * 200_000}"')
                c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.a", "AS", "a", "TAG")
            until(lambda c=c: b"suspended" in c.call_raw("FT.SEARCH", "i", "*", "NOCONTENT"))
            assert peak_bytes(node) < LIMIT


@pytest.mark.parametrize("quota, neighbours", [("70mb", 0), ("200mb", 120)])
def test_an_index_is_suspended_before_it_copies_a_large_hash_with_an_expired_field(quota, neighbours):
    with start_process(args=[*SETTINGS, "--enable-debug-command", "yes"], prefix=in_container(LIMIT)) as node:
        admin, c = node.client(), Workspace(node, "BYTES", quota).client()
        admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        c.call("HSET", "k", "n", 1, "brief", 1)
        for i in range(300):
            c.call("HSET", "k", i, "x" * 200_000)
        fill(admin, neighbours)
        c.call("HPEXPIRE", "k", 1, "FIELDS", 1, "brief")
        until(lambda: b"suspended" in c.call_raw("FT.SEARCH", "i", "*", "NOCONTENT"))
        assert peak_bytes(node) < LIMIT
        c.call("HDEL", "k", *range(300))
        until(lambda: c.call_raw("FT.SEARCH", "i", "*", "NOCONTENT") == b"*2\r\n:1\r\n$1\r\nk\r\n")


def test_a_search_is_refused_before_it_prints_a_large_document():
    with start_process(args=SETTINGS, prefix=in_container(LIMIT)) as node:
        c = Workspace(node, "BYTES", "94mb").client()
        c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.n", "AS", "n", "NUMERIC")
        c.call("JSON.SET", "k", "$", '{"n":1,"a":[]}')
        for _ in range(300):
            c.call("JSON.ARRAPPEND", "k", "$.a", f'"{"x" * 200_000}"')
        for query in ("FT.SEARCH i *", "FT.SEARCH i * RETURN 1 $.a", "FT.AGGREGATE i * LOAD *", "FT.AGGREGATE i * LOAD 1 $.a"):
            assert c.call_raw(*query.split())[:4] == b"-OOM"
        assert c.call("FT.SEARCH", "i", "*", "RETURN", 1, "n") == [1, b"k", [b"n", b"1"]]
        assert peak_bytes(node) < LIMIT


def test_a_start_indexes_a_long_json_string_once(tmp_path):
    def count_ticks(node):
        return int(Path(f"/proc/{node.pid}/stat").read_text("ascii").split()[13])

    options = {"args": ["--search-save-words", "no"], "appendonly": "yes", "folder": str(tmp_path)}
    with start_process(**options) as node:
        c = node.client()
        c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.a", "AS", "a", "TEXT")
        c.call("JSON.SET", "k", "$", json.dumps({"a": os.urandom(600_000).hex(" ", 2)}))
        c.call("BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
        first = count_ticks(node)
    with start_process(**options) as node:
        assert node.client().call("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"k"]
        assert count_ticks(node) < 5 * first + 20


@pytest.mark.parametrize("documents, options", [(2, "SUMMARIZE"), (2, "NOCONTENT SORTBY t"), (200, "NOCONTENT SORTBY t LIMIT 0 200")])
def test_a_search_is_refused_before_it_copies_long_texts(documents, options):
    with full_node(0) as node:
        texts = [("HSET", i, "t", "b " + "a " * (10_000_000 // documents)) for i in range(documents)]
        c = stored_before_quota(node, "32mb", [("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), *texts])
        fill(node.client(), 120)
        assert c.call_raw("FT.SEARCH", "i", "b", *options.split()).startswith(b"-OOM")
        assert c.call("FT.SEARCH", "i", "b", "LIMIT", 0, 0) == [documents]


NUMBERS = [("JSON.SET", "d", "$", '[{"t": "old", "a": [[2]]}]'), *[("JSON.ARRAPPEND", "d", "$[0].a", str([1] * 200_000))] * 12]
BY_PATH = "FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$[?(@.a[*][*]==2)].t", "AS", "t", "TAG"
BY_FILTER = "FT.CREATE", "i", "FILTER", 'lower(@a) != upper(@a) && lower(@a) != ""', "SCHEMA", "t", "TAG"
# For each case: the state, and the write that leaves a document with the tag `new`.
COSTLY_READS = {
    "a path": ([*NUMBERS, ("JSON.SET", "d", "$[0].t", '"new"')], BY_PATH),
    "a path, for the old values": ([*NUMBERS, BY_PATH, ("FT.SEARCH", "i", "*", "NOCONTENT")], ("JSON.SET", "d", "$", '[{"t": "new", "a": [[2]]}]')),
    "a filter": ([("HSET", "d", "t", "new", "a", "x" * 10_000_000)], BY_FILTER),
}


@pytest.mark.parametrize("case", COSTLY_READS)
def test_an_index_that_lacks_memory_to_read_a_document_gives_no_wrong_answer(case):
    state, write = COSTLY_READS[case]
    with full_node(0) as node:
        c, admin = stored_before_quota(node, "16mb", state), node.client()
        fill(admin, 120)
        c.call(*write)
        found, search = b"*2\r\n:1\r\n$1\r\nd\r\n", ("FT.SEARCH", "i", "@t:{new}", "NOCONTENT")
        # While the document is being read, the search itself may lack memory.
        answer = until(lambda: b"more working memory" not in (reply := c.call_raw(*search)) and reply)
        assert answer.startswith((found, b"-OOM the index is suspended"))
        admin.call("DEL", *admin.call("KEYS", "?:*"), *admin.call("KEYS", "??:*"))
        until(lambda: c.call_raw(*search) == found)
        assert c.call("FT.SEARCH", "i", "@t:{old}", "NOCONTENT") == [0]


def test_dead_letters_with_many_fields_move_in_little_memory():
    with full_node(0) as node:
        c = Workspace(node, "BYTES", "32mb").client()
        c.call("MQ", "CREATE", "q", "MAXDELIVERY", 1, "LEASE", 1)
        for _ in range(150):
            c.pipeline_raw([("MQ", "PUSH", "q", *["a", ""] * 20_000), ("MQ", "POP", "q")])
        until(lambda: c.call("MQ", "DLQLEN", "q") == 150)
        fill(node.client(), 100)
        assert c.call("MQ", "DLQ", "REPLAY", "q", "COUNT", 150) == 150


def test_a_large_dead_letter_moves_only_with_room_for_its_copies():
    with full_node(0) as node:
        queue = [("MQ", "CREATE", "q", "MAXDELIVERY", 1, "LEASE", 1), ("MQ", "PUSH", "q", "a", "x" * 10_000_000)]
        c, admin = stored_before_quota(node, "16mb", queue), node.client()
        c.call("MQ", "POP", "q")
        until(lambda: c.call("MQ", "DLQLEN", "q") == 1)
        fill(admin, 108)
        assert c.call_raw("MQ", "DLQ", "REPLAY", "q").startswith(b"-OOM")
        admin.call("DEL", *admin.call("KEYS", "??:*"))
        until(lambda: c.call_raw("MQ", "DLQ", "REPLAY", "q") == b":1\r\n")


def test_the_lists_in_the_attributes_of_a_vector_are_read_one_by_one():
    with full_node(96) as node:
        attributes = json.dumps({i: [0] * 60_000 for i in range(32)}, separators=(",", ":"))
        c = Workspace(node, "BYTES", "16mb").client()
        c.pipeline([("VADD", "k", "VALUES", 1, 1, i, "SETATTR", '{"0": 1}') for i in range(3000)])
        c.call("VSIM", "k", "ELE", 0, "FILTER", ".0 == 2")
        assert c.call("VSETATTR", "k", 0, attributes) == 1


@pytest.mark.parametrize("reader", ["a snapshot", "matched_terms"])
def test_a_text_under_many_names_is_not_read_beyond_the_limit(reader):
    with full_node(0) as node:
        c, admin = Workspace(node, "BYTES", "16mb").client(), node.client()
        c.call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", *[word for i in range(12) for word in ("$.t", "AS", i, "TEXT")])
        c.call("JSON.SET", "d", "$", json.dumps({"t": "b " + "x" * 3_500_000}))
        until(lambda: c.call_raw("JSON.SET", "short", "$", '{"t": "c"}') == b"+OK\r\n")
        until(lambda: c.pipeline([("FT.SEARCH", "i", "b", "NOCONTENT")]) == [[1, b"d"]])  # The tenant pays for the copies until they are freed.
        fill(admin, 120)
        if reader == "a snapshot":
            admin.call("SAVE")
        else:
            assert c.call_raw("FT.AGGREGATE", "i", "b", "APPLY", "matched_terms()", "AS", "m").startswith((b"*", b"-OOM"))
