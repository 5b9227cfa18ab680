"""A clone or a disk snapshot has the name of the original. Tests that members, backups and a second site tell them apart."""
import contextlib
import glob
import os
import shutil
import signal

import pytest

from moonlib.cluster import Node, soon, start_cluster
from moonlib.copies import OPTIONS, Running, call, ctl, done, move_slots
from moonlib.groups import groups_of, in_sync
from moonlib.server import ROOT, StartFailed, start_moon
from system.cli.backup.test_restore import create
from system.cluster.test_stale_copies import fill, follow


def snapshot(server, path):
    server.signal(signal.SIGSTOP)
    with open(f"/proc/{server.pid}/stat", encoding="ascii") as stat:
        soon(lambda: stat.seek(0) == 0 and stat.read().rpartition(")")[2].split()[0] == "T")
    shutil.copytree(server.folder, path)
    server.signal(signal.SIGCONT)
    return path


def put_back(folder, disk):
    shutil.rmtree(folder)
    shutil.copytree(disk, folder)


def set_aside(node):
    return sorted(name for name in map(os.path.basename, glob.glob(f"{node.folder}/aside/*")) if not name.endswith(".part"))


def test_a_refused_clone_never_takes_over(tmp_path):
    with start_cluster(primaries=3, appendonly="yes") as cluster:
        real = cluster.nodes[2]
        clone = Node(str(snapshot(real.server, tmp_path / "clone")), appendonly="yes").start()
        cluster.started.append(clone)
        mark = os.path.join(clone.folder, "raft", "refused-clone")
        soon(lambda: os.path.exists(mark))
        soon(lambda: "same node id" in "".join(ctl("health", "-p", clone.port)[1:]))
        real.call("SET", "a", "later")
        real.stop()
        real.start()
        soon(lambda: not real.error("GET", "a"))
        assert real.call("GET", "a") == b"later" and clone.error("GET", "a").startswith("CLUSTERDOWN")
        clone.kill()
        real.stop()
        with pytest.raises(StartFailed, match="refused-clone"):
            clone.start()
        os.unlink(mark)
        clone.start()
        soon(lambda: not clone.error("GET", "a"))


def test_a_member_whose_history_the_voters_have_lost_sets_its_data_aside_and_joins_again(tmp_path):
    with start_cluster(primaries=1, replicas=2, appendonly="yes") as cluster:
        first, intact, third = in_sync(cluster.nodes)
        fill(cluster.nodes, "early")
        soon(lambda: intact.call("DBSIZE") == third.call("DBSIZE") == 200)
        disks = {node: snapshot(node.server, tmp_path / str(node.port)) for node in (first, third)}
        soon(lambda: intact.call("ROLE")[0] == b"master" or not intact.error("CLUSTER", "FAILOVER"))
        fill(cluster.nodes, "late")
        intact.stop()
        for node, disk in disks.items():
            node.kill()
            put_back(node.folder, disk)
        for node in disks:
            node.start()

        def goes_on():
            first.error("CLUSTER", "FAILOVER", "TAKEOVER")  # The group would wait for the intact member.
            return any(not node.error("SET", "k", 1) for node in disks)

        soon(goes_on)
        intact.start()
        soon(lambda: "restart this node" in "".join(ctl("health", "-p", intact.port)[1:]))
        assert intact.error("SET", "k", 2)
        name, = set_aside(intact)
        with start_moon() as other:
            done("data", "restore", intact.folder, name, "-p", other.port, "--yes")
            assert call(other, "DBSIZE") == 400
        intact.stop()
        intact.start()
        assert len({node.call("DBSIZE") for node in in_sync(cluster.nodes)}) == 1
        cluster.settle()


@pytest.mark.full
def test_a_wal_from_another_past_with_the_same_counts_is_set_aside(tmp_path):
    """Each past has had one recovery. The member's Raft log lacks its own, as after a cut at some damage, so only its WAL can tell."""
    def power_fails():
        for node in cluster.nodes:
            node.signal(signal.SIGSTOP)
        for node in cluster.nodes:
            node.kill()

    def goes_on():
        first.error("CLUSTER", "FAILOVER", "TAKEOVER")
        return any(not node.error("SET", "k", 1) for node in (first, third))

    with start_cluster(primaries=1, replicas=2, appendonly="yes", args=["--cluster-lease-time", "3000"]) as cluster:
        first, intact, third = in_sync(cluster.nodes)
        fill(cluster.nodes, "early")
        power_fails()
        disks = {node: shutil.copytree(node.folder, tmp_path / str(node.port)) for node in cluster.nodes}
        for node in cluster.nodes:
            node.start()
        in_sync(cluster.nodes)
        fill(cluster.nodes, "late")
        soon(lambda: len({node.call("CLIENT", "TOKEN") for node in cluster.nodes}) == 1)
        keys, before = intact.call("DBSIZE"), set_aside(intact)
        power_fails()
        put_back(f"{intact.folder}/raft", disks[intact] / "raft")
        for node in (first, third):
            put_back(node.folder, disks[node])
            node.start()
        soon(goes_on)
        intact.start()
        assert len({node.call("DBSIZE") for node in in_sync(cluster.nodes)}) == 1
        name = min(set(set_aside(intact)) - set(before))
        with start_moon() as other:
            done("data", "restore", intact.folder, name, "-p", other.port, "--yes")
            assert call(other, "DBSIZE") == keys


