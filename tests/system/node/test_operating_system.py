"""Tests what a node asks of the system and what it leaves to others: CPUs, memory, ports, files and the service manager."""
import grp
import os
import pathlib
import platform
import re
import shutil
import signal
import socket
import subprocess

import pytest

from moonlib.container import with_mocks
from moonlib.resp import Client
from moonlib.server import ROOT, is_sanitized, moon_binary, start_moon, start_process
from moonlib.service import FORBIDDEN, Notified, filtered
from moonlib.together import let_pass, of_threads, until
from moonlib.watch import Stopwatch

MIB = 1 << 20
DEPLOY = pathlib.Path(ROOT) / "deploy"


def info(client, section):
    lines = client.call("INFO", section).decode().split("\r\n")
    return dict(line.split(":", 1) for line in lines if ":" in line)


def end(node):
    """Sends SIGTERM, and returns the node's exit status."""
    node.signal(signal.SIGTERM)
    return node.process.wait(60)


def cpus_of_shards(node):
    found = {int(name[6:]): os.sched_getaffinity(task) for task, (name,) in of_threads(node.pid, "comm").items() if name.startswith("shard-")}
    return [found[i] for i in sorted(found)]


# ---- CPUs

def test_a_shard_goes_where_there_is_room():
    """Shard threads are not pinned by default. Otherwise two nodes on one machine would share the first CPU while the others idle."""
    with start_moon() as node:
        assert cpus_of_shards(node) == [os.sched_getaffinity(0)]


def test_shards_are_pinned_when_asked():
    usable = sorted(os.sched_getaffinity(0))
    with start_moon(args=["--server-cpulist", str(usable[-1])]) as node:
        assert cpus_of_shards(node) == [{usable[-1]}]
    with start_moon(shards=3, args=["--server-cpulist", f"{usable[0]}"]) as node:
        assert cpus_of_shards(node) == [{usable[0]}] * 3
    if len(usable) > 1:
        with start_moon(shards=2, args=["--server-cpulist", f"{usable[1]},{usable[0]}"]) as node:
            assert cpus_of_shards(node) == [{usable[0]}, {usable[1]}]


@pytest.mark.skipif(platform.machine() not in FORBIDDEN, reason="numbers of system calls are not known here")
@pytest.mark.parametrize("args", [[], ["--shards", "0"], ["--server-cpulist", "0"], ["--cluster-enabled", "yes"]], ids=" ".join)
def test_it_lives_in_the_service_of_debians_redis(tmp_path, monkeypatch, args):
    """Debian's unit for Redis kills a process that sets its CPU affinity, its priority or the owner of a file."""
    settings = tmp_path / "moon.conf"
    settings.write_text("maxclients 100\n")
    monkeypatch.setenv("MOON_BIN", filtered(moon_binary(), tmp_path, settings))
    with start_moon(args=args) as node, node.client() as c:
        assert c.call("CONFIG", "SET", "maxclients", "200") == b"OK"
        assert c.call("CONFIG", "REWRITE") == b"OK"
        assert end(node) == 0


@pytest.mark.skipif(platform.machine() not in FORBIDDEN, reason="numbers of system calls are not known here")
def test_threads_that_start_later_live_in_that_service_too(tmp_path, monkeypatch):
    moonctl = os.path.join(os.path.dirname(moon_binary()), "moonctl")
    monkeypatch.setenv("MOON_BIN", filtered(moon_binary(), tmp_path))
    with start_moon(appendonly="yes") as primary, start_moon() as replica, primary.client() as c, replica.client() as r:
        c.call("SET", "k", "v")
        r.call("REPLICAOF", "127.0.0.1", primary.port)
        until(lambda: r.call("EXISTS", "k") == 1)
        subprocess.run([moonctl, "backup", "create", tmp_path / "backups", "-p", str(primary.port)], check=True, capture_output=True)
        assert c.call("CDC.READ", 0, 0)[1]
        assert (end(replica), end(primary)) == (0, 0)


