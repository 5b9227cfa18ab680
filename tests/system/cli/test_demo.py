"""Tests the sample data of `moonctl demo` and POST /api/v1/sample, and `moonctl top` on a cluster."""
import concurrent.futures
import json
import subprocess

import pytest

from moonlib.admin import Admin, start_with_admin
from moonlib.cluster import start_cluster
from moonlib.server import free_port, moonctl_binary
from moonlib.together import until

SIZES = {"keys": 300, "vectors": 600, "nodes": 300}
SMALL = [word for name, size in SIZES.items() for word in (f"--{name}", size)]
KEYS = 300 + 600 + 4
NOT_FOUND, REFUSED = 3, 5


def ctl(node, verb, *words, code=0):
    done = subprocess.run([moonctl_binary(), verb, *map(str, ["-p", node.port, "--timeout", "1m", "-o", "json", *words])],
                          capture_output=True, text=True, check=False)
    assert done.returncode == code, done
    return json.loads(done.stdout) if code == 0 else done.stderr


@pytest.fixture(name="node")
def fixture_node():
    with start_with_admin(shards=2) as node:
        node.call = node.client().call
        yield node


def test_the_sample_has_every_kind_of_data(node):
    said = ctl(node, "demo", *SMALL)
    assert node.call("DBSIZE") == KEYS
    assert len({node.call("TYPE", key) for key in node.call("KEYS", "*")}) >= 10
    for example in said["examples"]:
        shown = subprocess.run([moonctl_binary(), "shell", "-p", str(node.port)], input=example["try_in_moonctl_shell"], text=True,
                               capture_output=True, check=True).stdout
        assert len(shown.splitlines()) > 2, (example, shown)
    counts = node.call("GRAPH.RO_QUERY", "demo:people", "MATCH (n) OPTIONAL MATCH (n)-[e]->() RETURN count(DISTINCT n), count(e)")[1][0]
    assert counts[0] == 300 and counts[1] > 850
    topic, vector = node.call("HMGET", "demo:article:7", "topic", "vec")
    hits = node.call("FT.SEARCH", "demo:articles", "*=>[KNN 10 @vec $v]", "RETURN", 1, "topic", "PARAMS", 2, "v", vector)
    assert hits[2::2] == [[b"topic", topic]] * 10


@pytest.mark.parametrize("command", [("SET", "demo:article:599", "mine"), ("RPUSH", "demo:people", "mine"), ("SET", "demo:user:3", "mine"),
                                     ("FT.CREATE", "demo:articles", "SCHEMA", "t", "TEXT")])
def test_nothing_is_written_if_a_name_is_taken(node, command):
    node.call(*command)
    before = node.call("KEYS", "*"), node.call("FT._LIST")
    assert command[1] in ctl(node, "demo", *SMALL, code=REFUSED)
    ctl(node, "demo", "--remove", code=NOT_FOUND)
    assert (node.call("KEYS", "*"), node.call("FT._LIST")) == before


def test_removing_leaves_the_users_keys(node):
    node.call("SELECT", 2)
    node.call("HSET", "demo:article:600", "title", "mine")
    ctl(node, "demo", "-n", 2, *SMALL)
    assert "loaded already" in ctl(node, "demo", "-n", 2, code=REFUSED)
    ctl(node, "demo", "-n", 2, "--remove")
    assert node.call("KEYS", "*") == [b"demo:article:600"] and node.call("FT._LIST") == []


@pytest.mark.parametrize("size", [0, 1, 2, 3])
def test_tiny_sizes(node, size):
    ctl(node, "demo", "--keys", size, "--vectors", size, "--nodes", size)
    ctl(node, "demo", "--remove")
    assert node.call("DBSIZE") == 0


def run_steps(admin, headers=(), **body):
    step, steps = 0, 1
    while step < steps:
        answer = admin.ask("/api/v1/sample", {"step": step, **body}, headers)
        if answer.status != 200:
            return answer.status
        step, steps = step + 1, answer.body["steps"]
    return 200


def test_the_route_loads_the_same_data(node):
    assert run_steps(node.admin, **SIZES) == 200 and node.call("DBSIZE") == KEYS
    article = node.call("HGETALL", "demo:article:599")
    assert run_steps(node.admin) == 409 and run_steps(node.admin, vectors=50001) == 400
    assert run_steps(node.admin, remove=True) == 200 and node.call("DBSIZE") == 0
    ctl(node, "demo", *SMALL)
    assert node.call("HGETALL", "demo:article:599") == article


@pytest.mark.full
def test_the_largest_sample(node):
    ctl(node, "demo", "--vectors", 50000, "--nodes", 10000)
    assert node.call("FT.SEARCH", "demo:articles", "*", "LIMIT", 0, 0) == [50000]


def test_demo_and_top_cover_a_cluster():
    with start_cluster(3) as cluster:
        cluster.wait_ok()
        first, second, third = cluster.primaries
        ctl(second, "demo", *SMALL)
        sizes = [node.call("DBSIZE") for node in cluster.primaries]
        assert sum(sizes) == KEYS and min(sizes) > 200 and third.call("FT.SEARCH", "demo:articles", "*", "LIMIT", 0, 0) == [600]

        def top_under_load(*words):
            with concurrent.futures.ThreadPoolExecutor() as pool:
                answer = pool.submit(ctl, first, "top", "--count", 1, "-i", "0.2", *words)
                until(lambda: second.call("INCR", "c") and third.call("INCR", "a") and answer.done())
                return answer.result()

        top = until(lambda: len((seen := top_under_load())["hot_keys"]) == 2 and seen)
        assert {row["key"]: row["node"] for row in top["hot_keys"]} == {"c": f"127.0.0.1:{second.port}", "a": f"127.0.0.1:{third.port}"}
        assert "incr" in [row["command"] for row in top["commands"]] and sum(row["keys"] for row in top["nodes"]) == KEYS + 2
        assert top["memory_bytes"] == sum(row["memory_bytes"] for row in top["nodes"])
        alone = top_under_load("--local")
        assert "nodes" not in alone and alone["hot_keys"] == []
        ctl(first, "demo", "--remove")
        assert sum(node.call("DBSIZE") for node in cluster.primaries) == 2
        third.kill()
        rows = ctl(first, "top", "--count", 1, "-i", "0.1")["nodes"]
        assert [(row["node"], row["keys"]) for row in rows if row["state"] != "up"] == [(f"127.0.0.1:{third.port}", None)]


def test_the_route_covers_a_cluster_behind_a_guarded_console():
    port, secret = free_port(), {"Authorization": "Bearer s3cret"}
    with start_cluster(2) as cluster:
        cluster.add(args=["--admin-port", port, "--console-auth-required", "--console-auth-secret", "s3cret"])
        cluster.wait_ok()
        assert run_steps(Admin(port), **SIZES) == 401 and run_steps(Admin(port), secret, **SIZES) == 200
        assert sum(node.call("DBSIZE") for node in cluster.primaries) == KEYS