@pytest.mark.parametrize("is_rolled_back", [True, False])
def test_slots_are_not_served_from_a_disk_of_before_their_import(is_rolled_back, tmp_path):
    with start_cluster(primaries=3, appendonly="yes", shards=2) as cluster:
        source, target, _ = cluster.nodes
        source.call("SET", "b", 1)
        disk = snapshot(target.server, tmp_path / "disk")
        move_slots(source, target, 3300, 3300)
        target.kill()
        if not is_rolled_back:
            target.start()
            soon(lambda: not target.error("GET", "b"))
            assert target.call("GET", "b") == b"1"
            return
        put_back(target.folder, disk)
        for _ in range(2):
            target.start()
            soon(lambda: "TAKEOVER" in "".join(ctl("health", "-p", source.port)[1:]))
            assert target.error("GET", "b").startswith("CLUSTERDOWN")
            target.stop()
        target.start()
        soon(lambda: not target.error("CLUSTER", "FAILOVER", "TAKEOVER"))
        soon(lambda: not target.error("GET", "b"))


def test_the_backup_job_of_a_clone_is_refused(tmp_path):
    store = tmp_path / "b"
    with start_moon(**OPTIONS, shards=2) as real:
        fill([real], "early")
        with start_moon(**OPTIONS, folder=str(snapshot(real, tmp_path / "clone"))) as clone:
            fill([real], "late")
            good = create(store, real)
            call(clone, "FLUSHALL")
            call(clone, "BGREWRITEAOF")
            code, _, err = ctl("backup", "create", store, "--keep-last", 1, "-p", clone.port)
            assert code == 5 and "is a clone" in err, err
            assert glob.glob(f"{store}/*") == [good]
            create(store, clone, "--adopt", os.path.basename(good))
            create(store, clone)


@pytest.mark.full
def test_the_backup_job_is_refused_when_a_rolled_back_replica_leads(tmp_path):
    store = tmp_path / "b"
    with start_cluster(primaries=1, replicas=2, appendonly="yes", args=["--cluster-lease-time", "3000"]) as cluster:
        primary, *replicas = in_sync(cluster.nodes)
        disks = {node: snapshot(node.server, tmp_path / str(node.port)) for node in replicas}
        fill(cluster.nodes, "late")
        soon(lambda: len({node.call("CLIENT", "TOKEN") for node in cluster.nodes}) == 1)
        good = create(store, primary)
        for node in cluster.nodes:
            node.kill()
        for node, disk in disks.items():
            put_back(node.folder, disk)
            node.start()
        soon(lambda: (replicas[0].error("CLUSTER", "FAILOVER", "TAKEOVER"), [node for node in replicas if not node.error("SET", "k", 1)])[1])
        code, _, err = ctl("backup", "create", store, "--keep-last", 1, "-p", replicas[0].port)
        assert code == 5 and "was rolled back" in err, err
        assert glob.glob(f"{store}/*") == [good]


def archive(tmp_path, node):
    return Running(tmp_path / "backup.log", "backup", "run", tmp_path / "b", "--interval", "20ms", "--keep-last", 1, "--prove-every", 0, "-p", node.port)


def is_archived(tmp_path, value):
    with contextlib.suppress(FileNotFoundError):  # A prune may be running.
        return any(value in path.read_bytes() for path in tmp_path.glob("b/*/archive/*[0-9]"))
    return False


def test_writes_that_only_the_archive_has_are_not_pruned(tmp_path):
    os.mkdir(tmp_path / "n")
    with start_moon(**OPTIONS, folder=str(tmp_path / "n")) as node, start_moon(**OPTIONS) as target:
        good = create(tmp_path / "b", node)
        disk = snapshot(node, tmp_path / "disk")
        with archive(tmp_path, node) as run:
            call(node, "SET", "k", "only in the archive")
            soon(lambda: is_archived(tmp_path, b"only in the archive"))
            node.kill()
            put_back(node.folder, disk)
            with start_moon(**OPTIONS, folder=node.folder, port=node.port) as old:
                soon(lambda: "was rolled back" in run.said())
                code, _, err = ctl("backup", "create", tmp_path / "b", "--keep-last", 1, "-p", old.port)
                assert code == 5 and "was rolled back" in err, err
                assert glob.glob(f"{tmp_path}/b/*") == [good]
                done("restore", tmp_path / "b", "-p", target.port)
                assert call(target, "GET", "k") == b"only in the archive"
                create(tmp_path / "b", old, "--adopt", os.path.basename(good))
                soon(lambda: call(old, "SET", "k", "after the adoption") and is_archived(tmp_path, b"after the adoption"))


