"""What a node promises about memory: docs/operating/sizing.md."""
import os

import pytest

from moonlib.container import in_container
from moonlib.resp import ReplyError
from moonlib.server import start_process
from moonlib.workspaces import Workspace

MIB = 1 << 20
REPLACE = "redis.call('DEL', KEYS[1]) for i = 1, ARGV[2] do redis.call('RPUSH', KEYS[1], ARGV[1]) end"


def errors(replies):
    flat = [one for reply in replies for one in (reply if isinstance(reply, list) else [reply])]
    return [str(one) for one in flat if isinstance(one, ReplyError)]


def fill(client, megabytes):
    for i in range(megabytes):
        assert not errors(client.pipeline([("SET", f"{i}:{j}", bytes(8000)) for j in range(128)]))


def multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


@pytest.mark.parametrize("form", ["MULTI", "script"])
def test_a_transaction_within_its_quota_runs_to_its_end(form):
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "128mb", "--save", ""], prefix=in_container(192 * MIB)) as node:
        fill(Workspace(node, "BYTES", "105mb").client(), 95)
        c, item = Workspace(node, "BYTES", "16mb").client(), os.urandom(1000)
        c.call("RPUSH", "list", *range(100))
        commands = multi(("DEL", "list"), *[("RPUSH", "list", item)] * 10_000) if form == "MULTI" else [("EVAL", REPLACE, 1, "list", item, 10_000)]
        assert not errors(c.pipeline(commands))
        assert c.call("LLEN", "list") == 10_000


def test_a_multi_for_which_the_process_has_no_room_changes_nothing():
    with start_process(shards=2, appendonly="yes", args=["--maxmemory", "150mb", "--maxmemory-work", "100mb", "--save", ""], prefix=in_container(160 * MIB)) as node:
        c = node.client()
        fill(c, 90)
        c.call("RPUSH", "list", "old")
        assert errors(c.pipeline(multi(("DEL", "list"), *[("RPUSH", "list", bytes(100_000))] * 280)))[-1].startswith("EXECABORT")
        assert c.call("LRANGE", "list", 0, -1) == [b"old"]
