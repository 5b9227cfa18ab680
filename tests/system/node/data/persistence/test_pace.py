"""A start needs about as much memory as the node had, although each shard replays a log of its own."""
import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import StartFailed, start_process
from moonlib.together import let_pass, until

LIMIT = 160 << 20
FILLS = {
    "many values": lambda tag: [("SETBIT", f"{tag}{i % 1500}", 400_000 - i, 1) for i in range(9000)],
    "one value": lambda tag: [("SETBIT", tag, (75 << 23) - i, 1) for i in range(9000)],
    "copies": lambda tag: [("SADD", tag, *[f"{i:0200}" for i in range(8000)]), *[("COPY", tag, f"{tag}{i}") for i in range(35)]],
}


def start(folder, shards):
    return start_process(shards=shards, appendonly="yes", folder=folder, prefix=in_container(LIMIT),
                         args=["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0])


def fill_in_turn(c, fill, tags):
    """Replaces all keys by those of each tag in turn, and returns the last ones."""
    for tag in tags:
        c.call("UNLINK", "none", *c.call("KEYS", "*"))
        let_pass(0.3, "the values are freed in the background")
        assert not [reply for reply in c.pipeline_raw(FILLS[fill](f"{{{tag}}}")) if reply.startswith(b"-")]
    return sorted(c.call("KEYS", "*"))


def check_start(folder, shards, keys):
    with start(folder, shards) as node:
        assert sorted(node.client().call("KEYS", "*")) == keys
        assert peak_bytes(node) < LIMIT


@pytest.mark.parametrize("shards", [4, pytest.param(16, marks=pytest.mark.full)])
@pytest.mark.parametrize("fill", ["many values", "one value", pytest.param("copies", marks=pytest.mark.full)])
def test_keys_that_followed_each_other_are_not_loaded_together(tmp_path, fill, shards):
    with start(tmp_path, shards) as node:
        keys = fill_in_turn(node.client(), fill, "abcd")
    check_start(tmp_path, shards, keys)


@pytest.mark.parametrize("fill", ["many values", "one value"])
def test_another_number_of_shards_that_does_not_fit_names_the_way_out(tmp_path, fill):
    with start(tmp_path, 4) as node:
        keys = fill_in_turn(node.client(), fill, "abcd")
    with pytest.raises(StartFailed, match="start with shards 4, run BGREWRITEAOF"):
        start(tmp_path, 1).kill()
    with start(tmp_path, 4) as node, node.client() as c:
        c.call("BGREWRITEAOF")
        until(lambda: b"aof_rewrite_in_progress:0" in c.call("INFO", "persistence"))
    check_start(tmp_path, 1, keys)


@pytest.mark.parametrize("shards", [1, 3])
def test_a_full_node_starts_with_another_number_of_shards(tmp_path, shards):
    with start(tmp_path, 4) as node, node.client() as c:
        assert c.pipeline_raw([("SETBIT", i, 400_000, 1) for i in range(3000)])[-1].startswith(b"-OOM")
        keys = sorted(c.call("KEYS", "*"))
    check_start(tmp_path, shards, keys)


def test_a_record_that_lacks_memory_is_not_called_damaged(tmp_path):
    in_container(LIMIT)  # This skips the test under a sanitizer, which needs more address space.
    with start_process(shards=1, appendonly="yes", folder=tmp_path) as node:
        node.client().call("SETBIT", "k", 300 << 23, 1)
    with pytest.raises(StartFailed, match="The WAL is sound"):
        start_process(shards=1, appendonly="yes", folder=tmp_path, prefix=["prlimit", f"--as={300 << 20}", "--core=0"])
