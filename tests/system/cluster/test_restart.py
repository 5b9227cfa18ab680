"""Nodes that restart themselves: `moonctl cluster restart`, and a member that finds that it was replaced while it was away."""
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from moonlib.cluster import Cluster, Node, soon, start_cluster
from moonlib.groups import groups_of, in_sync
from moonlib.released import released_binary
from moonlib.server import dying_with_us, moon_binary, moonctl_binary, start_moon

from .test_agent import QUICK, Writer, declare, met, moonctl, roles, table


def install(program: str, path: Path) -> None:
    """Replaces the file as a package manager does."""
    shutil.copy(program, path.with_suffix(".new"))
    path.with_suffix(".new").replace(path)


def running(nodes: list[Node], path: Path) -> int:
    """Counts the nodes whose process runs the file that is installed now."""
    return sum(node.is_alive() and os.path.samefile(f"/proc/{node.server.pid}/exe", path) for node in nodes)


def reconnect(cluster: Cluster) -> None:
    for node in cluster.alive():
        node.connection = node.client()


@pytest.fixture(name="path")
def fixture_path(tmp_path: Path) -> Path:
    install(moon_binary(), tmp_path / "moon")
    return tmp_path / "moon"


def test_six_nodes_roll_under_load_and_pause_while_one_is_dead(path):
    with start_cluster(3, 1, binary=str(path), appendonly="yes", args=[*QUICK, "--cluster-tag-rules-agent", "no"]) as cluster:
        first = cluster.nodes[0]
        for members in groups_of(cluster):
            in_sync(members)
        with Writer(cluster):
            install(moon_binary(), path)
            argv = dying_with_us([moonctl_binary(), "cluster", "restart", "--yes", "-p", first.port])
            with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as roll:
                while not (line := roll.stdout.readline()).startswith("2 of 6"):
                    assert line
                victim = next(node for node in cluster.nodes if node not in cluster.primaries and f":{node.port}" not in line)
                victim.kill()
                said = roll.stdout.read()
            assert roll.returncode == 10 and "paused" in said and f":{victim.port}: cannot connect" in said
            assert running(cluster.primaries, path) == 0
            victim.start()
            moonctl(first, "health", "--wait", "60s")
            left = 6 - running(cluster.nodes, path)
            assert f"{left} of 6 nodes restart" in moonctl(first, "cluster", "restart", "--yes").stderr
            assert running(cluster.nodes, path) == 6
        assert not [name for node in cluster.nodes for name in Path(node.folder).glob("aside/*")]


@pytest.mark.full
def test_a_cluster_upgrades_node_by_node_and_goes_back_to_the_release_before(path):
    install(released_binary("3f48f0e9"), path)
    with start_cluster(3, 1, binary=str(path), appendonly="yes", args=QUICK) as cluster, Writer(cluster):
        first = cluster.nodes[0]
        install(moon_binary(), path)
        for node in cluster.nodes:
            node.stop()
            node.start()
            moonctl(node, "health", "--wait", "60s")
        install(released_binary("3f48f0e9"), path)
        moonctl(first, "cluster", "restart", "--yes")
        assert running(cluster.nodes, path) == 6
        assert "no node can restart itself" in moonctl(first, "cluster", "restart", "--yes", code=5).stderr


def test_nothing_stops_if_a_node_would_not_come_back(path, tmp_path):
    config = tmp_path / "moon.conf"
    config.write_text("")
    with start_moon(binary=str(path), appendonly="yes", args=["--config", config]) as node, node.client() as c:
        config.write_text("maxmemory plenty\n")
        assert "'maxmemory plenty'" in moonctl(node, "cluster", "restart", "--yes", code=5).stderr
        assert b"maxmemory plenty" in c.call_raw("SHUTDOWN", "RESTART")
        config.write_text("")
        path.unlink()
        assert b"cannot be run" in c.call_raw("SHUTDOWN", "RESTART")
        install(moon_binary(), path)
        c.pipeline([("SET", "k", "v"), ("CONFIG", "SET", "appendonly", "no")])
        assert "neither a WAL nor a replica" in moonctl(node, "cluster", "restart", "--yes", code=5).stderr
        assert c.call("SHUTDOWN", "RESTART", "DRYRUN") == b"new program"


@pytest.mark.parametrize("lines, said", [
    ("aclfile users.acl", "+nosuch"), ("encryption-key-file /dev/null/gone", "gone"), ("logfile gone/log", "gone/log"),
    ("tls-port 1\ntls-auth-clients no\ntls-cert-file gone.crt\ntls-key-file gone.key", "gone.crt")])
