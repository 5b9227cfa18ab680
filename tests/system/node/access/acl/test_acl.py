"""Tests what is specific to Moon in ACL: several shard threads read the same users. tests/compat/test_acl_rules.py compares the meaning of
rules with redis-server."""
import hashlib
import os
import subprocess

import pytest

from moonlib.resp import Client, Disconnected, ReplyError, encode
from moonlib.server import StartFailed, moon_binary, start_moon
from moonlib.setups import FULL
from moonlib.slots import key_on
from moonlib.together import client_of, together, until
from moonlib.watch import cpu_seconds

SHARDS = 4
CHANGED = "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. "


@pytest.fixture(scope="module", name="node")
def one_node():
    with start_moon(shards=SHARDS) as node:
        yield node


@pytest.fixture(name="root")
def root_client(node):
    with node.client() as root:
        root.call("FLUSHALL")
        root.call("ACL", "LOG", "RESET")
        others = [u for u in root.call("ACL", "USERS") if u != b"default"]
        if others:
            root.call("ACL", "DELUSER", *others)
        yield root


def as_user(node, name, password="x"):
    client = node.client()
    assert client.call("AUTH", name, password) == b"OK"
    return client


def log_entry(root):
    entry = root.call("ACL", "LOG")[0]
    return dict(zip(entry[::2], entry[1::2]))


def test_every_shard_hears_of_a_change(node, root):
    """Once SETUSER has replied, a revoked permission is gone for the connections of all workers."""
    clients = []
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~*", "+@all")
    for _ in range(2 * SHARDS):
        clients.append(as_user(node, "alice"))
    for turn in range(50):
        root.call("ACL", "SETUSER", "alice", "+get" if turn % 2 else "-get")
        for client in clients:
            answer = client.call_raw("GET", key_on(turn % SHARDS, SHARDS))
            assert answer == (b"$-1\r\n" if turn % 2 else b"-NOPERM User alice has no permissions to run the 'get' command\r\n")


def test_changes_while_others_ask(node, root):
    """Permissions are read without a lock, but each answer must match some state that the user really had."""
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~a*", "+@all")
    over = []

    def change(c):
        for turn in range(300 if FULL else 90):
            c.call("ACL", "SETUSER", "alice", "resetkeys", *(f"~{'ab'[turn % 2]}{i}" for i in range(turn % 30)), "~a*")
            c.call("ACL", "SETUSER", f"other{turn % 7}", "on", "nopass", "+get")
            c.call("ACL", "DELUSER", f"other{(turn + 3) % 7}")
        over.append(True)

    def ask(c):
        c.call("AUTH", "alice", "x")
        while not over:
            yes, no = c.pipeline_raw([["MGET", "a1", "a2", "a3"], ["GET", "c"]])
            assert yes == b"*3\r\n$-1\r\n$-1\r\n$-1\r\n" and no == b"-NOPERM No permissions to access a key\r\n"

    together(client_of(node, change), *[client_of(node, ask)] * 3)


def test_connections_of_deleted_users_end(node, root):
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~*", "+@all")
    clients = [as_user(node, "alice") for _ in range(2 * SHARDS)]
    waiting = as_user(node, "alice")
    waiting.send(encode(["BLPOP", key_on(1, SHARDS), "0"]))
    assert clients[0].call("ACL", "DELUSER", "alice") == 1, "he still gets his answer"
    for client in [*clients, waiting]:
        with pytest.raises((Disconnected, ConnectionError)):
            client.call("PING")
    until(lambda: b"user=alice" not in root.call("CLIENT", "LIST"))


