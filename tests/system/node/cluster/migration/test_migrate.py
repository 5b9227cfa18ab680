"""Tests MIGRATE from and to both redis-server and Moon."""
import socket
import threading

import pytest

from moonlib.contents import contents
from moonlib.pair import has_reply
from moonlib.resp import ReplyError
from moonlib.server import free_port, start_moon, start_oracle
from moonlib.setups import IOS, crossing
from moonlib.together import let_pass, until
from system.node.data.persistence.test_import import fill

MAKE = {"redis-server": start_oracle, "Moon": lambda: start_moon(shards=2)}


@pytest.mark.parametrize("source, target", [("redis-server", "Moon"), ("Moon", "redis-server"), ("Moon", "Moon")])
def test_all_keys_move(source, target):
    with MAKE[source]() as from_node, MAKE[target]() as to_node, from_node.client() as c, to_node.client() as there:
        fill(c)
        held = {key: value for key, value in contents(c).items() if key.startswith("0/")}
        keys = c.call("KEYS", "*")
        assert c.call("MIGRATE", "127.0.0.1", to_node.port, "", 0, 60000, "COPY", "KEYS", *keys) == b"OK"
        assert same(contents(there), held) and c.call("DBSIZE") == len(held)
        with pytest.raises(ReplyError, match="Target instance replied with error: BUSYKEY"):
            c.call("MIGRATE", "127.0.0.1", to_node.port, "long", 0, 60000)
        there.call("DEL", "long")
        with pytest.raises(ReplyError, match="BUSYKEY"):
            c.call("MIGRATE", "127.0.0.1", to_node.port, "", 0, 60000, "KEYS", *keys)
        assert set(c.call("KEYS", "*")) == set(keys) - {b"long"}, "only what the target has taken is deleted"
        assert c.call("MIGRATE", "127.0.0.1", to_node.port, "", 0, 60000, "REPLACE", "KEYS", "nothing", *keys) == b"OK"
        assert same(contents(there), held) and c.call("DBSIZE") == 0
        assert c.call("MIGRATE", "127.0.0.1", to_node.port, "", 0, 60000, "KEYS", *keys) == b"NOKEY"


def same(one, other):
    """Compares two values. redis-server sends a key's remaining TTL, not its expiry time."""
    near = {key: {**value, "expires": other[key]["expires"]} for key, value in one.items() if abs(value["expires"] - other[key]["expires"]) < 60000}
    return near == other


def test_errors_are_those_of_redis():
    with socket.socket() as mute, start_oracle(args=["--requirepass", "pw"]) as to_node:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        silent, closed, locked = mute.getsockname()[1], free_port(), to_node.port
        calls = [
            (closed, "none", 0, 100), (closed, "k", 0, 60000), (silent, "k", 0, 100), (locked, "k", 0, 60000),
            (locked, "k", 0, 60000, "AUTH", "no"), (locked, "k", 0, 60000, "AUTH2", "default", "no"), (locked, "k", 99, 60000, "AUTH", "pw"),
            (locked, "k", 0, "abc"), (locked, "k", "abc", 100), (locked, "k", 0, 100, "BAD"), (locked, "k", 0, 100, "AUTH"),
            (locked, "k", 0, 100, "KEYS", "k"), (locked, "", 0, 100, "KEYS"),
        ]
        with start_oracle() as reference, start_moon() as node, reference.client() as theirs, node.client() as ours:
            for c in (theirs, ours):
                c.call("SET", "k", "v")
            for call in calls:
                for _ in range(5):  # On a busy machine a short TTL may expire a step early.
                    wanted, got = (c.call_raw("MIGRATE", "127.0.0.1", *call) for c in (theirs, ours))
                    if got == wanted:
                        break
                assert got == wanted, call
            assert ours.call("GET", "k") == b"v"


def test_others_are_served_while_the_target_is_silent():
    with socket.socket() as mute, start_moon() as node, node.client() as c, node.client() as other:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        c.call("SET", "k", "v")
        c.send(b"MIGRATE 127.0.0.1 %d k 0 600000\r\n" % mute.getsockname()[1])
        with mute.accept()[0] as held:
            assert held.recv(1)
            assert [other.call("APPEND", "k", "w") for _ in range(20)] == list(range(2, 22))
            assert not has_reply(c)
        assert c.read_raw().startswith(b"-IOERR error or timeout reading")
        assert c.call("STRLEN", "k") == 21


