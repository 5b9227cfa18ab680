"""Tests Raft members as processes over the real bus, while they are killed, paused, cut off or out of disk space. Every acknowledged
change must be in every member's state exactly once, and all states must be equal.

MOON_RAFT_ROUNDS=200 is the long form, which also requires a new leader within 1.5 s (p99)."""
import os
import random
import subprocess
import time

import pytest

from moonlib.certs import Certificates
from moonlib.network import network
from moonlib.raft import PROGRAM, RaftCluster, Writers
from moonlib.setups import FULL
from moonlib.together import let_pass

ROUNDS = int(os.environ.get("MOON_RAFT_ROUNDS", "0"))
LEADER_SECONDS_P99 = 1.5


@pytest.fixture(scope="module", autouse=True)
def fixture_program():
    assert os.path.exists(PROGRAM), "make proc-programs"


def check_all(cluster, writers, report):
    for w in writers:
        w.end()
        assert not w.wrong, w.wrong
    state = cluster.agreed()
    acknowledged = set().union(*(w.acknowledged for w in writers))
    for m in cluster.members:
        missing = acknowledged - set(m.call("list").split(","))
        assert not missing, f"member {m.number} lacks {len(missing)} of {len(acknowledged)}: {sorted(missing)[:5]}"
    report.append(f"{len(acknowledged)} changes acknowledged of {sum(w.tried for w in writers)}, state {state['hash']} at {state['version']}")
    print("\n".join(report))


def begin_writers(cluster, seed, count=3):
    writers = [Writers(cluster, random.Random(seed * 100 + n), f"s{seed}w{n}") for n in range(count)]
    for w in writers:
        w.start()
    return writers


def percentile(values, share):
    values = sorted(values)
    return values[min(len(values) - 1, int(len(values) * share))]


def wait_for_leader(cluster, victim, took):
    began = time.monotonic()
    cluster.leader(other_than=victim)
    took.append(time.monotonic() - began)


def one_round(cluster, rng, took):
    """Kills or pauses the leader or another member, waits until there is a leader, and brings the member back."""
    leader = cluster.leader()
    victim = leader if rng.random() < 0.6 else rng.choice([m for m in cluster.members if m is not leader])
    kill = rng.random() < 0.5
    if kill:
        victim.kill()
    else:
        victim.pause()
    if victim is leader:
        wait_for_leader(cluster, victim, took)
    let_pass(rng.random() * 0.3, "the member is away")
    if kill:
        victim.start()
    else:
        victim.resume()


def certificates(tmp_path):
    folder = tmp_path / "certs"
    folder.mkdir()
    return Certificates(folder)


@pytest.mark.parametrize("count, tls", [(3, False), (5, False), (3, True)])
def test_kills_and_pauses(tmp_path, count, tls):
    rounds = ROUNDS // 2 or 3
    rng = random.Random(count)
    took, report = [], []
    with RaftCluster(count, str(tmp_path), certs=certificates(tmp_path) if tls else None) as cluster:
        cluster.begin()
        writers = begin_writers(cluster, count)
        for _ in range(rounds):
            one_round(cluster, rng, took)
        report.append(f"{count} members{' over TLS' if tls else ''}, {rounds} rounds; new leader {len(took)} times: p50 {percentile(took, .5):.3f} s, "
                      f"p99 {percentile(took, .99):.3f} s, max {max(took):.3f} s" if took else "no leader fell")
        check_all(cluster, writers, report)
        for m in cluster.members:
            m.stop()
    if ROUNDS and took:  # The failover time is checked only in a dedicated run. When other tests run too, any time is accepted.
        assert percentile(took, .99) <= LEADER_SECONDS_P99


