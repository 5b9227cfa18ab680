"""Tests that Redis 8's module types are imported from a dump, from an append-only file and by REPLICAOF."""
import contextlib
import re
import shlex
import socket
import struct
import threading
import time
from pathlib import Path

import pytest

from moonlib.psync import follow, info
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, StartFailed, free_port, start_moon
from moonlib.together import until

FIXTURE = Path(ROOT, "tests/fixtures/modules-redis-8.8")
ENDING = b"\xff" + bytes(8)


@contextlib.contextmanager
def primary_that_sends(dump, stream):
    def serve():
        connection = listener.accept()[0]
        with connection, contextlib.suppress(OSError):
            while b"PSYNC" not in (request := connection.recv(4096)):
                connection.sendall(b"+PONG\r\n" if b"PING" in request else b"+OK\r\n")
            connection.sendall(b"+FULLRESYNC %s 0\r\n$%d\r\n%s%s" % (b"a" * 40, len(dump), dump, stream))
            while connection.recv(4096):
                pass

    with socket.create_server(("127.0.0.1", free_port())) as listener:
        threading.Thread(target=serve, daemon=True).start()
        yield listener.getsockname()[1]


@pytest.fixture(name="take", params=["file", "replicaof"])
def fixture_take(request, tmp_path):
    """Provides a function that returns a node loaded with a dump and then some commands. A node that read them from a file is restarted
    first."""
    def take(dump, commands=(), args=()):
        stream = b"".join(encode(shlex.split(command) if isinstance(command, str) else command) for command in [*commands, "SET done 1"])
        if request.param == "file":
            (tmp_path / "appendonly.aof").write_bytes(dump + stream)
            with start_moon(shards=3, folder=str(tmp_path), appendonly="yes", args=args) as first:
                log = first.log_tail()
            return stack.enter_context(start_moon(shards=2, folder=str(tmp_path), appendonly="yes")).client(), log
        node = stack.enter_context(start_moon(shards=3, args=args))
        follow(node.client(), stack.enter_context(primary_that_sends(dump, stream)))
        until(lambda: node.client().call("GET", "done"))
        node.client().call("REPLICAOF", "NO", "ONE")
        return node.client(), node.log_tail()

    with contextlib.ExitStack() as stack:
        yield take


def definition(c, index):
    facts = c.call("FT.INFO", index)
    return {name: value for name, value in zip(facts[::2], facts[1::2]) if name in (b"index_options", b"index_definition", b"attributes", b"stopwords_list")}


def test_indexes_suggestions_and_vector_sets_of_a_real_dump(take):
    c, log = take((FIXTURE / "dump.rdb").read_bytes())
    assert not re.search("FT.CREATE .* NOT taken over", log)
    with start_moon() as plain:
        made = plain.client()
        made.pipeline([shlex.split(line) for line in re.findall("^    (.*)", (FIXTURE / "README.md").read_text(), re.M)])
        assert [definition(c, index) for index in ("al", "b", "c")] == [definition(made, index) for index in "abc"]
        reads = [("FT.SYNDUMP", "a"), ("FT.DICTDUMP", "words"), ("FT.SUGGET", "sug", "h", "WITHSCORES", "WITHPAYLOADS"), ("VGETATTR", "q", "a"),
                 ("VADD", "r", "REDUCE", 2, "VALUES", 3, 3, 2, 1, "new", "NOQUANT"), ("VADD", "f", "VALUES", 2, 1, 1, "new", "NOQUANT", "M", 5),
                 *(("VSIM", key, "ELE", "a") for key in "qfbr")]
        assert c.pipeline(reads) == made.pipeline(reads) and not any(isinstance(reply, ReplyError) for reply in c.pipeline(reads))
        for key in "qfbr":
            assert list(map(float, c.call("VEMB", key, "a"))) == pytest.approx(list(map(float, made.call("VEMB", key, "a"))), abs=1e-5)


