"""The feature level of a cluster, and `moonctl cluster upgrade`."""
import json
import subprocess

from moonlib.cluster import start_cluster
from moonlib.server import moonctl_binary


def upgrade(node, *words):
    return subprocess.run([moonctl_binary(), "cluster", "upgrade", *words, "-p", str(node.port)], capture_output=True, text=True, check=False)


def test_a_new_cluster_is_at_the_newest_level():
    with start_cluster(primaries=2) as cluster:
        assert [node.info()["feature_level"] for node in cluster.nodes] == ["2", "2"]
        for action in ("status", "finish"):
            status = json.loads(upgrade(cluster.nodes[1], action, "-o", "json").stdout)
            assert (status["state"], status["level"]) == ("finished", 2)
            assert {(node["id"], node["level"]) for node in status["nodes"]} == {(node.id, 2) for node in cluster.nodes}
