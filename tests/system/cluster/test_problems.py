"""The list of problems (docs/operating/troubleshooting.md). Each test causes some, sees them wherever they are shown, and follows their remedy."""
import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from moonlib.admin import Admin, start_with_admin
from moonlib.certs import Certificates
from moonlib.clocks import fixture_new_clock  # noqa: F401 (fixture)
from moonlib.cluster import Cluster, Node, soon
from moonlib.copies import Relay, meddle
from moonlib.faulty import fixture_faulty, fixture_library  # noqa: F401 (fixtures)
from moonlib.groups import in_sync
from moonlib.offload import ALL_COLD
from moonlib.resp import ReplyError
from moonlib.server import ROOT, Server, dying_with_us, free_port, moonctl_binary
from moonlib.together import until
from moonlib.workspaces import Workspace
from system.node.data.persistence.test_disk_faults import fill as fill_disk
from system.node.data.persistence.test_disk_faults import fixture_small_disk  # noqa: F401 (fixture)
from system.node.data.persistence.test_scrub import offloaded, overwrite

from .test_agent import QUICK, declare
from .test_sick import throttled

DAY_US = 86400 * 10**6


def moonctl(node: Server | None, verb: str, *words: object, code: int | None = 0) -> subprocess.CompletedProcess:
    """The port comes before any word that ends the options."""
    at = words.index("--") if "--" in words else len(words)
    argv = [moonctl_binary(), verb, *words[:at], *(["-h", getattr(node, "server", node).host, "-p", node.port] if node else []), *words[at:]]
    done = subprocess.run(list(map(str, argv)), capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)
    assert code in (None, done.returncode), done
    return done


def shown(node: Server, code: str) -> tuple[list[dict], set[str], bool]:
    """Returns the code's rows in `health`, its severities in the metric, and whether it is in the replies that the console shows."""
    done = moonctl(node, "health", "-o", "json", code=None)
    health = json.loads(done.stdout)
    assert (done.returncode != 0) == any(row["severity"] in ("warning", "critical") for row in health["problems"])
    rows = [row for row in health["problems"] + health.get("notes", []) if row["code"] == code and row["severity"] != "info"]
    metric = {found[1] for name in node.admin.metrics() if (found := re.fullmatch(rf'moon_problem{{code="{code}",severity="(\w+)"}}', name))}
    with node.client() as c:
        replies = c.call("INFO", "problems") + c.call_raw("CLUSTER", "AGENT", "PROBLEMS")
    return rows, metric, bool(re.search(rf"code={code},severity=(?!info)|\n{code}\r".encode(), replies))


@contextlib.contextmanager
def problem(node: Server, code: str, severity: str) -> Iterator[str]:
    """Waits until the problem shows, and yields its sentence. The block must make it go away."""
    def is_shown() -> list[dict]:
        rows, metric, is_for_console = shown(node, code)
        return metric == {severity} and is_for_console and [row for row in rows if row["severity"] == severity]
    row = until(is_shown, pause=0.1)[0]
    yield row.get("problem") or row["note"]
    until(lambda: shown(node, code) == ([], set(), False), pause=0.1)


def fill(node: Server, prefix: str, count: int, size: int = 8000) -> bool:
    """Returns true if a write was refused."""
    with node.client() as c:
        return any(isinstance(reply, ReplyError) for at in range(0, count, 100)
                   for reply in c.pipeline([("SET", f"{prefix}{i}", "x" * size) for i in range(at, min(count, at + 100))]))


def add(cluster: Cluster, primary: Node | None = None, *args: str) -> Node:
    port = free_port()
    node = cluster.add(primary, args=[*QUICK, "--admin-port", port, *args])
    node.admin = Admin(port)
    return node


def test_the_manual_has_every_code_and_no_other():
    sources = "".join(Path(ROOT, name).read_text() for name in ("shard/resp/problems.c", "cluster/agent/survey.c", "cli/status.c"))
    codes = re.findall(r'(?:problems_add\(\s*&?\w+|report\(\s*&?s, [\w>-]+),\s*"([\w-]+)"|"([\w-]+)", (?:SEVERITY|"tls_)', sources)
    rows = re.findall(r"^\| (`.*?) \|", Path(ROOT, "docs/operating/troubleshooting.md").read_text().split("\n## Problems")[1], re.M)
    assert {a or b for a, b in codes} == set(re.findall(r"`(.*?)`", "".join(rows)))


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_full_memory(policy):
    with start_with_admin(args=["--maxmemory", "20mb", "--maxmemory-policy", policy], shards=2) as node:
        until(lambda: fill(node, f"{time.time()}", 1000) and node.client().call_raw("SET", "small", 1).startswith(b"-OOM"))
        node.client().call("CONFIG", "SET", "maxmemory", "19mb")
        with problem(node, "memory-full", "critical") as said:
            assert "raise maxmemory" in said and "memory-full" in moonctl(node, "doctor", code=10).stdout
            assert node.admin.ask("/readyz").status == 200
            node.client().call("CONFIG", "SET", "maxmemory", "21mb")
        if policy == "noeviction":
            with problem(node, "memory-high", "notice"):
                node.client().call("FLUSHALL", "SYNC")


