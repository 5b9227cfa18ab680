"""Tests backups of whole clusters, the archive of their WALs, and `moonctl restore` into targets of another size."""
import contextlib
import glob
import http.server
import json
import os
import secrets
import shutil
import signal
import socket
import subprocess
import threading
import time
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import LIBRARY, OPTIONS, Anywhere, Running, Writer, ctl, done, everything, make_engines, moon_writes, move_slots, now, released_writes
from moonlib.groups import groups_of, hand_over, in_sync, serving
from moonlib.psync import info
from moonlib.released import LEVEL_1, LEVEL_2, LEVEL_3, released_binary
from moonlib.resp import ReplyError, encode
from moonlib.s3 import KEY_ID, S3, SECRET, weed_binary
from moonlib.server import ROOT, StartFailed, free_port, start_moon, start_oracle
from moonlib.setups import usually
from moonlib.together import let_pass
from system.node.data.persistence.test_checkpoint import STARTED, wait_rewritten

EVERY_TYPE = {"string", "list", "set", "zset", "hash", "stream", "ReJSON-RL", "array", "MBbloom--", "MBbloomCF", "CMSk-TYPE", "TopK-TYPE", "TDIS-TYPE",
              "TSDB-TYPE", "graphdata", "queue", "vectorset"}


def create(url, node, *more, env=None):
    return done("backup", "create", url, "-p", node.port, *more, env=env).splitlines()[-1]


def restore(url, node, *more, env=None):
    return json.loads(done("restore", url, "-p", node.port, "--yes", "-o", "json", *more, env=env))


def listed(url, env=None):
    return json.loads(done("backup", "list", url, "-o", "json", env=env))["backups"]


def await_archive(url, moment, env=None):
    soon(lambda: any(b["until"][:23] > moment[:23] for b in listed(url, env)))


def fill(client, rounds=30, writes=moon_writes):
    make_engines(client)
    for i in range(rounds):
        for words in writes(i):
            client.call(*words)


def age(node, name="backup_age_seconds"):
    with node.client() as c:
        return int(c.call("INFO", "persistence").split(name.encode() + b":")[1].split()[0])


def define(client):
    """Returns the id of a workspace, and a time at which price:tea was 1."""
    client.call("FUNCTION", "LOAD", LIBRARY)
    client.call("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SKIPINITIALSCAN", "SCHEMA", "title", "TEXT")
    client.call("FT.ALIASADD", "papers", "docs")
    client.call("FT.SYNUPDATE", "docs", "g", "word1", "first")
    client.call("FT.DICTADD", "names", "ada")
    client.call("ACL", "SETUSER", "clerk", "on", ">pw", "~doc:*", "+get", "(+set ~draft:*)")
    client.call("TEMPORAL.RETAIN", "price:", 3600000)
    workspace = client.call("WS", "CREATE", "acme", "TOKEN", "t", "KEYS", 3).decode()
    for i in range(3):
        client.call("SET", f"{{{workspace.replace('-', '')}}}:k{i}", i)
    let_pass(0.005, "the moment differs from that of any write")
    client.call("SET", "price:tea", 1)
    client.call("SET", "price:still", 7)
    let_pass(0.005, "the moment differs from that of any write")
    then = int(time.time() * 1000)
    let_pass(0.005, "the moment differs from that of any write")
    client.call("SET", "price:tea", 2)
    client.call("SET", "price:new", 3)
    return workspace, then


def definitions_of(servers, workspace, then):
    with Anywhere(servers) as c:
        space = c.call("WS", "INFO", workspace)  # From `keys` on, the reply shows usage, which depends on the node that is asked.
        return [c.call("FT.SEARCH", "papers", "first", "LIMIT", 0, 0), c.call("FT.DICTDUMP", "names"), c.call("ACL", "GETUSER", "clerk"),
                space[:space.index(b"keys")], [c.call("TEMPORAL.GET", f"price:{name}", "AS_OF", then) for name in ("tea", "still", "new")],
                c.call("TEMPORAL.HISTORY", "price:tea")]


def through_failover_and_move(tmp_path, url, primaries, into, env=None):
    with start_cluster(primaries, 1, shards=2, **OPTIONS) as source, Anywhere(source.nodes) as c:
        groups = [in_sync(members) for members in groups_of(source)]
        workspace, then = define(c)
        make_engines(c)
        moments, defined = [], []

        def mark():
            writer.go_on()
            with writer.at_rest():
                moments.append((now(), everything([serving(members) for members in groups])))
                defined[:] = definitions_of(source.alive(), workspace, then)
            await_archive(url, moments[-1][0], env)

        with Writer(source.nodes) as writer, Running(tmp_path / "run.log", "backup", "run", url, "--interval", "200ms", "-p", groups[0][0].port, env=env) as run:
            soon(lambda: listed(url, env))
            mark()
            move_slots(groups[0][0], groups[1][0], 100, 2000)
            groups[1][0].call("BGREWRITEAOF")
            mark()
            groups[0][0].kill()  # This is the node whose address the archiver was given.
            mark()
            hand_over(groups[1][1])
            mark()
            assert run.stop() == 0
        assert 0 <= age(groups[1][0]) < 600 and 0 <= age(groups[1][0], "backup_archive_age_seconds") < 600
    assert {held["type"] for held in moments[0][1].values() if isinstance(held, dict) and "type" in held} >= EVERY_TYPE
    assert defined[0][0] > 0 and defined[4] == [b"1", b"7", None]
    done("backup", "verify", url, env=env)
    with start_cluster(into, 0, shards=3, **OPTIONS) as target:
        target.wait_ok()
        for moment, held in moments[::-1]:
            result = restore(url, target.nodes[-1], "--at", moment, "--replace", env=env)
            assert everything(target.nodes) == held
            assert result["keys_restored"] == result["keys_in_target"] == len(held) - 1
            if moment == moments[-1][0]:
                assert definitions_of(target.nodes, workspace, then) == defined
    with start_moon(shards=2, **OPTIONS) as single:
        restore(url, single, "--at", moments[-1][0], env=env)
        assert everything([single]) == moments[-1][1]
        assert definitions_of([single], workspace, then) == defined


