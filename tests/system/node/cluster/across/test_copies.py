"""Restores, change streams and the second site hold only whole transactions across nodes."""
import collections
import concurrent.futures
import contextlib
import json
import runpy
import shutil
import signal
import subprocess
import sys
import time

import pytest

from moonlib.across import PROXY, is_idle
from moonlib.clocks import HOUR, fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import SLOTS, Cluster, soon, start_cluster
from moonlib.copies import Running, ctl, done, now
from moonlib.server import ROOT, moon_binary, moonctl_binary, start_moon
from moonlib.setups import FULL
from moonlib.together import let_pass, until
from system.cli.backup.test_restore import await_archive
from system.node.cluster.across.test_faults import KEYS, Bank, check_outcome, count_of, hold_at, stages
from system.node.data.cdc.test_cdc_cluster import checkpoint


@contextlib.contextmanager
def skewed_cluster(new_clock):
    """Three primaries with clocks of their own, and a node without slots that coordinates."""
    with Cluster(shards=2, appendonly="yes", args=PROXY) as cluster:
        cluster.clocks = [new_clock() for _ in range(3)]
        for i, clock in enumerate(cluster.clocks):
            clock.set((i - 1) * 0.3)  # Clocks count as equal if they differ by less than a second.
            cluster.primaries.append(cluster.add(prefix=clock.prefix))
            cluster.primaries[i].call("CLUSTER", "ADDSLOTSRANGE", i * SLOTS // 3, (i + 1) * SLOTS // 3 - 1)
        cluster.front = cluster.add()
        cluster.settle()
        cluster.wait_ok()
        yield cluster


@pytest.fixture(scope="module", name="skewed")
def fixture_skewed(new_clock):
    with skewed_cluster(new_clock) as cluster:
        yield cluster


def set_all(cluster, value):
    cluster.front.call("MSET", *(word for key in KEYS for word in (key, value)))
    soon(lambda: is_idle(cluster.nodes))


def hold_recoveries(primaries, step):
    """Otherwise the parts of a held commit finish it by themselves after some seconds."""
    for node in primaries:
        node.call("DEBUG", "HOLD-COMMITS", step)


def moment_at(seconds):
    return time.strftime("%FT%T", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03}Z"


def restored_count(store, *options):
    with start_moon() as target, target.client() as client:
        done("restore", store, *options, "-p", target.port, "--yes")
        return count_of(client)


# ---- Restores


def test_clocks_that_straddle_a_commit_do_not_halve_it(skewed, tmp_path):
    set_all(skewed, 5)
    let_pass(0.8, "all clocks pass the last write")
    before = time.time()
    set_all(skewed, 6)
    after = time.time()
    let_pass(0.8, "all clocks pass the last write")
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    assert [restored_count(tmp_path / "store", "--at", moment_at(at)) for at in (before - 0.15, before + 0.15, after + 0.4)] == [5, 5, 6]


@pytest.mark.full
def test_a_commit_that_only_a_checkpoint_has_is_not_halved(skewed, tmp_path):
    """The slowest clock's WAL begins after the commit, and the fastest one has not reached it at the moment."""
    set_all(skewed, 5)
    let_pass(0.8, "all clocks pass the last write")
    before = time.time()
    set_all(skewed, 6)
    checkpoint(skewed.primaries[0])
    after = time.time()
    let_pass(0.8, "all clocks pass the last write")
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    with start_moon() as target, target.client() as client:
        code, _, err = ctl("restore", tmp_path / "store", "--at", moment_at(before + 0.25), "-p", target.port)
        assert code == 5 and client.call("DBSIZE") == 0, err
        assert "halves a transaction" in err or after - before > 0.5, err
    assert restored_count(tmp_path / "store", "--at", moment_at(after + 0.4)) == 6


@pytest.mark.full
@pytest.mark.parametrize("jumps", [(HOUR, -HOUR, 2 * HOUR), (-HOUR, HOUR, 0), (0, HOUR, -HOUR)], ids=str)
def test_clocks_that_are_set_during_an_outage_do_not_halve_the_last_commit(new_clock, tmp_path, jumps):
    store = tmp_path / "store"
    with skewed_cluster(new_clock) as cluster:
        set_all(cluster, 5)
        with Running(tmp_path / "run.log", "backup", "run", store, "--interval", "100ms", "--prove-every", 0, "-p", cluster.front.port) as archiver:
            await_archive(store, moment_at(time.time() + 3))
            archiver.process.send_signal(signal.SIGSTOP)
            set_all(cluster, 6)
            for node, clock, jump in zip(cluster.primaries, cluster.clocks, jumps):
                node.kill()
                clock.set(jump)
            let_pass(1, "all clocks pass the last write")
            moments = [now()]
            for node in cluster.primaries:
                node.start()
            cluster.wait_ok()
            archiver.process.send_signal(signal.SIGCONT)
            moments.append(now())
            await_archive(store, moments[-1])
    assert [restored_count(store, "--at", moment) for moment in reversed(moments)] == [6, 6]


@pytest.mark.full
def test_any_moment_under_load_is_whole(skewed, tmp_path):
    bank, moments = Bank(skewed.front), []

    def note_moments():
        let_pass(0.8, "all clocks pass the bank's opening")
        for _ in range(20):
            bank.goes_on()
            moments.append(now())
        let_pass(0.8, "all clocks pass the last moment")

    bank.run(note_moments)
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    for i, moment in enumerate(moments):
        with start_moon() as target, target.client() as client:
            done("restore", tmp_path / "store", "--at", moment, "--jobs", 1 + i % 3, "-p", target.port, "--yes")
            bank.check(client)


def make_moon_warn(folder, monkeypatch):
    """Makes the `moon` that moonctl asks for the transactions of a WAL print a warning, and pause before it prints more."""
    moon = folder / "moon"
    moon.write_text(f'#!/bin/sh\ncase "$*" in *--list-commits-since*) echo "a warning comes first"; sleep 0.1;; esac\nexec "{moon_binary()}" "$@"\n')
    moon.chmod(0o755)
    monkeypatch.setenv("MOONCTL_BIN", shutil.copy(moonctl_binary(), folder))


def test_the_end_of_an_archive_under_load_is_whole(skewed, tmp_path, monkeypatch):
    bank = Bank(skewed.front)
    stores = [tmp_path / str(i) for i in range(10 if FULL else 1)]

    def archive():
        for store in stores:
            bank.goes_on()
            with Running(tmp_path / "run.log", "backup", "run", store, "--interval", "20ms", "--prove-every", 0, "-p", skewed.front.port):
                await_archive(store, now())
                bank.goes_on()

    bank.run(archive)
    make_moon_warn(tmp_path, monkeypatch)
    for store in stores:
        with start_moon() as target, target.client() as client:
            done("restore", store, "-p", target.port, "--yes")
            assert bank.check(client)


@pytest.mark.full
def test_the_survivors_are_backed_up_while_a_part_is_undecided(skewed, tmp_path):
    set_all(skewed, 5)
    client = hold_at("DECIDE", skewed.front, skewed.primaries)
    home, = (node for node in skewed.primaries if stages(node) == ["open"])
    home.kill()
    code, out, err = ctl("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    home.start()
    check_outcome("DECIDE", client, skewed.front, 5)
    assert code == 10 and "partial" in err, err
    with start_moon() as target, target.client() as restored:
        done("restore", out.split()[-1], "-p", target.port)
        assert sorted(restored.call("MGET", *KEYS), key=bool) == [None, b"5", b"5"]
    skewed.wait_ok()


# ---- Change streams


def read_events(node, cursor, *options):
    cursor, *events = node.call("CDC.READ", "*", cursor, "PARTS", "YES", *options)
    return cursor, [json.loads(event) for event in events]


def test_events_name_their_transaction_on_request(skewed):
    front = skewed.front
    front.call("CDC.SLOT", "CREATE", "named", "$", "CLUSTER")
    set_all(skewed, 7)
    for options, changes in (((), 3), (("MATCH", KEYS[1]), sum(key.startswith(KEYS[1]) for key in KEYS))):
        cursor, events = "@named", []
        while len(events) < 3 + changes:
            cursor, more = read_events(front, cursor, "BLOCK", 10000, *options)
            assert more
            events += more
        marks = [event for event in events if event["op"] == "m"]
        assert len({(mark["after"]["command"], *mark["after"]["args"]) for mark in marks}) == 1 and marks[0]["after"]["args"][1] == "3"
        assert len({mark["source"]["group"] for mark in marks}) == 3 and len(events) == 3 + changes
    assert len(front.call("CDC.READ", "*", "@named")) == 1 + 3 and "PARTS is" in front.error("CDC.READ", "*", "@named", "PARTS", "maybe")
    front.call("CDC.SLOT", "DROP", "named")


def test_a_slot_does_not_begin_inside_a_transaction(skewed):
    set_all(skewed, 5)
    hold_recoveries(skewed.primaries, "ASK")
    client = hold_at("APPLY", skewed.front, skewed.primaries)
    assert "undecided" in skewed.primaries[0].error("CDC.SLOT", "CREATE", "early", "$", "CLUSTER")
    parts = json.loads(ctl("cluster", "transactions", "-p", skewed.front.port, "-o", "json")[1])["parts"]
    assert sorted((part["stage"], part["waits_for"].count(":")) for part in parts) == [("decided", 2), ("prepared", 1), ("prepared", 1)]
    hold_recoveries(skewed.primaries, "NONE")
    check_outcome("APPLY", client, skewed.front, 5)
    assert all(node.call("CDC.SLOT", "LIST") == [] for node in skewed.primaries)


def test_the_sink_of_the_manual_applies_whole_transactions(skewed):
    """Slots begin under load. Batches of one interval make the parts arrive in different replies."""
    split_whole = runpy.run_path(f"{ROOT}/cli/examples/cdc_sink.py")["split_whole"]
    bank, names = Bank(skewed.front), [f"bank{i}" for i in range(5 if FULL else 2)]

    def begin_slots():
        for name in names:
            bank.goes_on()
            soon(lambda name=name: not skewed.front.error("CDC.SLOT", "CREATE", name, "$", "CLUSTER"))
        bank.goes_on()

    bank.run(begin_slots)
    soon(lambda: is_idle(skewed.nodes))
    for name in names:
        cursor, held, sums, events = f"@{name}", [], collections.Counter(), True
        while events:
            cursor, events = read_events(skewed.front, cursor, "LIMIT", 1)
            ready, held = split_whole(held + events)
            for change in (event["after"] for event in ready):
                sums[change["key"]] += int(change["args"][1]) if change["command"] == "INCRBY" else 1
            assert sum(sums[account] for account in bank.ACCOUNTS) == 0 and {sums[key] for key in KEYS} == {sums["log"]}
        assert sums["log"] > 0 and not held
        skewed.front.call("CDC.SLOT", "DROP", name)


@pytest.mark.full
def test_the_sink_of_the_manual_flushes_only_the_flushed_database(skewed):
    skewed.front.call("FLUSHALL")
    with start_moon() as copy, copy.client() as copied, skewed.front.client() as client:
        sink = [sys.executable, f"{ROOT}/cli/examples/cdc_sink.py", *(f"redis://127.0.0.1:{node.port}" for node in (skewed.front, copy)), "--once"]
        for db in (0, 1, 2):
            client.pipeline([("SELECT", db), ("MSET", *(word for key in KEYS for word in (key, db)))])
        subprocess.run(sink, check=True, capture_output=True)
        client.pipeline([("SELECT", 1), ("FLUSHDB",)])
        subprocess.run(sink, check=True, capture_output=True)
        assert [copied.pipeline([("SELECT", db), ("EXISTS", *KEYS)])[1] for db in (0, 1, 2)] == [3, 0, 3]
    skewed.front.call("CDC.SLOT", "DROP", "sink")


# ---- The second site


@contextlib.contextmanager
def two_sites(tmp_path):
    with start_cluster(primaries=3, shards=2, appendonly="yes", args=PROXY) as source, start_moon() as site:
        source.front = source.add()
        source.settle()
        source.wait_ok()
        with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{source.front.port}", "-p", site.port) as follower:
            until(lambda: "changes follow" in follower.said(), seconds=30)
            source.follower = follower
            yield source, site


def force_cutover(source, site):
    for node in source.alive():
        node.kill()
    code, out, err = ctl("import", "cutover", "--force", "-p", site.port)
    assert code == 0 and "WARNING" not in out, out + err


@pytest.mark.parametrize("step", [pytest.param("DECIDE", marks=pytest.mark.full), "APPLY"])
def test_a_forced_cutover_leaves_out_a_commit_that_has_arrived_in_part(tmp_path, step):
    with two_sites(tmp_path) as (source, site), site.client() as client:
        set_all(source, 5)
        hold_at(step, source.front, source.primaries)
        for node, key in zip(source.primaries, KEYS, strict=True):  # These writes follow the steps in each stream.
            node.call("SET", f"{{{key}}}:after", 1)
        until(lambda: client.call("DBSIZE") == 6)
        force_cutover(source, site)
        assert count_of(client) == 5


@contextlib.contextmanager
def silenced(nodes):
    """The import is waiting for one of the nodes by the time the block runs."""
    for node in nodes:
        node.signal(signal.SIGSTOP)
    let_pass(1, "the import asks the source twice a second")
    yield
    for node in nodes:
        node.signal(signal.SIGCONT)


@pytest.mark.full
def test_a_forced_cutover_passes_at_a_silent_source(tmp_path):
    with two_sites(tmp_path) as (source, site), site.client() as client:
        halve_a_commit(source)
        for node, key in zip(source.primaries, KEYS, strict=True):
            node.call("SET", f"{{{key}}}:after", 1)
        until(lambda: client.call("DBSIZE") == 6)
        with silenced(source.nodes):
            assert "WARNING" not in done("import", "cutover", "--force", "-p", site.port)
        assert count_of(client) == 5


@pytest.mark.full
def test_a_cutover_that_got_no_answer_does_not_happen_later(tmp_path):
    with two_sites(tmp_path) as (source, site):
        with silenced(source.nodes):
            assert ctl("import", "cutover", "-p", site.port)[0] == 5
        soon(lambda: "cut over" in (said := (tmp_path / "import.log").read_text()) or "no cutover" in said)
        assert "site_closed:0" in source.front.text("SITE", "INFO")
        soon(lambda: ctl("import", "cutover", "-p", site.port)[0] == 0)


@pytest.mark.full
def test_a_cutover_passes_just_after_the_import_has_stood_still(tmp_path):
    with two_sites(tmp_path) as (source, site), site.client() as listener, concurrent.futures.ThreadPoolExecutor(1) as pool:
        channel, = listener.call("PUBSUB", "CHANNELS")
        listener.call("SUBSCRIBE", channel)
        source.follower.process.send_signal(signal.SIGSTOP)
        let_pass(4, "a request that may be this old is not carried out")
        cutover = pool.submit(done, "import", "cutover", "-p", site.port)
        listener.read_raw()
        source.follower.process.send_signal(signal.SIGCONT)
        cutover.result()


@pytest.mark.full
def test_a_cutover_passes_although_the_node_of_the_url_is_silent(tmp_path):
    with two_sites(tmp_path) as (source, site), site.client() as client:
        set_all(source, 5)
        with silenced([source.front]):
            soon(lambda: ctl("import", "status", "-p", site.port)[0] == 0)
            said = done("import", "cutover", "-p", site.port)
        assert int(said.split("nobody could write for ")[1].split()[0]) < 5000 and count_of(client) == 5, said


def halve_a_commit(source):
    set_all(source, 5)
    hold_recoveries(source.primaries, "ASK")
    source.held = hold_at("APPLY", source.front, source.primaries)


def test_a_cutover_waits_for_a_commit_that_has_arrived_in_part(tmp_path):
    with two_sites(tmp_path) as (source, site), site.client() as client:
        halve_a_commit(source)
        code, _, err = ctl("import", "cutover", "-p", site.port)
        assert code == 5 and "has not caught up" in err, err
        hold_recoveries(source.nodes, "NONE")
        soon(lambda: is_idle(source.nodes))
        assert "WARNING" not in done("import", "cutover", "-p", site.port)
        assert count_of(client) == 6


def test_a_site_that_loses_one_group_first_has_whole_transactions(tmp_path):
    with two_sites(tmp_path) as (source, site), site.client() as client:
        bank = Bank(source.front)

        def lose_one_group():
            until(lambda: client.call("LLEN", "log") > 100)
            source.follower.process.kill()
            bank.goes_on()

        bank.run(lose_one_group)
        source.primaries[1].kill()
        with Running(tmp_path / "again.log", "import", "follow", f"redis://127.0.0.1:{source.front.port}", "-p", site.port):
            let_pass(2, "the parts of the other groups arrive")
        force_cutover(source, site)
        assert bank.check(client)