def test_who_may_hear_a_channel_no_more_is_closed(node, root):
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "+@all", "resetchannels", "&a*", "&b*")
    with as_user(node, "alice") as one, as_user(node, "alice") as two, as_user(node, "alice") as three:
        for client, command in ((one, ("SUBSCRIBE", "a1", "a2")), (two, ("PSUBSCRIBE", "b*")), (three, ("SSUBSCRIBE", "b2"))):
            client.call_raw(*command)
            if len(command) > 2:
                client.read_raw()
        root.call("ACL", "SETUSER", "alice", "resetchannels", "&a*")
        for client in (two, three):
            with pytest.raises((Disconnected, ConnectionError)):
                client.call("PING")
        assert one.call("PING") == [b"pong", b""]


@pytest.mark.parametrize("keys", [1, 3])
def test_who_waits_for_a_key_loses_it(node, root, keys):
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~*", "+@all")
    names = [key_on(s, SHARDS) for s in range(keys)]
    with as_user(node, "alice") as alice:
        alice.send(encode(["BLPOP", *names, "0"]))
        until(lambda: b"blocked_clients:1\r" in root.call("INFO", "clients"))
        root.call("ACL", "SETUSER", "alice", "resetkeys", "~other")
        assert alice.read_raw() == b"-NOPERM No permissions to access a key\r\n"
        root.call("RPUSH", names[-1], "v")
        assert alice.call("PING") == b"PONG"
    assert root.call("LLEN", names[-1]) == 1


def test_scripts_ask_for_whoever_sent_them(node, root):
    """A script has its caller's permissions on whichever shard it runs, and the ACL log names the caller's connection."""
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~k*", "+eval", "+get", "+client")
    for shard in range(SHARDS):
        key = key_on(shard, SHARDS)
        with as_user(node, "alice") as alice:
            alice.call("CLIENT", "SETNAME", f"on-{shard}")
            assert alice.call_raw("EVAL", "return redis.call('get', KEYS[1])", "1", key) == b"$-1\r\n"
            for call, why in (("'set', KEYS[1], 1", b"User alice has no permissions to run the 'set' command"),
                              ("'get', 'other'", b"No permissions to access a key")):
                answer = alice.call_raw("EVAL", f"return redis.call({call})", "1", key)
                assert answer.startswith(b"-ERR ACL failure in script: " + why), answer
            until(lambda name=f"name=on-{shard}": name.encode() in log_entry(root)[b"client-info"])
            entry = log_entry(root)
            assert (entry[b"context"], entry[b"reason"], entry[b"object"]) == (b"lua", b"key", b"other")
            assert b"cmd=eval" in entry[b"client-info"]


@pytest.mark.parametrize("shards", [(0,), (1,), (0, 1, 2)])
def test_exec_asks_again(node, root, shards):
    names = [key_on(s, SHARDS) for s in shards]
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~*", "+@all")
    with as_user(node, "alice") as alice:
        alice.call("MULTI")
        for name in names:
            assert alice.call("SET", name, "v") == b"QUEUED"
            assert alice.call("GET", name) == b"QUEUED"
        alice.call("ECHO", "hello")
        alice.call("PING")
        root.call("ACL", "SETUSER", "alice", "-get", "-echo")
        answers = alice.call("EXEC")
        gone = CHANGED + "This command is no longer allowed for the following reason: no permission to execute the command or subcommand"
        for i in range(len(names)):
            assert answers[2 * i] == b"OK" and str(answers[2 * i + 1]) == gone
        assert str(answers[-2]) == gone and answers[-1] == b"PONG"
    assert all(root.call("GET", name) == b"v" for name in names)


def test_auth_in_a_transaction_counts_for_what_follows(node, root):
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "~*", "+@all")
    root.call("ACL", "SETUSER", "bob", "on", ">secret", "~*", "+@all", "-set")
    with as_user(node, "alice") as alice:
        alice.pipeline([["MULTI"], ["SET", "k", "1"], ["AUTH", "bob", "secret"], ["SET", "k", "2"], ["ACL", "WHOAMI"]])
        answers = alice.call("EXEC")
        assert answers[:2] == [b"OK", b"OK"] and "no longer allowed" in str(answers[2]) and answers[3] == b"bob"