def test_a_cluster_is_restored_to_any_moment_through_a_failover_and_a_move(tmp_path):
    through_failover_and_move(tmp_path, tmp_path / "backups", 2, 3)


def test_a_backup_is_of_one_moment_and_from_replicas(tmp_path):
    with start_cluster(2, 1, shards=2, **OPTIONS) as source:
        for members in groups_of(source):
            in_sync(members)
        ends = threading.Event()

        def count():  # The keys are in different groups, and b never exceeds a.
            with Anywhere(source.nodes) as c:
                while not ends.is_set():
                    c.call("INCR", "a")
                    c.call("INCR", "b")

        counter = threading.Thread(target=count)
        counter.start()
        try:
            soon(lambda: source.primaries[0].call("GET", "b"))
            said = [done("backup", "create", tmp_path / "b", "-p", node.port) for node in source.nodes]
        finally:
            ends.set()
            counter.join()
        assert any("2 groups, 2 of them read from a replica" in text for text in said), said
    with start_moon() as single, single.client() as c:
        for text in said:
            restore(text.split()[-1], single, "--replace")
            a, b = map(int, c.call("MGET", "a", "b"))
            assert a - b in (0, 1)


def test_a_backup_reaches_back_across_a_move(tmp_path):
    with start_cluster(2, **OPTIONS) as source, Anywhere(source.nodes) as c, start_moon(**OPTIONS) as single:
        fill(c, 5)
        held, before = everything(source.nodes), now()
        move_slots(*source.nodes, 0, 4000)
        restore(create(tmp_path, source.nodes[0]), single, "--at", before)
        assert everything([single]) == held


def test_a_backup_that_lacks_a_group_fails_and_replaces_no_other(tmp_path):
    with start_cluster(3, **OPTIONS) as source, Anywhere(source.nodes) as c, start_moon() as single:
        for key in "abc":
            c.call("SET", key, 1)
        create(tmp_path, source.nodes[0])
        source.nodes[2].kill()
        code, out, err = ctl("backup", "create", tmp_path, "--keep-last", 1, "-p", source.nodes[0].port)
        assert code == 10 and f":{source.nodes[2].port}" in err
        done("backup", "prune", tmp_path, "--keep-last", 1)
        assert [b["kind"] for b in listed(tmp_path)] == ["cluster", "partial"]
        assert restore(tmp_path, single)["keys_restored"] == 3
        assert restore(out.split()[-1], single, "--replace")["keys_restored"] == 2


def test_a_restored_log_is_not_given_to_its_group_unasked(tmp_path):
    with start_cluster(1, 1, **OPTIONS) as cluster:
        primary, replica = in_sync(cluster.nodes)
        primary.call("SET", "k", "precious")
        backup = create(tmp_path / "b", primary)
        primary.call("FLUSHALL")
        hand_over(replica)
        primary.stop()
        done("backup", "restore", backup, tmp_path / "restored")
        shutil.rmtree(f"{primary.folder}/log")
        shutil.copytree(tmp_path / "restored", primary.folder, dirs_exist_ok=True)
        with pytest.raises(StartFailed, match="would overwrite it"):
            primary.start()
        shutil.rmtree(f"{primary.folder}/raft")
        replica.kill()
        primary.start().call("CONFIG", "SET", "cluster-require-full-coverage", "no")
        with Anywhere([primary]) as c:
            assert c.call("GET", "k") == b"precious"


def test_a_slot_that_moves_key_by_key_is_whole(tmp_path):
    with start_cluster(2, **OPTIONS) as source, start_moon() as single:
        source.wait_ok()
        one, other = source.nodes
        one.call("MSET", "{b}1", 1, "{b}2", 2)
        other.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", one.id)
        one.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", other.id)
        one.call("MIGRATE", "127.0.0.1", other.port, "{b}1", 0, 60000)
        assert restore(create(tmp_path, one), single)["keys_in_target"] == 2
        code, _, err = ctl("export", "rdb", tmp_path / "dump.rdb", "-p", one.port)
        assert code == 5 and "moving" in err and not glob.glob(f"{tmp_path}/dump*")


def test_a_restore_from_the_archive_has_the_users_of_its_moment(tmp_path):
    url = tmp_path / "backups"
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.call("ACL", "SETUSER", "gone", "on", ">pw")
        with Running(tmp_path / "run.log", "backup", "run", url, "--interval", "100ms", "-p", node.port):
            await_archive(url, now())
            before = now()
            await_archive(url, before)
            c.pipeline([("ACL", "DELUSER", "gone"), ("ACL", "SETUSER", "new", "on", ">pw")])
            for _ in range(3):
                await_archive(url, now())
    pieces = [Path(path).read_bytes() for path in sorted(glob.glob(f"{url}/*/archive/*"))]
    assert b"\nacl " not in pieces[-1], "users are written only when they change"
    for at, users in ((("--at", before), [b"default", b"gone"]), ((), [b"default", b"new"])):
        with start_moon(**OPTIONS) as target, target.client() as c:
            restore(url, target, *at)
            assert c.call("ACL", "USERS") == users


