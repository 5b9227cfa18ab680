"""Tests that the archive goes on after damage in a part of a primary's WAL that it has yet to read."""
import os
import signal

import pytest

from moonlib.cluster import start_cluster
from moonlib.copies import call, ctl, now
from moonlib.server import start_moon
from system.cli.backup.test_archive import running, value_at
from system.cli.backup.test_joins import await_rounds
from system.node.data.persistence.test_scrub import HARMS, find, heals


def zero(path, at):
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), bytes(8192), at)
        os.fsync(file.fileno())


@pytest.mark.full
@pytest.mark.parametrize("in_cluster", [False, True])
@pytest.mark.parametrize("harm", ["flipped", "missing", "cut", "zeroed"])
def test_the_archive_goes_on_once_the_node_has_healed(harm, in_cluster, tmp_path):
    url, options = tmp_path / "b", {"shards": 2, "appendonly": "yes", "args": ["--scrub-interval", 0, "--appendfsync", "always"]}
    with start_cluster(1, **options) if in_cluster else start_moon(folder=str(tmp_path), **options) as source, start_moon() as target:
        node, folder = (source.nodes[0].server, source.nodes[0].folder) if in_cluster else (source, tmp_path)
        with running(tmp_path, node, "--prove-every", 0) as run:
            call(node, "SET", "k", "archived")
            before = now()
            await_rounds(url)
            run.process.send_signal(signal.SIGSTOP)
            call(node, "SET", "k", "in the damage")
            during = now()
            call(node, "SET", "k", "later" * 20000)
            {**HARMS, "zeroed": zero}[harm](*find(f"{folder}/log/log-*", b"in the damage"))
            run.process.send_signal(signal.SIGCONT)
            heals(node)
            call(node, "SET", "k", "healed")
            await_rounds(url)
            assert run.stop() == 0
        code = ctl("restore", url, "--at", during, "-p", target.port)[0]
        assert (code, call(target, "GET", "k")) == (0, b"in the damage") or (code == 5 and "GAP" in run.said()), run.said()
        assert [value_at(url, target, "--at", before), value_at(url, target)] == [b"archived", b"healed"]
