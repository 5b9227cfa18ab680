"""Tests PSYNC byte by byte against fake peers: old ones, slow ones and broken ones."""
import random
import socket

import pytest

from moonlib.psync import info, is_up
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon, start_oracle
from moonlib.setups import FULL
from moonlib.together import until

ID, MARK = b"a" * 40, b"m" * 40
FULLRESYNC = b"+FULLRESYNC " + ID + b" 100\r\n"
HEAD, END = b"REDIS0009", b"\xff" + bytes(8)
RDB = HEAD + b"\x00\x03new\x01v" + END
SYNCED = FULLRESYNC + b"\n\n$%d\r\n" % len(RDB) + RDB
MANY_KEYS = b"".join(b"\x00\x06%06d\x01v" % i for i in range(20000))


def read_command(stream):
    while (line := stream.readline()) == b"\n":
        pass
    return [stream.read(int(stream.readline()[1:]) + 2)[:-2] for _ in range(int(line[1:]))]


class Primary:
    """A fake primary. It makes the client's node follow it, and answers the handshake up to PSYNC."""

    def __init__(self, client):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(60)
        self.port = self.listener.getsockname()[1]
        self.client = client
        client.call("REPLICAOF", "127.0.0.1", self.port)
        self.accept()

    def accept(self):
        self.link = self.listener.accept()[0]
        self.link.settimeout(60)
        self.stream = self.link.makefile("rb")
        while (words := read_command(self.stream))[0] != b"PSYNC":
            self.link.sendall(b"+OK\r\n")
        return words[1:]

    def say_last(self, data):
        """Sends the data, and waits until the node has closed the connection."""
        try:
            self.link.sendall(data)
            self.link.shutdown(socket.SHUT_WR)
            self.stream.read()
        except OSError as error:
            assert not isinstance(error, TimeoutError)


@pytest.fixture(scope="module", name="node")
def fixture_node():
    with start_moon(shards=2, args=["--enable-debug-command", "yes", "--repl-ping-replica-period", 10 ** 6]) as node:
        yield node


@pytest.fixture(name="c")
def fixture_c(node):
    with node.client() as c:
        until(lambda: c.pipeline([("FLUSHALL",), ("SET", "old", 1)]) == [b"OK", b"OK"])
        yield c
        c.call("REPLICAOF", "NO", "ONE")


@pytest.mark.parametrize("said, logged", [
    (b"HTTP/1.1 400 Bad Request\r\n", "does not speak the Redis protocol"), (b"+" + b"x" * 100000, "it answers"),
    (b"+FULLRESYNC short 1\r\n", "answers PSYNC with"), (FULLRESYNC + b"$-5\r\n", "instead of a snapshot"),
    (FULLRESYNC + b"$100\r\nREDIS0099", "RDB version 99"), (SYNCED[:-4], "closed the connection"), (SYNCED[:-1] + b"x", "checksum"),
    (FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + RDB + ID, "does not end as announced"),
    (FULLRESYNC + b"$100\r\n" + HEAD + b"\xfe\x20\x00\x01k\x01v", "raise `databases`"),
    (FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + HEAD + b"\x10\x01k\x03bad" + END + MARK, "cannot be stored"),
], ids=lambda value: value if isinstance(value, str) else "")
def test_a_bad_primary_costs_no_data(node, c, said, logged):
    primary = Primary(c)
    primary.say_last(said)
    until(lambda: any(f":{primary.port}: " in line and logged in line for line in node.log_tail().splitlines()))
    assert c.call("KEYS", "*") == [b"old"] and not is_up(c)
    assert primary.accept()[0] != ID


def test_half_a_transaction_is_neither_applied_nor_counted(c):
    primary = Primary(c)
    whole = encode(("SELECT", 0)) + encode(("SETEX", "a", 1000, 1))
    half = encode(("MULTI",)) + encode(("INCR", "a"))
    primary.say_last(SYNCED + whole + half)
    assert primary.accept() == [ID, b"%d" % (101 + len(whole))]
    assert c.call("MGET", "old", "new", "a") == [None, b"v", b"1"]
    primary.link.sendall(b"+CONTINUE\r\n" + half + encode(("EXEC",)))
    until(lambda: c.call("GET", "a") == b"2")