def test_a_flush_is_undone(tmp_path):
    """Undoes a flush from an archive, across restarts of the node and of the archiver. Then it does so without an archive, from a later
    backup."""
    url, data = tmp_path / "backups", tmp_path / "data"
    data.mkdir()
    port, argv = free_port(), ("backup", "run", url, "--interval", "100ms")
    with start_moon(shards=2, folder=str(data), port=port, **OPTIONS) as node, node.client() as c:
        fill(c)
        with Running(tmp_path / "run.log", *argv, "-p", port) as run:
            await_archive(url, now())
            assert run.stop() == 0
        c.pipeline([("SELECT", 3), ("SET", "other", "database"), ("SELECT", 0), ("SET", "large", "x" * 3000000), ("RENAME", "large", "renamed")])
        node.kill()
    with start_moon(shards=3, folder=str(data), port=port, **OPTIONS) as node, node.client() as c:
        with Running(tmp_path / "run.log", *argv, "-p", port):
            c.call("INCR", "count:1")
            held, before = contents(c), now()
            c.call("FLUSHALL")
            await_archive(url, now())
        assert len(listed(url)) == 1
        for source in (url, create(tmp_path / "later", node)):
            c.call("FLUSHALL")
            restore(source, node, "--at", before)
            assert contents(c) == held
        for moment in ("2020-01-01T00:00:00Z", now()):
            code, _, err = ctl("restore", url, "--at", moment, "-p", port, "--replace", "--yes")
            assert code == 5 and "no backup reaches" in err
        assert contents(c) == held
    with start_cluster(1, args=["--enable-debug-command", "yes"]) as cluster:
        cluster.wait_ok()
        restore(url, cluster.nodes[0], "--at", before)
        assert contents(cluster.nodes[0].client()) == held


def test_a_prefix_or_a_workspace_beside_live_data(tmp_path):
    with start_moon(shards=2, **OPTIONS) as node, node.client() as c:
        workspace, _ = define(c)
        fill(c)
        c.call("MSET", "a*b:1", 1, "a*b:2", 2, "axb:1", 1)
        backup, held = create(tmp_path, node), contents(c)
        c.pipeline([("MSET", "a*b:1", "later", "a*b:3", 3, "axb:1", "later"), ("DEL", "a*b:2"), ("WS", "DROP", workspace)])
        for more, text in (((), "the target has"), (("--prefix", "a*b:"), "has 2 keys"), (("--prefix", "a*b:", "--replace"), "--yes")):
            code, _, err = ctl("restore", backup, "-p", node.port, *more)
            assert code == 5 and text in err
        assert "DELETES 2 keys" in done("restore", backup, "-p", node.port, "--prefix", "a*b:", "--replace", "--dry-run")
        assert restore(backup, node, "--prefix", "a*b:", "--merge")["keys_kept"] == 1
        assert c.call("MGET", "a*b:1", "a*b:2", "a*b:3") == [b"later", b"2", b"3"]
        restore(backup, node, "--prefix", "a*b:", "--replace")
        assert ctl("restore", backup, "-p", node.port, "--workspace", "nobody")[0] == 3
        assert restore(backup, node, "--workspace", "acme")["keys_restored"] == 3
        assert contents(c) == {**held, "0/axb:1": {**held["0/axb:1"], "value": "later"}}
        c.call("WS", "AUTH", workspace, "t")
        with pytest.raises(ReplyError, match="quota"):
            c.call("SET", "fourth", 1)


def test_damage_is_found_before_the_target_is_touched(tmp_path):
    url = tmp_path / "backups"
    with start_cluster(2, **OPTIONS) as source, Anywhere(source.nodes) as c:
        fill(c)
        with Running(tmp_path / "run.log", "backup", "run", url, "--interval", "50ms", "-p", source.nodes[0].port) as run:
            for _ in range(3):
                c.call("INCR", "n")
                await_archive(url, now())
            assert run.stop() == 0
    (backup,) = glob.glob(f"{url}/*")
    files = [f"{backup}/BACKUP", glob.glob(f"{backup}/part-1/log/log-*")[0], sorted(glob.glob(f"{backup}/archive/*"))[1]]
    with start_moon() as node, node.client() as c:
        c.call("SET", "live", 1)
        for path in files:
            with open(path, "rb") as file:
                whole = file.read()
            middle = len(whole) // 2
            for damaged in (None, whole[:middle], whole[:middle] + bytes([whole[middle] ^ 1]) + whole[middle + 1:]):
                os.unlink(path)
                if damaged is not None:
                    with open(path, "wb") as file:
                        file.write(damaged)
                for argv in (("backup", "verify", url), ("restore", url, "-p", node.port, "--replace", "--yes", "--work-dir", tmp_path)):
                    code, _, err = ctl(*argv)
                    assert code == 10 and "damaged" in err, (path, argv, err)
                with open(path, "wb") as file:
                    file.write(whole)
        assert c.call("KEYS", "*") == [b"live"] and not glob.glob(f"{tmp_path}/moon-restore-*")
        c.call("CONFIG", "SET", "maxmemory", 1)
        code, _, err = ctl("restore", url, "-p", node.port, "--merge")
        assert code == 5 and "OOM" in err and "part of the data" in err


def increments_and_retention(url, env=None):
    with start_moon(shards=2, **OPTIONS) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", secrets.token_hex(200000)) for i in range(10)])
        made = [create(url, node, env=env)]
        for i in range(2):
            c.call("SET", "more", i)
            out = done("backup", "create", url, "-p", node.port, env=env)
            assert "4.0 MB of them shared" in out, out
            made.append(out.split()[-1])
        held = contents(c)
        assert ctl("backup", "prune", url, "--keep", "1d", env=env) == (0, "", "")
        done("backup", "prune", url, "--keep-last", 1, env=env)
        assert [b["name"] for b in listed(url, env)] == [os.path.basename(made[-1])]
        assert "shared" not in done("backup", "create", url, "-p", node.port, "--full", env=env)
        done("backup", "verify", url, env=env)
        restore(made[-1], node, "--replace", env=env)
        assert contents(c) == held


def test_increments_and_retention(tmp_path):
    increments_and_retention(tmp_path)