@pytest.mark.skipif(platform.machine() not in FORBIDDEN, reason="numbers of system calls are not known here")
def test_a_socket_group_that_the_service_forbids_is_refused_in_words(tmp_path):
    group = next(each.gr_name for each in grp.getgrall() if each.gr_gid != os.getegid())
    done = subprocess.run([filtered(moon_binary(), tmp_path), "--port", "0", "--admin-port", "0", "--dir", tmp_path, "--unixsocket", "socket",
                           "--unixsocketgroup", group], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1 and "SystemCallFilter=@chown" in done.stdout + done.stderr


# ---- the service manager

@pytest.mark.parametrize(("setting", "variable", "said"), [("auto", "NOTIFY_SOCKET", "systemd"), ("auto", "UPSTART_JOB", "upstart"),
                                                           ("systemd", "UPSTART_JOB", "no"), ("no", "NOTIFY_SOCKET", "no")])
def test_info_names_the_supervisor(monkeypatch, setting, variable, said):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    monkeypatch.setenv(variable, "/nonexistent")
    with start_moon(args=["--supervised", setting]) as node, node.client() as c:
        assert info(c, "server")["process_supervised"] == said


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", ["moon.service", "moon-backup.service"])
def test_the_unit_is_right(name, tmp_path):
    text = (DEPLOY / name).read_text()
    unit = tmp_path / name
    unit.write_text(text.replace("/usr/local/bin/moon", moon_binary()))
    for words in (["verify"], ["security", "--offline=true", "--threshold=20"]):
        run = subprocess.run(["systemd-analyze", *words, unit], capture_output=True, text=True, timeout=60, check=False)
        assert run.returncode == 0 and f"{name}:" not in run.stderr, run.stdout[-300:] + run.stderr


def test_the_settings_of_the_service(tmp_path):
    with start_moon(args=["--config", DEPLOY / "moon.conf"], folder=str(tmp_path)) as node, node.client() as c:
        assert c.call("CONFIG", "GET", "maxmemory")[1] == b"0"


@pytest.mark.parametrize("form", ["path", "abstract"])
def test_systemd_is_told(tmp_path, monkeypatch, form):
    name = f"@moon-test-{os.getpid()}" if form == "abstract" else str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", name)
    with Notified(name) as manager, start_moon(appendonly="yes") as node:
        assert manager.wait("READY=1")
        node.signal(signal.SIGHUP)
        assert any(line.startswith("MONOTONIC_USEC=") for line in manager.wait("RELOADING=1")[-1])
        manager.wait("READY=1")
        assert end(node) == 0
        manager.wait("STOPPING=1")


def test_systemd_is_told_of_a_load(tmp_path, monkeypatch):
    """A loading node also asks systemd for more time, because systemd kills a service that is not ready in 90 s."""
    with start_moon(appendonly="yes", folder=str(tmp_path)) as node, node.client() as c:
        c.pipeline([("SET", f"k{i}", "v") for i in range(1000)])
    name = str(tmp_path / "notify")
    monkeypatch.setenv("NOTIFY_SOCKET", name)
    with Notified(name) as manager:
        with start_moon(appendonly="yes", folder=str(tmp_path), args=["--key-load-delay", "3000"]):
            said = manager.wait("READY=1")
    assert any(lines[0].startswith("STATUS=Loading") and lines[1].startswith("EXTEND_TIMEOUT_USEC=") for lines in said)


# ---- memory

@pytest.mark.parametrize("fsync", ["everysec", "always"])
def test_a_small_maxmemory_is_for_data(fsync):
    """Untouched rings and buffers must not count as used memory, or the first write would be refused."""
    args = ["--maxmemory", "16mb", "--appendfsync", fsync]
    with start_moon(shards=8, appendonly="yes", args=args) as node, node.client() as c:
        assert all(reply == b"OK" for reply in c.pipeline([("SET", f"k{i}", "x" * 100) for i in range(8000)]))
        assert c.call("FLUSHALL") == b"OK"
        assert c.call("SET", "k", "v") == b"OK"


def test_an_empty_node_uses_little():
    with start_moon(shards=8) as node, node.client() as c:
        assert int(info(c, "memory")["used_memory"]) < 8 * MIB


# ---- Huge pages

THP = pathlib.Path("/sys/kernel/mm/transparent_hugepage/enabled")
KERNEL = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
PAGED_KEYS = 100_000


def in_huge_page_mode(modes):
    return with_mocks('mount -t tmpfs mock /sys/kernel/mm && mkdir /sys/kernel/mm/transparent_hugepage && '
                      f'echo "$0" > {THP} && exec "$@"', modes)


def needs_collapsing(kernel=(6, 7)):
    if kernel > KERNEL or is_sanitized() or not THP.exists() or "[madvise]" not in THP.read_text("ascii"):
        pytest.skip(f"it needs Linux {kernel} with huge pages in the mode madvise, and no sanitizer")


def mapped(node, name):
    return int(re.search(rf"{name}: +(\d+)", pathlib.Path(f"/proc/{node.pid}/smaps_rollup").read_text("ascii"))[1]) << 10


def paged_value(i):
    return b"%09d" % i * 50


def fill_pages(c):
    for first in range(0, PAGED_KEYS, 1000):
        c.call("MSET", *(word for i in range(first, first + 1000) for word in (i, paged_value(i))))


def split_pages():
    return int(re.search(r"^thp_split_page (\d+)", pathlib.Path("/proc/vmstat").read_text("ascii"), re.M)[1])


@pytest.mark.parametrize(("modes", "setting", "enabled"),
                         [("[always] madvise never", "yes", int(KERNEL >= (6, 18))),  # That kernel shows those on request as enabled.
                          ("[always] madvise never", "no", 1), ("always [madvise] never", "yes", 1)])
def test_huge_pages_that_come_unasked_are_turned_off(modes, setting, enabled):
    with start_process(prefix=in_huge_page_mode(modes), args=["--disable-thp", setting]) as node:
        assert f"THP_enabled:\t{enabled}" in pathlib.Path(f"/proc/{node.pid}/status").read_text("ascii")


@pytest.mark.parametrize(("modes", "kernel"), [("always [madvise] never", (6, 7)), ("[always] madvise never", (6, 18))])
def test_full_memory_becomes_huge_pages_and_is_given_back(modes, kernel):
    needs_collapsing(kernel)
    with start_process(prefix=in_huge_page_mode(modes), shards=2) as node, node.client() as c:
        fill_pages(c)
        small, splits = mapped(node, "Anonymous"), split_pages()
        until(lambda: mapped(node, "AnonHugePages") >= 32 * MIB, pause=0.05)
        assert mapped(node, "Anonymous") <= small * 1.02
        for first in range(0, PAGED_KEYS, 4000):  # This leaves some keys in every huge page.
            assert c.call("DEL", *range(first + 400, first + 4000)) == 3600
        c.call("MEMORY", "PURGE")
        assert mapped(node, "Anonymous") < small / 2
        until(lambda: split_pages() >= splits + 10, pause=0.05)  # Otherwise the kernel would still keep them whole.
        left = [i for i in range(PAGED_KEYS) if i % 4000 < 400]
        assert c.call("MGET", *left) == [paged_value(i) for i in left]


def test_a_busy_node_gives_back_the_freed_parts_of_huge_pages_at_once():
    """Beside busy shards, the thread rests for seconds after each page that it has made."""
    def while_busy(happens):
        until(lambda: c.call("EVAL", "for i = 1, 1000000 do end", 0) or happens())

    needs_collapsing()
    with start_process() as node, node.client() as c:
        fill_pages(c)
        until(lambda: mapped(node, "AnonHugePages") >= 40 * MIB, pause=0.05)
        c.call("SET", "more", b"x" * (20 * MIB))
        made = mapped(node, "AnonHugePages")
        while_busy(lambda: mapped(node, "AnonHugePages") > made)
        splits = split_pages()
        for first in range(0, PAGED_KEYS, 4000):
            c.call("DEL", *range(first + 400, first + 4000))
        c.call("MEMORY", "PURGE")
        watch = Stopwatch(node.pid)
        while_busy(lambda: split_pages() >= splits + 10)
        assert watch.seconds() < 4


def test_huge_pages_outlast_a_restart_in_place():
    """The new program inherits what the old one has told the kernel."""
    needs_collapsing((6, 18))
    with start_process(prefix=in_huge_page_mode("[always] madvise never")) as node:
        with node.client() as c:
            c.send(b"SHUTDOWN RESTART\r\n")
            c.read_all()
        node.wait_ready()
        with node.client() as c:
            fill_pages(c)
        until(lambda: mapped(node, "AnonHugePages") > 0, pause=0.05)


def test_a_machine_that_wants_no_huge_pages_gets_none():
    with start_process(prefix=in_huge_page_mode("always madvise [never]")) as node, node.client() as c:
        fill_pages(c)
        let_pass(1.6, "the node would start the thread within a second and a half")
        assert ["huge-pages"] not in of_threads(node.pid, "comm").values()


@pytest.mark.parametrize("limit", ["--as", "--data"])
def test_no_thread_for_huge_pages_starts_under_a_limit_on_address_space(limit):
    needs_collapsing()
    with start_process(prefix=["prlimit", f"{limit}={600 * MIB}"]) as node, node.client() as c:
        fill_pages(c)
        let_pass(1.6, "the node would start the thread within a second and a half")
        assert ["huge-pages"] not in of_threads(node.pid, "comm").values()


def test_lcs_of_long_texts_takes_little():
    def peak(node):
        with open(f"/proc/{node.pid}/status", encoding="ascii") as f:
            return next(int(line.split()[1]) for line in f if line.startswith("VmHWM:")) << 10

    with start_moon() as node, node.client() as c:
        c.call("MSET", "a", "ab" * 3000, "b", "ba" * 3000)
        before = peak(node)
        assert len(c.call("LCS", "a", "b")) == 5999
        assert peak(node) - before < 32 * MIB  # The fault that this guards against took 144 MiB.


# ---- ports

def test_who_was_killed_does_not_listen():
    """The io_uring of a killed node must not keep listening. It could do so for up to a second, and reset clients of the new node."""
    for _ in range(5):
        node = start_moon(io="uring", shards=2)
        clients = [node.client() for _ in range(20)]
        assert clients[-1].call("PING") == b"PONG"
        node.kill()
        with socket.socket() as s:
            assert s.connect_ex(("127.0.0.1", node.port)) != 0


def test_clients_come_through_a_restart():
    for _ in range(5):
        first = start_moon()
        first.kill()
        with start_moon(port=first.port), Client(first.port) as c:
            assert c.call("PING") == b"PONG"


# ---- files

def test_the_log_file_is_followed(tmp_path):
    """logrotate renames the file and, with Debian's settings for Redis, sends no signal."""
    log, rotated = tmp_path / "moon.log", tmp_path / "moon.log.1"
    with start_moon(args=["--logfile", str(log)]) as node, node.client() as c:
        log.rename(rotated)
        c.call("EVAL", "redis.log(redis.LOG_WARNING, 'after')", "0")
        assert "after" in log.read_text() and "after" not in rotated.read_text()
        log.rename(rotated)
        node.signal(signal.SIGHUP)
        until(log.exists)


# ---- the load of the machine

@pytest.mark.skipif(tuple(map(int, platform.release().split(".")[:2])) < (6, 15), reason="the kernel knows no other way")
def test_idle_shards_do_not_wait_for_disks():
    """Uses the minimum of many samples, because other processes on this machine wait for disks now and then."""
    def waiting():
        looks = []
        for _ in range(50):
            with open("/proc/stat", encoding="ascii") as f:
                looks.append(next(int(line.split()[1]) for line in f if line.startswith("procs_blocked")))
            let_pass(0.01, "the count is sampled")
        return min(looks)

    before = waiting()
    with start_moon(shards=32, io="uring") as node, node.client() as c:
        assert c.call("PING") == b"PONG"
        assert waiting() < before + 24
