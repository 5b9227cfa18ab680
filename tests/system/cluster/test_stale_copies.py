"""A stale, empty or foreign copy of the data must never win. Tests damaged disks in a group, and a second site that takes over and hands
back."""
import contextlib
import itertools
import os
import pathlib
import shutil
import signal
import threading
import time

import pytest

from moonlib.certs import Certificates
from moonlib.cluster import soon, start_cluster
from moonlib.copies import Anywhere, Running, Writer, ctl, done, everything, move_slots
from moonlib.groups import ask, group_info, groups_of, hand_over, in_sync, set_mode
from moonlib.released import LEVEL_3, released_binary
from moonlib.resp import ReplyError
from moonlib.server import free_port, start_moon
from moonlib.together import let_pass
from system.cli.test_repair import damage


def fill(servers, name, count=200):
    with Anywhere(servers) as client:
        for i in range(count):
            client.call("SET", f"{name}{i}", i)


def follow(tmp_path, source, target, *more):
    run = Running(tmp_path / f"import-{len(os.listdir(tmp_path))}.log", "import", "follow", f"redis://127.0.0.1:{source.port}",
                  "-p", target.port, "--yes", *more)
    soon(lambda: "changes follow" in run.said() or run.process.poll() is not None)
    assert run.process.poll() is None, run.said()
    return run


def restores(node):
    with node.client() as client:
        return [line.split(b",")[0] for line in client.call("INFO", "commandstats").split() if line.startswith(b"cmdstat_restore:")]


def counters(i):
    return [("INCR", f"n{i % 50}"), ("RPUSH", f"l{i % 7}", i)]


@pytest.mark.parametrize("mode, damage, victim_first", [("sync", "emptied", True), ("sync-fsync", "rolled back", False)])
def test_a_damaged_primary_does_not_win(mode, damage, victim_first, tmp_path):
    with start_cluster(primaries=1, replicas=2, appendonly="yes") as cluster:
        set_mode(cluster.nodes, mode)
        victim, *others = in_sync(cluster.nodes)
        fill(cluster.nodes, "early")
        shutil.copytree(os.path.join(victim.folder, "log"), tmp_path / "log")
        fill(cluster.nodes, "late")
        for node in cluster.nodes:
            node.signal(signal.SIGSTOP)
        for node in cluster.nodes:
            node.kill()
        shutil.rmtree(os.path.join(victim.folder, "log"))
        if damage == "rolled back":
            shutil.copytree(tmp_path / "log", os.path.join(victim.folder, "log"))
        for node in [victim, *others] if victim_first else [*others, victim]:
            node.start()
        assert [node.call("DBSIZE") for node in in_sync(cluster.nodes)] == [400] * 3


@pytest.mark.full
@pytest.mark.parametrize("release", [None, LEVEL_3])
def test_a_primary_that_awaits_its_election_is_not_copied(release, tmp_path):
    with start_cluster(primaries=1, replicas=2, appendonly="yes", binary=release and released_binary(release)) as cluster, start_moon() as site:
        set_mode(cluster.nodes, "sync-fsync")
        victim, *others = in_sync(cluster.nodes)
        fill(cluster.nodes, "early", 20)
        shutil.copytree(os.path.join(victim.folder, "log"), tmp_path / "log")
        fill(cluster.nodes, "late", 20)
        for node in cluster.nodes:
            node.signal(signal.SIGSTOP)
        for node in cluster.nodes:
            node.kill()
        shutil.rmtree(os.path.join(victim.folder, "log"))
        shutil.copytree(tmp_path / "log", os.path.join(victim.folder, "log"))
        victim.start()
        assert release or victim.error("PSYNC", "?", -1).startswith("NOMASTERLINK")
        assert "WARNING" in ctl("export", "rdb", tmp_path / "old.rdb", "-p", victim.port)[2]
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{victim.port}", "-p", site.port) as run, site.client() as client:
            soon(lambda: "trying again" in run.said() or "changes follow" in run.said())
            assert client.call("DBSIZE") == 0, run.said()
            for node in others:
                node.start()
            soon(lambda: "changes follow" in run.said())
            assert client.call("DBSIZE") == 40


