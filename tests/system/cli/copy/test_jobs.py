"""The backups and the standby that a site runs by itself, once `moonctl cluster set` has declared them."""
import json
import os
import re
import shutil
import signal
import stat
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import LIBRARY, OPTIONS, Writer, call, ctl, done, everything, make_engines, move_slots, now
from moonlib.jobs import at, info, job_pids, runs, url
from moonlib.server import ROOT, start_moon
from moonlib.together import let_pass, until

QUICK = ["--interval", "200ms", "--prove-every", "0"]


def declare(node, *words, env=None):
    return done("cluster", "set", *words, "--wait", "60s", *at(node), env=env)


def restored(folder, key):
    with start_moon() as target:
        code, _, _ = ctl("restore", folder, "--yes", "-p", target.port)
        return code == 0 and call(target, "GET", key)


def test_over_and_back_in_six_commands(tmp_path):
    """The backups go with the writes."""
    with start_moon(**OPTIONS) as first, start_moon(**OPTIONS) as second:
        declare(first, "--backup", tmp_path, *QUICK)
        for step, (source, standby) in enumerate([(first, second), (second, first)]):
            call(source, "SET", f"before{step}", 1)
            declare(standby, "--follow", url(source), "--yes")
            until(lambda standby=standby: info(standby)["backup_job"] == "dormant")
            jobs = json.loads(done("status", "-o", "json", *at(standby)))["jobs"]
            assert [(job["job"], job["state"]) for job in jobs] == [("backup", "dormant"), ("standby", "running")]
            assert "follows its source by itself" in ctl("import", "follow", url(source), "--replace", "--yes", *at(standby))[2]
            assert "0 differ" in done("import", "cutover", *at(standby))
            call(standby, "SET", f"after{step}", 1)
            until(lambda standby=standby: runs([standby], "backup"), tell=lambda standby=standby: info(standby)["backup_job_error"])
            until(lambda step=step: restored(tmp_path, f"after{step}") == b"1", pause=0.2)
            assert (info(standby)["standby_job"], info(source)["backup_job"]) == ("none", "dormant")
            until(lambda source=source: call(source, "CDC.SLOT", "LIST") == [])
        declare(second, "--follow", url(first), "--yes")
        assert call(second, "DBSIZE") == 4 and "site-closed" not in ctl("health", *at(second))[1]


def test_both_jobs_outlast_restarts_and_new_passwords_and_show_no_secret(tmp_path):
    def start(name, password, port=None):
        return start_moon(folder=tmp_path / name, port=port, appendonly="yes", args=["--requirepass", password])

    def write(node, password, key):
        with node.client() as c:
            assert c.pipeline([("AUTH", password), ("SET", key, 1)]) == [b"OK", b"OK"]

    for name in ("first", "second"):
        (tmp_path / name).mkdir()
    with start("first", "old-secret") as first, start("second", "old-secret") as second:
        env = {"MOONCTL_AUTH": "old-secret", "MOONCTL_SOURCE_AUTH": "old-secret"}
        write(first, "old-secret", "a")
        declare(first, "--backup", tmp_path / "backups", *QUICK, env=env)
        declare(second, "--follow", url(first), env=env)
        with second.client() as c:
            login = c.pipeline([("AUTH", "old-secret"), ("SITE", "JOB", "standby")])[1].split(b":")[-1].strip()
        shown = [Path(f"/proc/{pid}/cmdline").read_bytes() for pid in job_pids(second)]
        assert len(shown) == 1 and len(login) == 64
        shown += [str(info(second, "old-secret")).encode(), Path(second.log_path).read_bytes()]
        shown += [path.read_bytes() for path in (tmp_path / "second").rglob("*") if path.is_file() and path.stat().st_mode & stat.S_IROTH]
        assert not [text for text in shown if login in text or b"old-secret" in text]
    with start("first", "new-secret", first.port) as first:
        write(first, "new-secret", "b")
        with start("second", "new-secret") as second:
            until(lambda: info(second, "new-secret").get("db0", "").startswith("keys=2,"))
            assert info(first, "new-secret")["sync_full"] == "0"
        until(lambda: restored(tmp_path / "backups", "b") == b"1", pause=0.2)