def test_the_commands_that_redis_logs_for_its_indexes(take):
    c, _ = take(b"REDIS0012" + ENDING, [
        "FT._CREATEIFNX i SCHEMA old TEXT", "FLUSHALL", "FT._CREATEIFNX i ON JSON SCHEMA $.t AS t TEXT", *["FT._ALTERIFNX i SCHEMA ADD $.n AS n NUMERIC"] * 2,
        "_FT._ALIASADDIFNX a i", "FT._ALIASADDIFNX b i", *["FT._ALIASDELIFX b"] * 2, """JSON.SET k $ '{"t":"kiwi","n":1}'""", "JSON.NUMINCRBY k .n 2",
        "FT._CREATEIFNX gone ON JSON SCHEMA $.t TAG", *["FT._DROPINDEXIFX gone _FORCEKEEPDOCS"] * 2])
    assert c.pipeline([("FT._LIST",), ("FT.ALIASLIST", "i"), ("FT.SEARCH", "a", "kiwi @n:[3 3]", "NOCONTENT")]) == [[b"i"], [b"a"], [1, b"k"]]
    assert info(c).get("replica_refused_commands", "0") == "0"


def text(value):
    return bytes([len(value)]) + value


def listpack(*items):
    body = b"".join(bytes([item, 1]) if isinstance(item, int) else bytes([0x80 + len(item)]) + item + bytes([len(item) + 1]) for item in items)
    return text(struct.pack("<IH", len(body) + 7, len(items)) + body + b"\xff")


def test_hashes_that_share_their_names(take):
    names = b"\x02" + text(b"n") + text(b"name")
    dump = (b"REDIS0015\xf2\x00\x01" + text(b"other") + b"\xf2\x07" + names + b"\xfe\x00\x1e" + text(b"a") + listpack(7, 1, b"ann") +
            b"\x20" + text(b"b") + b"\x07\xc0\x01" + text(b"ann") + ENDING)
    payloads = {"c": b"\x1d\x00" + listpack(b"n", b"name") + listpack(9, 1, b"ann"), "d": b"\x1f\x01" + names + text(b"1") + text(b"ann")}
    c, _ = take(dump, [("RESTORE", key, 0, payload + b"\x0f\x00" + bytes(8)) for key, payload in payloads.items()])
    assert c.pipeline([("HGETALL", key) for key in "abcd"]) == [[b"n", b"1", b"name", b"ann"]] * 4
    for damaged in b"\x1e" + listpack(7, 1, b"ann"), b"\x1d\x01" + names + listpack(9, 1), b"\x1f\x02" + names, b"\x1f\x01\x02\x01n\x01n\x01a\x01b":
        with pytest.raises(ReplyError, match="Bad data format"):
            c.call("RESTORE", "e", 0, damaged + b"\x0f\x00" + bytes(8))


def test_a_document_that_redis_stack_has_emptied_is_filled_again(take):
    c, _ = take(b"REDIS0011" + ENDING, ["""JSON.SET k $ '{"a":1}'""", "JSON.DEL k $.a", "JSON.SET k $.b 2"])
    assert c.call("JSON.GET", "k") == b'{"b":2}'


@pytest.mark.parametrize("version, left", [(b"7.4.2", b"{}"), (b"8.2.0", None)])
def test_the_writer_decides_whether_an_emptied_document_stays(take, version, left):
    c, _ = take(b"REDIS0011\xfa" + text(b"redis-ver") + text(version) + ENDING, [
        """JSON.SET k $ '{"a":1}'""", "JSON.DEL k $.a", "JSON.SET list $ [1]", "JSON.FORGET list $[0]", "JSON.ARRAPPEND list $ 2 3"])
    assert c.pipeline([("JSON.GET", "k"), ("JSON.GET", "list")]) == [left, b"[2,3]"]


def test_slots_that_a_member_of_a_redis_cluster_has_trimmed_are_gone(take):
    c, _ = take(b"REDIS0011" + ENDING, ["SET foo 1", "SET bar 1", "SET hello 1", "TRIMSLOTS RANGES 2 12182 12182 5000 5100"])
    assert c.pipeline([("EXISTS", key) for key in ("foo", "bar", "hello")]) == [0, 0, 1]


RULED = ["TS.CREATE raw", "TS.CREATE out CHUNK_SIZE 48"]


def test_rules_compact_as_in_redis(take):
    """A late sample leaves the neighbouring buckets of a time-weighted average alone, and emptying the open bucket reopens the one before."""
    c, _ = take(b"REDIS0011" + ENDING, [*RULED, "TS.CREATERULE raw out AGGREGATION twa 10", "TS.MADD raw 0 0 raw 15 0 raw 25 0 raw 35 0",
                                        "TS.ADD raw 10 4", "TS.DEL raw 30 39"])
    assert c.call("TS.RANGE", "out", "-", "+") == [[0, b"0"], [10, b"1"]]


