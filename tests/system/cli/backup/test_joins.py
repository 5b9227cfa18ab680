"""Tests that a new primary joins the archive, without a new backup of the cluster."""
import datetime
import glob
import os
import secrets
import shutil
import signal
import subprocess
import time

import pytest

from moonlib.across import PROXY
from moonlib.bucket import Bucket
from moonlib.cluster import SLOTS, Cluster, soon, start_cluster
from moonlib.copies import OPTIONS, Anywhere, call, ctl, done, move_slots, now
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.released import LEVEL_3, PREVIOUS, released_binary
from moonlib.server import ROOT, start_moon
from moonlib.together import let_pass
from system.cli.backup.test_archive import running, value_at
from system.cli.backup.test_archive_faults import KEYS, Ledger
from system.cli.backup.test_chores import URL, Gate, archive, backups, restored, run_backups
from system.cli.backup.test_restore import age, await_archive, create, listed, restore
from system.node.cluster.across.test_faults import Bank
from system.node.data.cdc.test_cdc_cluster import checkpoint

# A stall of a busy machine must not cause a failover, or count as lag.
PATIENT = {"appendonly": "yes", "args": ["--enable-debug-command", "yes", "--cluster-lease-time", 3000]}


def bases(bucket):
    return [key for key in list(bucket.objects) if "/base-" in key and key.endswith("/BACKUP")]


def is_base(method, key):
    return method == "PUT" and "/base-" in key


def write(members, value):
    """Sets the key `k`, which is in the first of two groups, and returns a moment at which it has that value."""
    with Anywhere(members) as client:
        client.call("SET", "k", value)
    return now()


def fail_over(members):
    """Returns the new primary once it serves."""
    successor = in_sync(members)[1]
    hand_over(successor)
    return serving([successor])


def await_rounds(url):
    for _ in range(2):
        await_archive(url, now())


def test_the_other_groups_are_archived_while_a_base_is_copied(tmp_path):
    with Bucket() as bucket, start_cluster(2, 1, **PATIENT) as cluster:
        first, second = map(in_sync, groups_of(cluster))
        with run_backups(tmp_path, bucket, first[0], "--every", "1d") as run:
            soon(lambda: backups(bucket))
            archive(bucket, first[0], b"before the failover")
            archive(bucket, first[0], b"in a later round")
            gate, size = Gate(bucket, is_base), listed(URL, bucket.env)[0]["bytes"]
            fail_over(second)
            soon(gate.reached.is_set)
            archive(bucket, first[0], b"during the copy")
            moment = now()
            code, _, err = ctl("restore", URL, "--at", moment, "--merge", "-p", first[0].port, env=bucket.env)
            assert code == 5 and "the newest moment is" in err, err
            with start_moon(**OPTIONS) as target:
                assert "Some slots were archived further" in done("restore", URL, "-p", target.port, env=bucket.env)
                assert call(target, "GET", "k") == b"during the copy"
            gate.opened.set()
            call(first[0], "SET", "k", "after the copy")
            await_archive(URL, now(), bucket.env)
            assert run.stop() == 0 and "GAP" not in run.said()
        assert restored(bucket) == b"after the copy" and restored(bucket, "--at", moment) == b"during the copy"
        assert "archived further" not in done("restore", URL, "--replace", "--dry-run", "-p", first[0].port, env=bucket.env)
        assert len(listed(URL, bucket.env)) == 1 and len(bases(bucket)) == 1
        assert listed(URL, bucket.env)[0]["bytes"] == size + sum(len(data) for key, data in bucket.objects.items() if "/base-" in key and "/log-" in key)


