"""Tests encryption at rest. Nothing that clients wrote may be readable on the disk, and all of it must load with the key."""
import os
import pathlib
import secrets
import shutil
import subprocess

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.resp import encode
from moonlib.server import ROOT, StartFailed, free_port, start_moon, start_oracle
from moonlib.setups import crossing, usually
from system.node.data.backup.test_backup import MOONCTL, create, ctl, now
from system.node.data.persistence.test_checkpoint import STARTED, wait_rewritten

SECRET = "nobody-may-read-this"


def args(key_file, *more):
    return ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", key_file, *more]


def files_with(folder, text):
    return subprocess.run(["grep", "-rlF", "--exclude=stderr.log", text, folder], capture_output=True, text=True, check=False).stdout.split()


@pytest.fixture(name="keys")
def fixture_keys(tmp_path):
    """Returns a key file with one key."""
    (tmp_path / "keys").write_text(secrets.token_hex(32) + "\n")
    return str(tmp_path / "keys")


def write(c, word, count=300):
    c.pipeline([("SET", f"{word}{i}", f"{SECRET}{i}") for i in range(count)])
    c.call("RPUSH", f"{word}-list", *[f"{SECRET}{i}" * 10 for i in range(5000)])
    c.call("SET", f"{word}-large", SECRET * 150_000)  # This value spans several frames.


def check(c, word, count=300):
    assert c.call("MGET", *[f"{word}{i}" for i in range(count)]) == [f"{SECRET}{i}".encode() for i in range(count)]
    assert c.call("LRANGE", f"{word}-list", -1, -1) == [f"{SECRET}4999".encode() * 10]
    assert c.call("GET", f"{word}-large") == SECRET.encode() * 150_000


@pytest.mark.parametrize("shards, fsync", usually((3, "everysec"), of=crossing((1, 3), ("always", "everysec"))))
def test_nothing_can_be_read(shards, fsync, tmp_path, keys):
    data = tmp_path / "data"
    data.mkdir()
    options = {"folder": str(data), "appendonly": "yes", "args": args(keys, "--appendfsync", fsync, "--save", "")}
    with start_moon(shards=shards, **options) as node, node.client() as c:
        write(c, "a")
        node.kill()
    with start_moon(shards=shards + 1, **options) as node, node.client() as c:
        check(c, "a")
        write(c, "b")
        assert c.call("BGREWRITEAOF") == STARTED
        wait_rewritten(c, 1)
        assert c.call("SAVE") == b"OK"
        backup = create(node, tmp_path / "backups")
        moment = now()
        c.call("DEL", "a1")
        code, _, err = ctl("pitr", "restore", moment, tmp_path / "then", "-p", node.port)
        assert code == 0, err
        code, _, err = ctl("export", "rdb", tmp_path / "dump.rdb", "-p", node.port)
        assert code == 0, err
    with start_moon(shards=shards + 1, **options) as node, node.client() as c:  # This start follows a clean stop.
        check(c, "b")
        assert c.call("GET", "a1") is None
    assert files_with(tmp_path, SECRET) == [str(tmp_path / "dump.rdb")]
    assert ctl("backup", "verify", backup, "--key-file", keys)[0] == 0
    assert ctl("backup", "verify", backup)[0] == 0  # Checksums need no key.
    other = tmp_path / "other-key"
    other.write_text(secrets.token_hex(32))
    other.chmod(0o600)
    code, out, err = ctl("backup", "verify", backup, "--key-file", other)
    assert code == 1 and "encrypted with a key that encryption-key-file does not hold" in out + err
    for folder in (backup, str(tmp_path / "then")):
        with start_moon(shards=2, **{**options, "folder": folder}) as node, node.client() as c:
            check(c, "a")
            check(c, "b")
    with start_oracle(folder=str(tmp_path)) as redis, redis.client() as c:
        assert c.call("GET", "b1") == f"{SECRET}1".encode()


