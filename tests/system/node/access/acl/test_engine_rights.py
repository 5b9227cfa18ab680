"""ACL permissions apply in search, graphs, queues and transactions, and revoking them takes effect at once."""
import itertools

import pytest

from moonlib.admin import basic, start_with_admin
from moonlib.certs import Certificates
from moonlib.resp import Disconnected, encode
from moonlib.server import free_port, start_moon
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal


@pytest.fixture(name="node")
def fixture_node():
    with start_with_admin(shards=2) as node, node.client() as node.root:
        yield node


def say(client, line):
    return client.call(*line.split())


def user(node, name, rules):
    say(node.root, f"ACL SETUSER {name} reset on >pw {rules}")
    client = node.client()
    client.call("AUTH", name, "pw")
    return client


def denied(client, line):
    return refusal(client, *line.split()).startswith("NOPERM")


@pytest.mark.parametrize(("category", "command"), [
    ("search", "FT.INFO i"), ("search", "FT.SUGLEN k"), ("graph", "GRAPH.RO_QUERY g x"), ("vectorset", "VCARD k"), ("queue", "MQ CREATE q")])
def test_a_family_has_a_category(category, command):
    with start_moon(shards=1) as node, node.client() as c:
        assert c.call("ACL", "SETUSER", "without", "~*", "+@all", "-@" + category) == b"OK"
        assert c.call("ACL", "SETUSER", "only", "~*", "+@" + category) == b"OK"
        assert b"no permissions" in c.call("ACL", "DRYRUN", "without", *command.split())
        assert c.call("ACL", "DRYRUN", "only", *command.split()) == b"OK"
        assert b"no permissions" in c.call("ACL", "DRYRUN", "only", "GET", "k")


def test_an_index_is_judged_by_its_prefixes(node):
    for line in ("mine PREFIX 2 app:a app:b", "theirs PREFIX 1 hr:", "mixed PREFIX 2 app: hr:", "wider PREFIX 1 app", "all"):
        say(node.root, f"FT.CREATE {line} SCHEMA t TEXT")
    say(node.root, "FT.ALIASADD other theirs")
    node.root.pipeline([("HSET", f"{prefix}{i}", "t", "kiwi") for prefix in ("app:a", "hr:") for i in range(3)])
    app = user(node, "app", r"~app:* ~hr: ~hr\* +@all")
    assert say(app, "FT.SEARCH mine kiwi LIMIT 0 0") == [3]
    for index in ("theirs", "other", "mixed", "wider", "all"):
        for line in ("FT.SEARCH {} *", "FT.AGGREGATE {} *", "FT.INFO {}", "FT.DROPINDEX {}", "FT.ALIASADD a {}", "FT.PROFILE {} SEARCH QUERY *"):
            assert denied(app, line.format(index))
    assert denied(app, "FT._LIST") and denied(app, "FT.CREATE new SCHEMA t TEXT") and denied(app, "FT.ALIASUPDATE other mine")
    cursor = say(node.root, "FT.AGGREGATE theirs * LOAD 1 t WITHCURSOR COUNT 1")[1]
    assert refusal(app, "FT.CURSOR", "READ", "mine", cursor) == "Cursor not found"
    say(node.root, "GRAPH.QUERY hr:graph CREATE(:N)")
    assert denied(app, "FT.EXPAND mine app:a1 DEPTH 1 GRAPH hr:graph") and denied(app, "FT.SEARCH mine kiwi EXPAND GRAPH 1")
    assert say(app, "FT.CREATE new PREFIX 1 app:n TEMPORAL RETAIN 1000 SCHEMA t TEXT") == say(app, "FT.DROPINDEX new DD") == b"OK"
    say(app, "MULTI")
    say(app, "FT.SEARCH later *")
    say(node.root, "FT.CREATE later SCHEMA t TEXT")
    assert b"NOPERM" in app.call_raw("EXEC")


