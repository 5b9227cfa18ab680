"""The histories of test_history.py, at the one address of three groups. All nodes are killed or stopped between laps."""
import contextlib
import os
import pathlib

import pytest

from campaign import Campaign
from moonlib.cluster import start_cluster
from test_history import SEED, places, run

SECONDS = float(os.environ.get("MOON_HISTORY_SECONDS", "60"))


class Groups:
    """Looks like one server to a campaign. The node with the clients ends first, so that they get no errors about the others."""

    def __init__(self, stack):
        self.stack, self.cluster, self.port = stack, None, None

    def start(self, settings, folder):
        options = {"shards": min(settings.shards, 4), "io": settings.io, "appendonly": "yes",
                   "args": ["--cluster-mode", "proxy", "--appendfsync", settings.fsync, "--shard-threads", settings.threads]}
        if os.listdir(folder):
            for node in self.cluster.nodes:
                node.start(**options)
        else:  # The campaign begins with an empty database.
            pathlib.Path(folder, "begun").touch()
            self.cluster = self.stack.enter_context(start_cluster(primaries=3, **options))
        self.cluster.wait_ok()
        self.port = self.cluster.nodes[0].port
        return self

    def client(self):
        return self.cluster.nodes[0].client()

    def kill(self):
        for node in self.cluster.nodes:
            node.kill()

    def stop(self):
        return max([node.stop() for node in self.cluster.nodes], key=abs)

    def is_alive(self):
        return all(node.is_alive() for node in self.cluster.nodes)

    def sanitizers_report(self):
        return "".join(node.server.sanitizers_report() or "" for node in self.cluster.nodes)

    def log_tail(self):
        return "\n".join(node.server.log_tail() for node in self.cluster.nodes)


@pytest.mark.full
@pytest.mark.timeout(SECONDS + 300)
def test_histories_of_three_groups(tmp_path):
    with contextlib.ExitStack() as stack:
        run(Campaign(SEED, tmp_path / "data", places(), Groups(stack).start, is_cluster=True), SECONDS)