def test_a_voter_with_a_rolled_back_disk_catches_up_under_the_same_leader(tmp_path):
    def applied(node):
        return int(node.info()["raft_applied_index"])

    with start_cluster(primaries=1, replicas=2, appendonly="yes") as cluster:
        in_sync(cluster.nodes)
        cluster.settle()
        leader = cluster.leader()
        victim = next(node for node in reversed(cluster.nodes) if node is not leader)
        victim.kill()
        shutil.copytree(victim.folder, tmp_path / "old")
        victim.start()
        leader.call("ACL", "SETUSER", "late")
        index = applied(leader)
        soon(lambda: applied(victim) >= index)
        victim.kill()
        shutil.rmtree(victim.folder)
        shutil.copytree(tmp_path / "old", victim.folder)
        victim.start()
        soon(lambda: applied(victim) >= index)


def test_a_lone_primary_without_its_wal_waits_for_the_disk_or_for_consent(tmp_path):
    def advice():
        code, out, err = ctl("health", "-p", node.port)
        return code != 0 and "without its WAL" in out + err and "TAKEOVER on this node" in out + err

    with start_cluster(primaries=1, appendonly="yes") as cluster:
        node, = cluster.nodes
        wal = os.path.join(node.folder, "log")
        fill([node], "k")
        node.kill()
        shutil.move(wal, tmp_path / "log")
        for _ in range(2):  # Start twice, because the empty WAL that the first start creates must not be mistaken for the lost one.
            node.start()
            soon(advice)
            assert group_info(node)["recovery"] == "unproven" and "CLUSTERDOWN" in node.error("GET", "k1")
            node.kill()
        shutil.rmtree(wal)
        shutil.move(tmp_path / "log", wal)
        node.start()
        done("health", "--wait", "60s", "-p", node.port)
        assert node.call("DBSIZE") == 200
        node.kill()
        shutil.rmtree(wal)
        node.start()
        soon(advice)
        assert node.call("CLUSTER", "FAILOVER", "TAKEOVER") == b"OK"
        node.kill()
        node.start()  # A group without keys recovers without an operator's consent.
        done("health", "--wait", "60s", "-p", node.port)
        assert node.call("SET", "k", 1) == b"OK"


def is_noted_as_unlogged(node):
    notes = pathlib.Path(node.folder, "notes")
    return notes.exists() and "unlogged 0\n" not in notes.read_text()


def test_a_primary_that_kept_no_wal_misses_none_until_it_has_had_one():
    with start_cluster(primaries=1, appendonly="no") as cluster:
        node, = cluster.nodes
        cluster.wait_ok()
        soon(lambda: is_noted_as_unlogged(node))
        node.kill()
        node.start(appendonly="yes")
        soon(lambda: not node.error("SET", "k", 1))
        soon(lambda: not is_noted_as_unlogged(node))
        node.kill()
        shutil.rmtree(os.path.join(node.folder, "log"))
        node.start()
        soon(lambda: group_info(node)["recovery"] == "unproven")
        assert "CLUSTERDOWN" in node.error("GET", "k")


def test_health_warns_of_a_ca_that_ends_before_its_certificates(tmp_path):
    certs = Certificates(tmp_path)  # The CA is valid for two days.
    with start_moon(args=["--tls-port", free_port(), *certs.args(certs.make("own", "DNS:own", days=90))]) as node:
        said = "".join(ctl("health", "-p", node.port)[1:])
        assert "the certificate of its CA ends in 2.0 days" in said and "its certificate" not in said


def test_a_replica_of_an_empty_primary_keeps_its_files():
    with start_moon(appendonly="yes") as node, start_moon() as empty, node.client() as client, empty.client() as other:
        fill([node], "k")
        client.call("REPLICAOF", "127.0.0.1", empty.port)
        soon(lambda: b"master_link_status:up" in client.call("INFO", "replication"))
        name, = os.listdir(os.path.join(node.folder, "aside"))
        assert name in ctl("data", "list", node.folder)[1]
        done("data", "restore", node.folder, name, "-p", empty.port, "--yes")
        assert other.call("DBSIZE") == 200
        done("data", "delete", node.folder, name, "--yes")
        assert not os.listdir(os.path.join(node.folder, "aside"))


