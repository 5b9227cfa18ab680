"""Tests import-mode, in which expired keys stay visible to the tool that copies another server."""
import pytest

from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.together import until

KEYS = [f"k{i}" for i in range(20)]


@pytest.mark.parametrize("shards", (1, 4))
def test_the_source_sees_expired_keys(shards):
    with start_moon(shards=shards) as node, node.client() as source, node.client() as other:
        with pytest.raises(ReplyError, match="not in import mode"):
            source.call("CLIENT", "IMPORT-SOURCE", "ON")
        source.call("CONFIG", "SET", "import-mode", "yes")
        source.call("CLIENT", "IMPORT-SOURCE", "ON")
        assert b" flags=I " in source.call("CLIENT", "INFO")
        source.pipeline([("SET", key, 1, "PXAT", 1000) for key in KEYS])
        assert other.call("EXISTS", *KEYS) == 0 and other.call("KEYS", "*") == []
        assert source.pipeline([("INCR", key) for key in KEYS]) == [2] * len(KEYS)
        assert source.call("MGET", *KEYS) == [b"2"] * len(KEYS)
        assert len(source.call("KEYS", "*")) == len(KEYS)
        assert source.call("PTTL", "k0") == 0
        assert source.call("PERSIST", "k0") == 1
        other.call("CONFIG", "SET", "import-mode", "no")
        until(lambda: other.call("DBSIZE") == 1)
        assert other.call("GET", "k0") == b"2"