def test_a_node_that_went_back_shares_nothing_of_its_other_future(tmp_path):
    for name in ("data", "earlier"):
        (tmp_path / name).mkdir()
    with start_moon(folder=str(tmp_path / "data"), **OPTIONS) as node, node.client() as c:
        c.call("SET", "k", "first")
    shutil.copytree(tmp_path / "data" / "log", tmp_path / "earlier" / "log")
    adopt = []
    for folder, value in (("data", "aaaa"), ("earlier", "bbbb")):
        with start_moon(folder=str(tmp_path / folder), **OPTIONS) as node, node.client() as c:
            c.call("SET", "k", value)
            backup = create(tmp_path / "b", node, *adopt)
            restore(backup, node, "--replace")
            assert c.call("GET", "k") == value.encode()
            adopt = ["--adopt", os.path.basename(backup)]


def test_a_checkpoint_does_not_take_the_log_from_a_slow_backup(tmp_path):
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", "v" * 100000) for i in range(20)])
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        with Running(tmp_path / "log", "backup", "create", tmp_path / "b", "--max-rate", "2mb", "-p", node.port) as run:
            soon(lambda: b"backup.read" in c.call("INFO", "commandstats"))
            c.pipeline([("FLUSHALL",), ("BGREWRITEAOF",)])
            wait_rewritten(c, 2)
            assert run.process.wait(60) == 0
        assert restore(tmp_path / "b", node)["keys_in_target"] == 20


