"""Reads replies recorded from Redis with its modules, in tests/fixtures. Each line is a command, a tab, and the RESP3 reply as JSON."""
import json
import shlex
from pathlib import Path

from moonlib.resp import ReplyError
from moonlib.server import ROOT


def plain(reply):
    """Normalizes a reply for comparison: numbers are rounded to 10 digits, and all errors count as equal."""
    if isinstance(reply, ReplyError):
        return "error"
    if isinstance(reply, dict):
        return {plain(name): plain(value) for name, value in reply.items()}
    if isinstance(reply, (list, tuple)):
        return [plain(item) for item in reply]
    if isinstance(reply, float):
        return f"{reply + 0.0:.10g}"
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def assert_as_recorded(client, name):
    lines = [line.split("\t") for line in Path(ROOT, "tests/fixtures", name).read_text().splitlines()]
    for (command, wanted), reply in zip(lines, client.pipeline([shlex.split(command) for command, _ in lines]), strict=True):
        assert plain(reply) == json.loads(wanted), command
