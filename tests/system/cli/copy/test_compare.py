"""A second site is compared with its source all the time, and what differs is copied again (docs/operating/standby.md)."""
import contextlib
import glob
from pathlib import Path

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.copies import (
    OPTIONS,
    Anywhere,
    Running,
    Writer,
    call,
    ctl,
    done,
    everything,
    large_changes,
    large_values,
    make_engines,
    meddle,
    moon_writes,
    move_slots,
)
from moonlib.groups import groups_of, hand_over, in_sync
from moonlib.offload import ALL_COLD, until_cold
from moonlib.server import start_moon

NONSTOP = {**OPTIONS, "args": [*OPTIONS["args"], "--compare-nonstop", "yes", "--compare-interval", "1", "--repl-diskless-sync-delay", "0"]}


def info(node):
    with node.client() as client:
        fields = (line.split(":", 1) for line in client.call("INFO", "replication").decode().splitlines()[1:] if line)
    return {name: int(value) if value.lstrip("-").isdigit() else value for name, value in fields}


@contextlib.contextmanager
def following(tmp_path, source, site):
    with Running(tmp_path / "import.log", "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", site.port) as run:
        soon(lambda: "changes follow" in run.said() or run.process.poll() is not None)
        yield run
        assert run.process.poll() is None


def write(nodes, commands):
    with Anywhere(nodes) as client:
        for words in commands:
            client.call(*words)


@contextlib.contextmanager
def source_of(primaries):
    with start_cluster(primaries, shards=2, **NONSTOP) if primaries else start_moon(shards=2, **NONSTOP) as source:
        yield source.nodes if primaries else [source]


@pytest.mark.parametrize("primaries", [2, pytest.param(0, marks=pytest.mark.full)], ids=["cluster", "single"])
def test_a_site_that_differs_says_where_and_is_repaired(tmp_path, primaries):
    planted = [("SET", "small", "wrong"), ("DEL", "lost"), ("SET", "extra", "wrong"), ("PEXPIREAT", "timed", 4102444800000),
               *large_changes("wrong")]
    with source_of(primaries) as nodes, start_moon(shards=3, **OPTIONS) as site, Cluster() as more:
        write(nodes, [*large_values(), *(("SET", key, "right") for key in ("small", "lost", "timed"))])
        # Nothing is compared until all values are planted, so that one repair covers them.
        for node in nodes:
            call(node, "CONFIG", "SET", "compare-interval", 0)
        with following(tmp_path, nodes[0], site) as run:
            soon(lambda: ctl("import", "status", "-p", site.port)[0] == 0)
            meddle(site, *planted)
            assert info(site)["compare_age_seconds"] == -1
            for node in nodes:
                call(node, "CONFIG", "SET", "compare-interval", 1)
            soon(lambda: info(site)["compare_slots_found"] >= len(planted) and info(site)["compare_slots_left"] == 0)
            soon(lambda: everything([site]) == everything(nodes))
            lines = [line for line in Path(site.log_path).read_text(encoding="utf-8").splitlines() if "differs from its source" in line]
            named = {int(slot) for line in lines for slot in line.rsplit(": ", 1)[1].split()}
            other = more.start_node()
            assert named == {other.call("CLUSTER", "KEYSLOT", words[2 if words[0] == "XGROUP" else 1]) for words in planted}
            assert "differs from its source" in run.said()
            assert any(b"wrong" in Path(path).read_bytes() for path in glob.glob(f"{site.folder}/aside/*/log/log-*"))
            said = done("health", "-p", site.port, "--wait", "60s")
            assert "last compared" in said and f"differed from its source in {len(planted)} slots" in said


