"""Imitates a container's limit on resident memory, without a cgroup.

    with start_process(prefix=in_container(160 << 20)) as node:
        ...
        assert peak_bytes(node) < 160 << 20

The node finds the limit in a mock of the cgroup files, which only its own mount namespace shows. Nothing enforces it, so a test takes a
higher peak for a kill. A real container would also count the kernel's memory for sockets.
"""
import re
import subprocess
import unittest
from pathlib import Path

from moonlib import simulator
from moonlib.server import is_sanitized

MOCK = """mount -t tmpfs mock /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory &&
echo "$0" > /sys/fs/cgroup/memory.max && echo "$0" > /sys/fs/cgroup/memory/memory.limit_in_bytes && exec "$@" """


def with_mocks(script, value):
    """Returns the prefix of a command that the script starts in a mount namespace of its own. The value is the script's $0."""
    simulator.leave("it needs the real size of a process")
    prefix = ["unshare", "--map-root-user", "--mount", "--propagation", "private", "sh", "-c", script, str(value)]
    if subprocess.run([*prefix, "true"], check=False).returncode != 0:
        raise unittest.SkipTest("this user may not make a mount namespace")
    return prefix


def in_container(limit_bytes):
    """Returns the prefix of a command that believes in this limit."""
    if is_sanitized():
        raise unittest.SkipTest("a sanitizer keeps freed memory resident")
    return with_mocks(MOCK, limit_bytes)


def peak_bytes(server):
    """Returns the kernel's record of the most resident memory that a running server has had, without the pages of its files."""
    simulator.leave("it needs the real size of a process")
    status = Path(f"/proc/{server.pid}/status").read_text("ascii")
    peak, of_files = (int(re.search(rf"{name}:\s*(\d+)", status)[1]) for name in ("VmHWM", "RssFile"))
    return (peak - of_files) << 10


def unsent_bytes(server):
    """Returns what the kernel holds of the replies to a server's clients."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text("ascii").splitlines()[1:]]
    return sum(int(row[4].split(":")[0], 16) for row in rows if int(row[1].split(":")[1], 16) == server.port)


def mock_file(server, name, text):
    """Writes one of the cgroup files that a server from in_container() sees."""
    assert "mock /sys/fs/cgroup tmpfs" in Path(f"/proc/{server.pid}/mounts").read_text("utf-8")
    Path(f"/proc/{server.pid}/root/sys/fs/cgroup/{name}").write_text(text, "ascii")


def mock_limit(server, limit_bytes):
    for name in ("memory.max", "memory/memory.limit_in_bytes"):
        mock_file(server, name, f"{limit_bytes}\n")