def test_the_tail_that_a_failover_drops_is_kept_although_the_clock_went_back():
    with start_cluster(primaries=1, replicas=2, appendonly="yes", args=["--cluster-async-lease", "no"]) as cluster:
        primary, heir, other = in_sync(cluster.nodes)
        later = [f"2999010{day}T000000.000Z-failover" for day in (1, 2, 3)]
        for name in later:
            os.makedirs(os.path.join(primary.folder, "aside", name))
        for node in heir, other:
            node.signal(signal.SIGSTOP)
        for i in range(32):  # This is more than the sockets to the replicas hold.
            primary.call("SET", f"k{i}", os.urandom(1 << 20))
        primary.kill()
        for node in heir, other:
            node.signal(signal.SIGCONT)
        soon(lambda: heir.call("ROLE")[0] == b"master" or not heir.error("CLUSTER", "FAILOVER", "TAKEOVER"))
        soon(lambda: not heir.error("SET", "after", 1))
        primary.start()
        in_sync(cluster.nodes)
        made, *older = sorted(os.listdir(os.path.join(primary.folder, "aside")))
        # The reason is `ahead` if the replicas have left the in-sync set before the takeover.
        assert made.endswith(("-failover", "-ahead")) and older == later[1:]
        assert "keys:32\n" in pathlib.Path(primary.folder, "aside", made, "ABOUT").read_text()


def test_moves_and_failovers_at_the_source_copy_nothing_again(tmp_path):
    with start_cluster(primaries=2, replicas=1, appendonly="yes") as first, start_moon() as second, second.client() as there:
        groups = [in_sync(group) for group in groups_of(first)]
        fill(first.nodes, "k", 500)
        first.nodes[0].call("ACL", "SETUSER", "clerk", "on", ">pw", "~k*", "+get")
        with follow(tmp_path, first.nodes[0], second):
            before = restores(second)
            with Writer(first.nodes, counters) as writer:
                for source, target in (first.primaries, first.primaries[::-1]):
                    move_slots(source, target, 0, 4000)
                    writer.go_on()
            soon(lambda: everything([second]) == everything(first.nodes))
            soon(lambda: ctl("import", "status", "-p", second.port)[0] == 0)
            hand_over(groups[0][1])
            in_sync(groups[0])
            fill(first.nodes, "after")
            assert "0 differ" in ctl("import", "cutover", "--compare-all", "-p", second.port)[1]
            assert restores(second) == before and everything([second]) == everything(first.nodes)
            assert there.call("ACL", "GETUSER", "clerk") is not None


@pytest.mark.full
def test_a_cutover_passes_when_it_meets_a_failover_first(tmp_path):
    """The new primary's stream is shorter than the old one's, which the import saw last."""
    with start_cluster(primaries=2, replicas=1) as first, start_moon() as second:
        replica = in_sync(groups_of(first)[0])[1]
        with follow(tmp_path, first.nodes[0], second) as run:
            fill(first.nodes, "k", 2000)
            soon(lambda: everything([second]) == everything(first.nodes))
            let_pass(1.5, "the import polls the ends of the streams")
            run.process.send_signal(signal.SIGSTOP)
            hand_over(replica)
            threading.Timer(0.5, run.process.send_signal, [signal.SIGCONT]).start()
            done("import", "cutover", "-p", second.port)


class Appender(threading.Thread):
    """Appends rising numbers to the lists of a site, until that site is fenced or the block ends."""
    LISTS = tuple(f"l{n}" for n in range(7))

    def __init__(self, site):
        super().__init__(daemon=True)
        self.site, self.acknowledged, self.ends = site, [], False

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.ends = True
        self.join()

    def run(self):
        with Anywhere(self.site.nodes, not_now=(b"MOVED", b"TRYAGAIN")) as client, contextlib.suppress(ReplyError):
            for key in itertools.takewhile(lambda _: not self.ends, itertools.cycle(self.LISTS)):
                self.acknowledged.append((key, client.call("RPUSH", key, time.monotonic_ns())))
                let_pass(0.001, "paces the load")

    def go_on(self):
        goal = len(self.acknowledged) + 50
        soon(lambda: len(self.acknowledged) >= goal)

    def lengths(self):
        return dict(self.acknowledged[:])


def lists_of(site):
    found = everything(site.nodes)
    return {key: found.get(f"0/{key}", {}).get("value", []) for key in Appender.LISTS}


def has_reached(site, lengths):
    return all(len(values) >= lengths[key] for key, values in lists_of(site).items())