def test_log_counts_and_forgets(node, root):
    root.call("ACL", "SETUSER", "alice", "on", "nopass", "+ping")
    before = root.call("INFO", "stats")
    with as_user(node, "alice") as alice:
        for _ in range(3):
            alice.call_raw("GET", "k" * 5000)
        assert log_entry(root)[b"count"] == 3
        root.call("ACL", "SETUSER", "alice", "+get")
        alice.call_raw("GET", "k" * 5000)
        assert log_entry(root)[b"object"] == b"k" * 1024, "what is kept is bounded"
        root.call("CONFIG", "SET", "acllog-max-len", "2")
        for i in range(5):
            alice.call_raw("GET", str(i))
        assert [dict(zip(e[::2], e[1::2]))[b"object"] for e in root.call("ACL", "LOG")] == [b"4", b"3"]
        root.call("CONFIG", "SET", "acllog-max-len", "128")

    def denied(info, what):
        return int(info.split(b"acl_access_denied_" + what + b":")[1].split(b"\r")[0])
    after = root.call("INFO", "stats")
    assert [denied(after, w) - denied(before, w) for w in (b"cmd", b"key", b"auth", b"channel")] == [3, 6, 0, 0]


def test_what_is_too_much_is_refused_at_once(node, root):
    def refuse(why, *words):
        begin = cpu_seconds(root)
        with pytest.raises(ReplyError, match=why):
            root.call("ACL", "SETUSER", *words)
        assert cpu_seconds(root) - begin < 5
    patterns = [f"~{i}" for i in range(2000)]
    assert root.call("ACL", "SETUSER", "alice", *patterns) == b"OK"
    refuse("at most 2048 rules", "alice", *(f"&{i}" for i in range(100)))
    refuse("at most 2048 rules", "alice", *["+@all", "-@all"] * 5000)
    refuse("at most 2048 rules", "alice", *["()"] * 400)
    refuse("longer than 512 bytes", "a" * 513, "on")
    refuse("at most 16384 bytes", "alice", ">" + "x" * 16385)
    assert root.call("ACL", "SETUSER", "\u00fcmit\U0001f600\x7f", "on", ">" + "x" * 16384, "~\u00fc*", "+get") == b"OK"
    with as_user(node, "\u00fcmit\U0001f600\x7f", "x" * 16384) as c:
        assert c.call("GET", "\u00fcber") is None and c.call_raw("GET", "uber").startswith(b"-NOPERM")


@pytest.mark.full
def test_the_user_behind_the_last_is_refused():
    with start_moon(shards=1) as node, node.client() as c:
        replies = [reply for at in range(0, 65536, 4096) for reply in c.pipeline([("ACL", "SETUSER", f"{i:05}") for i in range(at, at + 4096)])]
        assert replies.count(b"OK") == 65532 and isinstance(replies[-1], ReplyError)


def test_rules_are_hidden_from_the_slow_log():
    with start_moon(args=["--slowlog-log-slower-than", "0"]) as node, node.client() as c:
        c.call("ACL", "SETUSER", "alice", ">sesame")
        assert b"sesame" not in repr(c.call("SLOWLOG", "GET")).encode()


# ---- Storage of users

def users_of(node, password=None):
    with node.client() as c:
        if password:
            c.call("AUTH", password)
        return c.call("ACL", "LIST")


