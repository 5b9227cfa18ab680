"""Tests the archive and restores under faults (wrong clocks, lost primaries, kills), and trial restores."""
import datetime
import glob
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from moonlib import simulator
from moonlib.apart import apart_cluster, moonctl
from moonlib.clocks import DAY, HOUR, fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.contents import contents
from moonlib.copies import LIBRARY, OPTIONS, Anywhere, Running, call, ctl, done, everything, now
from moonlib.groups import groups_of, hand_over, in_sync, serving, set_mode
from moonlib.psync import info
from moonlib.released import LEVEL_3, released_binary
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, start_moon
from moonlib.together import let_pass, together, until
from system.cli.backup.test_restore import age, await_archive, create, define, definitions_of, fill, listed, restore
from system.node.data.cdc.test_cdc_cluster import checkpoint


def running(tmp_path, node, *more, env=None):
    return Running(tmp_path / "run.log", "backup", "run", tmp_path / "b", "--interval", "50ms", *more, "-p", node.port, env=env)


def value_at(url, target, *more):
    restore(url, target, "--replace", *more)
    return call(target, "GET", "k")


def shifted(moment, seconds):
    return (datetime.datetime.fromisoformat(moment) + datetime.timedelta(seconds=seconds)).isoformat()


# ---- clocks


@pytest.mark.parametrize("whose", ["node", pytest.param("moonctl", marks=pytest.mark.full)])
def test_one_wrong_clock_mislabels_nothing(whose, new_clock, tmp_path):
    clock, url, moments = new_clock(), tmp_path / "b", []
    with start_moon(shards=2, prefix=clock.prefix if whose == "node" else (), **OPTIONS) as node, start_moon() as target:
        with running(tmp_path, node, "--keep", "1h", env=clock.env if whose == "moonctl" else None) as run:
            await_archive(url, now())
            for i, seconds in enumerate((-HOUR, 30 * DAY, 0)):
                call(node, "SET", "k", f"before {i}")
                clock.set(seconds)
                call(node, "SET", "k", i)
                let_pass(0.01, "the moment differs from that of any write")
                moments.append(now())
                let_pass(0.01, "the moment differs from that of any write")
                call(node, "SET", "k", "later")
                await_archive(url, now())
            assert run.stop() == 0
        assert [value_at(url, target, "--at", moment) for moment in moments] == [b"0", b"1", b"2"]
        assert value_at(url, target) == b"later" and len(listed(url)) == 1 and age(node, "backup_archive_age_seconds") < 600


@pytest.mark.full
def test_a_time_that_all_clocks_showed_twice_is_refused_with_the_choices(new_clock, tmp_path):
    clock, url = new_clock(), tmp_path / "b"
    with start_moon(prefix=clock.prefix, **OPTIONS) as node, start_moon() as target:
        with running(tmp_path, node, env=clock.env) as run:
            call(node, "SET", "k", "first")
            await_archive(url, now())
            twice = now()
            await_archive(url, shifted(twice, 1.5))
            clock.set(-3)
            soon(lambda: len(listed(url)) == 2)
            call(node, "SET", "k", "second")
            twice = max(twice, shifted(now(), -3))
            soon(lambda: listed(url)[1]["until"][:23] > twice[:23])
            assert run.stop() == 0
        code, _, err = ctl("restore", url, "--at", twice, "-p", target.port)
        # On a very slow machine the repeated stretch of time begins too late to overlap, so the moment is not ambiguous.
        if twice[:23] < listed(url)[0]["until"][:23]:
            assert code == 5 and "ambiguous" in err
            assert [value_at(path, target, "--at", twice) for path in err.split()[-2:] if path.startswith(str(url))] == [b"first", b"second"]
        assert value_at(url, target) == b"second"


def test_a_clock_that_leaps_makes_no_backup_old_or_new(new_clock, tmp_path):
    clock, url, data = new_clock(), tmp_path / "b", tmp_path / "data"
    data.mkdir()
    with start_moon(prefix=clock.prefix, folder=str(data), **OPTIONS) as node, start_moon() as target:
        call(node, "SET", "k", "early")
        early = now()
        made = [create(url, node), create(url, node)]
        clock.set(365 * DAY)
        made.append(create(url, node, "--keep", "7d", env=clock.env))
        assert len(listed(url)) == 3
        code, _, err = ctl("restore", create(tmp_path / "other", node)[:-26], "--at", shifted(early, 365 * DAY), "-p", target.port)
        assert code == 5 and "ambiguous" in err and "as it is now" in err
        clock.set(0)
        call(node, "SET", "k", "late")
        late = now()
        call(node, "SET", "k", "last")
        made.append(create(url, node, "--keep-last", 1))
        assert glob.glob(f"{url}/*") == made[-1:]
        assert [value_at(url, target, "--at", moment) for moment in (early, late)] == [b"early", b"late"]
        assert abs(call(node, "CDC.READ", 0, 0, "FORMAT", "RESP")[-1][1] / 1000 - time.time()) < 600
    with pytest.raises(Exception, match="clock was set back"):
        start_moon(folder=str(data), appendonly="yes", args=["--recovery-target-time", early])
    with start_moon(folder=str(data), appendonly="yes", args=["--recovery-target-time", late]) as node:
        assert call(node, "GET", "k") == b"late"