@pytest.mark.full
@pytest.mark.parametrize("leader", [0, 1], ids=["primary", "replica"])
def test_a_group_that_lacks_archived_writes_is_refused_while_the_others_are_archived(leader, tmp_path):
    """The key `k` is in the first group, and `a` in the second."""
    with start_cluster(primaries=3, replicas=1, appendonly="yes", args=["--cluster-lease-time", "3000"]) as cluster:
        groups = [in_sync(group) for group in groups_of(cluster)]
        first, second = (next(group for group in groups if not group[0].error("GET", key)) for key in "ka")
        with archive(tmp_path, second[0]) as run:
            soon(lambda: second[0].call("SET", "a", "before the snapshots") and is_archived(tmp_path, b"before the snapshots"))
            disk = snapshot(first[leader].server, tmp_path / "disk")
            # The round that archives the third write has asked the replica after it had the first.
            for value in (b"late", b"later", b"latest"):
                first[0].call("SET", "k", value * 3)
                soon(lambda: len({node.call("CLIENT", "TOKEN") for node in first}) == 1)
                soon(lambda value=value: is_archived(tmp_path, value * 3))
            kept = glob.glob(f"{tmp_path}/b/*")
            for node in first:
                node.signal(signal.SIGSTOP)
            for node in first:
                node.kill()
            put_back(first[leader].folder, disk)
            first[leader].start()
            soon(lambda: (first[leader].error("CLUSTER", "FAILOVER", "TAKEOVER"), not first[leader].error("SET", "k", 1))[1])
            soon(lambda: "was rolled back" in run.said())
            second[0].call("SET", "a", "after the refusal")
            soon(lambda: is_archived(tmp_path, b"after the refusal"))
            assert glob.glob(f"{tmp_path}/b/*") == kept


@pytest.mark.parametrize("is_emptied", [False, True])
def test_a_node_is_no_clone_after_a_checkpoint_and_a_crash(is_emptied, tmp_path):
    os.mkdir(tmp_path / "n")
    for _ in range(3):
        with start_moon(**OPTIONS, folder=str(tmp_path / "n")) as node:
            fill([node], "k")
            if is_emptied:
                call(node, "FLUSHALL")
            create(tmp_path / "b", node)
            call(node, "BGREWRITEAOF")
            soon(lambda node=node: all(b"aof_rewrite_%s:0" % word in call(node, "INFO", "persistence") for word in (b"in_progress", b"scheduled")))
            node.kill()


def test_the_file_of_the_first_format_is_read(tmp_path):
    start_moon(**OPTIONS, folder=str(tmp_path)).stop()
    shutil.copy(os.path.join(ROOT, "tests", "fixtures", "ancestry-v1", "ancestry"), tmp_path)
    with start_moon(**OPTIONS, folder=str(tmp_path)) as node:
        assert b"site_ancestry:9150143718279465217-0,311770913260714063-1767225600000000," in call(node, "SITE", "INFO")


def test_a_second_site_keeps_what_its_source_has_lost(tmp_path):
    os.mkdir(tmp_path / "n")
    with start_moon(**OPTIONS, folder=str(tmp_path / "n")) as source, start_moon(**OPTIONS) as site, start_moon() as other:
        fill([source], "early")
        with follow(tmp_path, source, site):
            disk = snapshot(source, tmp_path / "disk")
            call(source, "SET", "early0", "changed")
            soon(lambda: call(site, "GET", "early0") == b"changed")
            assert not set_aside(site)
            source.kill()
            put_back(source.folder, disk)
            with start_moon(**OPTIONS, folder=source.folder, port=source.port):
                soon(lambda: call(site, "GET", "early0") == b"0")
        name, = set_aside(site)
        done("data", "restore", site.folder, name, "-p", other.port, "--yes")
        assert call(other, "GET", "early0") == b"changed"


def test_a_second_site_that_was_rolled_back_is_copied_again(tmp_path):
    """No comparison runs, and no write is in flight when the site ends."""
    os.mkdir(tmp_path / "n")
    with start_moon(**OPTIONS) as source, start_moon(**OPTIONS, folder=str(tmp_path / "n")) as site:
        call(source, "CONFIG", "SET", "compare-interval", 0, "repl-diskless-sync-delay", 0)
        with follow(tmp_path, source, site):
            disk = snapshot(site, tmp_path / "disk")
            call(source, "SET", "late", 1)
            soon(lambda: call(site, "GET", "late") and ctl("import", "status", "-p", site.port)[0] == 0)
            site.kill()
            put_back(site.folder, disk)
            with start_moon(**OPTIONS, folder=site.folder, port=site.port) as old:
                soon(lambda: call(old, "GET", "late") == b"1")