def test_encrypted_data_stays_encrypted(tmp_path):
    key, other = tmp_path / "key", tmp_path / "other"
    for path in (key, other):
        path.write_text(secrets.token_hex(32) + "\n")
        path.chmod(0o600)
    with start_moon(appendonly="yes", args=["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key]) as node, node.client() as c:
        with Running(tmp_path / "run.log", "backup", "run", tmp_path / "b", "--interval", "50ms", "--prove-every", "100ms", "--key-file", key, "--work-dir", tmp_path,
                     "-p", node.port) as run:
            soon(lambda: "proven:" in run.said())
            for name in ("backed-up", "archived"):
                c.call("SET", name, "nobody-may-read-this")
                await_archive(tmp_path / "b", now())
        assert subprocess.run(["grep", "-rq", "nobody-may", tmp_path / "b"], check=False).returncode == 1
        assert restore(tmp_path / "b", node, "--replace")["keys_restored"] == 2
    with start_moon() as plain:
        for more in ((), ("--key-file", other)):
            code, _, err = ctl("restore", tmp_path / "b", "-p", plain.port, *more)
            assert code == 5 and "--key-file" in err, err
        assert restore(tmp_path / "b", plain, "--key-file", key)["keys_restored"] == 2


def test_copies_of_directories_restore_together(tmp_path):
    """Earlier versions made backups in this form: one directory copy for each primary."""
    with start_cluster(2, **OPTIONS) as source, Anywhere(source.nodes) as c, start_moon(**OPTIONS) as single:
        fill(c)
        folders = [tmp_path / "a", tmp_path / "b"]
        for round_ in range(2):
            held = everything(source.nodes)
            made = [done("backup", "create", folder, "--dir", node.folder).split()[-1] for folder, node in zip(folders, source.nodes)]
            for urls in (made, folders):  # A folder stands for its newest backup.
                done("restore", *urls, "-p", single.port, "--replace", "--yes")
                assert everything([single]) == held
            for key in "abcd":
                c.call("SET", key, round_)
        whole = create(tmp_path / "whole", single)
        for url, code, text in ((whole, 2, "cannot be combined"), (tmp_path / "none", 3, "no backup in")):
            result = ctl("restore", made[0], url, "-p", single.port, "--replace", "--yes")
            assert result[0] == code and text in result[2]


@pytest.mark.full
@pytest.mark.parametrize("release", [LEVEL_1, LEVEL_2, LEVEL_3])
def test_backups_of_the_last_release(tmp_path, release):
    binary = released_binary(release)
    with start_moon(shards=2, binary=binary, **OPTIONS) as old, old.client() as c:
        workspace, then = define(c)
        fill(c, writes=released_writes)
        by_old = subprocess.run([binary + "ctl", "backup", "create", tmp_path / "old", "-p", str(old.port)], capture_output=True, text=True, check=True)
        held, history = contents(c), c.call("TEMPORAL.HISTORY", "price:tea")
        made = [by_old.stdout.split()[-1], create(tmp_path / "new", old)]
    for backup in made:
        with start_moon(shards=3, **OPTIONS) as node, node.client() as c:
            restore(backup, node)
            assert contents(c) == held and c.call("TEMPORAL.HISTORY", "price:tea") == history
            assert c.call("TEMPORAL.GET", "price:tea", "AS_OF", then) == b"1" and c.call("WS", "AUTH", workspace, "t") == b"OK"


def test_the_first_format_is_read():
    """The fixture is an archived backup of two groups. It is never regenerated."""
    url = f"{ROOT}/tests/fixtures/backup-v1"
    done("backup", "verify", url)
    with start_moon() as node, node.client() as c:
        restore(url, node)
        assert c.call("MGET", "a", "b") == [b"archived"] * 2 and c.call("ACL", "USERS") == [b"clerk", b"default"]
        restore(f"{url}/{listed(url)[0]['name']}", node, "--replace")
        assert c.call("MGET", "a", "b") == [b"backed up"] * 2


def test_a_cluster_is_exported_for_redis(tmp_path):
    with start_cluster(2, **OPTIONS) as source, Anywhere(source.nodes) as c:
        define(c)
        fill(c, writes=released_writes)
        for n in range(5):
            c.call("DEL", f"fields:{n}")
        held = everything(source.nodes)
        for reader in ("redis", "moon"):
            (tmp_path / reader).mkdir()
            code, _, err = ctl("export", "rdb", tmp_path / reader / "dump.rdb", "--for", reader, "-p", source.nodes[1].port)
            assert code == 0 and err.count("left out") == (4 if reader == "redis" else 0), err
    with start_oracle(folder=str(tmp_path / "redis")) as redis, redis.client() as c:
        assert contents(c) == {name: value for name, value in held.items() if not name.startswith(("0/graph:", "0/queue:", "0/vectors:"))}
    with start_moon(folder=str(tmp_path / "moon"), **OPTIONS) as node, node.client() as c:
        assert contents(c) == held and len(c.call("TEMPORAL.HISTORY", "price:tea")) == 2


def test_pitr_refuses_moments_before_the_node_had_the_data(tmp_path):
    with start_cluster(1, **OPTIONS) as cluster, start_moon(**OPTIONS) as follower, follower.client() as c:
        cluster.wait_ok()
        primary, late = cluster.nodes[0], cluster.start_node()
        primary.call("SET", "a", "precious")
        before = now()
        late.meet(primary)
        late.call("CLUSTER", "REPLICATE", primary.id)
        in_sync([primary, late])
        c.call("REPLICAOF", "127.0.0.1", primary.port)
        soon(lambda: b"master_link_status:up" in c.call("INFO", "replication"))
        for i, node in enumerate((late, follower)):
            soon(lambda node=node: "any moment from" in ctl("pitr", "list", "-p", node.port)[1])
            code, _, err = ctl("pitr", "restore", before, tmp_path / "none", "-p", node.port)
            assert code == 5 and "copied its data from another" in err
            done("pitr", "restore", now(), tmp_path / str(i), "-p", node.port)
            with start_moon(folder=str(tmp_path / str(i)), appendonly="yes") as reader, reader.client() as r:
                assert r.call("GET", "a") == b"precious"


@pytest.mark.parametrize("shards", (1, 3))
def test_a_recovery_target_counts_once(shards, tmp_path):
    @contextlib.contextmanager
    def started(*args):
        with start_moon(shards=shards, folder=str(tmp_path), appendonly="yes", args=args) as node, node.client() as c:
            yield c

    with started() as c:
        c.pipeline([("SET", f"{{a}}{i}", i) for i in range(6)])  # These writes go into one frame.
        moment = now()
        c.call("MSET", "late", 1, "{a}6", 6)
        source = soon(lambda: [e["source"] for e in map(json.loads, c.call("CDC.READ", "*", 0)[1:]) if e["after"]["key"] == "{a}2"])[0]
    for setting, value, text in (("lsn", 10**9, "no change"), ("time", "2999-01-01T00:00:00Z", "in the future"), ("time", "yesterday", "a time such as")):
        with pytest.raises(StartFailed, match=text), started(f"--recovery-target-{setting}", value):
            pass
    with started("--recovery-target-time", moment) as c:
        assert c.call("DBSIZE") == 6
    place = f"{source['generation']}:{source['shard']}:{source['lsn']}"
    with started("--recovery-target-lsn", place) as c:
        assert sorted(c.call("KEYS", "*")) == [b"{a}0", b"{a}1", b"{a}2"]
        c.call("SET", "after", 1)
    with started("--recovery-target-lsn", place) as c:
        assert c.call("DBSIZE") == 4
    with start_moon(folder=sorted(glob.glob(f"{tmp_path}/before-recovery-*"))[0], appendonly="yes") as node, node.client() as c:
        assert c.call("DBSIZE") == 8


def test_a_slot_with_a_short_history_does_not_shorten_that_of_others(tmp_path):
    def past_of(client):
        return [getattr(reply, "text", reply) for reply in client.pipeline([("TEMPORAL.GET", key, "AS_OF", then) for key in ("p:{a}", "p:{b}")])]

    with start_cluster(primaries=2, **OPTIONS) as source, Anywhere(source.nodes) as c:
        old, new = source.nodes
        c.call("TEMPORAL.RETAIN", "p:", 3600000)
        for value in ("early", "late"):
            then = old.call("TEMPORAL.SNAPSHOT_AT")
            let_pass(0.005, "the moment differs from that of any write")
            for key in ("p:{a}", "p:{b}"):
                c.call("SET", key, value)
            let_pass(0.005, "the moment differs from that of any write")
        slot = old.call("CLUSTER", "KEYSLOT", "b")
        new.call("CLUSTER", "SETSLOT", slot, "IMPORTING", old.id)
        old.call("CLUSTER", "SETSLOT", slot, "MIGRATING", new.id)
        old.call("MIGRATE", "127.0.0.1", new.port, "p:{b}", 0, 60000)
        for node in (new, old):
            node.call("CLUSTER", "SETSLOT", slot, "NODE", new.id)
        soon(lambda: "horizon" in new.error("TEMPORAL.GET", "p:{b}", "AS_OF", then))
        past = past_of(new.client())
        assert past[0] == b"early"
        create(tmp_path / "backups", old)
    (tmp_path / "target").mkdir()
    with start_moon(shards=3, folder=str(tmp_path / "target"), **OPTIONS) as target:
        restore(tmp_path / "backups", target)
        assert past_of(target.client()) == past
    with start_moon(shards=2, folder=str(tmp_path / "target"), **OPTIONS) as target:
        assert past_of(target.client()) == past
    with start_moon(**OPTIONS) as target:
        restore(tmp_path / "backups", target, "--prefix", "p:")
        assert past_of(target.client()) == [past[1]] * 2


def test_commands_of_backups_refuse_nonsense():
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.pipeline([("SET", "k", "v"), ("XADD", "s", "1-1", "f", "v")])
        for words in (("BACKUP.READ", 1, 0, 7, 10**6, 10**18), ("BACKUP.READ", 99, 0, 0, 100, 10**18), ("BACKUP.READ", 1, 999, 0, 1, 1), ("BACKUP.STATE", -1),
                      ("BACKUP.HOLD", 1, 10**9), ("BACKUP.HOLD", 1, 1, *range(99)), ("BACKUP.APPLY", "k", 0, 9), ("BACKUP.APPLY", "k", 9, 2, "short"),
                      ("BACKUP.APPLY", "k", 0, 19, "\x06", "junk"), ("BACKUP.APPLY", "new", 0, 19, "", "junk"), ("BACKUP.HORIZON", "none", 0),
                      *(("BACKUP.APPLY", "k", 9, 4, *horizon) for horizon in ((), (-1,), (2**60,), (1, 2))),
                      ("BACKUP.LOAD", "new", "", b"\0\1v", "odd"), ("BACKUP.LOAD", "new", -1, b"\0\1v"), ("BACKUP.LOAD", "new", "", ""),
                      *(("BACKUP.LOAD", "new", expiry, value) for expiry in ("", 2**60) for value in (b"\0\2v", b"\0\1vv", b"\2\0", b"\xee"))):
            with pytest.raises(ReplyError):
                c.call(*words)
        assert c.call("DBSIZE") == 2


def test_keys_of_one_slot_are_restored_in_batches(tmp_path):
    folder = str(tmp_path / "target")
    os.mkdir(folder)
    with start_moon(shards=2, **OPTIONS) as source, source.client() as c, start_moon(shards=3, folder=folder, **OPTIONS) as target, target.client() as there:
        for db in (0, 3):
            c.call("SELECT", db)
            c.pipeline([words for i in range(1500) for words in (("SET", f"{{s}}plain:{i}", i if i % 2 else "x" * i), ("HSET", f"{{s}}hash:{i}", "f", i),
                                                                 ("SET", f"{{s}}timed:{i}", i, "EX", 100000))])
        c.pipeline([("SET", "{s}large", os.urandom(300000)), ("SET", "", ""), ("SELECT", 0)])
        own = [("SET", "{s}hash:7", "own"), ("RPUSH", "{s}plain:7", "own")]
        there.pipeline(own)
        result = restore(create(tmp_path / "backups", source), target, "--merge")
        assert (result["keys_restored"], result["keys_kept"]) == (9000, 2)
        assert 0 < int(there.call("INFO", "commandstats").split(b"backup.load:calls=")[1].split(b",")[0]) < 200
        c.pipeline([("DEL", "{s}hash:7", "{s}plain:7"), *own])
        held = contents(c)
        assert contents(there) == held
    with start_moon(folder=folder, **OPTIONS) as target, target.client() as c:
        assert contents(c) == held


def small_values(name):
    return [("SET", f"{name}:string", name), ("SET", f"{name}:number", -7), ("RPUSH", f"{name}:list", "b", 1, "", "b"), ("SADD", f"{name}:set", 3, 1, name),
            ("HSET", f"{name}:hash", "z", 1, "a", ""), ("ZADD", f"{name}:zset", "-inf", "a", 0.1, 7, 1e300, "c")]


@pytest.mark.parametrize("shards", usually(3, of=[1, 3]))
def test_keys_that_only_the_checkpoint_names_bypass_the_replay(shards, tmp_path):
    """A key that any kind of later WAL record touches must not bypass the replay, or the restore would have its old value from the
    checkpoint."""
    kinds = [words[1].split(":")[1] for words in small_values("")]
    with start_moon(shards=shards, **OPTIONS) as source, source.client() as c, start_moon(shards=2, **OPTIONS) as target, target.client() as there:
        def restored_equal():
            backup = create(tmp_path / "backups", source)
            result = restore(backup, target, "--replace")
            assert result["keys_kept"] == 0 and result["keys_restored"] == result["keys_in_target"]
            assert contents(there) == contents(c)
            return backup

        names = ("still", "timed", "persisted", "retimed", "deleted", "renamed", "covered", "moved", "changed", "price")
        c.pipeline([words for name in names for words in small_values(name)])
        c.pipeline([("EXPIRE", f"{name}:{kind}", 100000) for name in names[1:4] for kind in kinds])
        c.pipeline([("RPUSH", "long:list", *range(1000)), ("SADD", "long:set", *map(hex, range(1000))), ("SET", "long:string", os.urandom(300000)),
                    ("HSET", "fields", "a", 1, "b", 2), ("HEXPIRE", "fields", 100000, "FIELDS", 1, "a"), ("TEMPORAL.RETAIN", "price:", 3600000)])
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        for kind in kinds:
            c.pipeline([("PERSIST", f"persisted:{kind}"), ("EXPIRE", f"retimed:{kind}", 200000), ("DEL", "none", f"deleted:{kind}"),
                        ("RENAME", f"renamed:{kind}", f"covered:{kind}"), ("MOVE", f"moved:{kind}", 2)])
        c.pipeline([("APPEND", "changed:string", "+"), ("INCR", "changed:number"), ("RPUSH", "changed:list", 0), ("SREM", "changed:set", 1),
                    ("HSET", "changed:hash", "new", 1), ("ZADD", "changed:zset", 1, "a"), ("RENAME", "long:list", "changed:number")])
        backup = restored_equal()
        done("backup", "restore", backup, tmp_path / "copy")
        with start_moon(folder=str(tmp_path / "copy"), shards=shards, appendonly="yes", args=["--replay-for-restore", "yes"]) as scratch, scratch.client() as inside:
            bypassed = set(c.call("KEYS", "*")) - set(inside.call("KEYS", "*"))
        may_bypass = {f"{name}:{kind}".encode() for name in names[:2] for kind in kinds}
        # A few keys are replayed unnecessarily, because they share a counter with another key.
        assert bypassed <= may_bypass and len(bypassed) > len(may_bypass) / 2
        there.call("SET", "still:own", 1)
        restore(backup, target, "--replace", "--prefix", "still:")
        assert contents(there) == contents(c)
        for checkpoints, words in enumerate((("SWAPDB", 0, 2), ("FLUSHDB",), ("FLUSHALL",)), 2):
            c.call(*words)
            restored_equal()
            c.pipeline(small_values("still"))
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, checkpoints)


def test_a_long_reply_of_frames_keeps_its_place_and_needs_no_reader():
    """The node sends such a reply in slices."""
    with start_moon(shards=1, **OPTIONS) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", os.urandom(50000)) for i in range(60)])
        state = c.call("BACKUP.STATE", 0)
        read = ("BACKUP.READ", 1, 0, 0, state[1][0], 2**62)
        frames = c.call(*read)
        assert len(frames) >= 2**20
        assert c.pipeline([("ECHO", "a"), read, read, ("ECHO", "b")]) == [b"a", frames, frames, b"b"]
        with contextlib.ExitStack() as stack:
            silent = [stack.enter_context(socket.create_connection(("127.0.0.1", node.port))) for _ in range(3)]
            for link in silent:
                link.sendall(encode(read) * 20)
                assert link.recv(1) == b"$"
            silent[0].close()
            assert c.call(*read) == frames
            node.signal(signal.SIGTERM)
            assert node.process.wait(60) == 0


def test_a_killed_archiver_goes_on_without_a_gap(tmp_path):
    url, moments = tmp_path / "backups", []
    with start_moon(shards=2, **OPTIONS) as node, node.client() as c:
        for i in range(3):
            with Running(tmp_path / "run.log", "backup", "run", url, "--interval", "50ms", "-p", node.port):
                await_archive(url, now())
                soon(lambda: 0 <= age(node, "backup_archive_age_seconds") <= 1)
            # The archiver was killed. A checkpoint would delete the WAL that it has not read yet, unless the node keeps that for it.
            c.pipeline([("RPUSH", "list", i), ("SET", f"k{i}", i)])
            moments.append((now(), contents(c)))
            c.call("DEL", f"k{i}")
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, i + 1)
        soon(lambda: age(node, "backup_archive_age_seconds") >= 1)
        with Running(tmp_path / "run.log", "backup", "run", url, "--interval", "50ms", "-p", node.port):
            await_archive(url, now())
        assert len(listed(url)) == 1
    with start_moon(**OPTIONS) as target, target.client() as c:
        for moment, held in moments:
            restore(url, target, "--at", moment, "--replace")
            assert contents(c) == held