@pytest.mark.parametrize("seconds", [-HOUR, 30 * DAY])
def test_history_outlasts_a_wrong_clock(seconds, new_clock):
    def set_and_tell(value):
        c.call("SET", "k", value)
        let_pass(0.003, "the moment differs from that of any write")
        moment = int(time.time() * 1000)
        let_pass(0.003, "the moment differs from that of any write")
        return moment

    clock = new_clock()
    with start_moon(shards=2, prefix=clock.prefix) as node, node.client() as c:
        c.call("TEMPORAL.RETAIN", "k", 2 * HOUR * 1000)
        moments = [set_and_tell(0)]
        clock.set(seconds)
        moments.append(set_and_tell(1))
        token = c.call("TEMPORAL.SNAPSHOT_AT")
        moments.append(set_and_tell(2))
        assert c.call("TEMPORAL.GET", "k", "AS_OF", token) == b"1"
        with pytest.raises(ReplyError, match="ambiguous"):
            c.call("TEMPORAL.GET", "k", "AS_OF", moments[1] + seconds * 1000)
        clock.set(0)
        moments.append(set_and_tell(3))
        assert [c.call("TEMPORAL.GET", "k", "AS_OF", moment) for moment in moments] == [b"0", b"1", b"2", b"3"]


@pytest.mark.parametrize("seconds", [-HOUR, 30 * DAY])
def test_history_and_pitr_after_a_restart_with_the_clock_set(seconds, new_clock, tmp_path):
    """Each moment is named as the node's clock showed it. It gives its own value, or is refused if the clock has shown it twice."""
    def set_and_tell(value, offset):
        call(node, "SET", "k", value)
        let_pass(0.003, "the moment differs from that of any write")
        moments.append(shifted(now(), offset))
        let_pass(0.003, "the moment differs from that of any write")

    def rewound(moment):
        target = tmp_path / f"at{moments.index(moment)}"
        code, _, err = ctl("pitr", "restore", moment, target, "--dir", data, env=clock.env)
        if code != 0:
            return "refused" if not target.exists() and ("ambiguous" in err or "has not come yet" in err) else err
        with start_moon(folder=str(target), appendonly="yes") as copy:
            return call(copy, "GET", "k")

    def remembered(moment):
        try:
            return call(node, "TEMPORAL.GET", "k", "AS_OF", int(datetime.datetime.fromisoformat(moment).timestamp() * 1000))
        except ReplyError:
            return "refused"

    clock, data, moments = new_clock(), tmp_path / "data", []
    data.mkdir()
    with start_moon(prefix=clock.prefix, folder=str(data), **OPTIONS) as node:
        call(node, "TEMPORAL.RETAIN", "k", 90 * DAY * 1000)
        set_and_tell(0, 0)
        clock.set(seconds)
        set_and_tell(1, seconds)
    with start_moon(prefix=clock.prefix, folder=str(data), **OPTIONS) as node:
        set_and_tell(2, seconds)
        call(node, "SET", "k", "last")
        history = [remembered(moment) for moment in moments]
    assert all(found in (b"%d" % i, "refused") for i, found in enumerate(history)) and history != ["refused"] * 3, history
    assert [rewound(moment) for moment in moments] == [b"0" if seconds > 0 else "refused", b"1", b"2"]


# ---- no gaps


def test_the_last_moments_of_a_lost_primary_come_from_its_successor(tmp_path):
    """The replica writes a checkpoint after the primary's last writes, and the archiver is suspended until the primary is gone."""
    with start_cluster(2, 1, **OPTIONS) as cluster, Anywhere(cluster.nodes) as c, start_moon() as target:
        groups = groups_of(cluster)
        for node in groups[0]:  # A stall of a busy machine must not count as lag.
            node.call("CONFIG", "SET", "cluster-lease-time", 4000)
        set_mode(groups[0], "sync")
        primary, replica = in_sync(groups[0])
        with running(tmp_path, replica) as run:
            for _ in range(3):
                await_archive(tmp_path / "b", now())
            run.process.send_signal(signal.SIGSTOP)
            for key in "abcd":
                c.call("SET", key, 1)
            moment = now()
            for key in "abcd":
                c.call("SET", key, 2)
            checkpoint(replica)
            primary.kill()
            run.process.send_signal(signal.SIGCONT)
            await_archive(tmp_path / "b", now())
            assert "GAP" not in run.said()
        restore(tmp_path / "b", target, "--at", moment)
        assert call(target, "MGET", *"abcd") == [b"1"] * 4