def test_the_check_reads_the_files_that_a_start_needs(tmp_path, lines, said):
    config = tmp_path / "moon.conf"
    config.write_text("")
    (tmp_path / "users.acl").write_text("user app on +nosuch\n")
    with start_moon(folder=str(tmp_path), args=["--config", config]) as node:
        config.write_text(lines)
        assert said in moonctl(node, "cluster", "restart", "--dry-run", code=5).stderr
    subprocess.run([moon_binary(), "--check-config", config], check=True)


def test_a_wal_that_the_configuration_lacks_is_not_dropped(path):
    with start_moon(binary=str(path), appendonly="no", args=["--save", ""]) as node, node.client() as c:
        c.pipeline([("CONFIG", "SET", "appendonly", "yes"), ("SET", "k", "v")])
        assert "would start without its WAL" in moonctl(node, "cluster", "restart", "--yes", code=5).stderr
        assert c.call("GET", "k") == b"v"
        c.call("CONFIG", "SET", "appendonly", "no")
        soon(lambda: c.call_raw("SHUTDOWN", "RESTART", "DRYRUN") == b"+same program\r\n")


def test_a_single_node_restarts_with_its_arguments_from_its_first_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("MOONCTL_AUTH", "sesame")
    (tmp_path / "moon.conf").write_text("timeout 70\n")
    args = ["--config", "moon.conf", "--dir", "data", "--requirepass", "sesame", "--unixsocket", "socket"]
    with start_moon(shards=2, appendonly="yes", folder=str(tmp_path), args=args) as node:
        moonctl(node, "health", "--wait", "60s")
        node.client().pipeline([("AUTH", "sesame"), ("SET", "k", "kept")])
        (tmp_path / "moon.conf").write_text("timeout 71\n")
        assert "--yes" in moonctl(node, "cluster", "restart", code=5).stderr
        for _ in range(2):
            moonctl(node, "cluster", "restart", "--yes")
        assert node.client().pipeline([("AUTH", "sesame"), ("GET", "k"), ("CONFIG", "GET", "timeout")])[1:] == [b"kept", [b"timeout", b"71"]]
        assert b"sesame" not in Path(f"/proc/{node.pid}/cmdline").read_bytes()
        assert node.stop() == 0


@pytest.mark.parametrize("away", ["a stopped replica", "a killed primary", "a frozen primary"])
def test_a_replaced_node_sets_its_files_aside_and_returns_as_a_spare(away):
    with met(4) as cluster:
        declare(cluster.nodes[0], "--primaries", 1, "--replicas", 2, "--replace-after", "2s")
        moonctl(cluster.nodes[0], "health", "--wait", "60s")
        spare = next(row["id"] for row in table(cluster.nodes[0], "VITALS") if row["role"] == "spare")
        primary, replica, other = in_sync([node for node in cluster.nodes if node.id != spare])
        primary.call("SET", "k", "old")
        primary.call("ACL", "SETUSER", "leaver")
        primary.call("WAIT", 2, 0)
        moonctl(other, "health", "--wait", "60s")
        node = replica if "replica" in away else primary
        {"stopped": node.stop, "killed": node.kill, "frozen": lambda: node.signal(signal.SIGSTOP)}[away.split()[1]]()
        former = node.id
        soon(lambda: former not in other.view())
        soon(lambda: not other.error("ACL", "DELUSER", "leaver"))
        node.signal(signal.SIGCONT) if "frozen" in away else node.start()
        soon(lambda: roles(other) == ["primary", "replica", "replica", "spare"])
        said = moonctl(other, "health", "--wait", "60s").stdout
        reconnect(cluster)
        assert former not in other.view() and node.call("DBSIZE") == 0 and node.call("ACL", "USERS") == other.call("ACL", "USERS") == [b"default"]
        copy, = Path(node.folder, "aside").iterdir()
        assert "has set aside 1 copies" in said and not Path(node.folder, "SEEDS").exists()
        with start_moon() as elsewhere:
            moonctl(elsewhere, "data", "restore", node.folder, copy.name, "--yes")
            assert elsewhere.client().call("GET", "k") == b"old"


def test_without_a_shape_a_forgotten_node_stays_away_and_health_names_the_remedy():
    with start_cluster(1, 3, args=QUICK) as cluster:
        first, node = cluster.nodes[0], cluster.nodes[-1]
        node.stop()
        soon(lambda: not first.error("CLUSTER", "FORGET", node.id))
        node.start()
        soon(lambda: "not known here" in node.log())
        assert "move its data directory aside" in moonctl(node, "health", code=10).stdout and len(first.view()) == 3