def test_a_reader_changes_nothing(node):
    say(node.root, "FT.CREATE i SCHEMA t TEXT")
    say(node.root, "GRAPH.QUERY g CREATE(:N)")
    reader = user(node, "reader", "%R~* ~own:* +@all")
    assert say(reader, "FT.SEARCH i *") == [0]
    for line in ("FT.DROPINDEX i", "FT.ALTER i SCHEMA ADD n NUMERIC", "FT.SYNUPDATE i g a b", "FT.CREATE h TEMPORAL RETAIN 1000 SCHEMA t TEXT"):
        assert denied(reader, line)
    only_reads = user(node, "reads", "~* +@read")
    assert isinstance(say(only_reads, "GRAPH.SLOWLOG g"), list) and denied(only_reads, "GRAPH.SLOWLOG g RESET")


@pytest.mark.parametrize(("write", "change", "commits"), [
    ("SET app:k 1", "resetkeys", False), ("SET app:k 1", "-set", False), ("SET app:k 1", "-set (~b +set)", False),
    ("PUBLISH news 1", "resetchannels", False), ("EVAL return(redis.call('SET',KEYS[1],1)) 1 app:k", "-set", False),
    ("SET app:k 1", "-del >other", True)])
def test_a_commit_judges_its_writes_again(node, write, change, commits):
    app = user(node, "app", "~* &* +@all")
    say(app, "TXN BEGIN")
    say(app, write)
    say(node.root, "ACL SETUSER app " + change)
    assert app.call_raw("TXN", "COMMIT").startswith(b"+OK" if commits else b"-NOPERM")
    assert say(node.root, "EXISTS app:k") == commits


@pytest.mark.parametrize(("begin", "end"), [("TXN BEGIN", "TXN COMMIT"), ("MULTI", "EXEC")])
@pytest.mark.parametrize(("write", "loses", "keeps"), [
    ("SET app:k 1", "db=0", "db=1"), ("MSET app:k 1 b 1", "resetkeys ~app:*", "resetkeys ~app:* ~b"),
    ("SET app:k 1 GET", "resetkeys %W~*", "resetkeys %RW~app:*"), (f"SET app:{'k' * 99} 1", "resetkeys ~b", "resetkeys ~app:*")])
def test_a_commit_is_judged_by_the_database_and_all_keys_of_its_writes(node, begin, end, write, loses, keeps):
    for change in loses, keeps:
        app = user(node, "app", "~* +@all")
        for line in "SELECT 1", begin, write:
            say(app, line)
        say(node.root, "ACL SETUSER app " + change)
        assert (b"NOPERM" in app.call_raw(*end.split())) == (change == loses)
        assert node.root.pipeline([("SELECT", 1), ("EXISTS", write.split()[1])])[1] == (change == keeps)


def test_a_pattern_of_channels_needs_a_rule_with_the_same_text(node):
    """The rule matches the text of the wider pattern."""
    app = user(node, "app", "resetchannels &n? +@all")
    assert denied(app, "PSUBSCRIBE n*") and denied(app, "PSUBSCRIBE n? n*") and say(app, "PSUBSCRIBE n?")


def test_reset_takes_everything_from_a_user(node):
    say(node.root, "ACL SETROLE all ~* &* +@all")
    say(node.root, f"ACL SETUSER old on >pw ~k &c +get +select|1 db=1 (~* +set) role=all skip-sanitize-payload workspace={Workspace(node).id.decode()}")
    say(node.root, "ACL SETUSER old reset")
    say(node.root, "ACL SETUSER new")
    assert say(node.root, "ACL GETUSER old") == say(node.root, "ACL GETUSER new")
    assert say(node.root, "ACL DRYRUN old GET k") != b"OK"


def test_a_connection_takes_nothing_that_it_has_begun_into_a_workspace(node):
    """It would go on seeing the keys and messages of others."""
    ws = Workspace(node)
    for line in "CLIENT TRACKING ON BCAST", "SUBSCRIBE c", "PSUBSCRIBE *", "SSUBSCRIBE c", "WATCH k", "TXN BEGIN":
        with node.client(resp=3) as c:
            c.call_raw(*line.split())
            assert c.call_raw("WS", "AUTH", ws.id).startswith(b"-"), line
            assert c.pipeline([("RESET",), ("WS", "AUTH", ws.id)])[1] == b"OK"


@pytest.mark.parametrize(("listen", "change"), [
    ("MONITOR", "-monitor"), ("SUBSCRIBE a", "-@pubsub"), ("PSUBSCRIBE *", "workspace={}"), ("MONITOR", "workspace={}"), ("BLPOP k 0", "workspace={}")])