def test_all_at_once(tmp_path):
    """Every process is killed while changes arrive. Everything acknowledged must be on the disks of a majority."""
    report = []
    with RaftCluster(3, str(tmp_path)) as cluster:
        cluster.begin()
        writers = begin_writers(cluster, 7)
        for _ in range(ROUNDS // 20 or 2):
            let_pass(0.4, "the load runs")
            for m in cluster.members:
                m.kill()
            for m in cluster.members:
                m.start()
            cluster.leader()
        check_all(cluster, writers, report)


# ---- link cuts: each member in a network namespace of its own, joined by a bridge

def test_link_cuts(tmp_path):
    """A leader that is cut off is replaced, acknowledges nothing more, and follows when it is back."""
    rng, took, report = random.Random(3), [], []
    with network(3) as net:
        with RaftCluster(3, str(tmp_path), hosts=net.hosts, prefix=[net.prefix(host) for host in net.hosts]) as cluster:
            cluster.begin()
            writers = begin_writers(cluster, 11)
            for _ in range(ROUNDS // 10 or 2):
                leader = cluster.leader()
                victim = leader if rng.random() < 0.7 else rng.choice([m for m in cluster.members if m is not leader])
                net.isolate(net.hosts[victim.number - 1])
                if victim is leader:
                    wait_for_leader(cluster, victim, took)
                let_pass(0.3 + rng.random(), "the link is cut")
                net.heal()
                let_pass(0.2, "the load runs")
            report.append(f"link cuts: new leader {[round(t, 3) for t in took]} s")
            check_all(cluster, writers, report)


# ---- full disks

def leader_besides(cluster, member):
    """Returns a leader other than `member`. If `member` leads, it is paused until the others have elected a new one."""
    found = cluster.leader()
    if found is not member:
        return found
    member.pause()
    try:
        return cluster.leader(other_than=member)
    finally:
        member.resume()


def test_a_full_disk(tmp_path):
    """The member with the full disk stops and reports why, and the others continue. Once it has space again, it catches up."""
    small = tmp_path / "small"
    small.mkdir()
    tried = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=9m", "tmpfs", str(small)], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        pytest.skip(f"no file system may be mounted here: {tried.stderr.strip()}")
    report = []
    try:
        with RaftCluster(3, str(tmp_path), folders={0: str(small)}) as cluster:
            cluster.begin()
            writers = begin_writers(cluster, 13)
            sick = cluster.members[0]
            with open(small / "ballast", "wb", buffering=0) as f, pytest.raises(OSError):
                while True:
                    f.write(b"b" * 4096)
            until = time.monotonic() + 60
            while (sick.status() or {"failure": ""})["failure"] == "":
                assert time.monotonic() < until, "the disk is not full yet"
                leader_besides(cluster, sick).call("burst 4000 100", 60)
            assert "No space left" in sick.status()["failure"]
            before = leader_besides(cluster, sick).status()["version"]
            leader_besides(cluster, sick).call("burst 100 10", 60)
            assert leader_besides(cluster, sick).status()["version"] >= before + 100
            for w in writers:
                w.end()
            (small / "ballast").unlink()
            sick.kill()
            sick.start()
            check_all(cluster, writers, report)
    finally:
        subprocess.run(["umount", "-l", str(small)], check=True)


def test_a_burst(tmp_path):
    """Proposes rounds of 64 concurrent changes, each on a majority of disks before it is answered, and prints the figures. The rate depends
    on the disk's sync speed, so only the long form sets a bound on it."""
    with RaftCluster(3, str(tmp_path)) as cluster:
        cluster.begin()
        leader = cluster.leader()
        report = []
        for flight, count in ((1, 500), (64, 6400)):
            word, *numbers = leader.call(f"burst {count} {flight}", 60).split()
            assert word == "done", numbers
            entries, us, p50, p99 = (int(n) for n in numbers)
            rate = entries / us * 1e6
            report.append(f"{flight} at once: {rate:.0f} entries/s, a round p50 {p50 / 1000:.2f} ms, p99 {p99 / 1000:.2f} ms")
        print("\n".join(report))
        assert rate >= 1000 or not (FULL or ROUNDS)
        cluster.agreed()
        assert all(m.status()["snapshot"] > 0 for m in cluster.members)
        for m in cluster.members:  # A member must recover from a snapshot as well as from an empty state.
            m.kill()
            m.start()
            cluster.agreed()
