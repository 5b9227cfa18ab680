"""Helpers for the jobs that a site runs by itself."""
import contextlib
import pathlib

from moonlib.resp import Client, Disconnected, ReplyError


def server_of(node):
    return getattr(node, "server", node)


def url(node):
    return f"redis://{server_of(node).host}:{node.port}"


def at(node):
    return ["-h", server_of(node).host, "-p", node.port]


def info(node, *login):
    """Returns the fields of the node's own INFO, or none if it does not answer."""
    with contextlib.suppress(OSError, Disconnected, ReplyError), Client(node.port, server_of(node).host, timeout=3) as client:
        text = client.pipeline([*[("AUTH", *login)] * bool(login), ("CLIENT", "CAPA", "node"), ("INFO", "all")])[-1]
        return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line) if isinstance(text, bytes) else {}
    return {}


def runs(nodes, job, *login):
    """Returns the node on which the job works, or None."""
    return next((node for node in nodes if node.is_alive() and info(node, *login).get(f"{job}_job") == "running"), None)


def job_pids(node):
    pids = []
    for children in pathlib.Path(f"/proc/{server_of(node).pid}/task").glob("*/children"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            pids += map(int, children.read_text().split())
    return sorted(pids)
