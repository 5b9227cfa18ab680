"""Compares XREAD and XREADGROUP with BLOCK against redis-server, with several clients in a scripted order (stage.py).
tests/system/shard/cmd/test_streams.py tests the cases in which Redis 7.0 differs from later versions."""
import pytest

from moonlib.setups import crossing
from test_blocking import SHARDS, T, both

GROUP = (3, "XGROUP", "CREATE", "k", "g", "$", "MKSTREAM")


def read(*keys_and_ids, options=()):
    return ("XREAD", "BLOCK", 0, *options, "STREAMS", *keys_and_ids)


def read_group(consumer, *keys_and_ids, options=()):
    return ("XREADGROUP", "GROUP", "g", consumer, "BLOCK", 0, *options, "STREAMS", *keys_and_ids)


SCRIPTS = {
    "all readers get it": [
        (0, *read("k", "$")), (1, *read("k", "0")), (2, *read("k", "1-5")), (3, "XADD", "k", "1-1", "a", "b"), (3, "XADD", "k", "1-6", "c", "d")],
    "there already": [
        (3, "XADD", "k", "1-1", "a", "b"), (3, "XADD", "k", "1-2", "a", "b"), (0, *read("k", "0", options=("COUNT", 1))), (1, *read("k", "1-1")), (2, *read("k", "$")),
        (3, "XADD", "k", "1-3", "a", "b")],
    "the end is that of its begin": [
        (3, "XADD", T + "1", "1-1", "a", "b"), (0, *read(T + "1", T + "2", "$", "$")), (3, "XADD", T + "2", "0-1", "a", "b"), (0, *read(T + "1", T + "2", "$", "$")),
        (3, "XADD", T + "1", "1-2", "a", "b")],
    "of several shards": [
        (0, *read("a", "b", "c", "d", "0", "0", "0", "0")), (1, *read("d", "c", "b", "a", "$", "$", "$", "$")), (3, "XADD", "c", "1-1", "a", "b"),
        (0, *read("a", "b", "c", "d", "0", "0", "0", "0")), (0, *read("a", "b", "c", "d", "$", "$", "$", "$")), (3, "XADD", "b", "1-1", "a", "b"),
        (0, *read("a", "b", "c", "d", "0", "0", "0", "0"))],
    "of several shards, at once": [
        (0, *read("a", "b", "c", "d", "0", "0", "0", "0")), (3, ("MULTI",), ("XADD", "a", "1-1", "a", "b"), ("EXEC",)), (1, *read("a", "b", "c", "d", "0", "0", "0", "0"))],
    "other types": [
        (0, *read("k", "$")), (3, "SET", "k", "v"), (3, "DEL", "k"), (3, "RPUSH", "k", "v"), (3, "DEL", "k"), (3, "XADD", "k", "1-1", "a", "b"),
        (3, "SET", "s", "v"), (0, *read("s", "$")), (0, *read("a", "s", "$", "$")), (0, *read_group("c", "s", ">"))],
    "made by RENAME and COPY": [
        (3, "XADD", T + "o", "1-1", "a", "b"), (0, *read(T + "k", "0")), (1, *read(T + "n", "0")), (3, "RENAME", T + "o", T + "k"), (3, "COPY", T + "k", T + "n")],
    "groups give each entry once": [
        GROUP, (0, *read_group("a", "k", ">", options=("COUNT", 1))), (1, *read_group("b", "k", ">", options=("COUNT", 1))), (2, *read_group("a", "k", ">")),
        (3, "XADD", "k", "1-1", "a", "b"), (3, "XADD", "k", "1-2", "a", "b"), (3, "XADD", "k", "1-3", "a", "b"), (3, "XPENDING", "k", "g")],
    "readers and groups": [
        GROUP, (0, *read_group("a", "k", ">")), (1, *read("k", "$")), (2, *read_group("b", "k", ">", options=("NOACK",))), (3, "XADD", "k", "1-1", "a", "b"),
        (3, "XADD", "k", "1-2", "a", "b"), (3, "XPENDING", "k", "g")],
    "history does not wait": [
        GROUP, (0, *read_group("a", "k", "0")), (3, "XADD", "k", "1-1", "a", "b"), (0, *read_group("a", "k", ">")), (0, *read_group("a", "k", "0")), (0, *read_group("a", "k", "5"))],
    "groups of several shards": [
        *[(3, "XGROUP", "CREATE", key, "g", "$", "MKSTREAM") for key in "abcd"], (0, *read_group("x", "a", "b", "c", "d", ">", ">", ">", ">")), (1, *read_group("y", "d", "a", ">", ">")),
        (3, "XADD", "a", "1-1", "a", "b"), (3, "XADD", "a", "1-2", "a", "b"), (3, "XADD", "d", "1-3", "a", "b"), (1, *read_group("y", "d", "a", "0", ">"))],
    "no group": [(0, *read_group("a", "k", ">")), (3, "XADD", "k", "1-1", "a", "b"), (0, *read_group("a", "k", ">")), (0, *read_group("a", "b", "k", "c", ">", ">", ">"))],
    "nothing waits inside EXEC": [GROUP, (0, ("MULTI",), read("k", "$"), read_group("a", "k", ">"), read("a", "b", "c", "0", "0", "0"), ("EXEC",))],
    "unblocked": [GROUP, (0, *read("k", "$")), (1, *read_group("a", "k", ">")), (2, *read("a", "b", "c", "0", "0", "0")), ("unblock", 0), ("unblock", 1, "ERROR"),
                  ("unblock", 2, "TIMEOUT"), (3, "XADD", "k", "1-1", "a", "b")],
    "a pipeline behind it": [(0, read("k", "$"), ("XADD", "k", "5-5", "own", "one"), read("k", "$"), ("PING",)), (3, "XADD", "k", "1-1", "a", "b"), (3, "XADD", "k", "6-1", "a", "b")],
    "words as names": [
        (3, "XGROUP", "CREATE", "k", "STREAMS", "$", "MKSTREAM"), (0, "XREADGROUP", "GROUP", "STREAMS", "BLOCK", "BLOCK", 0, "STREAMS", "k", ">"), (3, "XADD", "k", "1-1", "a", "b")],
    "short timeouts": [GROUP, ("over", 0, ("XREAD", "BLOCK", 1, "STREAMS", "k", "$"), ("PING",)), ("over", 0, ("XREADGROUP", "GROUP", "g", "a", "BLOCK", 1, "STREAMS", "k", ">"), ("PING",)),
                       ("over", 0, ("XREAD", "BLOCK", 1, "STREAMS", "a", "b", "c", "$", "$", "$"), ("PING",))],
    "errors": [
        (0, "XREAD", "BLOCK", "x", "STREAMS", "k", "$"), (0, "XREAD", "BLOCK", -1, "STREAMS", "k", "$"), (0, "XREAD", "BLOCK", 0, "STREAMS", "k", "x"),
        (0, "XREAD", "BLOCK", 0, "STREAMS", "k", ">"), (0, "XREAD", "BLOCK", 0, "COUNT", "x", "STREAMS", "k", "$"), (0, "XREAD", "BLOCK", 0, "STREAMS", "a", "b", "c", "0", "x", "0"),
        (0, "XREAD", "BLOCK", 0, "NOACK", "STREAMS", "k", "$"), (0, "XREADGROUP", "BLOCK", 0, "STREAMS", "k", "j", "a", ">", ">", ">"), GROUP, (0, *read_group("a", "k", "$"))],
}


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.parametrize("shards, resp", crossing(SHARDS, (2, 3)))
def test_scripts(oracle, moons, shards, resp, name):
    both(oracle, moons.get(shards), 4, resp, SCRIPTS[name])