def test_a_replica_that_was_left_behind_briefly_gives_no_moment_of_that_time(tmp_path):
    """After 0.6 leases the primary acknowledges a write without the replica. The write then reaches the replica only after the moment to be
    restored."""
    with start_cluster(2, 1, appendonly="yes", args=["--cluster-lease-time", 3000]) as cluster, start_moon() as target:
        group = groups_of(cluster)[0]
        set_mode(group, "sync")
        primary, replica = in_sync(group)
        replica.signal(signal.SIGSTOP)
        primary.call("SET", "b", 1)
        moment = now()
        replica.signal(signal.SIGCONT)
        in_sync(group)
        soon(lambda: "2 of them read from a replica" in "".join(ctl("backup", "create", tmp_path / "b", "-p", primary.port)[1:]))
        for backup in glob.glob(f"{tmp_path}/b/2*"):
            code = ctl("restore", backup, "--at", moment, "--replace", "--yes", "-p", target.port)[0]
            assert code == 5 or (code, call(target, "GET", "b")) == (0, b"1")


def test_a_moment_that_only_an_async_replica_has_is_exact_or_refused(tmp_path):
    """The replica stalls too briefly to count as behind, so an acknowledged write arrives there after the moment."""
    with start_cluster(1, 1, **OPTIONS) as cluster, start_moon() as target:
        primary, replica = in_sync(cluster.nodes)
        primary.call("SET", "k", "early")
        primary.call("WAIT", 1, 0)
        replica.signal(signal.SIGSTOP)
        primary.call("SET", "k", "acknowledged")
        moment = now()
        let_pass(0.01, "the replica gets the write later than the moment")
        replica.signal(signal.SIGCONT)
        primary.call("WAIT", 1, 0)
        let_pass(0.002, "the moment differs from that of any write")
        quiet = now()
        soon(lambda: "1 of them read from a replica" in (out := done("backup", "create", tmp_path, "-p", primary.port)) and out)
        backup = f"{tmp_path}/{listed(tmp_path)[-1]['name']}"
        code, _, err = ctl("restore", backup, "--at", moment, "-p", target.port)
        assert code == 5 and call(target, "DBSIZE") == 0, err
        if "no backup reaches" not in err:  # On a busy machine the replica does fall behind, and offers none of that time.
            assert "--approximate" in err and value_at(backup, target, "--at", moment, "--approximate") == b"early"
            assert value_at(backup, target, "--at", quiet) == b"acknowledged"


@pytest.mark.full
def test_a_replica_that_is_promoted_before_it_catches_up_gives_no_moment_of_its_stall(tmp_path):
    with start_cluster(2, 1, **OPTIONS) as cluster, start_moon() as target:
        primary, replica = in_sync(groups_of(cluster)[0])
        replica.signal(signal.SIGSTOP)
        primary.call("SET", "b", "acknowledged")
        moment = now()
        let_pass(0.5, "the primary dies well after the moment")
        primary.kill()
        replica.signal(signal.SIGCONT)
        soon(lambda: ctl("backup", "create", tmp_path, "-p", replica.port)[0] == 0)
        backup = tmp_path / listed(tmp_path)[-1]["name"]
        assert ctl("restore", backup, "--at", moment, "-p", target.port)[0] == 5
        restore(backup, target)
        assert call(target, "GET", "b") == b"acknowledged"


@pytest.mark.full
def test_a_former_primary_that_comes_back_closes_the_gap(tmp_path):
    """The new primary restarted after the moment to be restored, so only the former primary still has that time in its WAL."""
    with start_cluster(1, 1, **OPTIONS) as cluster, start_moon() as target:
        seed = cluster.add()
        primary, replica = in_sync(cluster.nodes[:2])
        with running(tmp_path, seed) as run:
            await_archive(tmp_path / "b", now())
            run.process.send_signal(signal.SIGSTOP)
            replica.kill()
            primary.call("SET", "k", "then")
            moment = now()
            primary.call("SET", "k", "later")
            hand_over(in_sync([primary, replica.start()])[1])
            in_sync([primary, replica])
            primary.kill()
            run.process.send_signal(signal.SIGCONT)
            await_archive(tmp_path / "b", now())
            assert ctl("restore", tmp_path / "b", "--at", moment, "-p", target.port)[0] == 5
            primary.start()
            soon(lambda: ctl("restore", tmp_path / "b", "--at", moment, "-p", target.port)[0] == 0)
        assert call(target, "GET", "k") == b"then"


