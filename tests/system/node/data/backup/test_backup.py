"""Tests backups and point-in-time recovery. A backup is made while the node works, is complete and consistent, and can be read with any
number of shards."""
import datetime
import json
import os
import subprocess

import pytest

from moonlib.server import free_port, moonctl_binary, start_moon
from moonlib.setups import FULL, crossing, usually
from moonlib.together import let_pass, until
from system.node.data.persistence.test_checkpoint import STARTED, Mover, end_movers, wait_rewritten
from system.node.data.persistence.test_disk_faults import fill, fixture_small_disk  # noqa: F401 (a fixture)

MOONCTL = moonctl_binary()


def ctl(*argv):
    done = subprocess.run([MOONCTL, *map(str, argv)], capture_output=True, text=True, check=False, timeout=60, stdin=subprocess.DEVNULL)
    return done.returncode, done.stdout, done.stderr


def create(node, folder):
    code, out, err = ctl("backup", "create", folder, "-p", node.port)
    assert code == 0, err
    return out.splitlines()[-1]


def now():
    """Returns a time that is after every earlier reply and before every later request."""
    let_pass(0.002, "the moment differs from that of any write")
    text = datetime.datetime.now(datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    let_pass(0.002, "the moment differs from that of any write")
    return text


@pytest.mark.parametrize("shards, fsync", usually((2, "always"), (4, "everysec"), of=crossing((1, 2, 4), ("always", "everysec"))))
def test_a_backup_of_a_busy_node(shards, fsync, tmp_path):
    folder, made = tmp_path / "backups", []
    args = ["--appendfsync", fsync]
    with start_moon(shards=shards, appendonly="yes", folder=str(tmp_path), args=args) as node:
        c = node.client()
        movers = [Mover(node, n, pause=0.002) for n in range(3)]
        for mover in movers:
            mover.start()
        count = 4 if FULL else 2
        for i in range(count):
            if i == count // 2:
                assert c.call("BGREWRITEAOF") == STARTED
                wait_rewritten(c, 1)
            c.call("SET", "count", i)
            made.append(create(node, folder))
        c.call("SET", "count", "later")
        end_movers(movers)
        assert all(mover.moved > 10 for mover in movers)
    for i, backup in enumerate(made):
        assert ctl("backup", "verify", backup)[0] == 0
        target = tmp_path / f"restored{i}"
        code, _, err = ctl("backup", "restore", backup, target)
        assert code == 0, err
        with start_moon(shards=1 + (shards + i) % 4, appendonly="yes", folder=str(target), args=args) as node, node.client() as c:
            assert c.call("GET", "count") == b"%d" % i
            assert sum(int(a or 0) for a in c.call("MGET", *[f"a{k}" for k in range(50)])) == 0
            assert c.call("MGET", *[f"p{k}" for k in range(20)]) == c.call("MGET", *[f"q{k}" for k in range(20)])
    code, out, _ = ctl("backup", "list", folder, "-o", "json")
    assert code == 0 and [b["name"] for b in json.loads(out)["backups"]] == [os.path.basename(backup) for backup in made]


def test_what_has_not_changed_is_shared(tmp_path):
    folder = tmp_path / "backups"
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        for i in range(100):
            c.call("SET", f"k{i}", "v" * (400 << 10))
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        first = create(node, folder)
        c.call("SET", "more", 1)
        second = create(node, folder)
    for name in os.listdir(f"{first}/log"):
        links = os.stat(f"{first}/log/{name}").st_nlink
        assert links == (2 if os.path.getsize(f"{first}/log/{name}") > 1 << 20 else 1), name
    for part in os.listdir(f"{first}/log"):  # The second backup must not depend on the first.
        os.unlink(f"{first}/log/{part}")
    assert ctl("backup", "verify", second)[0] == 0


def test_a_damaged_backup_is_told(tmp_path):
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", "v" * 100) for i in range(1000)])
        backup = create(node, tmp_path / "backups")
    (segment,) = [name for name in os.listdir(f"{backup}/log") if name.startswith("log-")]
    whole = open(f"{backup}/log/{segment}", "rb").read()
    for damaged in (whole[:50000] + b"?" + whole[50001:], whole[:50000], whole[:8192]):
        with open(f"{backup}/log/{segment}", "wb") as f:
            f.write(damaged)
        code, out, err = ctl("backup", "verify", backup)
        assert code == 10 and segment in out, (out, err)
        code, _, err = ctl("backup", "restore", backup, tmp_path / "new")
        assert code == 10 and "damaged" in err and segment in err
        assert not (tmp_path / "new" / "log").exists()


def test_refusals(tmp_path, small_disk):
    folder = tmp_path / "backups"
    with start_moon() as node:
        code, _, err = ctl("backup", "create", folder, "-p", node.port)
        assert code == 5 and "keeps no log" in err and "export rdb" in err
    assert ctl("backup", "create", folder, "-p", free_port())[0] == 1
    assert ctl("backup", "list", folder)[0] == 3
    assert ctl("backup", "nonsense")[0] == 2
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        c.call("SET", "k", "v" * 100000)
        backup = create(node, folder)
        code, _, err = ctl("backup", "restore", backup, tmp_path)
        assert code == 5 and "is not empty" in err
        disk = small_disk(1 << 20)
        fill(disk, 8192)
        code, _, err = ctl("backup", "create", disk / "b", "-p", node.port)
        assert code == 1 and "No space left" in err
        assert ctl("backup", "list", disk / "b")[0] == 3
    code, _, err = ctl("backup", "create", tmp_path / "b2", "--dir", tmp_path)  # The node is stopped.
    assert code == 0, err


@pytest.mark.parametrize("shards", usually(3, of=(1, 3)))
def test_back_to_a_moment(shards, tmp_path):
    """Restores a past moment across checkpoints, a kill and a change in the number of shards, from the node's own checkpoint or from a
    backup."""
    moments, folder, args = [], tmp_path / "backups", ["--log-retention", "3600"]
    data = tmp_path / "data"
    data.mkdir()

    def write(c, count):
        for _ in range(count):
            n = len(moments)
            c.pipeline([("MULTI",), ("SET", "{a}", n), ("SET", "{b}", n), ("DEL", f"{n - 1}"), ("SET", f"{n}", "x" * 1000), ("EXEC",)])
            moments.append(now())

    with start_moon(shards=shards, appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        write(c, 1)
        create(node, folder)
        write(c, 3)
        for count in (1, 2):
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, count)
            write(c, 2)
        node.kill()
    with start_moon(shards=shards + 1, appendonly="yes", folder=str(data), args=args) as node, node.client() as c:
        write(c, 2)
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        write(c, 2)
        code, _, err = ctl("pitr", "restore", moments[1], tmp_path / "none", "-p", node.port)
        assert code == 5 and "reaches back to" in err and not (tmp_path / "none").exists()
        code, _, err = ctl("pitr", "restore", "2025-11-31T00:00:00Z", tmp_path / "none", "-p", node.port)
        assert code == 2 and "is no time" in err  # The argument must not be parsed as 1 December.
        code, out, _ = ctl("pitr", "list", "-p", node.port, "--from", folder)
        assert code == 0 and "up to now" in out
        for n, moment in enumerate(moments):
            code, _, err = ctl("pitr", "restore", moment, tmp_path / f"at{n}", "-p", node.port, "--from", folder)
            assert code == 0, (n, err)
    for n in range(len(moments)):
        with start_moon(shards=1 + n % 3, appendonly="yes", folder=str(tmp_path / f"at{n}")) as node, node.client() as c:
            assert c.call("MGET", "{a}", "{b}") == [b"%d" % n] * 2
            assert c.call("DBSIZE") == 3 and c.call("EXISTS", f"{n}") == 1


def test_the_log_is_kept_as_long_as_was_said(tmp_path):
    folder, log = tmp_path / "backups", tmp_path / "log"
    with start_moon(appendonly="yes", folder=str(tmp_path), args=["--log-retention", "3600"]) as node, node.client() as c:
        create(node, folder)
        for i in range(120):
            c.call("SET", f"k{i % 2}", "v" * (400 << 10))
        before = {name for name in os.listdir(log) if name.startswith("log-")}
        between = now()
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        assert before <= set(os.listdir(log))
        moment = now()
        c.call("CONFIG", "SET", "log-retention", 0)
        # Without retention, only the current segment and two preallocated ones remain.
        until(lambda: len(before & set(os.listdir(log))) <= 3 and "HISTORY" not in os.listdir(log), pause=0.05)
        code, _, err = ctl("pitr", "restore", between, tmp_path / "none", "-p", node.port, "--from", folder)
        assert code == 5 and "reaches back" in err
        assert ctl("pitr", "restore", moment, tmp_path / "new", "-p", node.port, "--from", folder)[0] == 0