@pytest.mark.full
@pytest.mark.parametrize("shards, is_full", [(16, False), (2, True)])
def test_a_primary_joins_with_many_shards_or_at_maxmemory(shards, is_full, tmp_path):
    url, keys = tmp_path / "b", [f"key{i}" for i in range(200)]

    def set_all(node, value):
        with node.client() as client:
            client.pipeline([*(("SET", key, value) for key in keys), ("WAIT", 1, 0)])
        return now()

    with start_cluster(1, 1, shards=shards, **PATIENT) as cluster, start_moon() as target:
        set_mode(cluster.nodes, "sync")
        with running(tmp_path, cluster.nodes[0]) as run:
            await_rounds(url)
            moments = [set_all(in_sync(cluster.nodes)[0], 0)]
            for node in cluster.nodes if is_full else ():
                node.call("CONFIG", "SET", "maxmemory", 1)
            successor = fail_over(cluster.nodes)
            assert successor.error("SET", "k", 1).startswith("OOM") == is_full
            successor.call("DEL", keys[0])
            await_rounds(url)
            moments.append(now())
            await_rounds(url)
            assert run.stop() == 0 and "GAP" not in run.said() and "joins the archive" in run.said(), run.said()
        for moment, first in zip(moments, (b"0", None), strict=True):
            restore(url, target, "--at", moment, "--replace")
            assert call(target, "MGET", *keys) == [first] + [b"0"] * 199
        assert len(listed(url)) == 1


@pytest.mark.full
def test_a_further_failover_does_not_start_a_copy_over(tmp_path):
    """The first base is finished last. In mode async only it has the exact moments of its primary."""
    with Bucket() as bucket, start_cluster(1, 2, **PATIENT) as cluster:
        first, second, third = in_sync(cluster.nodes)
        with run_backups(tmp_path, bucket, first, "--every", "1d") as run:
            soon(lambda: backups(bucket))
            archive(bucket, first, b"before the failovers")
            moments, held = [write([first], 0)], []
            archive(bucket, first, b"in a later round")
            gate = Gate(bucket, lambda method, key: is_base(method, key) and (held.append(key.split("/")[2]) or held[0] == held[-1]))
            hand_over(second)
            soon(gate.reached.is_set)
            moments += [write([second], 1), write([second], 2)]
            checkpoint(second)
            in_sync(cluster.nodes)
            hand_over(third)
            moments.append(write([third], 3))
            await_archive(URL, now(), bucket.env)
            assert len(bases(bucket)) == 1 and restored(bucket) == b"3"
            gate.opened.set()
            soon(lambda: len(bases(bucket)) == 2)
            assert run.stop() == 0 and "GAP" not in run.said()
        assert [restored(bucket, "--at", moment) for moment in moments] == [b"0", b"1", b"2", b"3"]
        assert len(set(held)) == 2 and restored(bucket) == b"3"
        done("backup", "verify", URL, env=bucket.env)
        kept = create(URL, first, "--keep-last", 1, env=bucket.env).split("/")[-1]
        assert backups(bucket) == [kept] and restored(bucket) == b"3"


@pytest.mark.full
def test_a_group_joins_while_another_is_down(tmp_path):
    with Bucket() as bucket, start_cluster(2, 0, **PATIENT) as cluster:
        group, other = [cluster.primaries[0], *(cluster.add(cluster.primaries[0]) for _ in range(2))], cluster.primaries[1]
        cluster.settle()
        for node in cluster.nodes:
            node.call("CONFIG", "SET", "cluster-require-full-coverage", "no")
        first, second, third = in_sync(group)
        other.call("SET", "a", "of the other group")
        with run_backups(tmp_path, bucket, first, "--every", "1d") as run:
            for _ in range(2):
                await_archive(URL, now(), bucket.env)
            other.kill()
            hand_over(second)
            soon(lambda: bases(bucket))
            archive(bucket, second, b"after the first failover")
            moment = now()
            assert restored(bucket) == b"after the first failover"
            # The last line of the second primary is now a replica's, and it is still the furthest.
            gate = Gate(bucket, is_base)
            in_sync(group)
            hand_over(third)
            soon(gate.reached.is_set)
            assert restored(bucket) == b"after the first failover"
            gate.opened.set()
            soon(lambda: len(bases(bucket)) == 2)
            archive(bucket, third, b"after the second failover")
            assert restored(bucket) == b"after the second failover"
            assert ctl("restore", URL, "--at", moment, "--merge", "-p", first.port, env=bucket.env)[0] == 5
            other.start()
            await_archive(URL, now(), bucket.env)
            assert run.stop() == 0 and "GAP" not in run.said()
        with start_moon() as target:
            restore(URL, target, "--at", moment, env=bucket.env)
            assert call(target, "MGET", "k", "a") == [b"after the first failover", b"of the other group"]
        assert len(listed(URL, bucket.env)) == 1