# ---- S3


def test_s3_needs_credentials_and_a_server(tmp_path):
    closed = ("--s3-endpoint", f"http://127.0.0.1:{free_port()}")
    code, _, err = ctl("backup", "list", "s3://backups/x", *closed)
    assert code == 4 and "AWS_ACCESS_KEY_ID" in err
    (tmp_path / "keys").write_bytes(b"\xef\xbb\xbf[default]\r\n[ops]\r\naws_access_key_id = a\r\naws_secret_access_key = b\r\n")
    code, _, err = ctl("backup", "list", "s3://backups/x", *closed, env={"AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "keys"), "AWS_PROFILE": "ops"})
    assert code == 1 and "connect" in err
    assert ctl("backup", "list", "s3://", *closed)[0] == 2 and ctl("backup", "list", "ftp://x")[0] == 2


@pytest.mark.parametrize("status, name", [(403, "QuotaExceeded"), (400, "XMinioAdminBucketQuotaExceeded")])
def test_a_full_bucket_is_not_blamed_on_the_credentials(status, name):
    class FullBucket(http.server.BaseHTTPRequestHandler):
        def answer(self, code, text):
            self.send_response(code)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text.encode())

        def do_GET(self):
            self.answer(200, "<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>")

        def do_PUT(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.answer(status, f"<Error><Code>{name}</Code></Error>")

    with http.server.HTTPServer(("127.0.0.1", 0), FullBucket) as bucket, start_moon(**OPTIONS) as node:
        threading.Thread(target=bucket.serve_forever, args=(0.01,), daemon=True).start()
        code, _, err = ctl("backup", "create", "s3://backups/full", "--s3-endpoint", f"http://127.0.0.1:{bucket.server_port}", "-p", node.port,
                           env={"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET})
        bucket.shutdown()
    assert code == 1 and name in err and "The bucket is full" in err, err


def test_a_merge_that_fails_does_not_advise_to_delete_live_keys(tmp_path):
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.call("SET", "old", 1)
        backup = create(tmp_path / "backups", node)
        c.pipeline([("DEL", "old"), ("SET", "live", 1), ("CONFIG", "SET", "maxmemory", 1)])
        code, _, err = ctl("restore", backup, "-p", node.port, "--merge")
        assert code == 5 and "again with --merge" in err and "--replace" not in err, err
        c.call("CONFIG", "SET", "maxmemory", 0)
        assert restore(backup, node, "--merge")["keys_in_target"] == 2


@pytest.fixture(name="s3", scope="module")
def fixture_s3(tmp_path_factory):
    binary = weed_binary()
    if binary is None:
        pytest.skip("SeaweedFS is missing: set MOON_WEED_BIN, or install micromamba")
    with S3(binary, tmp_path_factory.mktemp("s3")) as server:
        yield server


@pytest.mark.full
def test_declared_backups_go_to_s3_with_the_keys_of_their_declaration(s3):
    with start_moon(appendonly="yes") as node, node.client() as c, start_moon() as target, target.client() as there:
        declare = ("cluster", "set", "--backup", "s3://backups/declared", "--interval", "200ms", "--prove-every", 0, "--wait", "60s", "-p", node.port)
        code, _, err = ctl(*declare, env={**s3.env, "AWS_SECRET_ACCESS_KEY": SECRET + "x"})
        assert code == 10 and "SignatureDoesNotMatch" in err and SECRET not in err
        done(*declare, env=s3.env)
        c.call("SET", "k", 1)
        soon(lambda: ctl("restore", "s3://backups/declared", "--replace", "--yes", "-p", target.port, env=s3.env)[0] == 0 and there.call("GET", "k"))
        assert SECRET not in Path(node.log_path).read_text(encoding="utf-8") + c.call("INFO", "everything").decode()


@pytest.mark.full
def test_three_groups_go_through_s3_into_four(s3, tmp_path):
    through_failover_and_move(tmp_path, "s3://backups/three groups+/ü", 3, 4, s3.env)


@pytest.mark.full
def test_increments_and_retention_in_s3(s3):
    increments_and_retention("s3://backups/increments", s3.env)


@pytest.mark.full
def test_a_prune_beside_a_create_leaves_no_damaged_backup(s3, tmp_path):
    url = "s3://backups/pruned"
    with start_moon(shards=1, **OPTIONS) as node, node.client() as c:
        c.call("SET", "old", secrets.token_hex(200000))
        create(url, node, env=s3.env)
        c.pipeline([("SET", f"k{i}", secrets.token_hex(200000)) for i in range(10)])
        sent = int(info(c, "stats")["total_net_output_bytes"])
        with Running(tmp_path / "slow.log", "backup", "create", url, "--max-rate", 1000000, "-p", node.port, env=s3.env) as slow:
            # By then the backup already refers to the previous backup's file.
            soon(lambda: int(info(c, "stats")["total_net_output_bytes"]) > sent + 1000000)
            slow.process.send_signal(signal.SIGSTOP)
            create(url, node, "--full", env=s3.env)
            done("backup", "prune", url, "--keep-last", 1, env=s3.env)
            slow.process.send_signal(signal.SIGCONT)
            assert slow.process.wait(60) == 1 and "pruned meanwhile" in slow.said()
        assert len(listed(url, s3.env)) == 1
        done("backup", "verify", url, env=s3.env)


@pytest.mark.full
def test_faults_of_s3_harm_nothing(s3, tmp_path):
    url = "s3://backups/faults"
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.call("SET", "k", 1)
        for place, env, wanted, text in ((url, {"AWS_SECRET_ACCESS_KEY": SECRET + "x"}, 4, "SignatureDoesNotMatch"),
                                         (url, {"AWS_ACCESS_KEY_ID": KEY_ID + "x"}, 4, "403")):
            code, _, err = ctl("backup", "create", place, "-p", node.port, env={**s3.env, **env})
            assert code == wanted and text in err and SECRET not in err, err
        with Running(tmp_path / "run.log", "backup", "run", url, "--interval", "10ms", "-p", node.port, env=s3.env) as run:
            await_archive(url, now(), s3.env)
            s3.kill()
            c.call("SET", "k", 2)
            during = now()
            c.pipeline([("SET", "k", 3), ("BGREWRITEAOF",)])
            wait_rewritten(c, 1)
            soon(lambda: "connect" in run.said())
            assert ctl("backup", "create", url, "-p", node.port, env=s3.env)[0] == 1
            s3.start()
            await_archive(url, now(), s3.env)
            assert run.stop() == 0
        restore(url, node, "--at", during, "--replace", env=s3.env)
        assert c.call("GET", "k") == b"2"
        (backup,) = listed(url, s3.env)
        assert s3.request("DELETE", f"backups/faults/{backup['name']}/log/log-00000001-00-{0:020}") == 204
        code, out, _ = ctl("backup", "verify", url, env=s3.env)
        assert code == 10 and "it is missing" in out


def test_live_data_and_whole_backups_are_not_given_up(tmp_path):
    url = tmp_path / "backups"
    with start_moon(**OPTIONS) as node, node.client() as c, start_cluster(1, **OPTIONS) as cluster:
        workspace, _ = define(c)
        c.pipeline([("SELECT", 1), ("SET", "cart:x", 1), ("SELECT", 0)])
        whole = create(url, node)
        cluster.wait_ok()
        live = cluster.nodes[0]
        live.call("SET", "none:live", 1)
        assert "no key with that prefix" in ctl("restore", url, "-p", live.port, "--prefix", "none:", "--replace", "--yes")[2] and live.call("EXISTS", "none:live")
        c.call("FUNCTION", "LOAD", "REPLACE", LIBRARY.replace("42", "43"))
        c.call("WS", "QUOTA", workspace, "KEYS", 54321)
        done("restore", url, "-p", node.port, "--merge", "--yes")
        assert c.call("FCALL", "answer", 0) == 43 and "54321" in str(c.call("WS", "INFO", workspace))
        os.mkdir(tmp_path / "other")
        start_moon(folder=str(tmp_path / "other"), **OPTIONS).stop()
        done("backup", "create", url, "--dir", tmp_path / "other", "--keep-last", 1)
        assert os.path.basename(whole) in done("restore", url, "-p", node.port, "--merge", "--dry-run")
    os.mkdir(f"{whole}/archive")
    os.rename(f"{whole}/BACKUP", f"{whole}/archive/1")
    assert ctl("backup", "verify", url)[0] == 10


def test_a_moment_that_is_too_early_is_answered_with_the_earliest(tmp_path):
    with start_moon(**OPTIONS) as node, node.client() as c:
        c.call("SET", "k", "first")
        create(tmp_path, node)
        c.call("SET", "k", "second")
        create(tmp_path, node)
        code, _, err = ctl("restore", tmp_path, "--at", "2020-01-01T00:00:00Z", "-p", node.port, "--replace", "--yes")
        _, found, rest = err.partition("the earliest moment after it is ")
        assert code == 5 and found, err
        restore(tmp_path, node, "--at", rest.split()[0], "--replace", "--yes")
        assert c.call("GET", "k") != b"second"
