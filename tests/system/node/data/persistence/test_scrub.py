"""A running node finds damage in its files and writes them anew. A stopped one refuses a directory that lacks a file."""
import contextlib
import glob
import os
import secrets
import shutil
import subprocess
from pathlib import Path

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.copies import call, ctl, done
from moonlib.groups import ask, in_sync
from moonlib.offload import ALL_COLD
from moonlib.resp import ReplyError
from moonlib.server import StartFailed, start_moon

KEYS = 600


def facts(server):
    return dict(line.split(":", 1) for line in call(server, "INFO", "persistence").decode().splitlines()[1:] if line)


def start(folder, *args):
    return start_moon(shards=2, folder=str(folder), appendonly="yes", args=["--save", "", "--scrub-interval", "0", *args])


def start_alone(folder, *args):
    """Starts a cluster of one, which keeps its users in the Raft log."""
    moon = start(folder, "--cluster-enabled", "yes", "--cluster-require-full-coverage", "no", *args)
    with contextlib.suppress(ReplyError):
        call(moon, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    soon(lambda: b"cluster_state:ok" in call(moon, "CLUSTER", "INFO"))
    return moon


def fill(server, name):
    with server.client() as c:
        assert c.pipeline([("SET", f"{name}{i}", f"{name}-value" * 20) for i in range(KEYS)]) == [b"OK"] * KEYS


def checkpoint(server):
    before = facts(server)["aof_rewrites"]
    call(server, "BGREWRITEAOF")
    soon(lambda: facts(server)["aof_rewrites"] != before and facts(server)["aof_rewrite_in_progress"] == "0")


def find(pattern, text):
    """Returns the last file that holds the text, and the text's offset."""
    for path in sorted(glob.glob(pattern), reverse=True):
        with open(path, "rb") as file:
            if (at := file.read().find(text)) >= 0:
                return path, at
    raise AssertionError(f"{text!r} is not in {pattern}")


def flip(path, at):
    with open(path, "r+b") as file:
        byte = os.pread(file.fileno(), 1, at)[0]
        os.pwrite(file.fileno(), bytes([byte ^ 4]), at)
        os.fsync(file.fileno())


def heals(server):
    call(server, "CONFIG", "SET", "scrub-interval", 1)
    soon(lambda: (now := facts(server))["scrub_damage_found"] != "0" and now["scrub_damage_left"] == "0")


HARMS = {"flipped": flip, "header": lambda path, _: flip(path, 20), "missing": lambda path, _: os.unlink(path),
         "cut": os.truncate}
FILES = {"wal": ("log/log-*", b"new-value"), "checkpoint": ("log/log-*", b"old-value"), "manifest": ("log/MANIFEST", b"generation"),
         "raft": ("raft/seg-*", b"self"), "meta": ("raft/meta.1", b"MOONRMET")}
USUAL = ("wal flipped everysec", "wal missing always", "wal header no", "checkpoint flipped no", "checkpoint missing no", "manifest missing no",
         "raft flipped no", "raft missing no", "meta missing no")


@pytest.mark.parametrize("kind, harm, fsync", [
    pytest.param(kind, harm, fsync, marks=() if f"{kind} {harm} {fsync}" in USUAL else pytest.mark.full)
    for kind in FILES for harm in HARMS for fsync in (("always", "everysec", "no") if kind == "wal" else ("no",))])
def test_a_running_node_heals(tmp_path, kind, harm, fsync):
    with start(tmp_path, "--appendfsync", fsync) as moon:
        fill(moon, "old")
        checkpoint(moon)
        fill(moon, "new")
        HARMS[harm](*find(f"{tmp_path}/{FILES[kind][0]}", FILES[kind][1]))
        heals(moon)
        assert "repaired damage" in done("health", "-p", moon.port)
        fill(moon, "last")
        moon.kill()
    with start(tmp_path) as moon:
        assert call(moon, "DBSIZE") == 3 * KEYS


@pytest.mark.parametrize("harm", ["flipped", pytest.param("missing", marks=pytest.mark.full)])
def test_the_cdc_slots_are_written_anew(tmp_path, harm):
    path = tmp_path / "log" / "SLOTS"
    with start(tmp_path) as moon:
        call(moon, "CDC.SLOT", "CREATE", "audit", "$")
        intact = path.read_bytes()
        HARMS[harm](path, 10)
        call(moon, "CONFIG", "SET", "scrub-interval", 1)
        soon(lambda: path.exists() and path.read_bytes() == intact)


def test_intact_files_are_never_taken_for_damaged(tmp_path):
    """Scrubs run beside writes, checkpoints and changes of the Raft log, on the files of several starts."""
    for run in range(2):
        with start_alone(tmp_path, "--scrub-interval", "1", "--scrub-rate", "0") as moon:
            while int(facts(moon)["scrubs"]) < 2:
                fill(moon, "key")
                call(moon, "ACL", "SETUSER", "ann", "resetkeys", f"~{facts(moon)['journal_lsn']}")
                if run == 1:
                    checkpoint(moon)
            assert facts(moon)["scrub_damage_found"] == "0"
            moon.kill()


def test_a_backup_and_a_repaired_directory_count_as_intact(tmp_path):
    """The segments of a backup have other sizes, and a repair leaves files that end before their planned size."""
    def scrubs_clean(folder):
        with start_moon(shards=3, folder=str(folder), appendonly="yes", args=["--scrub-interval", "1", "--scrub-rate", "0"]) as moon:
            soon(lambda: facts(moon)["scrubs"] != "0")
            return facts(moon)["scrub_damage_found"] == "0" and facts(moon)["scrub_bytes"] != "0"

    with start(tmp_path) as moon:
        fill(moon, "old")
        checkpoint(moon)
        fill(moon, "new")
        backup = done("backup", "create", tmp_path / "store", "-p", moon.port).split()[-1]
        moon.stop()
    flip(*find(f"{tmp_path}/log/log-*", b"new-value"))
    done("data", "repair", tmp_path, "--yes")
    assert scrubs_clean(tmp_path) and scrubs_clean(backup)


@pytest.mark.full
def test_a_member_writes_its_missing_identity_anew():
    with start_cluster(1, 1, appendonly="yes", args=["--scrub-interval", "0"]) as cluster:
        node = in_sync(cluster.nodes)[1]
        node.call("CONFIG", "SET", "scrub-interval", 1)
        path = Path(node.folder) / "raft" / "member"
        soon(lambda: path.unlink(missing_ok=True) or "member is missing" in node.log())  # A change of the topology writes it too.
        soon(path.exists)


def test_members_rewrite_their_raft_logs():
    with start_cluster(1, 2, appendonly="yes", args=["--scrub-interval", "0"]) as cluster:
        ask(cluster.nodes, "ACL", "SETUSER", "ann", "~secret")
        for node in cluster.nodes:
            soon(lambda node=node: b"ann" in node.call("ACL", "USERS"))
            flip(sorted(glob.glob(f"{node.folder}/raft/seg-*"))[0], 20)
            node.call("CONFIG", "SET", "scrub-interval", 1)
        for node in cluster.nodes:
            heals(node.server)
        ask(cluster.nodes, "ACL", "SETUSER", "bob")
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            node.start()
        in_sync(cluster.nodes)
        ask(cluster.nodes, "ACL", "SETUSER", "cy")
        soon(lambda: all(node.call("ACL", "USERS") == [b"ann", b"bob", b"cy", b"default"] for node in cluster.nodes))


@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.parametrize("lost", ["first", "second", "cut", "all"])
def test_a_start_misses_no_file(tmp_path, end, lost):
    """Two runs write one generation, and so each shard's WAL has two files with data."""
    with start(tmp_path) as moon:
        fill(moon, "old")
        moon.stop()
    with start(tmp_path) as moon:
        fill(moon, "new")
        soon(lambda: int(facts(moon)["journal_segments"]) >= 6)
        getattr(moon, end)()
    path, at = find(f"{tmp_path}/log/log-*", b"old-value" if lost == "first" else b"new-value")
    if lost == "cut":
        os.truncate(path, at)
    else:
        for name in glob.glob(path[:-20] + "*") if lost == "all" else [path]:
            os.unlink(name)
    with pytest.raises(StartFailed, match="the WAL is damaged"):
        start(tmp_path)
    assert ctl("data", "check", tmp_path)[0] == 10
    done("data", "repair", tmp_path, "--yes")
    with start(tmp_path) as moon:
        assert 0 < call(moon, "DBSIZE") < 2 * KEYS


def test_the_ends_of_the_fixture_are_read(tmp_path):
    shutil.copytree(Path(__file__).parents[4] / "fixtures/ends-v1/log", tmp_path / "log")
    assert ctl("data", "check", tmp_path)[0] == 0
    os.unlink(find(f"{tmp_path}/log/log-*", b"value")[0])
    assert ctl("data", "check", tmp_path)[0] == 10


@pytest.mark.parametrize("harm, users", [("flipped", [b"ann", b"default"]), ("missing", [b"default"])])
def test_a_damaged_raft_log_is_cut(tmp_path, harm, users):
    with start_alone(tmp_path) as moon:
        fill(moon, "key")
        for name in ("ann", "bob", "cy"):
            call(moon, "ACL", "SETUSER", name, f"~of-{name}")
        moon.stop()
    HARMS[harm](*find(f"{tmp_path}/raft/seg-*", b"~of-bob"))
    with pytest.raises(StartFailed, match="moonctl data repair"):
        start(tmp_path)
    code, out, _ = ctl("data", "check", tmp_path)
    assert code == 10 and "the Raft log is damaged" in out
    assert not glob.glob(f"{tmp_path}/raft/dropped-*")
    done("data", "repair", tmp_path, "--yes")
    assert glob.glob(f"{tmp_path}/raft/dropped-*")
    with start_alone(tmp_path) as moon:
        assert (call(moon, "DBSIZE"), call(moon, "ACL", "USERS")) == (KEYS, users)


def test_a_member_gets_the_rest_of_a_cut_raft_log():
    with start_cluster(1, 2, appendonly="yes") as cluster:
        ask(cluster.nodes, "ACL", "SETUSER", "ann", "~secret")
        node = in_sync(cluster.nodes)[-1]
        node.stop()
        flip(sorted(glob.glob(f"{node.folder}/raft/seg-*"))[0], 20)
        done("data", "repair", node.folder, "--yes")
        node.start()
        in_sync(cluster.nodes)
        ask(cluster.nodes, "ACL", "SETUSER", "bob")
        soon(lambda: node.call("ACL", "USERS") == [b"ann", b"bob", b"default"])


def test_the_raft_log_goes_on_when_the_disk_has_room_again(tmp_path):
    raft = tmp_path / "raft"
    raft.mkdir()
    tried = subprocess.run(["mount", "-t", "tmpfs", "-o", "size=5m", "tmpfs", raft], capture_output=True, text=True, check=False)
    if tried.returncode != 0:
        pytest.skip(f"no file system may be mounted here: {tried.stderr.strip()}")
    try:
        with start_alone(tmp_path) as moon:
            with contextlib.suppress(OSError):
                (raft / "hog").write_bytes(bytes(5 << 20))
            with pytest.raises(ReplyError, match="No space left"):
                for i in range(80):
                    call(moon, "ACL", "SETUSER", "bob", "resetkeys", *(f"~{i}{n:050}" for n in range(2000)))
            (raft / "hog").unlink()

            def accepts():
                with contextlib.suppress(ReplyError):
                    return call(moon, "ACL", "SETUSER", "ann")
            soon(accepts)
            users = call(moon, "ACL", "USERS")
            moon.kill()
        with start_alone(tmp_path) as moon:
            assert call(moon, "ACL", "USERS") == users
    finally:
        subprocess.run(["umount", "-l", raft], check=True)


def test_a_backup_waits_for_the_repair(tmp_path):
    with start(tmp_path) as moon:
        fill(moon, "key")
        flip(*find(f"{tmp_path}/log/log-*", b"key-value"))
        assert f"{KEYS} keys" in done("backup", "create", tmp_path / "store", "-p", moon.port)
        assert facts(moon)["scrub_damage_found"] == "1"


def test_a_backup_turns_to_an_intact_member(tmp_path):
    with start_cluster(1, 1, appendonly="yes", args=["--scrub-interval", "0", "--cluster-lease-time", "60000"]) as cluster:
        primary, replica = in_sync(cluster.nodes)
        fill(primary.server, "key")
        soon(lambda: primary.call("WAIT", 1, 100) == 1 and primary.call("CLIENT", "TOKEN") == replica.call("CLIENT", "TOKEN"))
        flip(*find(f"{replica.folder}/log/log-*", b"key-value"))
        # On a busy machine a backup may read the primary from the start.
        for attempt in range(20):
            code, out, err = ctl("backup", "create", tmp_path / str(attempt), "-p", primary.port)
            assert code == 0 and f"{KEYS} keys" in out and "0 of them read from a replica" in out, (out, err)
            if "another member is read" in err:
                break
        soon(lambda: (now := facts(replica.server))["scrub_damage_found"] == "1" and now["scrub_damage_left"] == "0")


def offloaded(moon, folder):
    """Writes a value of five pages. Returns it, and the offload file and offset at which it is stored."""
    value = secrets.token_bytes(20000)
    call(moon, "SET", "k", value)

    def on_disk():
        for path in glob.glob(f"/proc/{moon.pid}/fd/*"):
            with contextlib.suppress(OSError):
                if os.readlink(path).endswith("(deleted)") and os.readlink(path).startswith(str(folder)):
                    text = Path(path).read_bytes()
                    if value in text and len(text) > text.index(value) + len(value) + 4096:
                        return path, text.index(value)
        return None
    return value, *soon(on_disk)


def overwrite(path, at, text):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), text, at)
        os.fsync(file.fileno())