def test_a_standby_equals_its_source_through_changes_of_both():
    with start_cluster(2, 1, shards=2, **OPTIONS) as first, start_cluster(3, **OPTIONS) as second:
        with first.nodes[0].client() as c:
            c.call("CLIENT", "CAPA", "proxy")
            make_engines(c)
        with Writer(first.nodes) as writer:
            declare(second.nodes[0], "--follow", url(first.primaries[0]))
            first.nodes[0].call("FT.CREATE", "idx", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
            first.nodes[0].call("FUNCTION", "LOAD", LIBRARY)
            move_slots(*first.primaries, 0, 4000)
            writer.go_on()
            move_slots(second.primaries[2], second.primaries[0], 10923, 16383)
            writer.go_on()
        first.primaries[0].kill()  # The node of the URL stays down.
        leader = soon(lambda: runs(second.nodes, "standby"))
        leader.kill()
        leader.start()
        first.wait_ok()
        with Writer(first.alive()):
            soon(lambda: runs(second.nodes, "standby"))
        soon(lambda: ctl("import", "cutover", "--compare-all", *at(second.nodes[0]))[0] == 0)
        assert everything([node.server for node in second.nodes]) == everything([node.server for node in first.alive()])
        assert second.nodes[1].call("FT._LIST") == [b"idx"]
        assert not [node for node in second.nodes if "copied again" in node.log()]


@pytest.mark.parametrize("primaries", [1, 2])
def test_flushes_swaps_and_streams_arrive_as_they_are(primaries):
    with start_cluster(2, **OPTIONS) as first, start_cluster(primaries, **OPTIONS) as second, first.nodes[0].client() as c:
        declare(second.nodes[0], "--follow", url(first.nodes[0]))
        c.call("CLIENT", "CAPA", "proxy")
        replies = c.pipeline([("MSET", "a", 1, "b", 1), ("FLUSHALL",), ("MSET", "b", 2, "c", 2), ("SWAPDB", 0, 1), ("MSET", "a", 3, "b", 3),
                              ("XADD", "s", "IDMP", "producer", "one", "*", "f", 1), ("XGROUP", "CREATE", "s", "g", 0),
                              ("XREADGROUP", "GROUP", "g", "me", "STREAMS", "s", ">"), ("RENAME", "a", "b")])
        assert "the source has 4 keys and the target 4" in done("import", "cutover", "--compare-all", *at(second.nodes[0]))
        with second.nodes[0].client() as promoted:
            assert promoted.pipeline([("CLIENT", "CAPA", "proxy"), ("XADD", "s", "IDMP", "producer", "one", "*", "f", 1)])[1] == replies[5]
        assert not [node for node in second.nodes if "copied again" in node.log()]


def test_a_batch_that_only_some_primaries_have_is_finished_by_the_promotion():
    with start_moon(**OPTIONS) as first, start_cluster(3, **OPTIONS) as second:
        declare(second.nodes[0], "--follow", url(first))
        late = second.primaries[0]  # It has "b", and not the place.
        late.call("CLIENT", "PAUSE", 60000, "WRITE")
        call(first, "MSET", "a", 1, "b", 1, "c", 1)
        until(lambda: any(b"\r\nc\r\n" in value for node in second.nodes for value in node.call("SITE", "PLACES")))
        first.signal(signal.SIGKILL)
        for pid in job_pids(second.leader()):
            os.kill(pid, signal.SIGKILL)
        late.kill()
        late.start()
        second.wait_ok()
        said = done("import", "cutover", "--force", *at(second.nodes[0]))
        assert "WARNING" not in said and "may be missing" in said
        assert [node.call("DBSIZE") for node in second.primaries] == [1, 1, 1]


@pytest.mark.parametrize("giver", [0, 1])
def test_a_slot_that_has_moved_at_the_standby_keeps_its_receipt(giver):
    """The first promotion fails when only the slot's former owner has taken its new receipt."""
    with start_moon(**OPTIONS) as first, start_cluster(2, **OPTIONS) as second:
        declare(second.nodes[0], "--follow", url(first))
        declare(second.nodes[0], "--follow", "off")
        until(lambda: not any(map(job_pids, second.nodes)))
        taker, slot = second.primaries[1 - giver], (100, 16000)[giver]
        move_slots(second.primaries[giver], taker, slot, slot)
        second.wait_ok()
        first.signal(signal.SIGKILL)
        taker.call("CONFIG", "SET", "min-replicas-to-write", 1)
        assert ctl("import", "cutover", "--force", *at(taker))[0] == 1
        taker.call("CONFIG", "SET", "min-replicas-to-write", 0)
        assert "WARNING" not in done("import", "cutover", "--force", *at(taker))


def test_a_whole_copy_outlasts_a_new_one(tmp_path):
    with start_moon(**OPTIONS) as first, start_moon(folder=tmp_path, **OPTIONS) as second:
        call(first, "SET", "old", 1)
        declare(second, "--follow", url(first))
        declare(second, "--follow", "off")
        until(lambda: not job_pids(second))
        call(first, "CDC.SLOT", "DROP", call(first, "CDC.SLOT", "LIST")[0][1])
        with first.client() as c:
            c.pipeline([("SET", f"new{i}", "x" * 10000) for i in range(2500)])
            cursor = re.search(rb"1-[-\d]{20,}", max(call(second, "SITE", "PLACES"), key=len))[0]
            until(lambda: "CURSORTOOOLD" in str(c.pipeline([("BGREWRITEAOF",), ("CDC.READ", "*", cursor, "LIMIT", 1)])[1]), pause=0.2)
        call(second, "CONFIG", "SET", "maxmemory", "20mb")
        code, _, err = ctl("cluster", "set", "--follow", url(first), *at(second))
        assert code == 10 and "keeps the keys that it has" in err and call(second, "DBSIZE") == 1
        call(second, "CONFIG", "SET", "maxmemory", "40mb")
        until(lambda: runs([second], "standby"), pause=0.1)
        assert info(second)["aside_copies"] == "1"
        with first.client() as a, second.client() as b:
            assert contents(a, databases=1) == contents(b, databases=1)
        done("import", "cutover", "--force", *at(second))
        call(second, "FLUSHALL")
        done("data", "restore", tmp_path, os.listdir(tmp_path / "aside")[0], "--merge", "--yes", *at(second))
        assert call(second, "KEYS", "*") == [b"old"]


def test_an_incomplete_standby_does_not_take_the_backups_over(tmp_path):
    with start_moon(**OPTIONS) as first, start_moon(**OPTIONS) as second, second.client() as c:
        call(first, "SET", "k", 1)
        declare(first, "--backup", tmp_path, *QUICK)
        declare(second, "--follow", url(first))
        until(lambda: info(second)["backup_job"] == "dormant")
        declare(second, "--follow", "off")
        until(lambda: not job_pids(second))
        c.call("SITE", "ATTACH", info(second)["site_epoch"])  # As the job does when it begins a new copy.
        c.pipeline([("SITE", "GAPS", "ADD", b"\xff" * 2048), ("FLUSHALL",)])
        said = done("import", "cutover", "--force", *at(second))
        assert "data restore" in said and f"has not taken over the backups in {tmp_path}" in said
        assert info(second)["backup_job"] == "none" and restored(tmp_path, "k") == b"1"


def test_a_standby_needs_a_wal():
    with start_moon(**OPTIONS) as first, start_moon(appendonly="no") as second:
        code, _, err = ctl("cluster", "set", "--follow", url(first), *at(second))
        assert code == 5 and "appendonly yes" in err and call(second, "SET", "k", 1) == b"OK"


def test_the_backups_move_with_the_leader(tmp_path):
    with start_cluster(1, 2, **OPTIONS) as cluster, start_moon() as target:
        declare(cluster.nodes[0], "--backup", tmp_path, *QUICK)
        with Writer(cluster.nodes, lambda i: [("SET", f"k{i}", 1)]) as writer:
            before = runs(cluster.nodes, "backup")
            before.kill()
            writer.go_on()
            with writer.at_rest():
                moment, keys = now(), everything([node.server for node in cluster.nodes])
            soon(lambda: runs(cluster.nodes, "backup"))
            let_pass(1, "the archive passes that moment")
        done("restore", tmp_path, "--at", moment, "--yes", "-p", target.port)
        assert everything([target]) == keys


def test_the_first_format_is_read(tmp_path):
    """The standby has "early", and a backup job. Its source has notes in its WAL, and "late"."""
    shutil.unpack_archive(Path(ROOT, "tests/fixtures/standby-v1/sites.tar.gz"), tmp_path)
    with start_moon(folder=tmp_path / "first", **OPTIONS) as first, start_moon(folder=tmp_path / "second", **OPTIONS) as second:
        assert (info(second)["backup_job"], info(second)["backup_job_url"]) == ("dormant", "/nonexistent/backups")
        declare(second, "--follow", url(first))
        until(lambda: call(second, "MGET", "early", "late") == [b"1", b"2"])
        assert info(first)["sync_full"] == "0"


@pytest.mark.parametrize(("words", "said"), [
    (["--keep", "7d"], "--backup URL is missing"), (["--backup", "backups"], "whole path"), (["--backup", "/b", "--keep", "a week"], "--keep"),
    (["--backup", "/b\nkey-file:/etc/passwd"], "control characters"), (["--follow", "redis://a:secret@127.0.0.1:1"], "holds a password")])
def test_a_wrong_declaration_changes_nothing(words, said):
    with start_moon(**OPTIONS) as node, node.client() as c:
        code, _, err = ctl("cluster", "set", *words, *at(node))
        assert code in (2, 5) and said in err and "secret" not in err
        for lines in ("url:/b\nAWS_CONFIG_FILE:/x\n", "url:--help\n", "url:/b\nkeep:1d\nkeep:2d\n"):
            assert c.call_raw("SITE", "JOB", "backup", lines).startswith(b"-ERR a job has")
        assert c.call_raw("AUTH", "@job", "").startswith(b"-WRONGPASS")
        assert (info(node)["backup_job"], info(node)["standby_job"]) == ("none", "none")
