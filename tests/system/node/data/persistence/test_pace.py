"""A start needs about as much memory as the node had, although each shard replays a log of its own."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import StartFailed, start_process
from moonlib.together import let_pass

LIMIT = 160 << 20
FILLS = {
    "many values": lambda tag: [("SETBIT", f"{tag}{i % 1500}", 400_000 - i, 1) for i in range(9000)],
    "one value": lambda tag: [("SETBIT", tag, (75 << 23) - i, 1) for i in range(9000)],
    "copies": lambda tag: [("SADD", tag, *[f"{i:0200}" for i in range(8000)]), *[("COPY", tag, f"{tag}{i}") for i in range(35)]],
}


@pytest.mark.parametrize("shards", [4, pytest.param(16, marks=pytest.mark.full)])
@pytest.mark.parametrize("fill", ["many values", "one value", pytest.param("copies", marks=pytest.mark.full)])
def test_keys_that_followed_each_other_are_not_loaded_together(tmp_path, fill, shards):
    def start():
        return start_process(shards=shards, appendonly="yes", folder=tmp_path, prefix=in_container(LIMIT),
                             args=["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0])

    with start() as node, node.client() as c:
        for tag in "abcd":
            c.call("UNLINK", "none", *c.call("KEYS", "*"))
            let_pass(0.3, "the values are freed in the background")
            assert not [reply for reply in c.pipeline_raw(FILLS[fill](f"{{{tag}}}")) if reply.startswith(b"-")]
        keys = sorted(c.call("KEYS", "*"))
    with start() as node:
        assert sorted(node.client().call("KEYS", "*")) == keys
        assert peak_bytes(node) < LIMIT


def test_a_record_that_lacks_memory_is_not_called_damaged(tmp_path):
    in_container(LIMIT)  # This skips the test under a sanitizer, which needs more address space.
    with start_process(shards=1, appendonly="yes", folder=tmp_path) as node:
        node.client().call("SETBIT", "k", 300 << 23, 1)
    with pytest.raises(StartFailed, match="The WAL is sound"):
        start_process(shards=1, appendonly="yes", folder=tmp_path, prefix=["prlimit", f"--as={300 << 20}", "--core=0"])
