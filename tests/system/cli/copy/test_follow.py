"""Tests `moonctl import`, which replicates a live Redis, Redis Cluster or Moon into a Moon of another size until the cutover."""
import contextlib
import json
import os
import re
import shlex
import signal
import socket
import socketserver
import threading
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import LIBRARY, OPTIONS, Anywhere, Running, Writer, call, ctl, done, everything, make_engines, meddle, move_slots, redis_writes
from moonlib.groups import groups_of, hand_over, in_sync
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, free_port, start_moon, start_oracle, start_process
from moonlib.workspaces import Workspace

QUICK = ["--repl-diskless-sync-delay", "0"]


def follow(tmp_path, source, target, *more, env=None):
    return Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", target.port, *more, env=env)


def await_following(run, target):
    soon(lambda: "changes follow" in run.said() or run.process.poll() is not None)
    soon(lambda: run.process.poll() is not None or ctl("import", "status", "-p", target.port)[0] == 0)
    assert run.process.poll() is None


def cut_over(run, target, *more):
    """Runs the cutover, and returns for how many milliseconds writes were paused."""
    out = done("import", "cutover", "-p", target.port, *more)
    assert run.process.wait(60) == 0 and " 0 differ" in out, out
    return int(re.search(r"write for (\d+) ms", out)[1])


