"""What a single node keeps through a restart as a cluster does: its users, and the knowledge that it had a WAL."""
import os
import shutil
from pathlib import Path

import pytest

from moonlib.cluster import Node, soon
from moonlib.resp import ReplyError
from moonlib.server import ROOT, Server, StartFailed, start_moon
from moonlib.together import until

EVERYTHING = ("~*", "&*", "+@all")


def start(folder: Path, *args: object, appendonly: str = "yes") -> Server:
    return start_moon(shards=2, folder=str(folder), appendonly=appendonly, args=args)


def logs_in(node: Server, *login: str) -> bool:
    with node.client() as c:
        return c.call_raw("AUTH", *login) == b"+OK\r\n"


def users_of(node: Server, *login: str) -> list[bytes]:
    with node.client() as c:
        if login:
            c.call("AUTH", *login)
        return c.call("ACL", "LIST")


@pytest.mark.parametrize("loss", ["files", "folder", "folder of a late WAL"])
def test_a_lost_wal_is_refused_and_the_remedy_works(tmp_path, loss):
    with start(tmp_path, appendonly="no" if "late" in loss else "yes") as node, node.client() as c:
        c.call("CONFIG", "SET", "appendonly", "yes")
        until((tmp_path / "ancestry").exists)
        c.call("SET", "order", "placed")
        c.call("SAVE")
        c.call("SET", "order", "paid")
        node.kill()
    (tmp_path / "log").rename(tmp_path / "elsewhere")
    if loss == "files":
        (tmp_path / "log").mkdir()
    for _ in range(2):
        with pytest.raises(StartFailed, match=f"the WAL of this node is gone.*delete {tmp_path}/ancestry"):
            start(tmp_path)
    (tmp_path / "elsewhere").replace(tmp_path / "log")
    with start(tmp_path, "--save", "") as node:
        assert node.client().call("GET", "order") == b"paid"
    shutil.rmtree(tmp_path / "log")
    (tmp_path / "ancestry").unlink()
    with start(tmp_path) as node:
        assert node.client().call("GET", "order") == b"placed"


@pytest.mark.parametrize("encrypted", [False, True])
def test_users_and_the_default_password_outlive_a_kill(tmp_path, encrypted):
    (tmp_path / "key").write_text("ab" * 32)
    args = ["--encryption-at-rest", "aes-256-gcm", "--encryption-key-file", tmp_path / "key"] if encrypted else []
    with start(tmp_path, *args) as node, node.client() as c:
        workspace = c.call("WS", "CREATE", "acme").decode()
        c.call("ACL", "SETUSER", "acme", "on", ">secret", *EVERYTHING, f"workspace={workspace}")
        c.call("ACL", "SETUSER", "\u00fcmit", "on", ">old", "~it's\"#\\", "+get", "(~done:* +set)")
        c.call("ACL", "SETUSER", "\u00fcmit", "<old", ">new")
        c.call("ACL", "SETUSER", "leaver", "on", "nopass")
        c.call("ACL", "DELUSER", "leaver", "no such\nuser x on nopass")
        c.call("CONFIG", "SET", "requirepass", "sesame")
        before = c.call("ACL", "LIST")
        node.kill()
    assert (b"acme" in (tmp_path / "users").read_bytes()) != encrypted and (tmp_path / "users").stat().st_mode & 0o077 == 0
    for _ in range(2):
        with start(tmp_path, *args) as node:
            assert node.client().call_raw("PING").startswith(b"-NOAUTH")
            assert users_of(node, "sesame") == before and logs_in(node, "acme", "secret")
            until(lambda: len((tmp_path / "users").read_text().splitlines()) == 4)


def test_no_command_stores_a_line_that_the_next_start_misreads(tmp_path):
    with start(tmp_path) as node, node.client() as c:
        for words in (["app\r"], ["a\tb"], ["", "on"], ["app", "+select|a\nb"], ["app", "(~a) +get)"]):
            assert b"cannot be stored" in c.call_raw("ACL", "SETUSER", *words)
        c.pipeline([("ACL", "SETUSER", "leaver"), ("ACL", "DELUSER", "leaver", "two\nlines")])
    with start(tmp_path) as node:
        assert len(users_of(node)) == 1


def test_the_configuration_wins_at_a_start(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("requirepass first\nuser app on >first +ping\n")
    with start(tmp_path, "--config", config) as node, node.client() as c:
        c.call("AUTH", "first")
        c.call("ACL", "SETUSER", "app", "resetpass", ">second")
        c.call("ACL", "SETUSER", "other", "on", ">second")
        c.call("ACL", "SETUSER", "default", "off")
    with start(tmp_path, "--config", config) as node, node.client() as c:
        assert logs_in(node, "app", "first") and not logs_in(node, "app", "second") and logs_in(node, "other", "second")
        c.call("AUTH", "first")
        c.call("CONFIG", "SET", "requirepass", "third")
    with start(tmp_path, "--requirepass", "") as node:
        assert [line.split()[1] for line in users_of(node)] == [b"default", b"other"]


def test_a_user_who_is_removed_from_a_rewritten_file_stays_away(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("")
    with start(tmp_path, "--config", config) as node, node.client() as c:
        c.call("ACL", "SETUSER", "saved", "on", ">x")
        c.call("CONFIG", "REWRITE")
        c.call("ACL", "SETUSER", "later", "on", ">x")
    config.write_text("")
    with start(tmp_path, "--config", config) as node:
        assert logs_in(node, "later", "x") and not logs_in(node, "saved", "x")


def test_an_acl_file_alone_holds_the_users(tmp_path):
    (tmp_path / "users.acl").write_text("")
    for _ in range(2):
        with start(tmp_path, "--aclfile", "users.acl") as node:
            assert len(users_of(node)) == 1
            node.client().call("ACL", "SETUSER", "unsaved")
    assert not (tmp_path / "users").exists()


def test_a_torn_line_is_ignored_and_a_damaged_one_refused(tmp_path):
    stored = Path(ROOT, "tests/fixtures/users-v1/users").read_text()
    (tmp_path / "users").write_text(stored + "user torn on nopass +@all")
    with start(tmp_path) as node:
        assert [line.split()[1] for line in users_of(node, "sesame")] == [b"app", b"default"]
    (tmp_path / "users").write_text(stored.replace("user default", "\0\0\0\0 default"))
    with pytest.raises(StartFailed, match="Repair the file `users`"):
        start(tmp_path)


def test_a_change_that_cannot_be_stored_says_so_and_is_stored_later(tmp_path):
    with start(tmp_path) as node, node.client() as c:
        (tmp_path / "users").mkdir()
        with pytest.raises(ReplyError, match="a restart would undo it"):
            c.call("ACL", "SETUSER", "app", "on", ">x")
        (tmp_path / "users").rmdir()
        until((tmp_path / "users").exists)
    with start(tmp_path) as node:
        assert logs_in(node, "app", "x")


def test_a_cluster_takes_the_users_over(tmp_path):
    with start(tmp_path) as single:
        single.client().call("ACL", "SETUSER", "app", "on", ">x")
    node = Node(str(tmp_path), appendonly="yes").start()
    with node.server:
        soon(lambda: not os.path.exists(tmp_path / "users"))
    with node.start().server:
        assert logs_in(node.server, "app", "x")
