"""ACL roles, as Valkey 9.2 documents them, on one node and in a cluster."""
import contextlib

import pytest

from moonlib.cluster import soon, start_cluster
from moonlib.contents import pairs_of
from moonlib.copies import done
from moonlib.resp import Disconnected
from moonlib.server import StartFailed, start_moon
from moonlib.workspaces import refusal

READER = b"role reader ~app:* resetchannels -@all +@read (resetchannels -@all +ping)"


def define(c):
    assert c.call("ACL", "SETROLE", "reader", "~app:*", "+@read", "(+ping)") == c.call("ACL", "SETROLE", "news", "&news", "+subscribe") == b"OK"
    assert c.call("ACL", "SETUSER", "ann", "on", ">pw", "role=reader,news") == b"OK"


def may(c, *words):
    return c.call("ACL", "DRYRUN", "ann", *words) == b"OK"


def is_defined(c):
    return (c.call("ACL", "ROLES") == [b"news", b"reader"] and c.call("ACL", "USERS") == [b"ann", b"default"] and READER in c.call("ACL", "LIST")
            and may(c, "GET", "app:1") and may(c, "PING") and not may(c, "GET", "other") and not may(c, "SET", "app:1", 1))


@pytest.fixture(name="nodes", params=["one node", "cluster"])
def fixture_nodes(request):
    """Returns a client of each node."""
    with contextlib.ExitStack() as stack:
        nodes = stack.enter_context(start_cluster(primaries=2)).nodes if request.param == "cluster" else [stack.enter_context(start_moon())]
        define(nodes[0].client())
        soon(lambda: all(is_defined(node.client()) for node in nodes))
        yield nodes


def test_a_change_of_a_role_reaches_its_users_at_once(nodes):
    c, ann = nodes[0].client(), nodes[-1].client()
    ann.pipeline([("AUTH", "ann", "pw"), ("SUBSCRIBE", "news")])
    c.call("ACL", "SETROLE", "reader", "+set")
    assert may(c, "SET", "app:1", 1)
    c.call("ACL", "SETROLE", "news", "resetchannels")
    with pytest.raises(Disconnected):
        ann.read_raw()
    c.call("ACL", "SETUSER", "ann", "resetroles")
    assert not may(c, "GET", "app:1")


def test_the_reports(nodes):
    c = nodes[-1].client()
    role = pairs_of(c.call("ACL", "GETROLE", "reader"))
    assert list(role) == ["commands", "keys", "channels", "databases", "selectors", "users"]
    assert (role["commands"], role["keys"], role["databases"], role["users"]) == (b"-@all +@read", b"~app:*", b"alldbs", [b"ann"])
    user = pairs_of(c.call("ACL", "GETUSER", "ann"))
    assert (user["roles"], user["selectors"], user["commands"]) == ([b"reader", b"news"], [], b"-@all")
    assert c.call("ACL", "GETROLE", "ann") is c.call("ACL", "GETUSER", " reader") is None


def test_what_is_refused_changes_nothing(nodes):
    c = nodes[0].client()
    for rule in ("on", ">pw", "nopass", "reset", "role=news", "workspace=x", "+nothing"):
        assert "SETROLE" in refusal(c, "ACL", "SETROLE", "reader", "+set", rule)
    for name in ("", "a b", "a,b", "a\n", "x" * 513):
        assert "name" in refusal(c, "ACL", "SETROLE", name, "+set")
    assert "does not exist" in refusal(c, "ACL", "SETUSER", "ann", "role=reader,none")
    assert "spaces" in refusal(c, "ACL", "SETUSER", " reader", "on", "nopass")
    assert "held by the user 'ann'" in refusal(c, "ACL", "DELROLE", "reader")
    assert refusal(c, "AUTH", " reader", "x").startswith("WRONGPASS") and c.call("ACL", "DELUSER", " reader") == 0
    assert is_defined(c)
    assert c.pipeline([("ACL", "SETUSER", "ann", "role=reader"), ("ACL", "DELROLE", "news", "none"), ("ACL", "ROLES")]) == [b"OK", 1, [b"reader"]]


@pytest.mark.parametrize("store", ["users", "aclfile", "configuration"])
def test_roles_outlast_a_restart(tmp_path, store):
    (tmp_path / "users.acl").touch()
    (tmp_path / "moon.conf").touch()
    args = {"users": [], "aclfile": ["--aclfile", tmp_path / "users.acl"], "configuration": ["--config", tmp_path / "moon.conf"]}[store]
    with start_moon(folder=tmp_path, args=args) as node:
        c = node.client()
        define(c)
        c.pipeline([("ACL", "SETROLE", "old"), ("ACL", "DELROLE", "old")])
        c.call(*{"users": ["PING"], "aclfile": ["ACL", "SAVE"], "configuration": ["CONFIG", "REWRITE"]}[store])
    with start_moon(folder=tmp_path, args=args) as node:
        assert is_defined(node.client())


def test_a_file_may_name_a_role_before_its_line_but_no_unknown_one(tmp_path):
    path = tmp_path / "users.acl"
    path.write_text("user ann on nopass role=all\nrole all ~* &* +@all\n")
    with start_moon(args=["--aclfile", path]) as node:
        assert may(node.client(), "FLUSHALL")
        path.write_text("user ann on nopass role=all\n")
        assert "'all' does not exist" in refusal(node.client(), "ACL", "LOAD")
    with pytest.raises(StartFailed, match="'all' does not exist"), start_moon(args=["--aclfile", path]):
        pass


def test_a_backup_has_the_roles(tmp_path):
    with start_moon(appendonly="yes") as source, start_moon() as target:
        define(source.client())
        done("backup", "create", tmp_path, "-p", source.port)
        done("restore", tmp_path, "-p", target.port, "--yes")
        assert is_defined(target.client())
