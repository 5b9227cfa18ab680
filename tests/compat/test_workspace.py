"""Runs random commands of all families, valid or not, inside a workspace. Nothing outside it may change, and its usage figures must stay
correct."""
import pytest

import families
import generators
from moonlib.pair import DEBUG
from moonlib.server import start_moon
from moonlib.workspaces import MODES, Workspace


@pytest.mark.parametrize("mode", MODES)
def test_drawn_commands_stay_inside(full, mode):
    commands = generators.draw_sequence(mode, 100_000 if full else 2000, list(generators.GENERATORS), exclude=set(families.listing("BLOCKING")))
    with start_moon(shards=2, args=DEBUG) as node:
        ws = Workspace(node, mode, "KEYS", 10**6)
        inside = ws.client()
        ws.admin.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        sizes = [command for db in range(16) for command in (["SELECT", db], ["DBSIZE"])]
        for at in range(0, len(commands), 100):
            batch = commands[at:at + 100]
            for command, reply in zip(batch, inside.pipeline_raw(batch), strict=True):
                assert ws.prefix not in reply, command
            assert sum(ws.admin.pipeline(sizes)[1::2]) == ws.info()["keys"], batch