def test_the_archive_follows_a_node_into_a_cluster_and_on_to_the_last_member(tmp_path):
    url = tmp_path / "b"
    with start_moon(**OPTIONS) as first, start_moon() as target, Cluster(**OPTIONS) as more, running(tmp_path, first, "--prove-every", "0") as run:
        second = more.start_node()
        await_archive(url, now())
        await_archive(url, now())
        run.process.send_signal(signal.SIGSTOP)
        call(first, "SET", "k", "single")
        moment = now()
        call(first, "SET", "k", "later")
        call(first, "BGREWRITEAOF")
        soon(lambda: b"aof_rewrites:1" in (text := call(first, "INFO", "persistence")) and b"aof_rewrite_in_progress:0" in text)
        done("node", "add", f"127.0.0.1:{second.port}", "-p", first.port, "--yes")
        run.process.send_signal(signal.SIGCONT)
        await_archive(url, now())
        assert value_at(url, target, "--at", moment) == b"single"
        await_archive(url, now())  # A round has seen both members.
        done("node", "remove", f"127.0.0.1:{first.port}", "-p", second.port, "--yes")
        second.call("SET", "k", "last")
        await_archive(url, now())
        assert value_at(url, target) == b"last"


def test_a_gap_is_told_at_once_and_refused(tmp_path):
    url, data = tmp_path / "b", tmp_path / "data"
    data.mkdir()
    with start_moon(folder=str(data), **OPTIONS) as node, running(tmp_path, node) as run:
        await_archive(url, now())
        assert run.stop() == 0 and age(node, "backup_archive_gap_age_seconds") == -1
    with start_moon(folder=str(data), **OPTIONS) as node:  # The restart has ended the archiver's hold on the WAL.
        call(node, "SET", "k", 1)
        lost = now()
        call(node, "SET", "k", 2)
        call(node, "BGREWRITEAOF")
        soon(lambda: b"aof_rewrites:1" in (text := call(node, "INFO", "persistence")) and b"aof_rewrite_in_progress:0" in text)
        with running(tmp_path, node) as run:
            soon(lambda: age(node, "backup_archive_gap_age_seconds") >= 0)
        assert "GAP" in run.said() and "gap" in ctl("health", "-p", node.port)[1]
        code, _, err = ctl("restore", url, "--at", lost, "--replace", "--yes", "-p", node.port)
        assert code == 5 and "no backup reaches" in err and call(node, "GET", "k") == b"2"


@pytest.mark.full
def test_an_idle_archive_writes_next_to_nothing(tmp_path):
    def rounds():
        return int((cluster.nodes[0].text("INFO", "commandstats") + "backup.note:calls=0,").split("backup.note:calls=")[1].split(",")[0])

    with start_cluster(1, 1, **OPTIONS) as cluster:
        in_sync(cluster.nodes)[0].call("CDC.SLOT", "CREATE", "feed", "$", "CLUSTER")
        with running(tmp_path, cluster.nodes[0], "--interval", "1ms"):
            soon(lambda: rounds() > 128)
        assert 8 <= len(glob.glob(f"{tmp_path}/b/*/archive/*")) < 40


def test_the_archive_moves_on_when_another_backup_prunes_its_own(tmp_path):
    with start_moon(**OPTIONS) as node, start_moon() as target, running(tmp_path, node) as run:
        await_archive(tmp_path / "b", now())
        run.process.send_signal(signal.SIGSTOP)
        create(tmp_path / "b", node, "--keep-last", 1)
        call(node, "SET", "k", "after")
        run.process.send_signal(signal.SIGCONT)
        await_archive(tmp_path / "b", now())
        assert value_at(tmp_path / "b", target) == b"after"


def pieces_in(url):
    return sorted(glob.glob(f"{url}/*/archive/*[0-9]"))


def mount(tmp_path, name):
    """Puts another folder in the place of the backups, all at once, as a mount does."""
    (tmp_path / name).mkdir(exist_ok=True)
    (tmp_path / "next").symlink_to(name)
    (tmp_path / "next").replace(tmp_path / "b")


