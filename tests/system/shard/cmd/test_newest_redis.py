"""Tests replies in which Moon follows the newest Redis, and which no recorded reply or older server can confirm."""
import pytest

from moonlib.psync import info
from moonlib.resp import ReplyError, encode
from moonlib.server import start_moon
from moonlib.slots import key_on
from moonlib.together import until
from moonlib.workspaces import Workspace, refusal


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2) as node:
        yield node


@pytest.fixture(name="c")
def fixture_client(node):
    with node.client(resp=3) as client:
        client.call("FLUSHALL")
        yield client


def test_a_blocked_reader_claims_what_becomes_idle(node, c):
    keys = [key_on(shard, 2, "jobs") for shard in range(2)]
    c.pipeline([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM") for key in keys])
    c.pipeline([("XADD", keys[1], "1-1", "job", "a"), ("XREADGROUP", "GROUP", "g", "dead", "STREAMS", keys[1], ">")])
    assert c.call("XREADGROUP", "GROUP", "g", "ann", "BLOCK", 0, "CLAIM", 80, "STREAMS", *keys, ">", ">")[keys[1].encode()][0][0] == b"1-1"
    with node.client() as leaving:
        leaving.send(encode(("XREADGROUP", "GROUP", "g", "bob", "BLOCK", 0, "CLAIM", 10 ** 9, "STREAMS", keys[1], ">")))
        until(lambda: info(c, "clients")["blocked_clients"] == "1")
    assert c.call("XREADGROUP", "GROUP", "g", "ann", "BLOCK", 60, "CLAIM", 10 ** 9, "STREAMS", keys[1], ">") is None


def test_only_a_changed_setting_forgets_the_producers(c):
    add, configure = ("XADD", "s", "IDMP", "shop", 17, "*", "f", 1), ("XCFGSET", "s", "IDMP-DURATION", 600)
    c.call("XADD", "s", "*", "f", 0)
    assert c.call("XINFO", "STREAM", "s")[b"pids-tracked"] == 0
    _, first, _, again, _, third = c.pipeline([configure, add, configure, add, ("XCFGSET", "s", "IDMP-MAXSIZE", 7), add])
    assert first == again != third


def test_paths_run_backwards_and_refuse_what_has_no_value(c):
    c.call("JSON.SET", "j", "$", '{"a":[0,1,2,3],"b":{"c":[true,null]}}')
    assert c.pipeline([("JSON.GET", "j", path) for path in ("$.a[::-1]", "$.a[-2:0:-2]", "$.a[::0]", "$ .a [1]")]) == [b"[3,2,1,0]", b"[2]", b"[]", b"[1]"]
    for path in (r'$["\x61"]', r'$["\uD800"]', "$.a[?!match(@)]", "$.a[?count(1) == 1]", "$.a[?count(@.b)]", "$[?length(@)]"):
        assert "expected" in refusal(c, "JSON.DEL", "j", path)
    assert c.call("JSON.GET", "j", "FORMAT", "EXPAND", "$.b", "$.none") == [[{b"c": [True, None]}], []]
    assert c.call("JSON.ARRPOP", "j", "FORMAT", "EXPAND1", "$.a", 1) == [1]


def test_load_shows_a_whole_array_and_a_full_page_keeps_its_cursor(c):
    c.pipeline([("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.n", "AS", "n", "NUMERIC"), ("JSON.SET", "j", "$", '{"n":[1,2]}')])
    page, cursor = c.call("FT.AGGREGATE", "i", "*", "LOAD", 1, "@n", "WITHCURSOR", "COUNT", 1)
    assert page[b"results"][0][b"extra_attributes"] == {b"n": b"[1,2]"}
    page, cursor = c.call("FT.CURSOR", "READ", "i", cursor)
    assert (page[b"results"], cursor) == ([], 0)
    c.call("FT.DROPINDEX", "i")


def test_slow_commands_are_added_up_and_cut_as_asked(c):
    c.call("CONFIG", "SET", "slowlog-entry-max-argc", 3, "slowlog-entry-max-string-len", 4, "slowlog-log-slower-than", 0)
    c.call("SADD", "longer", 1, 2)
    c.call("CONFIG", "SET", "slowlog-log-slower-than", -1)
    assert [b"SADD", b"long... (2 more bytes)", b"... (2 more arguments)"] in [entry[3] for entry in c.call("SLOWLOG", "GET")]
    assert "slowlog_count=1," in info(c, "commandstats")["cmdstat_sadd"]
    c.call("CONFIG", "RESETSTAT")
    assert info(c, "stats")["slowlog_commands_count"] == "0"


def test_the_padding_of_a_bit_field_counts_toward_the_quota(node):
    with Workspace(node, "BYTES", "1mb").client() as tenant:
        for offset in (2 ** 28, "#33554432"):
            with pytest.raises(ReplyError, match="quota"):
                tenant.call("BITFIELD", "bits", "GET", "u8", 0, "SET", "u8", offset, 1)


@pytest.mark.parametrize("operand", ["s", " t.s", "t [ 's' ]", "(s)", "s:lower()", "f'abcdefgh'", "f{1, 2, 3, 4, 5, 6, 7, #s}", "[=[abcde]]g]=]", "'abc\\'efg)'",
                                     "--[[ ( ]] t -- )\n . s", "f(function(...) return #arg end and s)", "s:sub(#'a', #t[ [[s]] ])"])
def test_products_of_lengths_do_not_wrap(c, operand):
    script = f"local s = 'abcdefgh' local t, f = {{s = s}}, function(x) return x end local k = #{operand} local n = k for _ = 2, 22 do n = n * k end"
    assert c.call("EVAL", script + " return {n == 2 ^ 66, 16 / #s, -#s, #s .. #s, #s}", 0) == [1, 2, -8, b"88", 8]


def test_turkish_words_match_in_either_case(c):
    c.pipeline([("FT.CREATE", "tr", "LANGUAGE", "turkish", "SCHEMA", "t", "TEXT"), ("HSET", "upper", "t", "İZMİR IŞIK KİTAPLARI"),
                ("HSET", "lower", "t", "izmir ışık kitapları")])
    for word in "izmir", "İzmir", "ışık", "IŞIK", "ışıklar", "kitap", "kitapları", "KİTAPLARI":
        assert c.call("FT.SEARCH", "tr", word, "NOCONTENT")[b"total_results"] == 2, word
    c.call("FT.DROPINDEX", "tr")


def test_a_stream_node_whose_entries_are_all_deleted_is_read(c):
    """Valkey 9.1 wrote this payload after XADD 3-0, XADD 9-0, XDEL 9-0, XSETID 13-0 and XTRIM MINID 6."""
    c.call("RESTORE", "x", 0, b'\x15\x01\x10\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\0))\0\0\0\x0f\0\0\x01\x02\x01\x01\x01\x81f\x02\0\x01\x03\x01\0\x01\0\x01\x83red\x04\x04\x01'
           b'\x03\x01\x06\x01\0\x01\x07\x01\x04\x01\xff\0\r\0\0\0\t\0\x02\0P\0\xe9\xdf0\x06a\x1a\n"')
    assert c.pipeline([("XLEN", "x"), ("XADD", "x", "13-*", "f", 1), ("XLEN", "x")]) == [0, b"13-1", 1]


def test_a_push_chooses_the_encoding_once_by_the_bytes_of_its_elements(c):
    c.call("RPUSH", "near", *["x" * 80] * 100)  # 8,000 bytes, and 8,300 with the listpack's own
    assert c.call("OBJECT", "ENCODING", "near") == b"listpack"
    c.call("RPUSH", "near", "y")
    assert c.call("OBJECT", "ENCODING", "near") == b"quicklist"
    assert c.call("LRANGE", "near", 0, -1) == [b"x" * 80] * 100 + [b"y"]