def test_a_dump_without_a_log(tmp_path, keys):
    data = tmp_path / "data"
    data.mkdir()
    for i in range(2):
        node = start_moon(shards=2, folder=str(data), args=args(keys))
        c = node.client()
        if i == 0:
            write(c, "a")
        check(c, "a")
        c.send(encode(["SHUTDOWN"]))
        assert node.process.wait(60) == 0
    assert not files_with(data, SECRET)
    (tmp_path / "other").write_text(secrets.token_hex(32))
    with pytest.raises(StartFailed, match="dump.rdb.*encrypted with a key that encryption-key-file does not hold"):
        start_moon(folder=str(data), args=args(tmp_path / "other"))


def test_keys_change(tmp_path, keys):
    """A new key is added before the old one, which can be removed after a checkpoint. Then encryption is turned off again."""
    data = tmp_path / "data"
    data.mkdir()
    options = {"shards": 2, "folder": str(data), "appendonly": "yes"}
    old = open(keys, encoding="ascii").read()
    new = secrets.token_hex(32) + "\n"
    with start_moon(**options) as node, node.client() as c:  # The first start is unencrypted.
        write(c, "a")
    for content, plain in ((old, False), (f"\ufeff# new\r\n{new.upper()}\n{old}", False), (new, False), (new, True)):
        with open(keys, "w", encoding="utf-8", newline="") as f:
            f.write(content)
        given = ["--encryption-key-file", keys] if plain else args(keys)
        with start_moon(**options, args=given) as node, node.client() as c:
            check(c, "a")
            assert c.call("BGREWRITEAOF") == STARTED
            wait_rewritten(c, 1)
            c.call("SET", "last", SECRET)
            node.kill()
        assert bool(files_with(data, SECRET)) == plain
    with open(keys, "w", encoding="ascii") as f:
        f.write(old)
    with start_moon(**options) as node, node.client() as c:
        check(c, "a")


def test_a_cluster_hides_its_definitions_while_keys_change(keys):
    old, new = open(keys, encoding="ascii").read(), secrets.token_hex(32) + "\n"
    with start_cluster(2, 0, args=args(keys)) as cluster:
        node = cluster.nodes[1]
        member = pathlib.Path(node.folder, "raft", "member")
        size = member.stat().st_size
        node.call("FUNCTION", "LOAD", f"#!lua name=library\nredis.register_function('tell', function() return '{SECRET}' end) -- {secrets.token_hex(1000)}")
        node.call("ACL", "SETUSER", SECRET)
        soon(lambda: member.stat().st_size > size + 2000)
        for each in cluster.nodes:
            each.stop()
        before = member.read_bytes()
        pathlib.Path(keys).write_text(new + old, encoding="ascii")
        node.start()
        soon(lambda: member.read_bytes() != before)  # Without a quorum, only the new key is a reason for that.
        node.stop()
        cluster.nodes[0].start()
        pathlib.Path(keys).write_text(new, encoding="ascii")
        node.start()
        assert soon(lambda: not node.error("FCALL", "tell", 0) and node.call("FCALL", "tell", 0)) == SECRET.encode()
        assert [files_with(each.folder, SECRET) for each in cluster.nodes] == [[], []]


def test_a_single_node_hides_the_credentials_of_its_jobs(tmp_path, keys):
    """Nothing listens at the endpoint. The first start is unencrypted, so the second must also rewrite what is there."""
    env = {**os.environ, "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_REGION": "here"}
    for name, given in (("first", []), ("second", args(keys))):
        with start_moon(folder=str(tmp_path), appendonly="yes", args=given) as node:
            declare = [MOONCTL, "cluster", "set", "--backup", f"s3://bucket/{name}", "--s3-endpoint", f"http://127.0.0.1:{free_port()}", "--keep", "7d"]
            said = subprocess.run([*declare, "--wait", "1ms", "-p", str(node.port)], env=env, capture_output=True, text=True, check=False).stderr
            assert "has not made its first copy" in said, said
        assert bool(files_with(tmp_path, SECRET)) == (not given)