@pytest.mark.parametrize("begins_on", ["share", "mount-point"])
def test_the_archive_waits_for_a_folder_that_is_not_mounted(begins_on, tmp_path):
    """A process that begins on the mount point cannot know, and makes its first backup there."""
    url = tmp_path / "b"
    with start_moon(**OPTIONS) as node, start_moon() as target:
        mount(tmp_path, "share")
        create(url, node)
        mount(tmp_path, begins_on)
        with running(tmp_path, node) as run:
            soon(lambda: len(pieces_in(url)) > 3)
            mount(tmp_path, "mount-point")
            call(node, "SET", "k", "meanwhile")
            let_pass(0.01, "the moment differs from that of any write")
            meanwhile = now()
            if begins_on == "share":
                soon(lambda: "has none now" in run.said())
                assert not os.listdir(url)
            else:
                await_archive(url, meanwhile)
            call(node, "SET", "k", "after")
            mount(tmp_path, "share")
            await_archive(url, now())
        done("backup", "verify", url)
        assert [value_at(url, target, *at) for at in (["--at", meanwhile], [])] == [b"meanwhile", b"after"]


def test_an_archive_that_lacks_a_piece_ends_there_and_is_replaced(tmp_path):
    url = tmp_path / "b"
    with start_moon(**OPTIONS) as node, start_moon() as target:
        with running(tmp_path, node):
            soon(lambda: len(pieces_in(url)) > 3)
        os.remove(pieces_in(url)[1])
        assert value_at(url, target, "--at", listed(url)[0]["until"]) is None
        assert "the piece before it is missing" in ctl("restore", url, "-p", target.port)[2]
        call(node, "SET", "k", "after")
        with running(tmp_path, node):
            await_archive(url, now())
        assert value_at(url, target) == b"after"


def test_a_backup_that_was_partly_written_elsewhere_is_not_made(tmp_path):
    mount(tmp_path, "share")
    with start_moon(shards=4, **OPTIONS) as node, node.client() as c:
        c.pipeline([("SET", i, "x" * 10_000) for i in range(400)])
        with Running(tmp_path / "log", "backup", "create", tmp_path / "b", "--max-rate", "1mb", "-p", node.port) as making:
            soon(lambda: glob.glob(f"{tmp_path}/share/*/log/log-*[0-9]"))
            mount(tmp_path, "mount-point")
            assert making.process.wait(60) != 0 and "it is missing" in making.said()
    assert not glob.glob(f"{tmp_path}/*/*/BACKUP")


@pytest.mark.parametrize("restarts", [False, pytest.param(True, marks=pytest.mark.full)])
def test_the_last_survivor_can_be_backed_up(restarts, tmp_path):
    with start_cluster(1, 2, **OPTIONS) as cluster, start_moon() as target:
        set_mode(cluster.nodes, "sync")
        primary, other, survivor = in_sync(cluster.nodes)
        primary.call("SET", "k", "precious")
        for node in (other, primary, *[survivor] * restarts):
            node.kill()
        if restarts:
            survivor.start()
        code, out, err = ctl("backup", "create", tmp_path, "-p", survivor.port)
        assert code == 10 and "stood in" in err, err
        assert value_at(out.split()[-1], target) == b"precious"


# ---- restores


@pytest.mark.full
def test_a_primary_that_does_not_serve_gives_only_a_partial_backup(tmp_path):
    """After the whole group has stopped, the primary waits for its replica, which may have more."""
    with start_cluster(2, 0, **OPTIONS) as cluster:
        primary = cluster.primaries[0]
        replica = cluster.add(primary)
        cluster.add()
        cluster.add()
        cluster.settle()
        set_mode([primary, replica], "sync")
        in_sync([primary, replica])
        for node in (primary, replica):
            node.signal(signal.SIGSTOP)
        for node in (primary, replica):
            node.kill()
        primary.start()
        soon(lambda: not primary.error("BACKUP.STATE", 0))
        code, _, err = ctl("backup", "create", tmp_path / "b", "-p", cluster.primaries[1].port)
        assert code == 10 and "a primary does not serve" in err, err


@pytest.mark.parametrize("is_replaced", [True, False])
def test_a_backup_holds_no_write_that_its_group_may_drop(is_replaced, tmp_path):
    """The primary still has its lease, and a write that has not reached its replica. Either it is replaced, or the replica is given up."""
    with apart_cluster(1, 1, spares=1, args=["--appendonly", "yes"]) as cluster, start_moon() as target:
        (primary, replica), spare = cluster.groups[0], cluster.spares[0]
        set_mode([primary, replica], "sync")
        soon(lambda: not primary.error("SET", "k", "acknowledged"))
        lost, others = (primary, replica) if is_replaced else (replica, primary)
        with primary.client() as writer:
            cluster.cut(lost, others, spare)
            writer.send(encode(["SET", "k", "in flight"]))
            made = moonctl(primary, "backup", "create", str(tmp_path / "b"), "--from-primaries")
        kept = soon(lambda: not others.error("GET", "k") and others.call("GET", "k"))
        assert kept == (b"acknowledged" if is_replaced else b"in flight")
        if is_replaced and made.returncode == 10:
            assert "it is partial" in made.stderr
        else:
            assert made.returncode == 0 and value_at(tmp_path / "b", target) == kept, made.stderr


