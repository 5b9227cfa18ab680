"""A small request that would copy a very large element is refused before the process passes its memory limit."""
import contextlib
import os

import pytest

from moonlib.container import in_container, peak_bytes
from moonlib.resp import ReplyError
from moonlib.server import is_sanitized, start_process
from moonlib.workspaces import Workspace

pytestmark = pytest.mark.full
MIB = 1 << 20
LIMIT = 160 * MIB
SETTINGS = ["--maxmemory", "128mb", "--workspace-time-share", 100, "--save", "", "--enable-debug-command", "yes"]
LARGE = object()  # It stands for a very large element.


def in_txn(*command):
    return [("TXN", "BEGIN"), command, ("TXN", "ABORT")]


def data_bytes(admin):
    return int(admin.call("INFO", "memory").split(b"\nused_memory_dataset:")[1].split()[0])


def cap_of(kind):
    if kind == "container":
        return in_container(LIMIT)
    if is_sanitized():
        pytest.skip("a sanitizer needs more address space")
    return ["prlimit", f"--as={260 * MIB}", "--core=0"]


@contextlib.contextmanager
def node_with(cap, commands, megabytes, large_megabytes=39):
    """Yields a tenant's client and an operator's. The operator builds the value, because a tenant may not send that much at once."""
    with start_process(args=SETTINGS, prefix=cap_of(cap)) as node:
        tenant, neighbour, admin = Workspace(node, "BYTES", "120mb"), Workspace(node, "BYTES", "2mb").client(), node.client()
        words = {"k": tenant.prefix + b"k", LARGE: os.urandom(large_megabytes * MIB)}
        for command in commands:
            admin.call(*[words.get(word, word) for word in command])
        admin.call("SET", "{f}", "x" * 500_000)
        for i in range((megabytes * MIB - data_bytes(admin)) // (512 << 10)):
            admin.call("COPY", "{f}", f"{{f}}{i}")
        yield tenant.client(), admin
        assert neighbour.pipeline([("SET", "k", "x" * 600_000), ("DEL", "k")]) == [b"OK", 1]
        assert cap != "container" or peak_bytes(node) < LIMIT


SMALL = [word for i in range(2000) for word in (i + 2, i)]
HASH, LIST, ZSET = [("HSET", "k", "f", LARGE, *SMALL)], [("RPUSH", "k", LARGE, *SMALL)], [("ZADD", "k", 1, LARGE, *SMALL)]
DOCUMENT = [("JSON.SET", "k", "$", "[]"), *[("JSON.ARRAPPEND", "k", "$", *[f'"{"x" * 200}"'] * 2000)] * 100]
# For each case, what builds the value, the megabytes of all data, and the requests.
CASES = {
    "HINCRBYFLOAT in a TXN": (HASH, 122, in_txn("HINCRBYFLOAT", "k", "f", 1)),
    "HSET in a TXN": (HASH, 122, in_txn("HSET", "k", "f", 1)),
    "LSET in a TXN": (LIST, 122, in_txn("LSET", "k", 0, 1)),
    "LTRIM in a TXN": (LIST, 122, in_txn("LTRIM", "k", 1, -1)),
    "ZREMRANGEBYRANK in a TXN": (ZSET, 122, in_txn("ZREMRANGEBYRANK", "k", 0, 0)),
    "SSCAN": ([("SADD", "k", LARGE)], 122, [("SSCAN", "k", 0)]),
    "ZSCAN": (ZSET, 122, [("ZSCAN", "k", 0, "COUNT", 10_000)]),
    "ARRING": ([("ARSET", "k", 0, "a", "b", LARGE)], 122, [("ARRING", "k", 2, "c")]),
    "COPY of an array": ([("ARSET", "k", 0, LARGE, "b")], 122, [("COPY", "k", "to")]),
    "COPY of a document": (DOCUMENT, 124, [("COPY", "k", "to")]),
    "COPY of a document that fits only once": (DOCUMENT, 80, [("COPY", "k", "to")]),
}


@pytest.mark.parametrize("cap", ["container", "address space"])
@pytest.mark.parametrize("case", CASES)
def test_a_copy_without_room_is_refused(case, cap):
    commands, megabytes, requests = CASES[case]
    with node_with(cap, commands, megabytes) as (c, admin):
        digest = admin.call("DEBUG", "DIGEST")
        errors = [str(reply) for reply in c.pipeline(requests) if isinstance(reply, ReplyError)]
        if errors or cap == "container":
            assert errors[0].startswith(("OOM", "ERR transaction too large", "ERR hash value is not a float"))
            assert admin.call("DEBUG", "DIGEST") == digest
        c.call("DEL", "k", "to")


@pytest.mark.parametrize("command", [("HSET", "k", "f", 1), ("HDEL", "k", "f")])
def test_history_keeps_no_large_field_without_room(command):
    with node_with("container", HASH, 124) as (c, _):
        c.call("TEMPORAL.RETAIN", "", 10**9)
        assert c.call_raw(*command).startswith(b"-OOM")
        assert c.call("HSTRLEN", "k", "f") == 39 * MIB


def test_a_list_keeps_an_element_that_there_is_no_room_to_rotate():
    with node_with("container", LIST, 122) as (c, _):
        assert c.call_raw("LMOVE", "k", "k", "LEFT", "RIGHT").startswith(b"-OOM")
        assert c.call("LLEN", "k") == 1 + len(SMALL)


@pytest.mark.parametrize("command", [("COPY", "q", "to"), ("DUMP", "q")])
def test_a_large_message_is_not_saved_without_room(command):
    with node_with("container", [("MQ", "CREATE", "q"), ("MQ", "PUSH", "q", "f", LARGE)], 104, 28) as (_, admin):
        assert admin.call_raw(*command).startswith(b"-OOM")


def test_small_blocks_outside_a_workspace_are_refused_when_they_add_up():
    add = "for i = ARGV[1] * 5000, ARGV[1] * 5000 + 4999 do redis.call('SADD', KEYS[1], string.rep('x', 180) .. i) end"
    with node_with("container", [("EVAL", add, 1, "set", i) for i in range(55)], 120) as (_, admin):
        assert admin.call_raw("COPY", "set", "to").startswith(b"-OOM")
        assert admin.call("EXISTS", "to") == 0 and admin.call("DEL", "set") == 1


@pytest.mark.parametrize(("appendonly", "command", "megabytes"), [("yes", ("RPUSH", "k"), 36), ("no", ("MQ", "PUSH", "q", "f"), 39)])
def test_a_write_that_fits_is_not_refused_for_untouched_buffers(appendonly, command, megabytes):
    with start_process(args=SETTINGS, appendonly=appendonly, prefix=in_container(LIMIT)) as node:
        c = node.client()
        c.call("MQ", "CREATE", "q")
        c.call(*command, os.urandom(megabytes * MIB))
        assert peak_bytes(node) < LIMIT


def test_the_operator_cannot_end_a_full_node_by_dumping_a_document():
    with start_process(args=SETTINGS, prefix=in_container(LIMIT), shards=2) as node:
        tenant = Workspace(node, "BYTES", "120mb")
        c = tenant.client()
        c.call("JSON.SET", "j", "$", "[]")
        for key in range(400):
            c.call("JSON.ARRAPPEND", "j", "$", '"' + "\\u0001" * 20_000 + '"')
            c.call("SET", key, bytes(258_000))
        assert tenant.admin.call_raw("DUMP", tenant.prefix + b"j").startswith(b"-OOM")
        assert peak_bytes(node) < LIMIT