@pytest.mark.parametrize("command", [("SHUTDOWN", "k"), ("NO.SUCH", "k"), ("LPUSH", "new", 1)])
def test_a_replica_stops_at_a_write_that_it_cannot_apply(node, c, command):
    stream = SYNCED + encode(("SET", "before", 1)) + encode(command) + encode(("SET", "after", 1))
    primary = Primary(c)
    primary.say_last(stream)
    until(lambda: any(f":{primary.port}: " in line and "STOPPED" in line and command[1] in line for line in node.log_tail().splitlines()))
    assert c.call("MGET", "before", "after") == [b"1", None] and info(c)["replica_stopped"] == "1" and not is_up(c)
    c.pipeline([("CONFIG", "SET", "import-skip-refused", "yes"), ("REPLICAOF", "127.0.0.1", primary.port)])
    assert primary.accept()[0] != ID
    primary.say_last(stream)
    c.call("CONFIG", "SET", "import-skip-refused", "no")
    assert c.call("GET", "after") == b"1" and "SKIPPED a command about" in node.log_tail()


def test_a_stream_of_redis_8_8_with_producers_and_released_entries(c):
    value = bytes.fromhex(  # This is the value as DUMP encodes it.
        "011000000000000000010000000000000001c34042406d116d0000002300060100010101816602000102200a05000181760204200a4000a00a4001a0"
        "0a0cf4fe3f7a10f35a000009dfff02e00813e0003ce0012680440101ff068100005af3107a3fff020101000006010167030303030000000000000001"
        "00000000000000010000000000000000010000000000000002000000000000000237648baca201000001000000000000000300000000000000030000"
        "0000000000000101016337648baca201000037648baca201000001000000000000000200000000000000020200000000000000030000000000000003"
        "00000000000000010000000000000001404d0901027070020269698100005af3107a3fff01026a6a8100005af3107a3fff020203")
    Primary(c).say_last(FULLRESYNC + b"$EOF:" + MARK + b"\r\nREDIS0014\x1b\x01s" + value + END + MARK)
    c.call("REPLICAOF", "NO", "ONE")
    assert [entry[:2] for entry in c.call("XPENDING", "s", "g", "-", "+", 9)] == [[b"1-1", b""], [b"2-2", b"c"], [b"3-3", b""]]
    assert c.call("XADD", "s", "IDMP", "pp", "ii", "*", "f", "v") == b"99999999999999-1"


def test_a_silent_primary_is_left(node, c):
    primary = Primary(c)
    c.call("CONFIG", "SET", "repl-timeout", 1)
    until(lambda: f"{primary.port}: nothing came within repl-timeout" in node.log_tail())
    c.call("CONFIG", "SET", "repl-timeout", 60)


def test_an_empty_replica_says_loading_and_can_be_called_off(c):
    c.call("FLUSHALL")
    primary = Primary(c)
    primary.link.sendall(FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + HEAD + MANY_KEYS)
    until(lambda: c.call_raw("DBSIZE").startswith(b"-LOADING"))
    c.call("REPLICAOF", "NO", "ONE")
    until(lambda: c.pipeline([("DBSIZE",)]) == [0])


def test_a_poll_outlasts_the_first_sync_but_no_other_error(c):
    c.call("FLUSHALL")
    primary = Primary(c)
    primary.link.sendall(FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + HEAD + MANY_KEYS)
    until(lambda: c.call_raw("DBSIZE").startswith(b"-LOADING"))
    with pytest.raises(AssertionError, match="it does not happen"):
        until(lambda: c.call("DBSIZE") >= 0, seconds=0.02)
    primary.link.sendall(END + MARK)
    until(lambda: c.call("DBSIZE") == 20000)
    with pytest.raises(ReplyError, match="READONLY"):
        until(lambda: c.call("SET", "k", 1))


def test_old_data_is_served_saved_and_recovered_while_new_data_loads(tmp_path):
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path)) as node:
        c = node.client()
        c.call("SET", "old", 1)
        primary = Primary(c)
        primary.link.sendall(FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + HEAD + MANY_KEYS)
        until(lambda: int(info(c, "persistence")["rdb_changes_since_last_save"]) > 10000)
        assert c.pipeline([("KEYS", "*"), ("SAVE",)]) == [[b"old"], b"OK"] and info(c, "persistence")["async_loading"] == "1"
        node.kill()
    with start_oracle(folder=str(tmp_path)) as redis:
        assert redis.client().call("KEYS", "*") == [b"old"]
    with start_moon(shards=1, appendonly="yes", folder=str(tmp_path)) as node:
        c = node.client()
        assert c.call("KEYS", "*") == [b"old"]
        until(lambda: int(info(c, "everything")["lazyfreed_objects"]) > 1000)


def next_line(stream):
    while (line := stream.readline()) == b"\n":
        pass
    return line


def replica_link(node, *commands):
    link = socket.create_connection(("127.0.0.1", node.port), timeout=60)
    link.sendall(b"".join(map(encode, commands)))
    return link, link.makefile("rb")