def test_only_confirmed_keys_go_when_the_target_breaks_off():
    keys = [b"a", b"b", b"c", b"d"]
    with socket.create_server(("127.0.0.1", 0)) as target, start_moon() as node, node.client() as c:
        for confirmed in range(len(keys)):
            c.pipeline([("SET", key, 1) for key in keys])
            c.send(b"MIGRATE 127.0.0.1 %d '' 0 60000 KEYS a b c d\r\n" % target.getsockname()[1])
            with target.accept()[0] as link:
                link.sendall(b"+OK\r\n" * (1 + confirmed))  # The first answers SELECT.
                link.shutdown(socket.SHUT_WR)
                assert c.read_raw().startswith(b"-IOERR")
            assert sorted(c.call("KEYS", "*")) == keys[confirmed:]


def test_a_key_that_is_deleted_on_its_way_is_deleted_on_the_target_too():
    with start_moon() as node, start_moon() as target, node.client() as c, node.client() as other, target.client() as there:
        c.call("SET", "k", 1)
        there.call("CLIENT", "PAUSE", 600000, "WRITE")
        c.send(b"MIGRATE 127.0.0.1 %d k 0 60000\r\n" % target.port)
        until(lambda: b"blocked_clients:1" in there.call("INFO", "clients"))
        assert other.call("DEL", "k") == 1
        there.call("CLIENT", "UNPAUSE")
        assert c.read_raw() == b"+OK\r\n" and there.call("EXISTS", "k") == 0


@pytest.mark.parametrize("shards, io", crossing((1, 2), IOS))
def test_no_write_is_lost(shards, io, tmp_path):
    """Increments from before the key moves must be on the target, and later ones start again from zero."""
    with start_oracle() as to_node, start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path)) as node:
        with node.client() as c, node.client() as writer, to_node.client() as there:
            for number in range(30):
                key, stop, counted = f"counter {number}", threading.Event(), [0]

                def count(key=key, stop=stop, counted=counted):
                    while not stop.is_set():
                        writer.call("INCR", key)
                        counted[0] += 1
                        let_pass(0.0005, "paces the load")

                c.call("SET", key, 0)
                thread = threading.Thread(target=count)
                thread.start()
                assert c.call("MIGRATE", "127.0.0.1", to_node.port, key, 0, 60000) == b"OK"
                stop.set()
                thread.join()
                assert int(there.call("GET", key)) + int(c.call("GET", key) or 0) == counted[0]
                c.call("DEL", key)
            c.call("SET", "last", 1)
            assert c.call("MIGRATE", "127.0.0.1", to_node.port, "last", 0, 60000) == b"OK"
    with start_moon(shards=shards, io=io, appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("DBSIZE") == 0


def test_rights_and_secrets():
    """A user who may MIGRATE a key needs no permission for the commands that implement it. No password may appear in the SLOWLOG."""
    with start_moon() as node, start_oracle(args=["--requirepass", "secret"]) as to_node, node.client() as c, node.client() as mover:
        c.call("ACL", "SETUSER", "mover", "on", ">pw", "~mine*", "+migrate")
        c.call("MSET", "mine", 1, "other", 2)
        c.call("CONFIG", "SET", "slowlog-log-slower-than", 0)
        mover.call("AUTH", "mover", "pw")
        where = ("MIGRATE", "127.0.0.1", to_node.port)
        assert mover.call(*where, "mine", 0, 60000, "AUTH", "secret") == b"OK"
        assert mover.call_raw(*where, "other", 0, 60000).startswith(b"-NOPERM")
        assert mover.call_raw(*where, "", 0, 60000, "KEYS", "mine", "other").startswith(b"-NOPERM")
        assert b"secret" not in b" ".join(word for entry in c.call("SLOWLOG", "GET", 50) for word in entry[3])
        assert c.call("EXISTS", "mine", "other") == 1


def test_a_stop_does_not_wait_for_the_target(tmp_path):
    with socket.socket() as mute, start_moon(folder=str(tmp_path)) as node, node.client() as c:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        c.call("SET", "k", "v")
        c.send(b"MIGRATE 127.0.0.1 %d k 0 600000\r\n" % mute.getsockname()[1])
        held = mute.accept()
        assert node.stop() == 0  # A nonzero status would mean that stop() had to kill the node while MIGRATE was waiting.
        held[0].close()
