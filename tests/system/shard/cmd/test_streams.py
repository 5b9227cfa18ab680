"""Tests the stream features that redis-server 7.0 lacks or handles differently, and that tests/compat therefore omits. The tables hold the
replies of Redis 8.8."""
import os
import shlex
import signal

import pytest

from moonlib.resp import ReplyError, parse, to_python
from moonlib.server import start_moon
from moonlib.setups import FULL, alternating, usually
from system.node.data.persistence.test_checkpoint import wait_rewritten
from system.node.requests.dispatch.test_blocked import until_blocked, waiting

SHARDS = (1, 4)

REFERENCES = [
    ("XADD x 1-0 a 1", "1-0"),
    ("XADD x 2-0 a 2", "2-0"),
    ("XADD x 3-0 a 3", "3-0"),
    ("XADD x 4-0 a 4", "4-0"),
    ("XADD x 5-0 a 5", "5-0"),
    ("XGROUP CREATE x g 0", "OK"),
    ("XGROUP CREATE x h 0", "OK"),
    ("XREADGROUP GROUP g c COUNT 4 STREAMS x >", [["x", [["1-0", ["a", "1"]], ["2-0", ["a", "2"]], ["3-0", ["a", "3"]], ["4-0", ["a", "4"]]]]]),
    ("XREADGROUP GROUP h c COUNT 2 STREAMS x >", [["x", [["1-0", ["a", "1"]], ["2-0", ["a", "2"]]]]]),
    ("XDELEX x IDS 2 1 99", [1, -1]),
    ("XPENDING x g", [4, "1-0", "4-0", [["c", "4"]]]),
    ("XDELEX x DELREF IDS 1 2", [1]),
    ("XPENDING x g", [3, "1-0", "4-0", [["c", "3"]]]),
    ("XPENDING x h", [1, "1-0", "1-0", [["c", "1"]]]),
    ("XDELEX x ACKED IDS 3 3 4 5", [2, 2, 2]),
    ("XACKDEL x g ACKED IDS 1 3", [2]),
    ("XACKDEL x g IDS 1 3", [-1]),
    ("XACKDEL x h IDS 1 3", [-1]),
    ("XACKDEL x g KEEPREF IDS 2 4 4", [1, -1]),
    ("XACKDEL x g IDS 1 1", [1]),
    ("XLEN x", 2),
    ("XACKDEL x nogroup IDS 1 1", [-1]),
    ("XACKDEL none g IDS 2 1 2", [-1, -1]),
    ("XDELEX none IDS 2 1 2", [-1, -1]),
    ("XDELEX x IDS 3 1 2", "-ERR The `numids` parameter must match the number of arguments"),
    ("XDELEX x IDS 0 1 2", "-ERR Number of IDs must be a positive integer"),
    ("XDELEX x IDS abc 1 2", "-ERR Number of IDs must be a positive integer"),
    ("XDELEX x IDS 1 1 2", "-ERR syntax error"),
    ("XDELEX x WHAT IDS 1 1", "-ERR syntax error"),
    ("XDELEX x IDS 1 abc", "-ERR Invalid stream ID specified as stream command argument"),
    ("XDELEX none IDS 1 abc", [-1]),
    ("XDELEX x 1 IDS 1 1", "-ERR syntax error"),
    ("XDELEX x KEEPREF DELREF IDS 1 1", "-ERR syntax error"),
    ("XDELEX x IDS 1 1 DELREF", [-1]),
    ("XDELEX x IDS 1 1 KEEPREF ACKED", "-ERR syntax error"),
    ("XACKDEL x g IDS 1 1 DELREF", [-1]),
    ("XACKDEL none g IDS 1 abc", [-1]),
    ("XACKDEL x nogroup IDS 1 abc", [-1]),
    ("XACKDEL x g 1 1 1", "-ERR syntax error"),
    ("SET s v", "OK"),
    ("XDELEX s IDS 1 1", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
    ("XACKDEL s g IDS 1 1", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
    ("XCFGSET s IDMP-DURATION 5", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
]

GROUP_ERROR = "-NOGROUP No such key '{}' or consumer group '{}'"

RELEASED = [
    ("XADD x 1-0 a 1", "1-0"),
    ("XADD x 2-0 a 2", "2-0"),
    ("XADD x 3-0 a 3", "3-0"),
    ("XADD x 4-0 a 4", "4-0"),
    ("XADD x 5-0 a 5", "5-0"),
    ("XGROUP CREATE x g 0", "OK"),
    ("XREADGROUP GROUP g c COUNT 4 STREAMS x >", [["x", [["1-0", ["a", "1"]], ["2-0", ["a", "2"]], ["3-0", ["a", "3"]], ["4-0", ["a", "4"]]]]]),
    ("XNACK x g FAIL IDS 1 2", 1),
    ("XNACK x g SILENT IDS 2 1 99", 1),
    ("XNACK x g FATAL IDS 1 3", 1),
    ("XPENDING x g", [4, "1-0", "4-0", [["c", "1"]]]),
    ("XPENDING x g IDLE 1000 - + 10", [["1-0", "", -1, 0], ["2-0", "", -1, 1], ["3-0", "", -1, 2 ** 63 - 1]]),
    ('XPENDING x g - + 10 ""', []),
    ("XNACK x g SILENT IDS 1 1", 1),
    ("XNACK x g FAIL IDS 2 5 77 FORCE", 1),
    ("XNACK x g FAIL RETRYCOUNT 9 IDS 1 4", 1),
    ('XGROUP DELCONSUMER x g ""', 0),
    ("XGROUP DELCONSUMER x g c", 0),
    ("XPENDING x g", [5, "1-0", "5-0", []]),
    ("XREADGROUP GROUP g d COUNT 2 CLAIM 100000 STREAMS x 0", [["x", []]]),
    ("XCLAIM x g d 100000 2 3 JUSTID", ["2-0", "3-0"]),
    ("XCLAIM x g d 0 3 JUSTID", ["3-0"]),
    ("XCLAIM x g d 0 3", [["3-0", ["a", "3"]]]),
    ("XACK x g 5", 1),
    ("XPENDING x g", [4, "1-0", "4-0", [["d", "2"]]]),
    ("XDEL x 4", 1),
    ("XNACK x g FAIL IDS 1 4", 1),
    ("XNACK x g WHAT IDS 1 1", "-ERR mode must be SILENT, FAIL, or FATAL"),
    ("XNACK x g FAIL IDS 2 1", "-ERR number of IDs doesn't match numids"),
    ("XNACK x g FAIL IDS 1 1 2", "-ERR Unrecognized XNACK option '2'"),
    ("XNACK x g FAIL IDS 0 1", "-ERR numids must be a positive integer"),
    ("XNACK x g FAIL IDS 1 abc", "-ERR Invalid stream ID specified as stream command argument"),
    ("XNACK x g FAIL IDS 1 1 RETRYCOUNT -1", "-ERR Invalid RETRYCOUNT value, must be >= 0"),
    ("XNACK x g FAIL IDS 1 1 RETRYCOUNT abc", "-ERR value is not an integer or out of range"),
    ("XNACK x g FAIL IDS 1 1 RETRYCOUNT", "-ERR Unrecognized XNACK option 'RETRYCOUNT'"),
    ("XNACK x none WHAT IDS 1 1", GROUP_ERROR.format("x", "none")),
    ("XNACK none g FAIL IDS 1 abc", GROUP_ERROR.format("none", "g")),
    ("SET s v", "OK"),
    ("XNACK s g WHAT IDS 1 1", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
]

TRIMMING = [
    ("XADD x 1-0 a 1", "1-0"),
    ("XADD x 2-0 a 2", "2-0"),
    ("XADD x 3-0 a 3", "3-0"),
    ("XGROUP CREATE x g 0", "OK"),
    ("XREADGROUP GROUP g c COUNT 2 STREAMS x >", [["x", [["1-0", ["a", "1"]], ["2-0", ["a", "2"]]]]]),
    ("XADD x ACKED MAXLEN = 1 4-0 a 4", "4-0"),
    ("XRANGE x - +", [["1-0", ["a", "1"]], ["2-0", ["a", "2"]], ["3-0", ["a", "3"]], ["4-0", ["a", "4"]]]),
    ("XACK x g 1 2", 2),
    ("XADD x MAXLEN = 1 ACKED 5-0 a 4", "5-0"),
    ("XRANGE x - +", [["3-0", ["a", "3"]], ["4-0", ["a", "4"]], ["5-0", ["a", "4"]]]),
    ("XREADGROUP GROUP g c COUNT 2 STREAMS x >", [["x", [["3-0", ["a", "3"]], ["4-0", ["a", "4"]]]]]),
    ("XTRIM x MAXLEN 1 DELREF", 2),
    ("XTRIM x DELREF MAXLEN 1", 0),
    ("XTRIM x KEEPREF ACKED MAXLEN 1", "-ERR syntax error"),
    ("XPENDING x g", [0, None, None, None]),
    ("XTRIM x KEEPREF MAXLEN 0", 1),
    ("XPENDING x g", [0, None, None, None]),
    ("XTRIM x ACKED", "-ERR wrong number of arguments for 'xtrim' command"),
    ("XTRIM x ACKED MAXLEN ~ 0 LIMIT 5", 0),
]

OPTIONS = [
    ("XADD x IDMP p 1 5-5 a 1", "-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"),
    ("XADD x IDMP p 1 5-* a 1", "-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"),
    ("XADD x IDMP * a 1", "-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"),
    ("XADD x IDMP p * a 1", "-ERR Invalid stream ID specified as stream command argument"),
    ("XADD x IDMP p 1 * a", "-ERR wrong number of arguments for 'xadd' command"),
    ("XADD x IDMPAUTO * a 1", "-ERR Invalid stream ID specified as stream command argument"),
    ("XADD x IDMPAUTO p * a", "-ERR wrong number of arguments for 'xadd' command"),
    ("XADD x IDMP p 1 IDMP p 2 * a 1", "-ERR syntax error, IDMP/IDMPAUTO specified multiple times"),
    ("XADD x IDMP p 1 IDMPAUTO p * a 1", "-ERR syntax error, IDMP/IDMPAUTO specified multiple times"),
    ("XADD x IDMP \"\" 1 * a 1", "-ERR syntax error, IDMP requires a non-empty producer ID"),
    ("XADD x IDMP p \"\" * a 1", "-ERR syntax error, IDMP requires a non-empty idempotent ID"),
    ("XADD x IDMPAUTO \"\" * a 1", "-ERR syntax error, IDMPAUTO requires a non-empty producer ID"),
    ("XADD x NOMKSTREAM IDMP p 1 * a 1", None),
    ("XCFGSET x IDMP-DURATION 5", "-ERR no such key"),
    ("XADD x 1-1 a b", "1-1"),
    ("XCFGSET x", "-ERR At least one parameter must be specified"),
    ("XCFGSET x IDMP-DURATION", "-ERR syntax error"),
    ("XCFGSET x IDMP-DURATION 0", "-ERR IDMP-DURATION must be between 1 and 86400 seconds"),
    ("XCFGSET x IDMP-DURATION abc", "-ERR value is not an integer or out of range"),
    ("XCFGSET x IDMP-DURATION 86401", "-ERR IDMP-DURATION must be between 1 and 86400 seconds"),
    ("XCFGSET x IDMP-MAXSIZE 0", "-ERR IDMP-MAXSIZE must be between 1 and 10000 entries"),
    ("XCFGSET x IDMP-MAXSIZE 10001", "-ERR IDMP-MAXSIZE must be between 1 and 10000 entries"),
    ("XCFGSET x WHAT 1", "-ERR syntax error"),
    ("XCFGSET x IDMP-DURATION 7 IDMP-MAXSIZE 9", "OK"),
    ("XCFGSET x IDMP-DURATION 7 IDMP-DURATION 8", "-ERR IDMP-DURATION specified multiple times"),
    ("XREADGROUP GROUP g c CLAIM abc STREAMS x >", "-ERR min-idle-time is not an integer or out of range"),
    ("XREADGROUP GROUP g c CLAIM -1 STREAMS x >", "-ERR min-idle-time must be a positive integer"),
    ("XREAD CLAIM 0 STREAMS x 0", "-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead."),
    ("XREAD GROUP g c STREAMS x 0", "-ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead."),
    ("XREAD NOACK STREAMS x 0", "-ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead."),
    ("XGROUP CREATE x g 0", "OK"),
]

LAG = [
    ("XADD x 1-0 a 1", "1-0"),
    ("XADD x 2-0 a 2", "2-0"),
    ("XADD x 3-0 a 3", "3-0"),
    ("XADD x 4-0 a 4", "4-0"),
    ("XGROUP CREATE x g 0 ENTRIESREAD 9", "OK"),
    ("XINFO GROUPS x", ["0-0", "entries-read", 4, "lag", 4]),
    ("XGROUP SETID x g 0", "OK"),
    ("XINFO GROUPS x", ["0-0", "entries-read", None, "lag", 4]),
    ("XTRIM x MAXLEN 3", 1),
    ("XINFO GROUPS x", ["0-0", "entries-read", None, "lag", 3]),
    ("XREADGROUP GROUP g c COUNT 1 STREAMS x >", [["x", [["2-0", ["a", "2"]]]]]),
    ("XINFO GROUPS x", ["2-0", "entries-read", 2, "lag", 2]),
    ("XDEL x 3", 1),
    ("XINFO GROUPS x", ["2-0", "entries-read", 2, "lag", None]),
    ("XREADGROUP GROUP g c COUNT 1 STREAMS x >", [["x", [["4-0", ["a", "4"]]]]]),
    ("XINFO GROUPS x", ["4-0", "entries-read", 4, "lag", 0]),
    ("XTRIM x MAXLEN 0", 2),
    ("XINFO GROUPS x", ["4-0", "entries-read", 4, "lag", 0]),
    ("XGROUP SETID x g 2-0", "OK"),
    ("XINFO GROUPS x", ["2-0", "entries-read", None, "lag", 0]),
]


def plain(value):
    """Converts bytes to strings, and errors to "-ERR …" strings."""
    if isinstance(value, ReplyError):
        return "-" + value.text.decode()
    if isinstance(value, bytes):
        return value.decode()
    return [plain(one) for one in value] if isinstance(value, list) else value


def ask(client, line):
    reply = plain(to_python(client.call_node(*shlex.split(line))))
    return reply[0][7:] if line.startswith("XINFO GROUPS") else reply  # Compare the fields from last-delivered-id on.


@pytest.mark.parametrize("table", [REFERENCES, RELEASED, TRIMMING, OPTIONS, LAG], ids=["references", "released", "trimming", "options", "lag"])
@pytest.mark.parametrize("shards, io", alternating(*SHARDS))
def test_replies(nodes, shards, io, table):
    with nodes.get(shards, io).client() as c:
        for line, reply in table:
            assert ask(c, line) == reply, line


def test_reading_what_others_left(nodes):
    """XREADGROUP CLAIM first returns long-pending entries, with their idle times and delivery counts, and then new ones."""
    with nodes.get(1, "epoll").client() as c:
        for i in range(1, 5):
            c.call("XADD", "x", f"{i}-0", "a", i)
        c.call("XGROUP", "CREATE", "x", "g", "0")
        c.call("XREADGROUP", "GROUP", "g", "one", "COUNT", 3, "STREAMS", "x", ">")
        c.call("XCLAIM", "x", "g", "one", 0, "2-0", "3-0", "IDLE", 100000)
        [[_, entries]] = c.call("XREADGROUP", "GROUP", "g", "two", "CLAIM", 50000, "STREAMS", "x", ">")
        assert [(e[0], e[2] >= 100000, e[3]) for e in entries] == [(b"2-0", True, 2), (b"3-0", True, 2), (b"4-0", False, 0)]
        assert [e[:2] for e in c.call("XPENDING", "x", "g", "-", "+", 9)] == [[b"1-0", b"one"], [b"2-0", b"two"], [b"3-0", b"two"], [b"4-0", b"two"]]


def test_a_message_sent_twice_is_there_once(nodes):
    with nodes.get(1, "epoll").client() as c:
        first = c.call("XADD", "x", "IDMP", "p", "1", "*", "a", "1")
        assert c.call("XADD", "x", "IDMP", "p", "1", "*", "a", "1") == first
        by_content = c.call("XADD", "x", "IDMPAUTO", "p", "*", "a", "1", "b", "2")
        assert c.call("XADD", "x", "IDMPAUTO", "p", "*", "b", "2", "a", "1") == by_content != first
        assert c.call("XADD", "x", "IDMP", "q", "1", "*", "a", "1") not in (first, by_content)
        facts = c.call("XINFO", "STREAM", "x")
        facts = dict(zip(facts[::2], facts[1::2]))
        assert (facts[b"length"], facts[b"pids-tracked"], facts[b"iids-tracked"], facts[b"iids-added"], facts[b"iids-duplicates"]) == (3, 2, 3, 3, 2)


# ---- Blocked readers and changes to their streams

NO_GROUP, WRONG_TYPE = b"-NOGROUP", b"-WRONGTYPE"
ENDS = [
    (["DEL", "x"], NO_GROUP), (["XGROUP", "DESTROY", "x", "g"], NO_GROUP), (["SET", "x", "v"], WRONG_TYPE), (["FLUSHALL"], NO_GROUP),
    (["RENAME", "x", "y"], NO_GROUP), (["RENAME", "list", "x"], WRONG_TYPE), (["RENAME", "plain", "x"], NO_GROUP), (["PEXPIRE", "x", "0"], NO_GROUP), (["PEXPIRE", "x", "120"], NO_GROUP), (["SWAPDB", "0", "1"], NO_GROUP),
]


@pytest.mark.parametrize("command, error", ENDS, ids=[" ".join(command) for command, _ in ENDS])
@pytest.mark.parametrize("shards, io", alternating(*SHARDS))
def test_a_group_that_goes_ends_the_wait(nodes, shards, io, command, error):
    node = nodes.get(shards, io)
    with node.client() as control:
        control.call("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM")
        control.call("XADD", "plain", "1-1", "a", "b")
        control.call("RPUSH", "list", "a")
        reader, plain_reader = waiting(node, control, ["XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "x", ">"], ["XREAD", "BLOCK", 0, "STREAMS", "x", "5-0"])
        control.call(*command)
        assert reader.read_raw().startswith(error)
        until_blocked(control, 1)
        control.call("DEL", "x")
        control.call("XADD", "x", "6-0", "a", "b")
        assert to_python(parse(plain_reader.read_raw())) == [[b"x", [[b"6-0", [b"a", b"b"]]]]]
        reader.close()
        plain_reader.close()


@pytest.mark.parametrize("shards, io", alternating(*SHARDS))
def test_what_is_gone_at_once_wakes_nobody(nodes, shards, io):
    node = nodes.get(shards, io)
    with node.client() as control:
        control.call("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM")
        readers = waiting(node, control, ["XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "x", ">"], ["XREAD", "BLOCK", 0, "STREAMS", "x", "$"])
        control.pipeline_raw([["MULTI"], ["XADD", "x", "1-1", "a", "b"], ["XDEL", "x", "1-1"], ["EXEC"]])
        control.call("DBSIZE")
        until_blocked(control, 2)
        control.call("XADD", "x", "1-2", "a", "b")
        for reader in readers:
            assert b"1-2" in reader.read_raw()
            reader.close()


def test_who_waits_gets_what_is_released(nodes):
    node = nodes.get(4, "epoll")
    with node.client() as c:
        c.call("XADD", "w", "1-0", "a", 1)
        c.call("XGROUP", "CREATE", "w", "g", "0")
        c.call("XREADGROUP", "GROUP", "g", "one", "STREAMS", "w", ">")
        [other] = waiting(node, c, ["XREADGROUP", "GROUP", "g", "two", "BLOCK", 0, "CLAIM", 3600000, "STREAMS", "w", ">"])
        assert c.call("XNACK", "w", "g", "FAIL", "IDS", 1, "1-0") == 1
        [[_, [entry]]] = to_python(parse(other.read_raw()))
        assert entry[0] == b"1-0"
        assert c.call("XPENDING", "w", "g")[3] == [[b"two", b"1"]]
        other.close()


# ---- after a crash

def state(client, keys):
    """Returns the streams' whole state, except when their consumers were last active."""
    def told(value):
        if isinstance(value, dict):
            return {name: told(one) for name, one in value.items() if name != b"seen-time"}
        return [told(one) for one in value] if isinstance(value, list) else value
    return [told(client.call("XINFO", "STREAM", key, "FULL", "COUNT", 0)) for key in keys]


@pytest.mark.parametrize("before, after, rewritten", usually((1, 3, False), (4, 4, True), (4, 1, False),
                                                             of=[(1, 3, False), (4, 4, True), (4, 1, False), (1, 1, True)]))
def test_all_comes_back(tmp_path, before, after, rewritten):
    keys = [f"stream:{i}" for i in range(8 if FULL else 4)]
    with start_moon(shards=before, folder=str(tmp_path), appendonly="yes") as node, node.client(resp=3) as c:
        for key in keys:
            c.pipeline([("XADD", key, *(["IDMP", "p", i] if i % 50 == 0 else []), "*", "field", i, *(["other", i] if i % 7 == 0 else []))
                        for i in range(250)])
            assert c.call("XLEN", key) == 250
            c.call("XGROUP", "CREATE", key, "g", "0")
            c.call("XGROUP", "CREATE", key, "h", "$")
            c.call("XREADGROUP", "GROUP", "g", "one", "COUNT", 100, "STREAMS", key, ">")
            ids = [entry[0] for entry in c.call("XRANGE", key, "-", "+", "COUNT", 20)]
            c.call("XACK", key, "g", *ids[:5])
            c.call("XCLAIM", key, "g", "two", 0, *ids[5:9])
            c.call("XDEL", key, *ids[3:7])
            c.call("XAUTOCLAIM", key, "g", "three", 0, ids[6], "COUNT", 10)
            assert c.call("XNACK", key, "g", "FATAL", "IDS", 2, *ids[9:11]) == 2
            c.call("XTRIM", key, "MAXLEN", "~", 150)
        c.call("XREADGROUP", "GROUP", "g", "four", "STREAMS", *keys, *[">"] * len(keys))
        c.call("COPY", keys[0], "copy")
        told = state(c, [*keys, "copy"])
        if rewritten:
            c.call("BGREWRITEAOF")
            wait_rewritten(node.client(), 1)
        os.kill(node.pid, signal.SIGKILL)
        node.process.wait()
    with start_moon(shards=after, folder=str(tmp_path), appendonly="yes") as node, node.client(resp=3) as c:
        assert state(c, [*keys, "copy"]) == told
