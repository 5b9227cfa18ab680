"""A request is admitted while there is memory for it, and others take that memory before it needs it."""
import contextlib

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import encode
from moonlib.server import start_process
from moonlib.slots import key_on
from moonlib.together import until
from moonlib.workspaces import Workspace

MIB = 1 << 20
CAPPED = ["prlimit", f"--as={200 * MIB}", "--core=0"]
HEAD_BYTES = 100_000


def held_bytes(admin):
    return int(admin.call("INFO", "memory").split(b"work_memory_workspaces:")[1].split()[0])


@contextlib.contextmanager
def tenant_of_capped_node():
    with start_process(shards=2, args=["--shard-lending", "no"], prefix=CAPPED) as node:
        yield Workspace(node, "SPREAD", "BYTES", "60mb")


def call_while_node_fills(tenant, client, words, large_bytes=22 * MIB):
    wire = encode([*words, bytes(large_bytes)])
    client.send(wire[:HEAD_BYTES])
    until(lambda: held_bytes(tenant.admin) > large_bytes)
    for at in range(HEAD_BYTES, HEAD_BYTES + 200):
        client.send(wire[at:at + 1])  # A full node closes a silent client that holds so much.
        if tenant.admin.call_raw("SETRANGE", at, 1_000_000, "x").startswith(b"-OOM"):
            break
    else:
        pytest.fail("the node did not fill")
    client.send(wire[at + 1:])
    return client.read_raw()


@pytest.mark.parametrize("shard", [0, 1])
def test_a_write_is_refused_if_its_copy_for_another_shard_does_not_fit(shard):
    with tenant_of_capped_node() as tenant:
        c, key = tenant.client(), key_on(shard, 2, tenant.prefix.decode())[len(tenant.prefix):]
        assert call_while_node_fills(tenant, c, ["SET", key]).startswith(b"-OOM")
        assert c.call("EXISTS", key) == 0


@pytest.mark.full
@pytest.mark.parametrize("words", [["ECHO"], ["FT.TAGVALS", "i"]], ids=lambda words: words[0])
def test_so_is_a_command_without_keys(words):
    with tenant_of_capped_node() as tenant:
        assert call_while_node_fills(tenant, tenant.client(), words).startswith(b"-OOM")


@pytest.mark.full
def test_a_txn_fails_if_the_copies_of_a_write_do_not_fit():
    with tenant_of_capped_node() as tenant:
        c = tenant.client()
        c.call("TXN", "BEGIN")
        assert call_while_node_fills(tenant, c, ["SET", "k"], 9 * MIB).startswith(b"-OOM")
        assert c.call_raw("TXN", "COMMIT").startswith(b"-EXECABORT")
        assert c.call("EXISTS", "k") == 0


def test_the_tags_for_a_crowd_stay_within_a_container():
    limit = 64 * MIB
    with start_process(shards=2, args=["--workspace-time-share", 100], prefix=in_container(limit)) as node, contextlib.ExitStack() as leaving:
        tenant = Workspace(node, "SPREAD", "BYTES", "30mb")
        c, crowd = tenant.client(), [leaving.enter_context(tenant.client()) for _ in range(300)]
        c.pipeline([("HSET", i, "g", f"{i:0100}") for i in range(2000)])
        c.call("FT.CREATE", "i", "SCHEMA", "g", "TAG")
        for i in range(30):
            tenant.admin.call("SETRANGE", i, 1_000_000, "x")
        for client in crowd:
            client.send(encode(["FT.TAGVALS", "i", "g"]))
        leaving.close()
        until(lambda: c.call_raw("FT.TAGVALS", "i", "g").startswith(b"*2000\r\n"))
        assert peak_bytes(node) < limit


@pytest.mark.parametrize("command", ["GET", pytest.param("MGET", marks=pytest.mark.full)])
def test_a_long_key_is_refused_if_its_copy_with_the_prefix_does_not_fit(command):
    with tenant_of_capped_node() as tenant:
        c = tenant.client()
        assert call_while_node_fills(tenant, c, [command]).startswith(b"-OOM")
        assert c.call("EXISTS", "k") == 0