def test_users_of_the_configuration_are_written_back(tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("""# ours
user alice on >secret ~a:* %R~b* resetchannels &news.* +@all -@dangerous +config|get (~c +get) ( ~d  +set )
acl-pubsub-default allchannels
user bob off
requirepass word
user "carl" on nopass ~"quoted" +@read
timeout 7
""")
    with start_moon(shards=2, args=["--config", config]) as node:
        before = users_of(node, "word")
        assert len(before) == 4 and b"&*" in before[1], before
        with as_user(node, "alice", "secret") as alice:
            assert alice.call_raw("GET", "x").startswith(b"-NOPERM")
            alice.call("SET", "a:1", "v")
        with node.client() as c:
            c.call("AUTH", "word")
            c.call("ACL", "SETUSER", "dora", "on", "nopass", '~it\'s"#\\', "+get")
            c.call("ACL", "DELUSER", "bob")
            assert c.call("CONFIG", "REWRITE") == b"OK"
        before = users_of(node, "word")
    text = config.read_text()
    assert "secret" not in text and "# ours" in text and "timeout 7" in text and "bob" not in text
    with start_moon(shards=2, args=["--config", config]) as node:
        assert users_of(node, "word") == before


def test_aclfile(tmp_path):
    users = tmp_path / "users.acl"
    users.write_text("# who is who\nuser alice on nopass ~* &* +@all\r\n\n  user bob on #%s ~* +get\n" % hashlib.sha256(b"pw").hexdigest())
    os.chmod(users, 0o640)
    with start_moon(shards=2, args=["--aclfile", users, "--requirepass", "word"]) as node:
        with node.client() as c:
            assert c.call_raw("PING").startswith(b"-NOAUTH"), "he is not in the file: requirepass says who default is"
        with as_user(node, "alice") as alice, as_user(node, "bob", "pw") as bob:
            alice.call("ACL", "SETUSER", "carl", "on", "nopass", "+ping")
            carl = as_user(node, "carl")
            assert alice.call("ACL", "LOAD") == b"OK"
            with pytest.raises((Disconnected, ConnectionError)):
                carl.call("PING")
            assert bob.call("GET", "k") is None, "the same user as before"
            before = alice.call("ACL", "LIST")
            assert alice.call("ACL", "SAVE") == b"OK"
            assert [line.encode() for line in users.read_text().splitlines()] == before
            assert users.stat().st_mode & 0o777 == 0o640
            for text, why in (("user alice on\nuser alice off", ":2: Duplicate user 'alice' found"), ("alice", ":1 should start with user"),
                              ("user a on\nuser b +nosuch", ":2: Error in applying operation '+nosuch': Unknown command"),
                              ("user b (+get", ":1: Unmatched parenthesis")):
                users.write_text(text)
                with pytest.raises(ReplyError) as refused:
                    alice.call("ACL", "LOAD")
                assert f"{users}{why}" in str(refused.value) and "no change to the previously active" in str(refused.value)
                assert alice.call("ACL", "LIST") == before
            users.unlink()
            with pytest.raises(ReplyError):
                alice.call("ACL", "LOAD")
            assert alice.call("ACL", "SAVE") == b"OK" and users.stat().st_mode & 0o777 == 0o600


def test_a_start_that_would_have_other_users_is_refused(tmp_path):
    users, config = tmp_path / "users.acl", tmp_path / "moon.conf"
    for text, said in (("user a on", "define users either in aclfile or in 'user' lines, not in both"), ("", "No such file")):
        config.write_text(f"{text}\naclfile {users}\nport 0\ndir {tmp_path}\n")
        done = subprocess.run([moon_binary(), config], capture_output=True, text=True, check=False, timeout=60)
        assert done.returncode == 1 and said in done.stderr + done.stdout
    users.write_text("user default on nosuch")
    with pytest.raises(StartFailed):
        start_moon(args=["--aclfile", users])


def test_nopass_in_a_file_does_not_open_what_has_a_password(tmp_path):
    users = tmp_path / "users.acl"
    users.write_text("user default on nopass ~* &* +@all\n")
    with start_moon(args=["--aclfile", users, "--requirepass", "word"], folder=str(tmp_path)) as node:
        with Client(node.port) as c:
            assert c.call_raw("PING").startswith(b"-NOAUTH")
            assert c.call("AUTH", "word") == b"OK" and c.call("ACL", "LOAD") == b"OK"
        with Client(node.port) as c:
            assert c.call_raw("PING").startswith(b"-NOAUTH")