# Each gets the offset of the block, which begins with the value's header.
OFFLOAD_HARMS = {"bit": lambda path, at: flip(path, at + 9000), "header": lambda path, at: flip(path, at + 5),
                 "page": lambda path, at: overwrite(path, at + 8192, bytes(4096)), "parity": lambda path, at: flip(path, at + 5 * 4096 + 7)}


@pytest.mark.parametrize("harm, finder", [("bit", "scrub"), ("page", "read"), *(
    pytest.param(*case, marks=pytest.mark.full) for case in (("bit", "read"), ("header", "read"), ("page", "scrub"), ("parity", "scrub")))])
def test_a_damaged_page_of_offloaded_values_is_rebuilt(tmp_path, harm, finder):
    with start(tmp_path, *ALL_COLD) as moon:
        value, path, at = offloaded(moon, tmp_path)
        # The node drops its own copy of a block when it has heard that the write is done.
        soon(lambda: b"offload_written_bytes:0" not in call(moon, "INFO", "memory"))
        intact = Path(path).read_bytes()
        OFFLOAD_HARMS[harm](path, at // 4096 * 4096)
        if finder == "scrub":
            heals(moon)
        assert call(moon, "GET", "k") == value and Path(path).read_bytes()[:len(intact)] == intact
        assert (facts(moon)["scrub_damage_found"], facts(moon)["scrub_offload_blocks_damaged"]) == ("1", "0")


def test_offloaded_values_that_cannot_be_rebuilt_are_reported(tmp_path):
    with start(tmp_path, *ALL_COLD) as moon:
        value, path, at = offloaded(moon, tmp_path)
        overwrite(path, at, bytes(10000))
        call(moon, "CONFIG", "SET", "scrub-interval", 1)
        soon(lambda: facts(moon)["scrub_offload_blocks_damaged"] == "1")
        code, out, _ = ctl("health", "-p", moon.port)
        assert code == 10 and "offloaded values are damaged" in out
        moon.kill()
    with start(tmp_path, *ALL_COLD) as moon:
        assert call(moon, "GET", "k") == value


@pytest.mark.parametrize("kind, harm, role", [("checkpoint", "flipped", "primary"), *(
    pytest.param(*case, marks=pytest.mark.full) for case in (("wal", "flipped", "replica"), ("wal", "missing", "primary"), ("manifest", "flipped", "replica"),
                                                             ("manifest", "missing", "replica"), ("raft", "header", "replica")))])
def test_a_member_that_starts_on_damaged_files_copies_from_the_others(kind, harm, role):
    with start_cluster(1, 2, shards=2, appendonly="yes", args=["--scrub-interval", "0"]) as cluster:
        members = in_sync(cluster.nodes)
        node = members[role == "replica"]
        for name in ("old", "new"):
            for i in range(0, KEYS, 100):
                ask(members, "MSET", *(word for k in range(i, i + 100) for word in (f"{{{i}}}{name}{k}", f"{name}-value" * 20)))
            soon(lambda: len({member.call("CLIENT", "TOKEN") for member in members}) == 1)
            if name == "old":
                checkpoint(node.server)
                node.call("SAVE")  # This dump is out of date, and must not be taken for the data of a new node.
        in_sync(members)
        node.stop()
        HARMS[harm](*(find(f"{node.folder}/{FILES[kind][0]}", FILES[kind][1]) if kind != "raft" else (min(glob.glob(f"{node.folder}/raft/seg-*")), 0)))
        files = sorted(os.listdir(f"{node.folder}/log"))
        node.start()
        in_sync(members)
        soon(lambda: [member.call("DBSIZE") for member in members] == [2 * KEYS] * 3)
        if kind == "raft":
            assert glob.glob(f"{node.folder}/raft/dropped-*")
            return
        copy, = glob.glob(f"{node.folder}/aside/*")
        assert copy.endswith("-damaged") and sorted(os.listdir(f"{copy}/log")) == files and "damaged" in done("data", "list", node.folder)
        assert "set aside 1 copies" in done("health", "-p", node.port, "--wait", "60s")


@pytest.mark.full
def test_a_member_with_the_only_copy_keeps_its_damaged_wal():
    with start_cluster(3, appendonly="yes") as cluster:
        node = cluster.primaries[0]
        node.call("SET", "b", "the only copy")
        node.stop()
        flip(*find(f"{node.folder}/log/log-*", b"the only copy"))
        with pytest.raises(StartFailed, match="moonctl data repair"):
            node.start()
        assert not glob.glob(f"{node.folder}/aside/*")