def test_a_listener_that_loses_its_right_is_disconnected(node, listen, change):
    app = user(node, "app", "~* &* +@all")
    app.send(encode(listen.split()))
    until(lambda: b"cmd=" + listen.split()[0].lower().encode() in say(node.root, "CLIENT LIST"))
    say(node.root, "ACL SETUSER app " + change.format(Workspace(node).id.decode()))
    with pytest.raises(Disconnected, match="closed"):
        for _ in range(10):
            app.read_raw()


def test_a_trigger_lends_no_rights(node):
    app = user(node, "app", "~app:* %R~ops:* &* +@all -@pubsub")
    for client, key in ((node.root, "ops:q"), (app, "app:own")):
        say(client, f"MQ CREATE {key}")
        say(client, f"MQ TRIGGER {key} CMD 2 INCR {key}:count DEBOUNCE 0")
        say(app, f"COPY {key} app:copy:{key}")
        say(app, f"MQ PUSH app:copy:{key} a b")
    until(lambda: say(node.root, "GET app:own:count"))
    assert say(node.root, "GET ops:q:count") is None
    assert denied(app, "MQ TRIGGER app:own hello")


def test_workspaces_and_figures_are_not_for_everybody(node):
    workspace = Workspace(node)
    assert say(user(node, "app", "~app:* +@all"), "WS LIST") == []
    assert len(say(user(node, "ops", "~* +@connection"), "WS LIST")) == 1
    assert len(say(user(node, "tenant", f"~* +@all workspace={workspace.id.decode()}"), "WS LIST")) == 1
    assert node.admin.ask("/metrics", headers=basic("tenant", "pw")).status == 403


def test_the_command_line_shows_no_password():
    with start_moon(args=["--masterauth", "--sesame1", "--tls-key-file-pass sesame2", "--user", "app", "on", ">sesame3", "--hz", "17"]) as node:
        with open(f"/proc/{node.process.pid}/cmdline", encoding="utf-8") as file:
            shown = file.read()
        assert "sesame" not in shown and "--hz\x0017" in shown
        with node.client() as c:
            assert say(c, "CONFIG GET masterauth")[1] == b"--sesame1"
            assert say(c, "AUTH app sesame3") == b"OK"


@pytest.mark.parametrize(("setting", "wrong", "right"), [("tls-protocols", "TLSv1.3", "TLSv1.2"), ("tls-replication-name", "other", "node")])
def test_a_replica_keeps_its_rules_of_tls(tmp_path, setting, wrong, right):
    certs = Certificates(tmp_path)
    files, port = certs.args(certs.make("node", "DNS:node")), free_port()
    with (start_moon(args=[*files, "--tls-port", port, "--tls-protocols", "TLSv1.2"]),
          start_moon(args=[*files, "--tls-replication", "yes", "--" + setting, wrong]) as replica, replica.client() as c):
        c.call("REPLICAOF", "127.0.0.1", port)
        until(lambda: "protocol version" in replica.log_tail() or "certificate" in replica.log_tail())
        assert b"master_link_status:down" in c.call("INFO", "replication")
        c.call("CONFIG", "SET", setting, right)
        until(lambda: b"master_link_status:up" in c.call("INFO", "replication"))


@pytest.mark.parametrize("lending", ["yes", "no"])
def test_a_script_has_the_rights_of_its_caller_on_every_thread(lending):
    """Without lending, the script travels to the thread of its key, where its client is not at hand."""
    with start_moon(shards=2, args=["--shard-lending", lending, "--shard-threads", "all"]) as node, node.client() as admin:
        admin.call("ACL", "SETUSER", "ann", "on", ">pw", "~{*}mine", "+@all", "-del", "db=1")
        for c, tag in itertools.product([node.client(), node.client()], "abcd"):
            assert c.pipeline([("AUTH", "ann", "pw"), ("SELECT", 1)]) == [b"OK", b"OK"]
            assert c.call("EVAL", "return redis.call('set', KEYS[1], 1)", 1, f"{{{tag}}}mine") == b"OK"
            for call in ("'del', KEYS[1]", f"'get', '{{{tag}}}other'", "'select', 0", "'move', KEYS[1], 0"):
                assert c.call_raw("EVAL", f"return redis.call({call})", 1, f"{{{tag}}}mine").startswith(b"-"), call