def force_cutover(follower, appender, target):
    """The import is silently cut off, and reconnects after the cutover. Only what it had not yet sent may be missing."""
    sent = appender.lengths()
    soon(lambda: has_reached(target, sent))
    follower.process.send_signal(signal.SIGSTOP)
    appender.go_on()
    done("import", "cutover", "--force", "-p", target.nodes[0].port)
    promoted = lists_of(target)
    follower.process.send_signal(signal.SIGCONT)
    follower.process.wait(60)
    assert lists_of(target) == promoted and has_reached(target, sent)
    for key, values in lists_of(appender.site).items():
        assert values[:len(promoted[key])] == promoted[key] != values


@pytest.mark.parametrize("trips", [1, pytest.param(10, marks=[pytest.mark.full, pytest.mark.timeout(900)])])
def test_over_to_the_second_site_and_back(trips, tmp_path):
    with start_cluster(primaries=2, appendonly="yes") as one, start_cluster(primaries=2, appendonly="yes") as two:
        option = "--replace"
        for trip in range(2 * trips):
            source, target = (one, two) if trip % 2 == 0 else (two, one)
            forced = trip % 3 == 1
            with follow(tmp_path, source.nodes[0], target.nodes[0], option) as follower, Appender(source) as appender:
                target.nodes[1].kill()
                target.nodes[1].start()
                for giver, taker in (source.primaries, source.primaries[::-1]):
                    move_slots(giver, taker, 0, 4000)
                    appender.go_on()
                soon(lambda b=target: ctl("import", "status", "-p", b.nodes[0].port)[0] == 0)
                if forced:
                    force_cutover(follower, appender, target)
                else:
                    done("import", "cutover", "--compare-all", "-p", target.nodes[0].port)
            promoted = everything(target.nodes)
            for site in (source, target):
                for node in site.nodes:
                    node.kill()
                    node.start()
                site.wait_ok()
            assert ctl("import", f"redis://127.0.0.1:{source.nodes[0].port}", "-p", target.nodes[0].port, "--replace", "--yes")[0] == 5
            assert everything(target.nodes) == promoted
            if not forced:
                assert any("NOREPLICAS" in node.error("SET", "k", 1) for node in source.nodes)
                assert everything(source.nodes) == promoted and has_reached(target, appender.lengths())
            option = "--replace-live" if forced else "--replace"


@pytest.mark.parametrize("shards", [2, 1])
def test_a_copy_claims_only_what_all_its_logs_hold(shards):
    """One log of the replica loses its end, as in a power failure. If the replica claimed the other's position, it could win a recovery."""
    def position(node):
        return int(group_info(node)["position"].split("-")[1])

    with start_cluster(primaries=1, shards=1, appendonly="yes") as cluster:
        primary, replica = in_sync([cluster.primaries[0], cluster.add(cluster.primaries[0], shards=2)])
        log, writes = pathlib.Path(replica.folder, "log"), [*(("INCR", f"key{n}") for n in range(20)), ("WAITAOF", 0, 1, 0)]
        primary.connection.pipeline(writes)
        let_pass(0.5, "the position is reported")
        early, files = position(replica), {path: path.read_bytes() for path in (*log.glob("log-*-01-*"), log / "ENDS")}
        primary.connection.pipeline(writes)
        replica.kill()
        primary.kill()
        for path, content in files.items():
            path.write_bytes(content)
        replica.start(shards=shards)
        assert soon(lambda: position(replica)) <= early


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_copy_whose_wal_was_repaired_does_not_stand_for_its_group(is_cut):
    with start_cluster(primaries=2, appendonly="yes") as cluster:
        primary, replica = in_sync([cluster.primaries[0], cluster.add(cluster.primaries[0])])
        cluster.settle()
        set_mode([primary, replica], "sync-fsync")
        for value in ("first", "acknowledged", "last"):
            primary.call("SET", "b", value)
        replica.kill()
        primary.kill()
        if is_cut:
            damage(replica.folder, b"acknowledged")
            done("data", "repair", "--yes", replica.folder)
        shutil.rmtree(pathlib.Path(primary.folder, "log"))
        replica.start()
        primary.start()
        if is_cut:
            soon(lambda: group_info(replica).get("recovery") == "unproven")
        else:
            assert ask([primary, replica], "GET", "b") == b"last"
