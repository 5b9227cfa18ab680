"""A start needs about as much memory as the node had, although each shard replays a log of its own."""
import itertools
import random

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.server import StartFailed, start_process
from moonlib.together import let_pass, until
from moonlib.workspaces import Workspace
from system.node.access.workspace.test_container_loads import checkpoint, used

LIMIT = 160 << 20
FILLS = {
    "many values": lambda tag: [("SETBIT", f"{tag}{i % 1500}", 400_000 - i, 1) for i in range(9000)],
    "one value": lambda tag: [("SETBIT", tag, (75 << 23) - i, 1) for i in range(9000)],
    "sketches": lambda tag: [("CMS.INITBYDIM", f"{tag}{i}", 250_000, 5) for i in range(16)],
    "copies": lambda tag: [("SADD", tag, *[f"{i:0200}" for i in range(8000)]), *[("COPY", tag, f"{tag}{i}") for i in range(35)]],
}


def start(folder, shards, *args):
    return start_process(shards=shards, appendonly="yes", folder=folder, prefix=in_container(LIMIT),
                         args=["--maxmemory", "128mb", "--auto-aof-rewrite-percentage", 0, *args])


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


def test_values_that_cannot_be_offloaded_stop_it_too(tmp_path):
    with start(tmp_path, 4) as node:
        fill_in_turn(node.client(), "sketches", "abcd")
    with pytest.raises(StartFailed, match="start with shards 4"):
        start(tmp_path, 1, "--disk-offload", "yes").kill()


@pytest.mark.full
@pytest.mark.parametrize("names", [10, 10_000])
def test_history_that_had_expired_is_not_loaded(tmp_path, names):
    with start(tmp_path, 2) as node, node.client() as c:
        c.call("TEMPORAL.RETAIN", "k", 100)
        c.pipeline([("SETBIT", i, 400_000, 1) for i in range(1500)])
        for at in range(0, 1200, 20):
            assert set(c.pipeline([("SET", f"k{i % names}", "v" * 100_000) for i in range(at, at + 20)])) == {b"OK"}
            c.call("DEL", *[f"k{i % names}" for i in range(at, at + 20)])
            let_pass(0.04, "history expires")
        keys = sorted(c.call("KEYS", "*"))
    check_start(tmp_path, 2, keys)


@pytest.mark.parametrize("shards", [2, 3])
def test_history_outlasts_a_short_rule_that_was_lengthened(tmp_path, shards):
    keys = [f"k{i}" for i in range(16)]
    with start(tmp_path, 2) as node, node.client() as c:
        c.call("TEMPORAL.RETAIN", "k", 3000)
        c.pipeline([("SET", key, "first") for key in keys])
        then = c.call("TEMPORAL.SNAPSHOT_AT")
        c.pipeline([*[("SET", key, "v" * 300_000) for key in keys * 2], ("TEMPORAL.RETAIN", "k", 3_600_000)])
        let_pass(3, "the short rule would let the first values go")
    with start(tmp_path, shards) as node:
        assert node.client().pipeline([("TEMPORAL.GET", key, "AS_OF", then) for key in keys]) == [b"first"] * len(keys)


@pytest.mark.full
def test_a_shard_that_waits_in_a_command_drops_its_history(tmp_path):
    with start(tmp_path, 2) as node, node.client() as c:
        c.call("TEMPORAL.RETAIN", "{a}h", 2000)
        for i in range(500):
            c.call("SET", f"{{a}}h{i % 10}", bytes(100_000))
        until(lambda: used(c) < 8 << 20)  # The next keys take 113 of the 128 MB.
        assert set(c.pipeline([("SETBIT", f"{{b}}{i}", 256_000, 1) for i in range(3600)])) == {0}
        let_pass(0.01, "the last record gets a later time")
        c.call("SETBIT", "{a}large", 30_000_000, 1)
        keys = sorted(c.call("KEYS", "*"))
    check_start(tmp_path, 2, keys)


def test_large_records_are_not_read_together(tmp_path):
    with start(tmp_path, 5) as node, node.client() as c:
        old = [f"{{old}}{i}" for i in range(3600)]
        assert set(c.pipeline([("SETBIT", key, 256_000 - bit, 1) for bit in range(10) for key in old])) == {0}
        c.call("DEL", *old)
        for i in range(9):
            until(lambda i=i: c.call_raw("SET", i, bytes(10_000_000)) == b"+OK\r\n")
            let_pass(0.05, "the records get different times")
    check_start(tmp_path, 5, [b"%d" % i for i in range(9)])


def fill_with_definitions(node, definition):
    """Fills the quota of one workspace with definitions, and the rest of the node with 2,950 keys of another."""
    tenant = Workspace(node, "BYTES", "16mb")
    with tenant.client() as c:
        assert "quota" in next(str(reply) for i in itertools.count() if (reply := c.call_raw(*definition(i))).startswith(b"-"))
    assert set(Workspace(node, "SPREAD").client().pipeline([("SETBIT", i, 256_000, 1) for i in range(2950)])) == {0}
    checkpoint(tenant.admin)
    return tenant


def test_definitions_on_more_shards_cost_the_neighbours_no_key(tmp_path):
    with start(tmp_path, 2) as node:
        fill_with_definitions(node, lambda i: ("FT.CREATE", i, "SCHEMA", "t", "TEXT"))
    with pytest.raises(StartFailed, match="each keeps all definitions.* start with shards 2"):
        start(tmp_path, 8).kill()
    with start(tmp_path, 4, "--maxmemory-policy", "allkeys-lru") as node:
        assert node.client().pipeline([("SET", "k", 1), ("DBSIZE",)]) == [b"OK", 2951]


def test_a_dictionary_does_not_grow_at_a_start(tmp_path):
    def words(seed):
        rng = random.Random(seed)
        return [rng.randbytes(30).hex() for _ in range(1000)]

    with start(tmp_path, 2) as node:
        tenant = fill_with_definitions(node, lambda i: ("FT.DICTADD", "words", *words(i)))
        before = tenant.info()["bytes"]
    with start(tmp_path, 2) as node:
        assert tenant.info(node)["bytes"] <= before
        assert tenant.client(node).call("FT.DICTDEL", "words", *words(7)) == 1000


def test_a_graph_loads_without_the_work_budget(tmp_path):
    with start(tmp_path, 1) as node:
        node.client().call("GRAPH.ADDNODE", "g", "N", "text", "v" * 4_000_000)
    with start(tmp_path, 1, "--maxmemory-work", "1mb") as node:
        assert node.client().call("MEMORY", "USAGE", "g") > 4_000_000


def test_a_record_that_lacks_memory_is_not_called_damaged(tmp_path):
    in_container(LIMIT)  # This skips the test under a sanitizer, which needs more address space.
    with start_process(shards=1, appendonly="yes", folder=tmp_path) as node:
        node.client().call("SETBIT", "k", 300 << 23, 1)
    with pytest.raises(StartFailed, match="The WAL is sound"):
        start_process(shards=1, appendonly="yes", folder=tmp_path, prefix=["prlimit", f"--as={300 << 20}", "--core=0"])
