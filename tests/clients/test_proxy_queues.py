"""Job queues and other frameworks that know nothing of clusters use one node of three. Those that keep JSON also run with a cluster client."""
import os

import pytest

from built import command
from moonlib.cluster import start_cluster
from moonlib.server import free_port
from served import Served

pytestmark = [pytest.mark.full, pytest.mark.timeout(1500)]  # the first one builds


class OneAddress(Served):
    def __init__(self, cluster, certs):
        self.kind, self.certs, self.port, self.tls_port = "proxy", certs, free_port(), 0
        self.all, self.cluster = cluster, cluster.nodes[0]
        self.restart()

    def restart(self):
        assert self.cluster.stop() == 0
        self.cluster.start(args=["--cluster-proxy-port", self.port, "--cluster-proxy-split-multi", "yes"])
        self.all.settle()
        self.all.wait_ok()


class OwnPort(Served):
    def __init__(self, cluster, certs):
        self.kind, self.certs, self.port, self.tls_port, self.cluster = "cluster", certs, cluster.nodes[0].port, 0, cluster.nodes[0]


@pytest.mark.parametrize(("language", "program", "word"), [("python", "frameworks.py", "celery"), ("ruby", "sidekiq_work.rb", "sidekiq")])
def test_queue(certs, language, program, word):
    argv, folder = command(language, program)
    with start_cluster(primaries=3, shards=2, appendonly="yes") as cluster:
        OneAddress(cluster, certs).passes(argv, word=word, cwd=folder, env={**os.environ, "KEY_PREFIX": "{a}"})
        assert any("cmdstat_exec" in node.text("INFO", "commandstats") for node in cluster.nodes[1:])


def test_frameworks_that_keep_documents(certs):
    argv, folder = command("python", "documents.py")
    with start_cluster(primaries=3, shards=2, appendonly="yes") as cluster:
        OneAddress(cluster, certs).passes(argv, cwd=folder)
        assert all("cmdstat_json.set" in node.text("INFO", "commandstats") for node in cluster.nodes)


def test_frameworks_that_keep_documents_with_a_cluster_client(certs):
    argv, folder = command("python", "documents.py")
    with start_cluster(primaries=3, shards=2) as cluster:
        OwnPort(cluster, certs).passes(argv, cwd=folder, env={**os.environ, "NATIVE_CLUSTER": "1"})
        assert all("cmdstat_json.set" in node.text("INFO", "commandstats") for node in cluster.nodes)