def test_equal_weights_keep_the_order_of_their_value(take):
    c, _ = take(b"REDIS0011" + ENDING, ["RPUSH l b c a", "SORT l BY none:* ALPHA STORE up", "SORT l BY none:* ALPHA DESC STORE down"])
    assert c.pipeline([("LRANGE", key, 0, -1) for key in ("up", "down")]) == [[b"b", b"c", b"a"]] * 2


def test_a_copy_has_no_rule_even_under_the_name_of_its_source(take):
    c, _ = take(b"REDIS0011" + ENDING, [*RULED, "TS.CREATERULE raw out AGGREGATION sum 10", "COPY raw copy", "RENAME copy raw", "TS.MADD raw 0 1 raw 10 1"])
    assert c.call("TS.RANGE", "out", "-", "+") == []


def test_a_deletion_that_depends_on_the_chunks_of_redis_is_not_guessed(take):
    _, log = take(b"REDIS0011" + ENDING, [*RULED, "TS.CREATERULE raw out AGGREGATION sum 10", "TS.MADD raw 0 1 raw 10 1 raw 20 1 raw 30 1 out 99 1", "TS.DEL raw 30 39"],
                  ["--import-skip-refused", "yes"])
    assert re.search("SKIPPED.*cannot tell which", log)


def test_commands_run_by_the_rules_of_redis(take):
    began_ms = time.time() * 1000
    c, _ = take(b"REDIS0011" + ENDING, [
        "TS.INCRBY now 1", f"TS.ADD ahead {2 ** 50} 5", "TS.DECRBY ahead 1", "BF.RESERVE full 0.001 1 NONSCALING", "BF.ADD full a", "BF.ADD full b",
        "TS.CREATE raw RETENTION 5 unknown", "TS.CREATE means", "TS.CREATERULE raw means AGGREGATION avg 10", "TS.MADD raw 1 1 raw 11 1", "TS.ADD raw 8 3",
        "TOPK.RESERVE top 5", "TOPK.INCRBY top a 2 b 100001 c 1", "TOPK.INCRBY top d x", "JSON.SET doc $ 1 FORMAT JSON"])
    assert c.call("TOPK.LIST", "top", "WITHCOUNT") == [b"a", 2] and c.call("JSON.GET", "doc") == b"1"
    assert c.call("TS.GET", "now")[0] >= began_ms - 1 and c.call("TS.GET", "ahead") == [2 ** 50, b"4"]
    assert c.call("BF.CARD", "full") == 1 and c.call("TS.RANGE", "raw", "-", "+") == [[8, b"3"], [11, b"1"]]


def module_value(name, *fields):
    letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
    number = sum(letters.index(letter) << 6 * (8 - at) for at, letter in enumerate(name)) << 10
    body = b"".join(b"\x02\x81" + struct.pack(">Q", field) if isinstance(field, int) else b"\x04" + struct.pack("<d", field) for field in fields)
    return b"\x81" + struct.pack(">Q", number) + body + b"\0"


def dump_of(**values):
    return b"REDIS0011\xfe\0" + b"".join(b"\x07" + text(key.encode()) + value for key, value in values.items()) + ENDING


DIGEST_OF_ONE = module_value("TDIS-TYPE", 100.0, 42.0, 42.0, 610, 0, 1, 0, 0.0, 1.0)
UNREADABLE = {"damaged": module_value("TDIS-TYPE", 100.0, 7), "unknown": module_value("some-type", 1)}


def test_what_cannot_be_read_is_left_out_on_request(take):
    c, log = take(dump_of(**UNREADABLE, one=DIGEST_OF_ONE), ["NO.SUCH third"], ["--import-skip-refused", "yes"])
    assert sorted(c.call("KEYS", "*")) == [b"done", b"one"] and c.call("TDIGEST.QUANTILE", "one", 0.5) == [b"42"]
    assert sorted(re.findall(r'SKIPPED .*?"(\w+)\\?"', log)) == ["damaged", "third", "unknown"]


@pytest.mark.parametrize("key", UNREADABLE)
def test_a_key_that_cannot_be_read_is_named(key, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(dump_of(**{key: UNREADABLE[key]}))
    with pytest.raises(StartFailed, match=f"{key}.* of database 0.*import-skip-refused"):
        start_moon(folder=str(tmp_path))