def test_a_primary_that_has_handed_over_vouches_for_no_later_moment(tmp_path):
    """It does not hear that its successor serves, and its lease has seconds to go."""
    with apart_cluster(1, 1, spares=1, args=["--appendonly", "yes", "--cluster-lease-time", 5000]) as cluster, start_moon() as target:
        (primary, replica), spare = cluster.groups[0], cluster.spares[0]
        soon(lambda: not primary.error("SET", "k", "before"))

        def deafen():
            until(lambda: "handing over to" in primary.log())
            for node in (replica, spare):
                cluster.drop(node, primary)
            simulator.set_weather(delay_us=100)

        simulator.set_weather(delay_us=20_000)
        together(deafen, lambda: hand_over(replica))
        soon(lambda: not replica.error("SET", "k", "after"))
        made = moonctl(primary, "backup", "create", str(tmp_path / "b"), "--from-primaries")
        if made.returncode == 10:
            assert "a primary does not serve" in made.stderr
        else:
            assert made.returncode == 0 and value_at(tmp_path / "b", target) == b"after", made.stderr


@pytest.mark.parametrize("verb, expected", [("run", 5), pytest.param("create", 10, marks=pytest.mark.full)])
def test_a_backup_names_the_primary_that_cannot_commit(verb, expected, tmp_path):
    """The lost replica may still be promoted, and would lack the write."""
    with start_cluster(2, 0, args=["--appendonly", "yes"]) as cluster:
        primary = cluster.nodes[1]
        replica = cluster.add(primary, args=["--appendonly", "yes"])
        cluster.settle()
        set_mode([primary, replica], "sync", "MIN-IN-SYNC", 2)
        soon(lambda: not primary.error("SET", "a", "acknowledged"))
        with primary.client() as writer:
            replica.kill()
            writer.send(encode(["SET", "a", "in flight"]))
            code, _, err = ctl("backup", verb, tmp_path, "-p", primary.port)
        assert code == expected and f"{primary.port} cannot commit its last writes" in err, err


def test_a_shard_without_writes_does_not_shorten_a_backup(tmp_path):
    options = {"shards": 2, "folder": str(tmp_path), **OPTIONS}
    with start_moon(**options) as node:
        call(node, "SET", "k", "first")
    with start_moon(**options) as node:
        moment = now()
        call(node, "SET", "k", "second")
        create(tmp_path / "b", node)
        assert value_at(tmp_path / "b", node, "--at", moment) == b"first"


def test_replace_replaces_definitions(tmp_path):
    with start_moon(**OPTIONS) as node, node.client() as c:
        workspace, then = define(c)
        fill(c, 3)
        backup, defined = create(tmp_path, node), definitions_of([node], workspace, then)[:4]
        c.pipeline([("FT.DROPINDEX", "docs"), ("FT.CREATE", "docs", "SCHEMA", "other", "TAG"), ("FT.CREATE", "later", "SCHEMA", "a", "TAG"),
                    ("FT.DICTADD", "names", "bob"), ("FUNCTION", "FLUSH"), ("FUNCTION", "LOAD", LIBRARY.replace("shop", "renamed"))])
        assert c.pipeline([("SELECT", 3), ("FT.CREATE", "elsewhere", "SCHEMA", "a", "TAG"), ("SELECT", 0)])[1] == b"OK"
        restore(backup, node, "--replace")
        assert definitions_of([node], workspace, then)[:4] == defined and c.call("FT._LIST") == [b"docs"]
        assert c.pipeline([("SELECT", 3), ("FT._LIST",), ("SELECT", 0)])[1] == []
        assert [library[1] for library in c.call("FUNCTION", "LIST")] == [b"shop"]