@contextlib.contextmanager
def redis_cluster(primaries):
    with contextlib.ExitStack() as stack:
        buses = [free_port() for _ in range(primaries)]
        nodes = [stack.enter_context(start_oracle(args=["--cluster-enabled", "yes", "--cluster-port", bus, *QUICK])) for bus in buses]
        clients = [stack.enter_context(node.client()) for node in nodes]
        for i, c in enumerate(clients):
            c.call("CLUSTER", "ADDSLOTSRANGE", i * 16384 // primaries, (i + 1) * 16384 // primaries - 1)
            c.call("CLUSTER", "MEET", "127.0.0.1", nodes[0].port, buses[0])
        soon(lambda: all(b"cluster_state:ok" in c.call("CLUSTER", "INFO") for c in clients))
        yield nodes


class Counter(threading.Thread):
    """Increments a counter on the source until the source refuses writes."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.last = node, 0

    def run(self):
        with self.node.client() as c, contextlib.suppress(ReplyError):
            while True:
                self.last = c.call("INCR", "b")


def test_a_redis_cluster_of_three_moves_into_four_under_load(tmp_path):
    with redis_cluster(3) as source, start_cluster(4, shards=2, **OPTIONS) as target:
        target.wait_ok()
        for node in source:
            with node.client() as c:
                c.call("FUNCTION", "LOAD", LIBRARY)
                c.call("ACL", "SETUSER", "clerk")
        counter = Counter(source[0])
        with Writer(source, redis_writes) as writer, follow(tmp_path, source[1], target.nodes[0]) as run:
            counter.start()
            await_following(run, target.nodes[2])
            with source[2].client() as c:  # Break a link, and flush one group.
                c.call("CLIENT", "KILL", "TYPE", "replica")
                writer.go_on()
                c.call("FLUSHALL")
                writer.go_on()
                soon(lambda: b"sync_partial_ok:1" in c.call("INFO", "stats"))
            assert len(json.loads(done("import", "status", "-p", target.nodes[0].port, "-o", "json"))["primaries"]) == 3
            writer.ends = True
            writer.join()
            paused_ms = cut_over(run, target.nodes[1])
            assert "the users clerk" in run.said()
        counter.join(60)
        held = everything(target.nodes)
        assert held == everything(source) and held["0/b"]["value"] == str(counter.last)
        assert [node.call("CONFIG", "GET", "import-mode")[1] for node in target.nodes] == [b"no"] * 4
        print(f"{paused_ms} ms without writes")
        assert paused_ms < 30000  # The pause is about 100 ms on an idle machine.


@pytest.mark.full
def test_the_node_that_the_import_was_given_may_leave_a_redis_cluster(tmp_path):
    with redis_cluster(1) as (primary,), start_oracle(args=["--cluster-enabled", "yes", "--cluster-port", bus := free_port()]) as given, start_moon() as target:
        call(primary, "CLUSTER", "MEET", "127.0.0.1", given.port, bus)
        soon(lambda: b"cluster_slots_assigned:16384" in call(given, "CLUSTER", "INFO"))
        with follow(tmp_path, given, target) as run:
            await_following(run, target)
            call(given, "CLUSTER", "RESET", "HARD")
            for _ in range(2):  # The import looks at the source's members after each answer.
                await_following(run, target)
            call(primary, "SET", "b", 1)
            cut_over(run, target)
        assert call(target, "GET", "b") == b"1"


def test_commands_over_several_slots_reach_a_cluster(tmp_path):
    with start_oracle(args=[*QUICK, "--requirepass", "pw"]) as source, source.client() as c, start_cluster(3, **OPTIONS) as target:
        target.wait_ok()
        c.call("AUTH", "pw")
        code, _, err = ctl("import", f"redis://127.0.0.1:{source.port}", "-p", target.nodes[0].port)
        assert code == 4 and "MOONCTL_SOURCE_AUTH" in err
        with follow(tmp_path, source, target.nodes[0], env={"MOONCTL_SOURCE_AUTH": "pw"}) as run:
            await_following(run, target.nodes[0])
            replies = c.pipeline([
                ("MSET", "a", 1, "b", 2, "c", 3), ("MSETNX", "d", 4, "e", 5), ("DEL", "a", "e"), ("EXPIRE", "b", 100000), ("RENAME", "b", "f"), ("COPY", "f", "g"),
                ("SADD", "s1", 1, 2), ("SADD", "s2", 2, 3), ("SUNIONSTORE", "s3", "s1", "s2", "s1"), ("SMOVE", "s1", "s2", 1), ("BITOP", "OR", "bits", "c", "d"),
                ("ZADD", "z", 1, "x"), ("ZUNIONSTORE", "2", 2, "z", "s2", "WEIGHTS", 2, 1), ("RPUSH", "l", 3, 1, 2), ("LMOVE", "l", "m", "LEFT", "LEFT"),
                ("SORT", "l", "STORE", "sorted"), ("MULTI",), ("INCR", "c"), ("INCR", "d"), ("EXEC",), ("PUBLISH", "news", "x"),
                ("EVAL", "redis.call('SET', 'from', 'script'); redis.call('INCR', 'c')", 0), ("XADD", "log", "*", "a", 1),
                ("XGROUP", "CREATE", "log", "g", 0), ("XREADGROUP", "GROUP", "g", "me", "STREAMS", "log", ">"), ("XGROUP", "SETID", "log", "g", "$", "ENTRIESREAD", 1),
                ("SET", "brief", 1, "PX", 30), ("INCR", "brief")])
            assert not [reply for reply in replies if isinstance(reply, ReplyError)]
            soon(lambda: c.call("EXISTS", "brief") == 0)
            cut_over(run, target.nodes[0], "--compare-all")
        assert everything(target.nodes) == contents(c)
        with pytest.raises(ReplyError, match="NOREPLICAS"):
            c.call("SET", "late", 1)


@pytest.mark.parametrize("primaries", [0, 2], ids=["redis", "moon"])
def test_the_rules_of_the_manual_suffice_for_the_source_user(primaries):
    rows = re.findall(r"^\| (?:any|Moon) \| (?:also )?`(.*)` \|$", Path(ROOT, "docs/operating/moving.md").read_text(encoding="utf-8"), re.M)
    rules = " ".join(rows if primaries else rows[:1]).replace("\\", "").split()
    with start_cluster(primaries, **OPTIONS) if primaries else start_oracle(args=["--repl-diskless-sync-delay", 0]) as source, start_moon() as target:
        first = source.nodes[0] if primaries else source
        verb = ("import", "follow", f"redis://127.0.0.1:{first.port}", "-p", target.port, "--cutover")
        with first.client() as c:
            c.call("SET", "b", 1)
            c.call("ACL", "SETUSER", "importer", "on", ">pw")
            code, _, err = ctl(*verb, env={"MOONCTL_SOURCE_AUTH": "importer:pw"})
            assert code == 4 and "MOONCTL_SOURCE_AUTH" in err
            c.pipeline([("ACL", "SETUSER", "importer", *rules), ("ACL", "LOG", "RESET")])
            assert "cut over" in done(*verb, env={"MOONCTL_SOURCE_AUTH": "importer:pw"})
            assert c.call("ACL", "LOG") == [] and c.call_raw("SET", "b", 2).startswith(b"-NOREPLICAS")


def test_a_rule_between_two_slots_is_found_before_the_copy():
    def link(client, series, *destinations):
        client.pipeline([("TS.CREATE", key) for key in (series, *destinations)])
        for key in destinations:
            client.call("TS.CREATERULE", series, key, "AGGREGATION", "avg", 10)

    with start_moon() as source, source.client() as c, source.client() as tenant, start_cluster(1, **OPTIONS) as target:
        verb = ("import", "follow", f"redis://127.0.0.1:{source.port}", "-p", target.nodes[0].port)
        tenant.call("WS", "AUTH", c.call("WS", "CREATE", "tenant"))
        link(tenant, "raw", "means")
        link(c, "{t}raw", "{t}a", "{t}b", "{t}c")
        code, out, _ = ctl(*verb, "--dry-run")
        assert code == 0 and "compaction rule" not in out
        link(c, "raw", "means")
        link(c, "{u}raw", "{u}a", "elsewhere")
        code, out, _ = ctl(*verb)
        assert code == 5 and "new samples of 2 keys" in out and target.nodes[0].call("DBSIZE") == 0


def test_a_later_rule_between_two_slots_is_named(tmp_path):
    with start_moon() as source, source.client() as c, start_cluster(1, **OPTIONS) as target:
        c.pipeline([*(("TS.CREATE", key) for key in ("raw", "means", "{t}raw", "{t}means")), ("SET", "plain", 1)])
        with follow(tmp_path, source, target.nodes[0], "--skip-refused") as run:
            await_following(run, target.nodes[0])
            c.pipeline([("TS.CREATERULE", "raw", "means", "AGGREGATION", "avg", 10), ("TS.CREATERULE", "{t}raw", "{t}means", "AGGREGATION", "avg", 10),
                        ("RENAME", "{t}means", "elsewhere"), ("RENAME", "plain", "done")])
            soon(lambda: target.nodes[0].call("EXISTS", "done"))
            assert re.findall(r"skipped (\S+): ERR a compaction rule", run.said()) == ["raw", "elsewhere"]


def test_a_cluster_of_moon_is_followed_through_failovers_and_moves(tmp_path):
    with start_cluster(2, 1, shards=2, **OPTIONS) as source, start_cluster(1, 1, **OPTIONS) as target, Anywhere(source.nodes) as c:
        groups, theirs = [in_sync(members) for members in groups_of(source)], in_sync(target.nodes)
        make_engines(c)
        c.call("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "title", "TEXT")
        workspace = c.call("WS", "CREATE", "acme", "KEYS", 5)
        with follow(tmp_path, groups[0][0], theirs[0]) as run:
            with Writer(source.nodes) as writer:
                await_following(run, theirs[0])
                c.call("FT.ALTER", "docs", "SCHEMA", "ADD", "n", "NUMERIC")
                c.call("FUNCTION", "LOAD", LIBRARY)
                for change in (lambda: move_slots(groups[0][0], groups[1][0], 0, 3000), lambda: hand_over(groups[1][1]), lambda: hand_over(theirs[1])):
                    writer.go_on()
                    change()
                writer.go_on()
            cut_over(run, theirs[0], "--compare-all")
        assert everything(target.nodes) == everything(source.nodes)
        with Anywhere(target.nodes) as there:
            for words in (("FT.SEARCH", "docs", "@n:[1 +inf]", "LIMIT", 0, 0), ("WS", "INFO", workspace)):
                assert there.call(*words) == c.call(*words)
        assert "NOREPLICAS" in groups[0][0].error("SET", "b", 1) + groups[1][1].error("SET", "b", 1)


def test_a_difference_stops_the_cutover_and_a_lost_source_does_not(tmp_path):
    with start_oracle(args=QUICK) as source, source.client() as c, start_moon(**OPTIONS) as target, target.client() as there:
        c.pipeline([("SET", "k", 1), ("SELECT", 2), ("SET", "other", 2), ("SELECT", 0)])
        there.call("SET", "stale", 1)
        url = f"redis://127.0.0.1:{source.port}"
        for argv, text in (((url,), "has 1 key\n"), ((url, "--replace"), "--replace-live"), ((url, "--replace-live"), "--yes"), ((f"redis://127.0.0.1:{target.port}", "--replace"), "at once")):
            code, _, err = ctl("import", *argv, "-p", target.port)
            assert code == 5 and text in err
        assert ctl("import", "status", "-p", target.port, "--timeout", "200ms")[0] in (3, 6)
        with follow(tmp_path, source, target, "--replace-live", "--yes") as run:
            await_following(run, target)
            assert contents(there) == contents(c)
            meddle(target, ("SET", "k", "meddled"))
            code, _, err = ctl("import", "cutover", "-p", target.port)
            assert code == 10 and "such as k" in err
            c.pipeline([("SET", "k", 2), ("SET", "timed", 1, "PX", 2000)])
            soon(lambda: there.call("GET", "k") == b"2")
            source.signal(signal.SIGKILL)
            soon(lambda: ctl("import", "status", "-p", target.port)[0] == 10)
            done("import", "cutover", "--force", "-p", target.port)
            assert run.process.wait(60) == 0
        soon(lambda: there.call("DBSIZE") == 1)


def test_a_full_target_ends_the_import_and_leaves_the_source_alone(tmp_path):
    with start_oracle(args=QUICK) as source, source.client() as c, start_moon(args=["--maxmemory", "20mb"]) as target:
        c.pipeline([("SET", f"k{i}", os.urandom(1 << 20)) for i in range(30)])
        with follow(tmp_path, source, target, "--cutover") as run:
            assert run.process.wait(60) == 5 and "OOM" in run.said()
        assert c.call("SET", "k", 1) == b"OK"


def test_the_target_is_safe_from_a_silent_and_from_a_restarted_import(tmp_path):
    with start_oracle(args=QUICK) as source, start_moon(**OPTIONS) as target, target.client() as c:
        with follow(tmp_path, source, target) as run:
            await_following(run, target)
            run.process.send_signal(signal.SIGSTOP)
            assert "cutover --force" in ctl("import", "status", "-p", target.port, "--timeout", 1)[2]
            done("import", "cutover", "--force", "-p", target.port)
            call(source, "SET", "late", 1)
            run.process.send_signal(signal.SIGCONT)
            assert run.process.wait(60) == 0 and c.call("EXISTS", "late") == 0
        c.call("SET", "order", 1)
        assert "--replace-live" in ctl("import", f"redis://127.0.0.1:{source.port}", "-p", target.port, "--replace", "--yes")[2]
        assert c.call("GET", "order") == b"1"


def test_a_second_copy_brings_definitions_up_to_date(tmp_path):
    with start_moon(args=QUICK) as source, start_moon() as target, source.client() as c, target.client() as t:
        c.pipeline([("FUNCTION", "LOAD", LIBRARY), ("FT.CREATE", "ix", "SCHEMA", "old", "TEXT"), ("HSET", "h", "new", "word")])
        with follow(tmp_path, source, target) as run:
            await_following(run, target)
            run.process.kill()
        c.pipeline([("FUNCTION", "FLUSH"), ("FT.DROPINDEX", "ix"), ("FT.CREATE", "ix", "SCHEMA", "new", "TEXT")])
        (tmp_path / "import.log").unlink()
        with follow(tmp_path, source, target, "--replace", "--yes") as run:
            await_following(run, target)
            assert "has the library shop" in run.said()
            assert "has the library" in done("import", "cutover", "-p", target.port)
        assert t.call("FT.SEARCH", "ix", "@new:word", "NOCONTENT") == [1, b"h"]


@contextlib.contextmanager
def redis_with_search(oracle, stream, dump=None, replies=()):
    """Imitates a Redis 8.8 with its search engine. PSYNC gets a real dump of one, and the reference server answers whatever `replies` does
    not cover."""
    replies = {b"FT._LIST": encode(["a", "b", "c", "unreadable"]), **dict(replies)}
    dump = dump or Path(ROOT, "tests/fixtures/modules-redis-8.8/dump.rdb").read_bytes()
    commands = b"".join(encode(shlex.split(command)) for command in stream)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", oracle.port)) as behind:
                while request := self.request.recv(65536):
                    if b"\r\nPSYNC\r\n" in request:
                        self.request.sendall(b"+FULLRESYNC %s 0\r\n$%d\r\n%s%s" % (b"a" * 40, len(dump), dump, commands))
                    elif fixed := [reply for word, reply in replies.items() if word in request]:
                        self.request.sendall(fixed[0])
                    elif b"\r\nACK\r\n" not in request and request.strip():
                        behind.sendall(request + encode(["ECHO", "the end"]))
                        reply = b""
                        while b"$7\r\nthe end\r\n" not in reply:  # After MONITOR, more follows.
                            if not (more := behind.recv(65536)):
                                return
                            reply += more
                        self.request.sendall(reply.partition(b"$7\r\nthe end\r\n")[0])

    with socketserver.ThreadingTCPServer(("127.0.0.1", free_port()), Relay) as server:
        server.daemon_threads, server.port = True, server.server_address[1]
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def test_the_indexes_of_redis_come_along_or_are_named_first(tmp_path):
    stream = ["FT._CREATEIFNX i PREFIX 1 doc: TEMPORARY 100 SCHEMA t TEXT", *["FT._ALTERIFNX i SCHEMA ADD n NUMERIC"] * 2, "_FT._ALIASADDIFNX live i",
              "HSET doc:1 t kiwi n 3", "FT._CREATEIFNX gone PREFIX 1 doc: SCHEMA t TAG", *["FT._DROPINDEXIFX gone _FORCEKEEPDOCS"] * 2,
              "FT._CREATEIFNX odd NOSUCHOPTION SCHEMA t TEXT", "FT.DICTDEL words plum", "FT.SUGADD sug hero 9", "SET done 1"]
    with start_oracle() as oracle, redis_with_search(oracle, stream) as source, start_cluster(2, **OPTIONS) as target, Anywhere(target.nodes) as c:
        target.wait_ok()
        plan = done("import", f"redis://127.0.0.1:{source.port}", "-p", target.nodes[0].port, "--dry-run")
        assert re.findall("the search index (.*?):", plan) == ["unreadable"] and c.call("FT._LIST") == []
        with follow(tmp_path, source, target.nodes[0]) as run:
            soon(lambda: c.call("GET", "done") or run.process.poll() is not None)
            assert "FT.CREATE odd of the source does not come along" in run.said()
        assert sorted(c.call("FT._LIST")) == [b"a", b"b", b"c", b"i"] and c.call("FT.SEARCH", "live", "kiwi @n:[3 3]", "NOCONTENT") == [1, b"doc:1"]
        assert b"boy" in c.call("FT.SYNDUMP", "al") and c.call("FT.DICTDUMP", "words") == [b"kiwi"] and c.call("FT.SUGLEN", "sug") == 3


@pytest.mark.parametrize("command", ["TS.CREATERULE {t}raw means AGGREGATION max 10", "RENAME {t}raw elsewhere"])
def test_a_rule_of_redis_between_two_slots_stops_the_import(tmp_path, command):
    stream = ["TS.CREATE {t}raw", "TS.CREATE {t}means", "TS.CREATE means", "TS.CREATERULE {t}raw {t}means AGGREGATION avg 10", command]
    with start_oracle() as oracle, redis_with_search(oracle, stream) as source, start_cluster(1, **OPTIONS) as target:
        with follow(tmp_path, source, target.nodes[0]) as run:
            assert run.process.wait(60) != 0 and "refuses {t}raw: ERR a compaction rule" in run.said()


def test_suggestions_of_redis_pass_the_comparison_of_a_cutover(tmp_path):
    backlog = b"role:master\r\nrepl_backlog_first_byte_offset:1\r\nrepl_backlog_histlen:0\r\n"
    replies = {b"FT._LIST": b"*0\r\n", b"\r\nTYPE\r\n": b"+trietype0\r\n", b"FT.SUGLEN": b":1\r\n",
               b"\r\nreplication\r\n": b"$%d\r\n%s\r\n" % (len(backlog), backlog)}
    with start_oracle() as oracle, oracle.client() as c, start_moon() as target, target.client() as there:
        c.call("SET", "sug", "stands for the suggestions")
        with redis_with_search(oracle, ["FT.SUGADD sug hero 9"], b"REDIS0012\xff" + bytes(8), replies) as source, follow(tmp_path, source, target) as run:
            await_following(run, target)
            soon(lambda: there.call("EXISTS", "sug"))
            meddle(target, ("FT.SUGADD", "sug", "more", 1))
            assert "such as sug" in ctl("import", "cutover", "-p", target.port, "--compare-all")[2]
            meddle(target, ("FT.SUGDEL", "sug", "more"))
            cut_over(run, target, "--compare-all")


def test_a_library_that_moon_refuses_is_named_first():
    with start_oracle(args=QUICK) as source, source.client() as c, start_moon() as target, target.client() as t:
        c.call("FUNCTION", "LOAD", LIBRARY)
        url = f"redis://127.0.0.1:{source.port}"
        assert "the library" not in done("import", url, "-p", target.port, "--dry-run") and t.call("FUNCTION", "LIST") == []
        t.call("FUNCTION", "LOAD", LIBRARY.replace("shop", "other"))  # This other library has a function of the same name.
        code, out, _ = ctl("import", url, "-p", target.port, "--dry-run")
        assert code == 5 and "the library shop" in out


def test_a_second_site_keeps_the_history_that_its_source_has_admitted(tmp_path):
    """The source lends the tenant memory above its quota. On the site, a neighbour's quota claims that memory."""
    with start_process() as source, start_process(args=["--maxmemory", "32mb"]) as site:
        tenant, _ = Workspace(source, "BYTES", "1mb"), Workspace(source, "BYTES", "30mb")
        c = tenant.client()
        assert set(c.pipeline([("SADD", i, *range(200)) for i in range(1000)])) == {200}
        with follow(tmp_path, source, site) as run:
            await_following(run, site)
            c.call("FT.CREATE", "i", "TEMPORAL", "RETAIN", 3_600_000, "SCHEMA", "t", "TEXT")
            assert set(c.pipeline([("DEL", i) for i in range(1000)])) == {1} and tenant.info()["bytes"] > 3 << 19
            soon(lambda: run.process.poll() is not None or call(site, "DBSIZE") == 0)
            assert run.process.poll() is None, run.said()
            assert tenant.info(site)["bytes"] > 3 << 19