def test_quotas_that_add_up_to_more_than_the_limit():
    with start_with_admin(args=["--maxmemory", "100mb"], shards=2) as node:
        first, second, _without_keys = (Workspace(node, "BYTES", "60mb") for _ in range(3))
        for tenant in (first, second):
            tenant.client().call("SET", "k", 1)
        with problem(node, "oversold", "notice") as said:
            assert "120 MiB, but its limit (maxmemory) is 100 MiB" in said
            assert re.search(r"warning +oversold", moonctl(node, "doctor").stdout)
            second.quota("BYTES", "40mb")


def test_writes_that_are_refused_now_and_then():
    with start_with_admin(args=["--maxmemory", "20mb"], shards=2) as node, node.client() as c:
        for _ in range(3):
            until(lambda: fill(node, "k", 3000))
            c.call("DEL", *(f"k{i}" for i in range(400)))
            c.call("SET", "small", 1)
            assert b"code=memory-full" in c.call("INFO", "problems")
        moonctl(node, "health", "--wait", "60s")


def test_a_process_at_its_limit():
    with start_with_admin(prefix=["prlimit", f"--as={260 << 20}"]) as node, node.client() as c:
        until(lambda: fill(node, f"{time.time()}", 2000) and c.call_raw("SET", "small", 1).startswith(b"-OOM")
              and (rows := shown(node, "memory-full")[0]) and "the memory limit of its process" in rows[0]["problem"])
        c.call("FLUSHALL", "SYNC")
        moonctl(node, "health", "--wait", "60s")


def test_a_script_cannot_feign_full_memory():
    with start_with_admin() as node, node.client() as c:
        c.call_raw("EVAL", "return redis.error_reply('OOM command not allowed')", 0)
        assert shown(node, "memory-full") == ([], set(), False)


def test_a_node_that_lacks_its_replica_or_its_primary():
    with start_with_admin(args=["--min-replicas-to-write", 1, "--repl-diskless-sync-delay", 0]) as primary, start_with_admin() as replica:
        with problem(primary, "refuses", "critical"):
            replica.client().call("REPLICAOF", "127.0.0.1", free_port())
            with problem(replica, "primary-link", "warning"):
                assert replica.admin.ask("/readyz").status == 503
                replica.client().call("REPLICAOF", "127.0.0.1", primary.port)
        replica.signal(signal.SIGSTOP)
        primary.client().call("CONFIG", "SET", "min-replicas-to-write", 0)
        fill(primary, "k", 70, 1 << 20)
        with problem(primary, "replica-lag", "notice"):
            replica.signal(signal.SIGCONT)


def test_many_clients():
    with start_with_admin(args=["--maxclients", 30]) as node:
        crowd = [node.client() for _ in range(25)]
        with problem(node, "clients", "notice"):
            crowd[0].call("CONFIG", "SET", "maxclients", 100)


def test_a_failed_save(tmp_path):
    with start_with_admin(folder=str(tmp_path)) as node, node.client() as c:
        (tmp_path / "dump.rdb").mkdir()
        c.call_raw("SAVE")
        with problem(node, "save-failed", "warning"):
            (tmp_path / "dump.rdb").rmdir()
            c.call("SAVE")


def test_a_disk_that_fails(faulty):
    port = free_port()
    disk = faulty(1, "always", ["--admin-port", port])
    disk.node.admin = Admin(port)
    disk.tell("fail")
    disk.node.client().call_raw("SET", "k", "v")
    rows, metric, is_for_console = until(lambda: (seen := shown(disk.node, "wal-unwritable"))[0] and seen)
    assert metric == {"critical"} and is_for_console and "check the disk" in rows[0]["problem"]
    disk.heal()
    disk.node.kill()
    with disk.start() as node:
        moonctl(node, "health")