def test_a_restore_outlasts_failovers_and_kills_of_either_side(tmp_path):
    """A group that is out of memory stops the first attempt halfway. A write pause holds up the later attempts."""
    with start_moon(**OPTIONS) as source, source.client() as c, start_cluster(2, 1, **OPTIONS) as target:
        workspace, then = define(c)
        fill(c, 5)
        c.pipeline([("SETRANGE", f"large:{i}", 10**6, "x") for i in range(8)])
        backup, held, defined = create(tmp_path / "b", source), contents(c, databases=1), definitions_of([source], workspace, then)
        groups = [in_sync(members) for members in groups_of(target)]
        primary = serving(groups[1])
        primary.call("CONFIG", "SET", "maxmemory", int(info(primary, "memory")["used_memory"]) + 10**6)
        code, _, err = ctl("restore", backup, "-p", primary.port)
        assert code == 5 and "and it goes on" in err, err
        primary.call("CONFIG", "SET", "maxmemory", 0)
        soon(lambda: serving(groups[0]).call("DBSIZE") > 0)
        assert ctl("restore", create(tmp_path / "other", source), "-p", primary.port)[0] == 5
        assert "unfinished" in ctl("health", "-p", primary.port)[1]
        primary.call("CLIENT", "PAUSE", 600000, "WRITE")
        for kills_moonctl in (True, False):
            notes = primary.text("INFO", "commandstats").split("backup.note:")[1].split(",")[0]
            with Running(tmp_path / "log", "restore", backup, "--work-dir", tmp_path, "-p", primary.port) as run:
                soon(lambda notes=notes: f"backup.note:{notes}," not in primary.text("INFO", "commandstats"))
                if not kills_moonctl:
                    hand_over(in_sync(groups[0])[1])
                    primary.kill()
                    assert run.process.wait(200) == 0
        assert everything(target.nodes) == held and definitions_of(target.alive(), workspace, then) == defined
        assert age(groups[0][0], "backup_unfinished_restore") == 0


# ---- trial restores


def test_a_backup_proves_itself(tmp_path):
    with start_cluster(2, shards=2, **OPTIONS) as cluster, Anywhere(cluster.nodes) as c:
        fill(c, 5)
        for node in cluster.nodes:
            node.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        c.call("SET", "expired", 1, "PX", 1)
        c.call("SETRANGE", "large", 2 * 10**6, "x")
        c.call("HSET", "fields", "lasting", 1)
        c.call("HSETEX", "fields", "PX", 1, "FIELDS", 1, "expired", 1)
        with running(tmp_path, cluster.nodes[0], "--prove-every", "200ms", "--work-dir", tmp_path) as run:
            soon(lambda: c.call("INCR", "n") and run.said().count("proven:") >= 2)
            assert run.stop() == 0 and "FAILED" not in run.said()
        assert 0 <= age(cluster.nodes[1], "backup_proven_age_seconds") < 600 and "last proven" in done("health", "-p", cluster.nodes[0].port)
        assert not glob.glob(f"{tmp_path}/moon-restore-*")


def test_a_backup_that_fails_its_trial_is_marked_and_replaced(tmp_path):
    with start_moon(**OPTIONS) as node, start_moon() as target:
        call(node, "SET", "k", "precious")
        bad = create(tmp_path / "b", node)
        os.truncate(glob.glob(f"{bad}/log/log-*")[0], 4096)
        with running(tmp_path, node, "--prove-every", "200ms") as run:
            soon(lambda: "proven:" in run.said() and age(node, "backup_proof_failed") == 0)
            assert run.stop() == 0 and "FAILED" in run.said() and os.path.exists(f"{bad}/DISPROVEN")
        assert value_at(tmp_path / "b", target) == b"precious" and "FAILED" in done("restore", bad, "--replace", "--dry-run", "-p", target.port)
        code, plan, _ = ctl("restore", bad, "--replace", "--check", "-p", target.port)
        assert code == 10 and "FAILED" in plan


def test_a_trial_that_cannot_run_raises_the_alert(tmp_path):
    with start_moon(**OPTIONS) as node, running(tmp_path, node, "--prove-every", "100ms", "--work-dir", tmp_path / "missing") as run:
        soon(lambda: age(node, "backup_proof_failed") == 1)
        assert "UNPROVEN" in run.said() and "could not run" in ctl("health", "-p", node.port)[1]
        (tmp_path / "missing").mkdir()
        soon(lambda: age(node, "backup_proof_failed") == 0)
        assert run.stop() == 0 and len(listed(tmp_path / "b")) == 1 and not glob.glob(f"{tmp_path}/b/*/DISPROVEN")


@pytest.mark.full
def test_a_trial_waits_for_a_node_that_is_loading(tmp_path):
    with start_cluster(2, **OPTIONS) as cluster, ThreadPoolExecutor() as pool:
        first, second = cluster.nodes
        for i in range(100):
            second.call("SET", f"{{a}}{i}", i)
        with running(tmp_path, first, "--prove-every", "100ms", "--work-dir", tmp_path) as run:
            soon(lambda: "proven:" in run.said())
            second.stop()
            start = pool.submit(second.start, args=[*OPTIONS["args"], "--key-load-delay", 500_000])
            soon(lambda: "gives no digest: LOADING" in run.said())
            with second.client() as client:
                client.call("CONFIG", "SET", "key-load-delay", 0)
            start.result()
            proofs = run.said().count("proven:")
            soon(lambda: run.said().count("proven:") > proofs)
            assert run.stop() == 0 and "UNPROVEN" not in run.said(), run.said()