@pytest.mark.full
@pytest.mark.parametrize("mode", ["sync", "async"])
def test_every_moment_restores_through_failovers_of_unlike_members(mode, tmp_path):
    """Each member has another number of shards, and encrypts. The archiver is killed once, and slots move to a primary that has joined."""
    url, key, moments = tmp_path / "b", tmp_path / "key", []
    key.write_text(secrets.token_hex(32) + "\n")
    key.chmod(0o600)
    args = [*PATIENT["args"], "--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key]
    options = ("--prove-every", "2s", "--key-file", key, "--work-dir", tmp_path)

    def mark():
        count = len(ledger.acknowledged) + 5
        soon(lambda: len(ledger.acknowledged) >= count)
        moments.append(time.time())
        await_rounds(url)

    with Cluster(appendonly="yes", args=args) as cluster, start_moon() as target:
        cluster.primaries += [cluster.add(shards=1), cluster.add(shards=3)]
        for i, primary in enumerate(cluster.primaries):
            primary.call("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 2, (i + 1) * SLOTS // 2 - 1)
            cluster.add(primary, shards=2)
        cluster.settle()
        cluster.wait_ok()
        one, other = groups_of(cluster)
        for group in (one, other):
            set_mode(group, mode)
        ledger = Ledger(cluster.nodes)
        with running(tmp_path, cluster.nodes[0], *options):
            await_rounds(url)
            ledger.start()
            mark()
            for group in (one, other, one):
                moments.append(time.time())
                fail_over(group)
                mark()
            move_slots(serving(one), serving(other), 100, 4000)
            mark()
        with running(tmp_path, cluster.nodes[0], *options) as run:
            mark()
            if mode == "sync":  # In mode async the ledger would lose acknowledged writes.
                lost = in_sync(other)[0]
                lost.kill()
                moments.append(time.time())
                mark()
                lost.start()
                in_sync(other)
                mark()  # A replica that is promoted in the moment in which it catches up can leave a gap.
            for group in (other, other):
                fail_over(group)
                mark()
            proofs = run.said().count("proven:")
            soon(lambda: run.said().count("proven:") >= proofs + 2)
            ledger.ends = True
            ledger.join()
            assert run.stop() == 0 and not any(word in run.said() for word in ("GAP", "FAILED", "UNPROVEN"))
        assert len(listed(url)) == 1
        done("backup", "verify", url, "--key-file", key)
        for moment in moments:
            restore(url, target, "--at", datetime.datetime.fromtimestamp(moment, datetime.timezone.utc).isoformat(), "--replace", "--key-file", key)
            assert ledger.allows(moment, call(target, "MGET", *KEYS)), moments.index(moment)
        restore(url, target, "--replace", "--key-file", key)
        assert ledger.allows(time.time(), call(target, "MGET", *KEYS))


@pytest.mark.full
def test_an_archived_write_that_the_failover_loses_is_only_in_the_moments_before_it(tmp_path):
    url = tmp_path / "b"
    with start_cluster(1, 1, **PATIENT) as cluster, start_moon() as target:
        seed = cluster.add()
        cluster.settle()
        primary, replica = in_sync(cluster.nodes[:2])
        with running(tmp_path, seed) as run:
            write([primary], "kept")
            primary.call("WAIT", 1, 0)
            await_rounds(url)
            replica.kill()
            before = write([primary], "lost")
            await_archive(url, before)
            primary.kill()
            replica.start()
            soon(lambda: (replica.error("CLUSTER", "FAILOVER", "TAKEOVER"), not replica.error("SET", "new", 1))[1])
            after = now()
            await_archive(url, after)
            assert run.stop() == 0
        assert [value_at(url, target, *more) for more in (("--at", before), ("--at", after), ())] == [b"lost", b"kept", b"kept"]
        assert len(listed(url)) == 1


@pytest.mark.full
def test_a_former_primary_that_takes_over_gives_no_moment_of_its_absence(tmp_path):
    """It hears from no cluster after its restart, so it never learns that it was a replica."""
    url = tmp_path / "b"
    with start_cluster(1, 1, **PATIENT) as cluster, start_moon() as target:
        seed = cluster.add()
        cluster.settle()
        first, second = in_sync(cluster.nodes[:2])
        with running(tmp_path, seed) as run:
            write([first], "of the first")
            await_rounds(url)
            first.kill()
            archived = write([second], "of the second")
            await_archive(url, archived)
            assert run.stop() == 0
        lost = write([second], "never archived")
        second.kill()
        seed.kill()
        first.start()
        soon(lambda: ctl("cluster", "recover", "--yes", "-p", first.port)[0] == 0)
        soon(lambda: (first.error("CLUSTER", "FAILOVER", "TAKEOVER"), not first.error("SET", "new", 1))[1])
        with running(tmp_path, first) as run:
            await_archive(url, now())
            assert run.stop() == 0 and "GAP" in run.said()
        assert ctl("restore", url, "--at", lost, "-p", target.port)[0] == 5
        assert [value_at(url, target, "--at", archived), value_at(url, target)] == [b"of the second", b"of the first"]


@pytest.mark.full
def test_a_lost_primary_brings_back_no_key_that_it_was_importing(tmp_path):
    url = tmp_path / "b"
    with start_cluster(2, 1, **PATIENT) as cluster, start_moon() as target:
        groups = groups_of(cluster)
        set_mode(groups[1], "sync")
        (source, _), (lost, successor) = map(in_sync, groups)
        source.call("MSET", "{b}1", 1, "{b}2", 2)
        with running(tmp_path, source) as run:
            await_rounds(url)
            lost.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", source.id)
            source.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", lost.id)
            source.call("MIGRATE", "127.0.0.1", lost.port, "{b}1", 0, 60000)
            await_rounds(url)
            lost.kill()
            serving([successor])
            during = now()
            await_rounds(url)
            source.call("MIGRATE", "127.0.0.1", successor.port, "{b}2", 0, 60000)
            for node in (successor, source):
                node.call("CLUSTER", "SETSLOT", 3300, "NODE", successor.id)
            soon(lambda: not successor.error("DEL", "{b}1"))
            after = now()
            await_archive(url, after)
            assert run.stop() == 0
        for more, values in ((("--at", during), [b"1", b"2"]), (("--at", after), [None, b"2"]), ((), [None, b"2"])):
            restore(url, target, "--replace", *more)
            assert call(target, "MGET", "{b}1", "{b}2") == values


@pytest.mark.full
def test_a_moment_after_an_import_that_a_successor_has_finished_is_restored(tmp_path):
    """The archiver is stopped meanwhile, so it learns only later that the former primary was replaced."""
    url = tmp_path / "b"
    with start_cluster(2, 1, **PATIENT) as cluster, start_moon() as target:
        (source, _), (former, _) = groups = list(map(in_sync, groups_of(cluster)))
        source.call("MSET", "{b}1", 1, "{b}2", 2)
        with running(tmp_path, source) as run:
            await_rounds(url)
            assert run.stop() == 0
        former.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", source.id)
        source.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", former.id)
        source.call("MIGRATE", "127.0.0.1", former.port, "{b}1", 0, 60000)
        successor = fail_over(groups[1])
        soon(lambda: not source.error("MIGRATE", "127.0.0.1", successor.port, "{b}2", 0, 60000))
        for node in (successor, source):
            node.call("CLUSTER", "SETSLOT", 3300, "NODE", successor.id)
        soon(lambda: not successor.error("DEL", "{b}1"))
        moment = now()
        with running(tmp_path, source) as run:
            await_archive(url, now())
            assert run.stop() == 0 and "GAP" not in run.said()
        restore(url, target, "--at", moment)
        assert call(target, "MGET", "{b}1", "{b}2") == [None, b"2"]


@pytest.mark.full
def test_a_primary_that_has_lost_its_last_writes_gives_no_moment_after_them(tmp_path):
    """It is back before the failover, with a disk that has all that was archived, as after a power failure."""
    url = tmp_path / "b"
    with start_cluster(1, 2, **PATIENT) as cluster, start_moon() as target:
        set_mode(cluster.nodes, "sync")
        primary, *replicas = in_sync(cluster.nodes)
        write([primary], "archived")
        with running(tmp_path, replicas[0]) as run:
            await_rounds(url)
            assert run.stop() == 0
        primary.signal(signal.SIGSTOP)
        shutil.copytree(f"{primary.folder}/log", tmp_path / "log")
        primary.signal(signal.SIGCONT)
        moment = write([primary], "only on the replicas")
        primary.kill()
        shutil.rmtree(f"{primary.folder}/log")
        shutil.move(tmp_path / "log", primary.folder)
        primary.start()
        serving(replicas)
        in_sync(cluster.nodes)
        with running(tmp_path, replicas[0]) as run:
            await_archive(url, now())
            assert run.stop() == 0
        code, _, err = ctl("restore", url, "--at", moment, "-p", target.port)
        # A stall of the machine counts as lag, and the replicas then offer no moment before it.
        assert (code, call(target, "GET", "k")) in ((0, b"only on the replicas"), (5, None)) and (code == 0 or "GAP" in run.said()), err


@pytest.mark.full
@pytest.mark.parametrize("way, release", [
    *((way, None) for way in ("restarts twice", "hands over", "leads again")), ("hands over", LEVEL_3), ("leads again", LEVEL_3), ("is upgraded", LEVEL_3)])
def test_a_restarted_node_gives_no_moment_at_which_it_was_a_replica(way, release, tmp_path):
    """The archiver is stopped meanwhile, and the node has missed the write. The primary of that time has written a checkpoint."""
    url = tmp_path / "b"
    with start_cluster(1, 2, binary=release and released_binary(release), **PATIENT) as cluster, start_moon() as target:
        first, *others = in_sync(cluster.nodes)
        write([first], "archived")
        with running(tmp_path, others[0]) as run:
            await_rounds(url)
            assert run.stop() == 0
        before = write([first], "before the failover")
        write([first], "at the failover")
        first.call("WAIT", 2, 0)
        if way == "restarts twice":
            first.kill()
        else:
            fail_over(cluster.nodes)
            in_sync(cluster.nodes)
            first.signal(signal.SIGSTOP)
        second = serving(others)
        moment = write([second], "missed")
        if way == "restarts twice":
            first.start()
        first.signal(signal.SIGCONT)
        in_sync(cluster.nodes)
        with second.client() as client:
            client.call("SET", "k", "later")
            client.call("WAIT", 2, 0)
        checkpoint(second)
        if way == "leads again":
            hand_over(first)
            write([serving([first])], "of the first again")
            for node in others:
                node.stop()
        first.stop()
        if way == "is upgraded":
            first.start(binary=None)
        for node in cluster.nodes:
            if not node.is_alive():
                node.start()
        with running(tmp_path, in_sync(cluster.nodes)[0]) as run:
            await_archive(url, now())
            assert run.stop() == 0 and "GAP" in run.said()
        assert ctl("restore", url, "--at", moment, "-p", target.port)[0] == 5, call(target, "GET", "k")
        assert release or way == "leads again" or value_at(url, target, "--at", before) == b"before the failover"


@pytest.mark.full
@pytest.mark.parametrize("release", [None, LEVEL_3])
def test_a_key_that_moves_to_a_group_whose_base_is_copied_is_restored(release, tmp_path):
    with Bucket() as bucket, start_cluster(2, 1, binary=release and released_binary(release), **PATIENT) as cluster, start_moon() as target:
        (source, _), other = map(in_sync, groups_of(cluster))
        source.call("MSET", "{b}1", 1, "{b}2", 2)
        with run_backups(tmp_path, bucket, source, "--every", "1d"):
            for _ in range(2):
                await_archive(URL, now(), bucket.env)
            gate = Gate(bucket, is_base)
            successor = fail_over(other)
            soon(gate.reached.is_set)
            successor.call("CLUSTER", "SETSLOT", 3300, "IMPORTING", source.id)
            source.call("CLUSTER", "SETSLOT", 3300, "MIGRATING", successor.id)
            source.call("MIGRATE", "127.0.0.1", successor.port, "{b}1", 0, 60000)
            archive(bucket, source, b"after the key has moved")
            restore(URL, target, env=bucket.env)
            gate.opened.set()
        assert call(target, "MGET", "{b}1", "{b}2") == [b"1", b"2"]


@pytest.mark.full
@pytest.mark.parametrize("replicas", [0, 1])
def test_the_archive_goes_on_through_an_upgrade(replicas, tmp_path):
    url, moments = tmp_path / "b", []
    with start_cluster(1, replicas, binary=released_binary(PREVIOUS), **PATIENT) as cluster, start_moon() as target:
        with running(tmp_path, cluster.nodes[0]) as run:
            await_rounds(url)
            for node in reversed(in_sync(cluster.nodes)):
                moments.append(write(cluster.nodes, len(moments)))
                await_rounds(url)
                node.stop()
                node.start(binary=None)
                in_sync(cluster.nodes)
            moments.append(write(cluster.nodes, len(moments)))
            await_rounds(url)
            assert run.stop() == 0 and "GAP" not in run.said(), run.said()
        assert [value_at(url, target, "--at", moment) for moment in moments] == [b"%d" % i for i in range(len(moments))]
        assert len(listed(url)) == 1


@pytest.mark.full
@pytest.mark.parametrize("behind", [0, 1])
def test_the_definitions_come_from_the_group_that_was_archived_furthest(behind, tmp_path):
    with Bucket() as bucket, start_cluster(2, 1, **PATIENT) as cluster, start_moon() as target:
        groups = list(map(in_sync, groups_of(cluster)))
        ahead, key = groups[1 - behind][0], "ak"[behind]
        with run_backups(tmp_path, bucket, groups[0][0], "--every", "1d"):
            for _ in range(2):
                await_archive(URL, now(), bucket.env)
            gate = Gate(bucket, is_base)
            fail_over(groups[behind])
            soon(gate.reached.is_set)
            ahead.call("FT.CREATE", "docs", "SCHEMA", "title", "TEXT")
            ahead.call("WS", "CREATE", "acme")
            ahead.call("HSET", key, "title", "indexed")
            soon(lambda: any(b"indexed" in data for name, data in list(bucket.objects.items()) if "/archive/" in name))
            restore(URL, target, env=bucket.env)
            gate.opened.set()
        assert call(target, "FT._LIST") == [b"docs"] and len(call(target, "WS", "LIST")) == 1 and call(target, "EXISTS", key) == 1


@pytest.mark.full
def test_transactions_across_nodes_are_whole_around_failovers(tmp_path):
    url, moments = tmp_path / "b", []
    with start_cluster(2, 1, appendonly="yes", args=[*PROXY, "--cluster-lease-time", 3000]) as cluster, start_moon() as target:
        front, groups = cluster.add(), groups_of(cluster)
        cluster.settle()
        cluster.wait_ok()
        for group in groups:
            set_mode(group, "sync")
        bank = Bank(front)

        def fail_overs():
            for group in (*groups, groups[0]):
                moments.append(now())
                fail_over(group)
                moments.append(now())
                bank.goes_on()
                moments.append(now())
                await_rounds(url)

        with running(tmp_path, front) as run:
            await_rounds(url)
            let_pass(2, "a restore can go back to before any transaction")
            bank.run(fail_overs)
            assert run.stop() == 0
        for more in (*(("--at", moment) for moment in moments), ()):
            restore(url, target, "--replace", *more)
            with target.client() as client:
                bank.check(client)
        assert len(listed(url)) == 1


@pytest.mark.full
def test_a_moment_in_a_gap_is_refused_until_a_later_backup_has_it(tmp_path):
    """The archiver is stopped when the new primary writes a checkpoint. The third member keeps its WAL of that time."""
    url = tmp_path / "b"
    with start_cluster(1, 2, **PATIENT) as cluster, start_moon() as target:
        set_mode(cluster.nodes, "sync")
        first, second, third = in_sync(cluster.nodes)
        with running(tmp_path, first) as run:
            await_rounds(url)
            assert run.stop() == 0
        hand_over(second)
        in_sync(cluster.nodes)
        second.call("SET", "k", "the third member has caught up")
        second.call("WAIT", 2, 0)
        moment = write([second], "in the gap")
        write([second], "later")
        checkpoint(second)
        with running(tmp_path, first) as run:
            await_archive(url, now())
            soon(lambda: "GAP" in run.said())
            assert run.stop() == 0
        code, _, err = ctl("restore", url, "--at", moment, "-p", target.port)
        assert code == 5 and "no backup reaches" in err and call(target, "DBSIZE") == 0, err
        in_sync(cluster.nodes)
        hand_over(third)
        create(url, serving([third]), "--from-primaries")
        assert value_at(url, target, "--at", moment) == b"in the gap"


def test_a_gap_is_reported_though_the_process_that_met_it_was_killed(tmp_path):
    """The first process waits for the former primary, which may still have those moments."""
    url = tmp_path / "b"
    with start_cluster(1, 2, **PATIENT) as cluster:
        set_mode(cluster.nodes, "sync")
        first, second, _ = in_sync(cluster.nodes)
        with running(tmp_path, second) as run:
            await_rounds(url)
            assert run.stop() == 0
        hand_over(second)
        in_sync(cluster.nodes)
        write([second], "in the gap")
        checkpoint(second)
        first.kill()
        with running(tmp_path, second) as run:
            await_archive(url, now())
        assert "GAP" not in run.said()
        with running(tmp_path, second) as run:
            soon(lambda: age(second, "backup_archive_gap_age_seconds") >= 0)


def test_a_move_that_fails_with_its_source_leaves_no_unreported_gap(tmp_path):
    """The replica does not claim the slot until the move has failed, and the primary's WAL is lost."""
    url = tmp_path / "b"
    with start_cluster(2, 1, **PATIENT) as cluster, start_moon() as target:
        for members in groups_of(cluster):
            set_mode(members, "sync")
        (primary, replica), (taker, _) = map(in_sync, groups_of(cluster))
        with running(tmp_path, taker) as run:
            await_rounds(url)
            primary.kill()
            taker.call("CLUSTER", "MIGRATION", "IMPORT", 7, 7)
            let_pass(0.3, "the replica hears of the move")
            moment = now()
            serving([replica])
            await_archive(url, now())
            assert run.stop() == 0
        assert ctl("restore", url, "--at", moment, "-p", target.port)[0] == 0 or "GAP" in run.said()


def test_a_moment_just_after_a_base_begins_has_the_transactions_before_it(tmp_path):
    """One part is in the base's checkpoint, so only the other group's WAL names the transaction."""
    url = tmp_path / "b"
    with start_cluster(2, 1, appendonly="yes", args=[*PROXY, "--cluster-lease-time", 3000]) as cluster, start_moon() as target:
        for members in groups_of(cluster):
            set_mode(members, "sync")
        (primary, replica), (other, _) = map(in_sync, groups_of(cluster))
        with running(tmp_path, other) as run:
            await_rounds(url)
            assert run.stop() == 0
        other.call("MSET", "a", 1, "b", 1)
        let_pass(0.1, "the parts end")
        checkpoint(replica)
        moment = now()
        primary.kill()
        serving([replica])
        let_pass(3, "the WALs go on past the most by which clocks differ")
        with running(tmp_path, other):
            await_archive(url, now())
        restore(url, target, "--at", moment)
        assert call(target, "MGET", "a", "b") == [b"1", b"1"]


def test_a_piece_of_another_archiver_is_not_replaced(tmp_path):
    """The other one stores its piece while this one's is on its way."""
    taken = []

    def take_name(method, key):
        if method == "PUT" and "/archive/" in key and not taken:
            bucket.objects[key] = b"of the other"
            taken.append(key)
    with Bucket() as bucket, start_moon(**OPTIONS) as node, run_backups(tmp_path, bucket, node, "--every", "1d") as run:
        soon(lambda: backups(bucket))
        bucket.before = take_name
        call(node, "SET", "k", "second")
        soon(lambda: "another process writes to this archive" in run.said())
        assert bucket.objects[taken[0]] == b"of the other"


def test_a_bucket_that_knows_no_conditions_takes_the_archive(tmp_path):
    with Bucket() as bucket, start_moon(**OPTIONS) as node:
        bucket.has_conditions = False
        with run_backups(tmp_path, bucket, node, "--every", "1d") as run:
            soon(lambda: backups(bucket))
            archive(bucket, node, b"archived")
            assert "moonctl:" not in run.said()  # A stop in the midst of its work may say "interrupted".
            assert run.stop() == 0


@pytest.mark.full
def test_a_moment_in_a_gap_comes_from_the_archive_before(tmp_path):
    """The primary is lost just as a scheduled backup is finished, so the new archive never reads it."""
    with Bucket() as bucket, start_cluster(1, 2, **PATIENT) as cluster:
        set_mode(cluster.nodes, "sync")
        primary, *replicas = in_sync(cluster.nodes)
        gate = Gate(bucket, lambda method, key: method == "PUT" and key.endswith("/BACKUP") and len(backups(bucket)) == 1)
        with run_backups(tmp_path, bucket, replicas[0]) as run:
            soon(gate.reached.is_set)
            moment = write([primary], "only in the old archive")
            write([primary], "later")
            for node in replicas:
                checkpoint(node)
            await_archive(URL, now(), bucket.env)
            run.process.send_signal(signal.SIGSTOP)
            gate.opened.set()
            soon(lambda: len(backups(bucket)) == 2)
        primary.kill()
        with run_backups(tmp_path, bucket, serving(replicas), "--every", "1d") as run:
            await_archive(URL, now(), bucket.env)
            assert run.stop() == 0
        assert len(bases(bucket)) == 1 and restored(bucket, "--at", moment) == b"only in the old archive"


@pytest.mark.full
def test_the_last_release_refuses_only_the_moments_after_a_join(tmp_path):
    url, old = tmp_path / "b", os.path.join(os.path.dirname(released_binary(LEVEL_3)), "moonctl")
    with start_cluster(1, 1, **PATIENT) as cluster, start_moon() as target:
        with running(tmp_path, cluster.nodes[0]) as run:
            await_rounds(url)
            before = write(cluster.nodes, "before")
            await_rounds(url)
            after = write([fail_over(cluster.nodes)], "after")
            await_archive(url, after)
            assert run.stop() == 0
        for more, code in ((("--at", after), 10), ((), 10), (("--at", before), 0)):
            ran = subprocess.run([old, "restore", url, *more, "-p", str(target.port)], capture_output=True, text=True, check=False)
            assert ran.returncode == code and (code == 0 or "a newer version of moonctl" in ran.stderr), ran.stderr
        assert call(target, "GET", "k") == b"before"


def test_the_third_format_is_read_and_a_damaged_base_is_found(tmp_path):
    """The fixture has a backup of one group, whose replica has joined the archive. Fixtures are never regenerated."""
    url = tmp_path / "b"
    shutil.copytree(f"{ROOT}/tests/fixtures/backup-v3/backups", url)
    with open(f"{ROOT}/tests/fixtures/backup-v3/moments", encoding="ascii") as file:
        moments = file.read().split()
    done("backup", "verify", url)
    with start_moon() as target:
        assert [value_at(url, target, "--at", moment) for moment in moments] == [b"before", b"after"] and value_at(url, target) == b"last"
        for pattern in ("log/log-*", "BACKUP"):
            os.remove(damaged := glob.glob(f"{url}/*/base-*/{pattern}")[0])
            code, out, _ = ctl("backup", "verify", url)
            assert code == 10 and out.count(damaged) == 1, out
            assert ctl("restore", url, "--replace", "--yes", "-p", target.port)[0] == 10 and call(target, "GET", "k") == b"last"
        assert value_at(url, target, "--at", moments[0]) == b"before"