def test_the_last_dump_does_not_wait_for_a_slow_full_sync(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), args=["--repl-timeout", 1000]) as node:
        c = node.client()
        c.pipeline([("SET", i, random.Random(i).randbytes(1 << 20)) for i in range(24)])
        link, stream = replica_link(node, ("REPLCONF", "capa", "eof"), ("SYNC",))
        with link, stream:
            until(lambda: next_line(stream).startswith(b"$EOF"))
            c.send(encode(["SHUTDOWN"]))
            until((tmp_path / "dump.rdb").exists)
        assert node.process.wait(60) == 0


@pytest.mark.full
def test_no_save_point_replaces_the_dump_with_half_a_copy():
    with start_moon(args=["--databases", 200]) as node:
        c = node.client()
        primary = Primary(c)
        primary.link.sendall(FULLRESYNC + b"$EOF:" + MARK + b"\r\n" + HEAD + MANY_KEYS)
        until(lambda: c.call_raw("DBSIZE").startswith(b"-LOADING"))
        c.call("CONFIG", "SET", "save", "1 1")
        began = int(info(c, "server")["uptime_in_seconds"])
        until(lambda: int(info(c, "server")["uptime_in_seconds"]) > began + 3)
        assert info(c, "persistence")["rdb_saves"] == "0"


def test_an_old_replica_gets_a_length_and_then_effects(node, c):
    link, stream = replica_link(node, ("SYNC",), ("PING",))
    with link, stream:
        assert b"\x03old" in stream.read(int(next_line(stream)[1:]))
        for words in (("SET", "k", "v", "EX", 1000), ("RPUSH", "l", "a"), ("BLPOP", "l", 0)):
            c.call(*words)
        assert read_command(stream) == [b"SET", b"k", b"v", b"PXAT", b"%d" % c.call("PEXPIRETIME", "k")]
        assert [read_command(stream)[0] for _ in range(2)] == [b"RPUSH", b"LPOP"]


def test_a_replica_that_lies_or_does_not_read(node, c):
    assert c.call_raw("REPLCONF", "ip-address", "a,port=1\r\n").startswith(b"-ERR")
    assert c.call_raw("PSYNC", "?", "x").startswith(b"-ERR")
    link, stream = replica_link(node, ("PSYNC", info(c)["master_replid"], 10 ** 15))
    with link, stream:
        assert next_line(stream).startswith(b"+FULLRESYNC")
        stream.read(int(next_line(stream)[1:]))
        link.sendall(encode(("REPLCONF", "ACK", 10 ** 15)))
        assert c.pipeline([("SET", "k", 1), ("WAIT", 1, 50)])[1] == 0
        c.call("CONFIG", "SET", "client-output-buffer-limit", "replica 1mb 0 0", "repl-backlog-size", "1mb", "repl-backlog-ttl", 1)
        for _ in range(24):
            c.call("SET", "k", "x" * 1000000)
        until(lambda: "client-output-buffer-limit replica" in node.log_tail())
    until(lambda: info(c)["repl_backlog_active"] == info(c)["repl_backlog_histlen"] == "0")


def test_damaged_streams_leave_the_node_alive(node, c):
    """Sends a real replication stream with a few bytes changed."""
    commands = [("XADD", "s", "IDMP", "p", "i", "*", "f", "v"), ("HSETEX", "h", "EX", 999, "FIELDS", 1, "f", 1), ("MSET", "a", 1, "b", 2),
                ("FT.CREATE", "i", "SCHEMA", "f", "TAG"), ("COPY", "s", "t", "DB", 1), ("ZADD", "z", 1, "m")]
    c.pipeline(commands)
    link, stream = replica_link(node, ("SYNC",))
    with link, stream:
        rdb = stream.read(int(next_line(stream)[1:]))[:-8] + bytes(8)  # Replace the checksum with zeros.
        c.pipeline([("FLUSHALL",), ("FT.DROPINDEX", "i"), *commands, ("PUBLISH", "the", "end")])
        good = FULLRESYNC + b"$%d\r\n" % len(rdb) + rdb + b"".join(map(encode, iter(lambda: read_command(stream), [b"PUBLISH", b"the", b"end"])))
    rng = random.Random(1)
    for _ in range(1500 if FULL else 25):
        bad = bytearray(good)
        for _ in range(rng.randint(1, 3)):
            bad[rng.randrange(len(bad))] = rng.choice([0, 1, 48, 57, 128, 255, rng.randrange(256)])
        primary = Primary(c)
        primary.say_last(bad)
        assert c.call("REPLICAOF", "NO", "ONE") == b"OK"
