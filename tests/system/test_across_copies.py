"""Restores, change streams and the second site hold only whole transactions across nodes."""
import time

import pytest

from moonlib.across import PROXY, is_idle
from moonlib.clocks import fixture_new_clock  # noqa: F401 (a fixture)
from moonlib.cluster import SLOTS, Cluster, soon
from moonlib.copies import Running, ctl, done, now
from moonlib.server import start_moon
from moonlib.setups import FULL
from test_across_faults import KEYS, Bank, check_outcome, count_of, hold_at, stages
from test_cdc_cluster import checkpoint
from test_restore import await_archive


@pytest.fixture(scope="module", name="skewed")
def fixture_skewed(new_clock):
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


def set_all(cluster, value):
    cluster.front.call("MSET", *(word for key in KEYS for word in (key, value)))
    soon(lambda: is_idle(cluster.nodes))


def moment_at(seconds):
    return time.strftime("%FT%T", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03}Z"


def restored_count(store, *options):
    with start_moon() as target, target.client() as client:
        done("restore", store, *options, "-p", target.port, "--yes")
        return count_of(client)


# ---- Restores


def test_clocks_that_straddle_a_commit_do_not_halve_it(skewed, tmp_path):
    set_all(skewed, 5)
    time.sleep(0.8)
    before = time.time()
    set_all(skewed, 6)
    after = time.time()
    time.sleep(0.8)
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    assert [restored_count(tmp_path / "store", "--at", moment_at(at)) for at in (before - 0.15, before + 0.15, after + 0.4)] == [5, 5, 6]


def test_a_commit_that_only_a_checkpoint_has_is_not_halved(skewed, tmp_path):
    """The slowest clock's WAL begins after the commit, and the fastest one has not reached it at the moment."""
    set_all(skewed, 5)
    time.sleep(0.8)
    before = time.time()
    set_all(skewed, 6)
    checkpoint(skewed.primaries[0])
    after = time.time()
    time.sleep(0.8)
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    with start_moon() as target, target.client() as client:
        code, _, err = ctl("restore", tmp_path / "store", "--at", moment_at(before + 0.25), "-p", target.port)
        assert code == 5 and client.call("DBSIZE") == 0, err
        assert "halves a transaction" in err or after - before > 0.5, err
    assert restored_count(tmp_path / "store", "--at", moment_at(after + 0.4)) == 6


def test_any_moment_under_load_is_whole(skewed, tmp_path):
    bank, moments = Bank(skewed.front), []

    def note_moments():
        time.sleep(0.8)  # By then all clocks are past the bank's opening.
        for _ in range(20 if FULL else 2):
            bank.goes_on()
            moments.append(now())
        time.sleep(0.8)

    bank.run(note_moments)
    done("backup", "create", tmp_path / "store", "-p", skewed.front.port)
    for i, moment in enumerate(moments):
        with start_moon() as target, target.client() as client:
            done("restore", tmp_path / "store", "--at", moment, "--jobs", 1 + i % 3, "-p", target.port, "--yes")
            bank.check(client)


def test_the_end_of_an_archive_under_load_is_whole(skewed, tmp_path):
    bank = Bank(skewed.front)
    stores = [tmp_path / str(i) for i in range(10 if FULL else 1)]

    def archive():
        for store in stores:
            with Running(tmp_path / "run.log", "backup", "run", store, "--interval", "20ms", "--prove-every", 0, "-p", skewed.front.port):
                await_archive(store, now())
                bank.goes_on()

    bank.run(archive)
    for store in stores:
        with start_moon() as target, target.client() as client:
            done("restore", store, "-p", target.port, "--yes")
            assert bank.check(client)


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