@pytest.mark.full
def test_wrong_values_are_found_on_the_disk_of_a_site(tmp_path):
    """The last one is small at the source, and large at the site."""
    for_site = {**OPTIONS, "args": [*OPTIONS["args"], *ALL_COLD]}
    with source_of(1) as (source,), start_moon(shards=3, **for_site) as site, site.client() as client:
        write([source], [("SET", "small", "right"), ("SET", "large", "right" * 50000), ("SET", "grown", "right")])
        call(source, "CONFIG", "SET", "compare-interval", 0)
        with following(tmp_path, source, site):
            soon(lambda: ctl("import", "status", "-p", site.port)[0] == 0)
            meddle(site, ("SET", "small", "wrong"), ("SETRANGE", "large", 200000, "wrong"), ("SET", "grown", "wrong" * 50000))
            until_cold(client, "small", "large", "grown")
            call(source, "CONFIG", "SET", "compare-interval", 1)
            soon(lambda: info(site)["compare_slots_found"] == 3 and info(site)["compare_slots_left"] == 0)
            soon(lambda: everything([site]) == everything([source]))


def await_rounds(site_nodes, rounds=3):
    for node in site_nodes:
        keys = soon(lambda node=node: call(node, "DBSIZE"))
        before = info(node)["compare_keys"]
        for done_rounds in range(1, rounds + 1):  # The limit for a hang applies to each round.
            soon(lambda node=node, goal=before + done_rounds * keys: info(node)["compare_keys"] >= goal)
        assert info(node)["compare_slots_found"] == 0


def busy_writes(i):
    return [*moon_writes(i), *large_changes(f"{i % 99999:05}"), ("SET", f"brief{i % 50}", i, "PX", 1 + i % 40), ("HSETEX", "brief", "PX", 9, "FIELDS", 1, i, i)]


def test_an_equal_site_never_differs(tmp_path):
    """The source also has a key and a field that have expired, but that it has yet to delete."""
    with source_of(0) as (source,), start_moon(shards=3, **OPTIONS) as site, source.client() as client:
        make_engines(client)
        client.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        write([source], [("SET", "over", 1, "PX", 1), ("HSET", "partly", "a", 1, "b", 1), ("HPEXPIRE", "partly", 1, "FIELDS", 1, "a"), *large_values()])
        with Writer([source], busy_writes) as writer, following(tmp_path, source, site):
            await_rounds([site])
            client.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
            writer.go_on()
            await_rounds([site])


@pytest.mark.full
def test_an_equal_site_never_differs_through_moves_and_failovers(tmp_path):
    with start_cluster(2, 1, shards=2, **NONSTOP) as source, start_cluster(2, shards=3, **OPTIONS) as site:
        with Anywhere(source.nodes) as client:
            make_engines(client)
        write(source.nodes, large_values())
        first, second = groups_of(source)
        with Writer(source.nodes, moon_writes) as writer, following(tmp_path, source.nodes[0], site.nodes[0]):
            for event in (lambda: move_slots(in_sync(first)[0], in_sync(second)[0], 0, 4000), lambda: hand_over(in_sync(second)[1]),
                          lambda: move_slots(*site.primaries, 2000, 6000)):
                await_rounds(site.nodes)
                event()
                writer.go_on()
            await_rounds(site.nodes, 10)


@pytest.mark.full
def test_a_site_with_other_tag_rules_is_compared_by_key(tmp_path):
    with source_of(1) as (source,), start_cluster(2, **OPTIONS) as site:
        site.nodes[0].call("CLUSTER", "TAGRULES", "ADD", "job:*:")
        write([source], [("SET", f"job:a:{i}", "right") for i in range(100)])
        holder = site.primaries[site.nodes[0].call("CLUSTER", "KEYSLOT", "job:a:1") >= 8192]
        with following(tmp_path, source, site.nodes[0]):
            await_rounds([holder])
            meddle(holder, ("SET", "job:a:1", "wrong"))
            soon(lambda: holder.call("GET", "job:a:1") == b"right" and info(holder)["compare_slots_left"] == 0)
            assert info(holder)["compare_slots_found"] == 1