def test_the_first_encrypted_member_file_is_read(tmp_path):
    fixture = os.path.join(ROOT, "tests", "fixtures", "member-v2")
    shutil.copytree(fixture, tmp_path / "raft")
    for given, said in ((args(f"{fixture}/keys"), "one of the 2 nodes of a cluster"), ([], "add it to encryption-key-file")):
        with pytest.raises(StartFailed, match=said):
            start_moon(folder=str(tmp_path), args=given)


def test_the_first_encrypted_files_are_read(tmp_path):
    """These fixtures are never regenerated, because they represent data that users already have."""
    fixture = os.path.join(ROOT, "tests", "fixtures", "journal-v3")
    expected = [b"%d" % i for i in range(20)]
    for part, log in (("log", "yes"), ("dump.rdb", "no")):
        data = tmp_path / part
        data.mkdir()
        subprocess.run(["cp", "-r", f"{fixture}/{part}", data], check=True)
        with start_moon(shards=3, folder=str(data), appendonly=log, args=args(f"{fixture}/keys", "--save", "")) as node, node.client() as c:
            assert c.call("DBSIZE") == 43
            assert c.call("MGET", *[f"before{i}" for i in range(20)]) == c.call("MGET", *[f"after{i}" for i in range(20)]) == expected
            assert c.call("HGETALL", "h") == [b"f", b"v"] and c.call("MGET", "x", "y") == [b"1", b"2"]


@pytest.mark.parametrize("part, log", [("log", "yes"), ("dump.rdb", "no")])
def test_a_start_with_a_wrong_key_changes_nothing(part, log, tmp_path, keys):
    """Up to 0.3.0, an encrypted single node had a plain Raft log."""
    def files():
        return {path: path.read_bytes() for path in data.rglob("*") if path.is_file() and path.name != "stderr.log"}

    fixture, data = os.path.join(ROOT, "tests", "fixtures", "journal-v3"), tmp_path / "data"
    data.mkdir()
    with start_moon(folder=str(data), args=["--save", ""]):
        subprocess.run(["cp", "-r", f"{fixture}/{part}", data], check=True)
    before = files()
    for given in (args(keys), []):
        with pytest.raises(StartFailed, match="encrypted with a key that encryption-key-file does not hold"):
            start_moon(folder=str(data), appendonly=log, args=given)
        assert files() == before
    with start_moon(folder=str(data), appendonly=log, args=args(f"{fixture}/keys", "--save", "")) as node, node.client() as c:
        assert c.call("DBSIZE") == 43


def test_refusals(tmp_path, keys):
    data = tmp_path / "data"
    data.mkdir()
    options = {"folder": str(data), "appendonly": "yes"}
    with start_moon(**options, args=args(keys)) as node, node.client() as c:
        c.call("SET", "k", "v")
    (tmp_path / "other").write_text(secrets.token_hex(32))
    (tmp_path / "short").write_text("abc\n")
    (tmp_path / "long").write_text("#" * 5000 + "\n" + secrets.token_hex(32))
    os.truncate(tmp_path / "keys", 0)
    for given, why in ((args(tmp_path / "other"), "encrypted with a key that encryption-key-file does not hold"), ([], "encrypted with a key"),
                       (args(tmp_path / "none"), "cannot read .*none: No such file"), (args(tmp_path / "short"), "short, line 1: a key has 64 hex digits"),
                       (args(tmp_path / "long"), "long is no file of keys"), (args(keys), "holds no key"), (["--encryption-at-rest", "aes-256-gcm"], "needs encryption-key-file"),
                       (args("keys"), "the path must begin with /")):
        with pytest.raises(StartFailed, match=why):
            start_moon(**options, args=given)
    assert os.path.exists(MOONCTL)