def test_a_disk_that_fills(small_disk):
    disk = small_disk(64 << 20)
    (disk / "data").mkdir()
    with start_with_admin(appendonly="yes", folder=str(disk / "data"), shards=1) as node:
        reserve = int(re.search(rb"disk_reserve_bytes:(\d+)", node.client().call("INFO"))[1])
        fill_disk(disk, reserve * 3 // 2)
        with problem(node, "disk-low", "warning"):
            (disk / "ballast").unlink()
        assert fill(node, "k", 700, 100_000)
        with problem(node, "disk-full", "critical"):
            node.client().call("FLUSHALL")


def test_damaged_offloaded_values(tmp_path):
    options = {"appendonly": "yes", "folder": str(tmp_path), "args": [*ALL_COLD, "--scrub-interval", 1]}
    with start_with_admin(**options) as node:
        value, path, at = offloaded(node, tmp_path)
        overwrite(path, at, bytes(10000))
        until(lambda: shown(node, "offload-damage")[1:] == ({"warning"}, True), pause=0.1)
        assert "restart it" in shown(node, "offload-damage")[0][0]["problem"]
        node.kill()
    with start_with_admin(**options) as node:
        assert node.client().call("GET", "k") == value and shown(node, "offload-damage") == ([], set(), False)


def test_a_full_copy_and_a_start_that_take_long(tmp_path):
    with start_with_admin() as primary, Relay(primary, reply_bytes=1 << 20) as relay, \
            start_with_admin(appendonly="yes", folder=str(tmp_path)) as replica:
        primary.client().pipeline([("SET", f"k{i}", os.urandom(16000)) for i in range(200)])  # Random bytes do not compress.
        replica.client().call("REPLICAOF", "127.0.0.1", relay.port)
        with problem(replica, "full-sync", "warning"):
            soon(lambda: relay.holds)
            relay.goes_on.set()
        replica.client().call("REPLICAOF", "NO", "ONE")
        fill(replica, "k", 5000, 1000)
    admin = Admin(free_port())
    node = Server([*replica.argv, "--admin-port", str(admin.port), "--key-load-delay", "100000"], replica.port, str(tmp_path), False)
    node.admin = admin
    try:
        until(lambda: f":{node.admin.port}/" in node.log_tail())
        with problem(node, "loading", "warning"):
            node.client().call("CONFIG", "SET", "key-load-delay", 0)
    finally:
        node.kill()


def test_a_consumer_of_changes_that_has_stopped():
    with start_with_admin(appendonly="yes", args=["--cdc-max-lag", 10]) as node, node.client() as c:
        c.call("CDC.SLOT", "CREATE", "stopped")
        fill(node, "k", 100)
        with problem(node, "cdc-broken", "notice"):
            c.call("CDC.SLOT", "DROP", "stopped")


def test_backups(new_clock):
    clock = new_clock()
    with start_with_admin(appendonly="yes", prefix=clock.prefix) as node, node.client() as c:
        def now_us() -> int:
            return int(time.time() * 10**6)
        for code, cause, remedy in (("backup-old", (now_us() - 3 * DAY_US, 0), (now_us(), 0)),
                                    ("archive-behind", (0, now_us() - DAY_US), (0, now_us())),
                                    ("backup-unproven", (0, 0, "DISPROVEN"), (0, 0, "PROVEN")),
                                    ("restore-unfinished", (0, 0, "RESTORING", 7), (0, 0, "RESTORING", 0))):
            c.call("BACKUP.NOTE", *cause)
            with problem(node, code, "notice"):
                moonctl(node, "health")
                c.call("BACKUP.NOTE", *remedy)
        c.call("BACKUP.NOTE", 0, 0, "GAP")
        with problem(node, "archive-gap", "notice"):
            clock.set(3700)


def test_certificates(tmp_path):
    certs = Certificates(tmp_path)
    with start_with_admin(args=["--tls-port", free_port(), *certs.args(certs.make("own", "DNS:own"))]) as node:
        with problem(node, "certificate", "notice"), problem(node, "ca-certificate", "notice"):
            Certificates(tmp_path, days=90).make("own", "DNS:own", days=90)


def test_declared_jobs_that_fail(tmp_path):
    (tmp_path / "backups").touch()
    with start_with_admin(appendonly="yes") as source, start_with_admin(appendonly="yes") as site:
        assert "Not a directory" in moonctl(source, "cluster", "set", "--backup", tmp_path / "backups/moon", "--prove-every", 0, code=10).stderr
        with problem(source, "backup-job", "notice") as said:
            assert "Not a directory" in said
            (tmp_path / "backups").unlink()
        moonctl(site, "cluster", "set", "--follow", f"redis://127.0.0.1:{source.port}")
        with source.client() as c:
            (user,) = set(c.call("ACL", "USERS")) - {b"default"}
            c.pipeline([("ACL", "SETUSER", user, "off"), ("CLIENT", "KILL", "USER", user)])
            with problem(site, "standby-job", "notice"):
                until(lambda: "WRONGPASS" in moonctl(site, "health").stdout, pause=0.1)
                c.call("ACL", "SETUSER", user, "on")


def test_a_second_site_and_the_files_that_it_sets_aside():
    with start_with_admin(appendonly="yes") as source, start_with_admin(appendonly="yes") as site:
        site.client().call("SET", "own", 1)
        follow = [moonctl_binary(), "import", "follow", f"redis://127.0.0.1:{source.port}", "--replace-live", "--yes", "-p", site.port]
        with contextlib.ExitStack() as running:
            def start_import() -> subprocess.Popen:
                process = running.enter_context(subprocess.Popen(dying_with_us(follow), stdin=subprocess.DEVNULL))
                running.callback(process.kill)
                return process
            first = start_import()
            until(lambda: b"site_role:standby" in site.client().call("INFO", "replication") and not shown(site, "standby")[0], pause=0.1)
            first.kill()
            meddle(site, ("SITE", "GAPS", "ADD", b"\xff" * 2048))
            with problem(site, "standby", "warning") as said:
                assert "cluster set --follow" in said
                start_import()
            moonctl(site, "import", "cutover", "--yes")
        with problem(source, "site-closed", "notice"):
            source.client().call("SITE", "OPEN")
        with problem(site, "aside", "notice"):
            for copy in Path(site.folder, "aside").iterdir():
                moonctl(None, "data", "delete", site.folder, copy.name, "--yes")


def test_a_cluster_that_loses_its_nodes_one_by_one():
    with Cluster(appendonly="yes") as cluster:
        first = add(cluster)
        with problem(first, "cluster-down", "critical"):
            first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        second, third = add(cluster, first), add(cluster)
        in_sync([first, second])
        moonctl(first, "health", "--wait", "60s")
        assert not [name for node in cluster.nodes for name in node.admin.metrics() if name.startswith("moon_problem") and "disk-low" not in name]
        first.call("CLUSTER", "GROUP", "MODE", "sync", "MIN-IN-SYNC", 2)
        second.stop()
        with problem(first, "replicas", "warning"), problem(first, "refuses", "critical"), problem(first, "no-spare-vote", "warning"):
            assert shown(first, "unreachable")[0][0]["node"].endswith(f":{second.port}")
            third.kill()
            with problem(first, "no-leader", "critical"):
                third.start()
            first.kill()
            with problem(third, "no-leader", "critical"):
                second.start()
            with problem(third, "unserved", "critical") as said:
                assert "start it with its data directory" in said
                first.start()
        moonctl(first, "cluster", "set", "--primaries", 2, "--replicas", 1, "--yes")
        with problem(first, "shape", "warning") as said:
            assert "start more nodes" in said
            add(cluster)


def test_copies_in_one_zone():
    with Cluster(appendonly="yes") as cluster:
        first = add(cluster, None, "--availability-zone", "a")
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        add(cluster, first, "--availability-zone", "a")
        add(cluster, None, "--availability-zone", "b")
        with problem(first, "placement", "warning"):
            declare(first, "--primaries", 1, "--replicas", 1)


@pytest.mark.parametrize("code", ["stalls", pytest.param("slow", marks=pytest.mark.full), pytest.param("hangs", marks=pytest.mark.full)])
def test_a_node_that_is_blocked(code):
    with Cluster(appendonly="yes") as cluster:
        first, sick, _ = (add(cluster, None, "--enable-debug-command", "yes") for _ in range(3))
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        moonctl(first, "health", "--wait", "60s")
        with contextlib.ExitStack() as cause:
            if code == "stalls":
                cause.enter_context(throttled(sick))
            else:
                sick.client().send(b"DEBUG SLEEP 100\r\n" if code == "hangs" else b"DEBUG SLEEP 0.3\r\n" * 300)
                cause.callback(sick.start)
                cause.callback(sick.kill)
            with problem(first, code, "critical" if code == "hangs" else "warning"):
                cause.close()


def test_a_rule_that_fills_a_node():
    with Cluster(appendonly="yes") as cluster:
        nodes = [add(cluster, None, "--maxmemory", "40mb") for _ in range(2)]
        for i, node in enumerate(nodes):
            node.call("CLUSTER", "ADDSLOTSRANGE", 8192 * i, 8192 * i + 8191)
        cluster.wait_ok()
        moonctl(nodes[0], "cluster", "tag-rules", "add", "it's:*:")
        owner = nodes[nodes[0].call("CLUSTER", "KEYSLOT", "it's:q:1") // 8192]
        soon(lambda: not fill(owner.server, "it's:q:", 210, 100_000))
        with problem(owner, "tag-rule", "notice") as said:
            moonctl(owner, *shlex.split(said.split("`")[1])[1:])
        assert all(node.call("DBSIZE") > 50 for node in nodes)