def test_the_digest_is_of_all_keys_at_its_start():
    def digest(*meanwhile):
        stamp = c.pipeline([("BACKUP.DIGEST", "START"), *meanwhile])[0]
        return soon(lambda: not isinstance(reply := c.pipeline([("BACKUP.DIGEST", "GET", stamp)])[0], ReplyError) and reply)

    with start_moon(shards=2) as node, node.client() as c:
        c.call("MSET", *(word for i in range(20000) for word in (f"k{i}", i)))
        first = digest()
        assert first[0] == 20000 and digest(("SET", "k7", "other")) == first
        changed = digest(("SET", "k7", 7), ("EXPIRE", "k8", 1000))
        assert len({first[1], changed[1], digest(("PERSIST", "k8"))[1]}) == 3 and digest(("FLUSHALL", "ASYNC")) == first


@pytest.mark.full
def test_a_trial_notices_data_that_the_wal_lacks(tmp_path):
    """A restore's scratch node loads keys that bypass its keyspace, so it serves here as a node whose WAL and memory differ."""
    (tmp_path / "data").mkdir()
    with start_moon(folder=str(tmp_path / "data"), **OPTIONS) as node:
        call(node, "SET", "k", 1)
        call(node, "BGREWRITEAOF")
        soon(lambda: b"aof_rewrites:1" in (text := call(node, "INFO", "persistence")) and b"aof_rewrite_in_progress:0" in text)
    with start_moon(folder=str(tmp_path / "data"), appendonly="yes", args=["--replay-for-restore", "yes"]) as node:
        with running(tmp_path, node, "--prove-every", "100ms") as run:
            soon(lambda: age(node, "backup_proof_failed") == 1)
            run.stop()
        assert "has 1 key, and its node had 0" in run.said() and "has failed" in ctl("health", "-p", node.port)[1]


# ---- formats


@pytest.mark.parametrize("fixture", ["backup-7e8e0f1b", "backup-v2"])
def test_a_repository_is_read_and_continued(fixture, tmp_path):
    """Each fixture has two backups of a node, an archive, and that node's data directory. Fixtures are never regenerated."""
    done("backup", "verify", f"{ROOT}/tests/fixtures/{fixture}/backups")
    shutil.copytree(f"{ROOT}/tests/fixtures/{fixture}/backups", tmp_path / "b")
    shutil.copytree(f"{ROOT}/tests/fixtures/{fixture}/node", tmp_path / "node")
    with start_moon(folder=str(tmp_path / "node"), **OPTIONS) as node, start_moon(**OPTIONS) as other:
        assert value_at(tmp_path / "b", other) == b"archived"
        assert value_at(tmp_path / "b" / listed(tmp_path / "b")[0]["name"], other) == b"first"
        assert ctl("backup", "create", tmp_path / "b", "-p", other.port)[0] == 5
        call(node, "SET", "k", "continued")
        with running(tmp_path, node, "--every", "36500d") as run:
            soon(lambda: age(node, "backup_archive_age_seconds") >= 0 and len(glob.glob(f"{tmp_path}/b/*/archive/*")) > 3)
            assert run.stop() == 0
        assert value_at(tmp_path / "b", other) == b"continued" and len(listed(tmp_path / "b")) == 2
        assert [create(tmp_path / "b", node, "--keep-last", 1)] == glob.glob(f"{tmp_path}/b/*")


@pytest.mark.full
def test_a_cluster_of_the_last_release_is_archived_and_restored_into(tmp_path):
    with start_cluster(2, 1, binary=released_binary(LEVEL_3), **OPTIONS) as cluster, Anywhere(cluster.nodes) as c:
        groups, moments = [in_sync(members) for members in groups_of(cluster)], []
        with running(tmp_path, cluster.nodes[0]) as run:
            for i in range(2):
                await_archive(tmp_path / "b", now())
                for key in "abcd":
                    c.call("SET", key, i)
                moments.append(now())
                await_archive(tmp_path / "b", moments[-1])
                hand_over(in_sync(groups[0])[1])
            await_archive(tmp_path / "b", now())
            assert run.stop() == 0
        for i, moment in enumerate(moments):
            restore(tmp_path / "b", cluster.nodes[0], "--at", moment, "--replace")
            assert [c.call("GET", key) for key in "abcd"] == [b"%d" % i] * 4
