"""The problems that need a fault of a disk, a link or several nodes. They are checked as those of test_problems.py."""
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from moonlib import simulator
from moonlib.across import PROXY
from moonlib.admin import Admin, start_with_admin
from moonlib.apart import Apart
from moonlib.cluster import Cluster, Node, soon
from moonlib.faulty import fixture_library  # noqa: F401 (fixture)
from moonlib.group_replication import STEADY, BusProxy, add_proxied_primary, add_replica, caught_up
from moonlib.groups import group_info, in_sync
from moonlib.network import network
from moonlib.offload import ALL_COLD, number
from moonlib.resp import Disconnected
from moonlib.server import free_port
from moonlib.together import let_pass
from system.node.cluster.across.test_faults import hold_at, stages
from system.node.data.persistence.test_scrub import find, flip
from system.node.data.replication.test_compare import falsify

from .test_problems import add, fill, moonctl, problem, shown


def three_primaries(cluster: Cluster, *args: str) -> list[Node]:
    nodes = [add(cluster, None, *args) for _ in range(3)]
    for i, node in enumerate(nodes):
        node.call("CLUSTER", "ADDSLOTSRANGE", i * 16384 // 3, (i + 1) * 16384 // 3 - 1)
    moonctl(nodes[0], "health", "--wait", "60s")
    return nodes


@contextlib.contextmanager
def apart(hosts: int) -> Iterator[Apart]:
    """Each host is a network namespace of the test's own."""
    args = ["--admin-port", 9100, "--admin-bind", "0.0.0.0", "--admin-protected-mode", "no", "--cluster-node-timeout", 2000]
    with network(hosts) as net, Apart(net, args) as cluster:
        yield cluster


def on_faulty_disk(library: Path, order: Path) -> list[str]:
    return ["env", f"LD_PRELOAD={library}", f"MOON_FAULT={order}", f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"]


def test_damage_until_it_is_written_anew(tmp_path):
    with start_with_admin(appendonly="yes", folder=str(tmp_path), args=["--scrub-interval", 0]) as node, node.client() as c:
        fill(node, "k", 3000, 1000)
        c.pipeline([("SET", "k", "damaged here"), ("SET", "later", "x" * 100_000), ("WAITAOF", 1, 0, 0)])
        flip(*find(f"{tmp_path}/log/log-*", b"damaged here"))
        c.call("CONFIG", "SET", "rdb-key-save-delay", 100_000, "scrub-interval", 1)
        with problem(node, "damage", "warning") as said:
            assert "do not stop it" in said
            c.call("CONFIG", "SET", "rdb-key-save-delay", 0)


def test_a_replica_that_differs_and_cannot_set_its_files_aside():
    port = free_port()
    with contextlib.closing(BusProxy()) as proxy, Cluster(appendonly="yes", args=STEADY) as cluster:
        primary = add_proxied_primary(cluster, proxy)
        replica = add_replica(cluster, primary, proxy, args=[*STEADY, "--admin-port", port])
        replica.admin = Admin(port)
        in_sync(cluster.nodes)
        proxy.to_replica = falsify
        primary.call("SET", "k", "right")
        caught_up(primary, replica)
        proxy.to_replica = None
        Path(replica.folder, "aside").write_text("in the way")
        primary.call("CONFIG", "SET", "compare-interval", 1)
        with problem(replica, "differs", "warning"), problem(replica, "aside-failed", "notice"):
            Path(replica.folder, "aside").unlink()


def test_a_node_that_starts_without_a_majority():
    with Cluster(appendonly="yes") as cluster:
        first, *others = three_primaries(cluster)
        for node in cluster.nodes:
            node.kill()
        first.start()
        with problem(first, "definitions", "warning"), problem(first, "no-vote", "warning"):
            for node in others:
                node.start()


def test_a_raft_log_whose_disk_fails(library, tmp_path):
    order, port = tmp_path / "order", free_port()
    with Cluster(appendonly="yes") as cluster:
        node = cluster.add(args=["--admin-port", port], prefix=on_faulty_disk(library, order))
        node.admin = Admin(port)
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        order.write_text("fail seg-\n")
        node.error("ACL", "SETUSER", "new")
        with problem(node, "raft-stopped", "critical") as said:
            assert "Input/output error" in said and "restart" in said
            order.unlink()
            node.kill()
            node.start()


def test_a_transaction_whose_coordinator_and_deciding_group_are_down():
    with Cluster(appendonly="yes") as cluster:
        settings = [*PROXY, "--cluster-require-full-coverage", "no"]
        primaries = three_primaries(cluster, *settings)
        front, _ = (add(cluster, None, *settings) for _ in range(2))
        moonctl(front, "health", "--wait", "60s")
        hold_at("DECIDE", front, primaries)
        home, = (node for node in primaries if stages(node) == ["open"])
        other = next(node for node in primaries if node is not home)
        home.kill()
        front.kill()
        with problem(other, "in-doubt", "critical"):
            assert f"127.0.0.1:{home.port}" in moonctl(other, "cluster", "transactions", code=10).stdout
            home.start()


def takes_writes(node: Node) -> bool:
    """A primary that is deposed closes the connections whose writes are pending."""
    with contextlib.suppress(Disconnected), node.client() as c:
        return c.call_raw("SET", "k", 1) == b"+OK\r\n"
    return False


def test_a_replica_that_cannot_reach_its_primary():
    """The primary serves all the while, so the replica must not advise to take over."""
    with apart(3) as cluster:
        cluster.form(1, 1, 1)
        group = cluster.groups[0]
        cluster.cut(*group)
        soon(lambda: any(takes_writes(node) and group_info(node)["in_sync"] == "1" for node in group))
        replica = soon(lambda: next((node for node in group if not takes_writes(node)), None))
        replica.admin = Admin(9100, replica.server.host)
        with problem(replica, "unplaced", "warning"):
            assert replica.admin.ask("/readyz").status == 503
            let_pass(10, "the replica gives its primary up")
            assert shown(replica, "unserved") == ([], set(), False)
            cluster.net.heal()


def test_a_job_that_keeps_failing():
    """The agent judges slots by the memory of their source, which has offloaded them."""
    with Cluster(appendonly="yes") as cluster:
        first = add(cluster, None, *ALL_COLD)
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        cluster.wait_ok()
        fill(first.server, "k", 400, 400_000)
        soon(lambda: number(first, "used_memory") < 12 << 20)
        small = add(cluster)
        small.call("CONFIG", "SET", "maxmemory", "6mb", "LOCAL")
        moonctl(first, "cluster", "set", "--primaries", 2, "--replicas", 0, "--yes")
        with problem(first, "job", "warning"):
            assert "memory" in moonctl(first, "cluster", "jobs").stdout
            small.call("CONFIG", "SET", "maxmemory", 0, "LOCAL")


def test_a_link_that_is_cut():
    with apart(3) as cluster:
        cluster.form(1, 0, 2)
        first, (second, third) = cluster.primaries[0], cluster.spares
        first.admin = Admin(9100, first.server.host)
        cluster.cut(second, third)
        with problem(first, "link", "warning") as said:
            assert "check the network" in said
            cluster.net.heal()


@pytest.fixture(name="simulated_time")
def fixture_simulated_time():
    simulator.enter()
    if not simulator.IS_INSIDE:
        pytest.skip("so long a wait needs the simulator")


@pytest.mark.usefixtures("simulated_time")
@pytest.mark.timeout(0)
def test_a_consumer_of_changes_that_lags():
    with Cluster(appendonly="yes") as cluster:
        node = add(cluster)
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        cluster.wait_ok()
        node.call("CDC.SLOT", "CREATE", "slow", "$")
        node.call("SET", "k", 1)
        let_pass(600, "the consumer reads nothing")
        with problem(node, "cdc-lag", "notice"):
            node.call("CDC.SLOT", "DROP", "slow")


@pytest.mark.full
@pytest.mark.usefixtures("simulated_time")
@pytest.mark.timeout(0)
def test_six_quiet_hours_show_no_problem():
    """It runs with --full --seed 1."""
    with Cluster(appendonly="yes") as cluster:
        primary = add(cluster)
        primary.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        add(cluster, primary)
        add(cluster, primary)
        moonctl(primary, "health", "--wait", "60s")
        for minute in range(6 * 60):
            primary.call("SET", minute, "x" * 1000, "EX", 600)
            let_pass(60, "a quiet minute")
            assert not [name for node in cluster.nodes for name in node.admin.metrics() if name.startswith("moon_problem")], minute
        moonctl(primary, "health")
