"""Tests that a second site and CDC consumers follow a node that becomes a cluster, and that a standby takes no other writes."""
import os
import signal

import pytest

from moonlib.cluster import Cluster, soon, start_cluster
from moonlib.copies import OPTIONS, Anywhere, Relay, Running, Writer, call, ctl, done, everything, move_slots, redis_writes
from moonlib.groups import serving
from moonlib.resp import ReplyError, encode, parse, to_python
from moonlib.server import start_moon

KEYS = [f"kept:{i}" for i in range(300)]


def follow(tmp_path, source, site, *more):
    run = Running(tmp_path / f"import-{len(os.listdir(tmp_path))}.log", "import", "follow", f"redis://127.0.0.1:{source.port}", "-p", site.port, *more)
    soon(lambda: "changes follow" in run.said() or run.process.poll() is not None)
    assert run.process.poll() is None, run.said()
    return run


def address(node):
    return f"127.0.0.1:{node.port}"


def write(node, value):
    with Anywhere([node]) as client:
        for key in KEYS:
            client.call("SET", key, value)


def await_poll(run, site):
    """The import looks at the members of both sites after each answer."""
    for _ in range(2):
        soon(lambda: run.process.poll() is not None or ctl("import", "status", "-p", site.port)[0] == 0)


def deleted_keys(listener):
    """Returns the keys of KEYS whose deletion the subscriber has heard of."""
    listener.send(encode(("PING",)))
    keys = set()
    while (message := to_python(parse(listener.read_raw())))[0] != b"pong":
        keys.add(message[2].decode())
    return keys & set(KEYS)


def test_a_second_site_follows_a_node_into_a_cluster_and_back(tmp_path):
    with start_moon(**OPTIONS) as first, start_moon(**OPTIONS) as site, site.client() as there, Cluster(**OPTIONS) as more:
        second, listener = more.start_node(), site.client()
        there.call("CONFIG", "SET", "notify-keyspace-events", "Eg")
        listener.call("SUBSCRIBE", "__keyevent@0__:del")

        def arrives(node, value):
            write(node, value)
            soon(lambda: run.process.poll() is not None or set(there.call("MGET", *KEYS)) == {value})
            assert run.process.poll() is None

        write(first, b"single")
        with follow(tmp_path, first, site) as run:
            with Writer([first], redis_writes) as writer:
                done("node", "add", address(second), "-p", first.port, "--yes")
                writer.go_on()
            arrives(first, b"cluster")
            soon(lambda: everything([site]) == everything([first, second]))
            # The node that the import was given leaves.
            done("node", "remove", address(first), "-p", second.port, "--yes")
            arrives(second, b"alone")
            second.stop()
            with start_moon(folder=second.folder, port=second.port, **OPTIONS) as last:
                arrives(last, b"single again")
                assert not deleted_keys(listener)
                assert run.stop() != 0
                with follow(tmp_path, last, site, "--replace", "--yes") as again:
                    assert " 0 differ" in done("import", "cutover", "--compare-all", "-p", site.port)
                    assert again.process.wait(60) == 0


@pytest.mark.parametrize("takes_slots", [pytest.param(False, id="alone"), pytest.param(True, id="in another cluster", marks=pytest.mark.full)])
def test_a_node_leaves_the_source_in_the_middle_of_a_poll(tmp_path, takes_slots):
    """The import asks the node for its site's name, and then for the list of members. A source with a WAL would wait for the import."""
    with start_cluster(2, appendonly="no") as source, start_moon(**OPTIONS) as site, site.client() as there, Relay(source.nodes[0]) as relay:
        first, second = source.nodes
        with follow(tmp_path, relay, site) as run:
            with relay.holding(b"NODES"):
                done("node", "remove", address(first), "-p", second.port, "--yes")
                if takes_slots:
                    first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            await_poll(run, site)
            write(second, b"alone")
            soon(lambda: run.process.poll() is not None or set(there.call("MGET", *KEYS)) == {b"alone"})
            assert run.process.poll() is None


@pytest.mark.full
@pytest.mark.parametrize("is_away", [False, True], ids=["running", "away"])
def test_the_source_may_forget_the_node_that_the_import_was_given(tmp_path, is_away):
    """That node keeps the site's name and its last list of members."""
    with start_cluster(2, **OPTIONS) as source, start_moon(**OPTIONS) as site, site.client() as there:
        first, given = source.nodes[0], source.add()
        source.settle()
        with follow(tmp_path, given, site) as run:
            if is_away:
                given.kill()
            soon(lambda: not first.error("CLUSTER", "FORGET", given.id))
            if is_away:
                given.start()
            done("node", "add", address(source.start_node()), "-p", first.port, "--yes")
            write(first, b"grown")
            soon(lambda: run.process.poll() is not None or set(there.call("MGET", *KEYS)) == {b"grown"})
            assert run.process.poll() is None


@pytest.mark.full
def test_an_import_ends_when_it_has_missed_the_replacement_of_all_nodes(tmp_path):
    with start_cluster(1, appendonly="no") as source, start_moon(**OPTIONS) as site, site.client() as there:
        first, second = source.nodes[0], source.start_node()
        write(first, b"first")
        with follow(tmp_path, first, site) as run:
            run.process.send_signal(signal.SIGSTOP)
            done("node", "add", address(second), "-p", first.port, "--yes")
            done("node", "remove", address(first), "-p", second.port, "--yes")
            run.process.send_signal(signal.SIGCONT)
            assert run.process.wait(60) == 5 and "all nodes that it knew have left the source" in run.said()
        with follow(tmp_path, second, site, "--replace", "--yes"):  # The stream has deleted the keys that moved.
            assert set(there.call("MGET", *KEYS)) == {b"first"}


def test_a_second_site_waits_for_a_node_that_is_still_joining(tmp_path):
    """The source lists such a node while that has its own name still. Here another installation answers at its address for a while."""
    with start_cluster(1, appendonly="yes", args=["--cluster-node-timeout", "600000"]) as source, start_moon(**OPTIONS) as site, site.client() as there:
        first, joining = source.nodes[0], source.add()
        source.settle()
        joining.kill()
        stranger = source.start_node(port=joining.port)
        with follow(tmp_path, first, site) as run:
            await_poll(run, site)
            stranger.kill()
            joining.start()
            serving([joining])
            move_slots(first, joining, 0, 8000)
            write(first, b"joined")
            soon(lambda: run.process.poll() is not None or set(there.call("MGET", *KEYS)) == {b"joined"})
            assert run.process.poll() is None


def test_a_second_site_may_become_a_cluster_itself(tmp_path):
    with start_moon(**OPTIONS) as source, start_moon(**OPTIONS) as site, site.client() as there, Cluster(**OPTIONS) as more:
        second = more.start_node()
        with follow(tmp_path, source, site) as run:
            with Writer([source], redis_writes) as writer:
                done("node", "add", address(second), "-p", site.port, "--yes")
                writer.go_on()
            write(source, b"grown")
            soon(lambda: run.process.poll() is not None or everything([site, second]) == everything([source]))
            assert run.process.poll() is None
            for words in (("FLUSHALL",), ("DEL", *KEYS), *(("SET", key, 1) for key in KEYS[:8]), ("FT.CREATE", "ix", "SCHEMA", "t", "TEXT"), ("FUNCTION", "FLUSH")):
                with pytest.raises(ReplyError, match="READONLY This site is a standby"):
                    there.call(*words)
            soon(lambda: ctl("import", "status", "-p", site.port)[0] == 0)
            assert " 0 differ" in done("import", "cutover", "--compare-all", "-p", site.port)


@pytest.mark.parametrize("stops", [False, pytest.param(True, marks=pytest.mark.full)], ids=["runs on", "stops"])
def test_the_node_that_the_import_was_given_may_leave_the_second_site(tmp_path, stops):
    with start_moon(**OPTIONS) as source, start_moon(**OPTIONS) as site, Cluster(**OPTIONS) as more:
        second = more.start_node()
        write(source, b"first")
        with follow(tmp_path, source, site) as run:
            done("node", "add", address(second), "-p", site.port, "--yes")
            await_poll(run, site)
            done("node", "remove", address(site), "-p", second.port, "--yes")
            if stops:
                site.process.terminate()
                assert site.process.wait() == 0
            write(source, b"moved")
            soon(lambda: run.process.poll() is not None or ctl("import", "status", "-p", second.port, "--timeout", 2)[0] == 0)
            soon(lambda: run.process.poll() is not None or everything([second]) == everything([source]))
            assert run.process.poll() is None


@pytest.mark.parametrize("rounds", [2, pytest.param(12, marks=pytest.mark.full)])
def test_an_empty_standby_keeps_its_role_when_it_grows(rounds):
    """Between two empty nodes, their random ids would decide which one joins the other."""
    for _ in range(rounds):
        with start_moon(**OPTIONS) as site, Cluster(**OPTIONS) as more:
            second = more.start_node()
            call(site, "SITE", "FOLLOW", 0, "first")
            done("node", "add", address(second), "-p", site.port, "--yes")
            assert b"site_role:standby" in call(site, "SITE", "INFO") and b"site_role:standby" in second.call("SITE", "INFO")


def test_a_standby_takes_writes_only_from_its_import(tmp_path):
    with start_moon(**OPTIONS) as source, start_moon(shards=2, **OPTIONS) as site, site.client() as there, site.client() as waiter:
        write(source, b"1")
        waiter.send(encode(("BLPOP", "jobs", 0)))
        soon(lambda: b"blocked_clients:1" in there.call("INFO", "clients"))
        with follow(tmp_path, source, site) as run:
            soon(lambda: b"blocked_clients:0" in there.call("INFO", "clients"))
            run.process.kill()  # The role does not depend on a running import.
        for words in (("FLUSHALL",), ("DEL", KEYS[0]), ("EVAL", "return redis.call('DEL', KEYS[1])", 1, KEYS[0]), ("FUNCTION", "FLUSH"),
                      ("FT.CREATE", "ix", "SCHEMA", "t", "TEXT")):
            with pytest.raises(ReplyError, match="READONLY This site is a standby"):
                there.call(*words)
        done("backup", "create", tmp_path / "b", "-p", source.port)
        code, _, err = ctl("restore", tmp_path / "b", "--merge", "-p", site.port)
        assert code == 5 and "it is a standby" in err, err
        assert there.call("EVAL", "return redis.call('GET', KEYS[1])", 1, KEYS[0]) == b"1" and there.call("DBSIZE") == len(KEYS)
        soon(lambda: ctl("import", "cutover", "--force", "-p", site.port, "--timeout", 1)[0] == 0)
        assert there.call("DEL", KEYS[0]) == 1


def test_cdc_consumers_follow_a_node_into_a_cluster():
    with start_moon(shards=2, **OPTIONS) as first, first.client() as c, first.client(resp=3) as subscriber, Cluster(**OPTIONS) as more:
        for slot in ("by-cursor", "by-name", "pushed"):
            c.call("CDC.SLOT", "CREATE", slot, "$")
        old = c.call("CDC.READ", "*", "@by-cursor")[0]
        subscriber.call("CDC.SUBSCRIBE", "*", "@pushed", "FORMAT", "RESP")
        write(first, b"before")
        done("node", "add", address(more.start_node()), "-p", first.port, "--yes")
        write(first, b"after")
        c.call("CDC.SLOT", "ADVANCE", "by-cursor", old)

        def check(next_batch):
            seen = {}
            while sum(map(len, seen.values())) < 2 * len(KEYS):
                for event in next_batch():
                    seen.setdefault(event[3][1].decode(), []).append(event[3][2:3])
            assert seen == {key: [[b"before"], [b"after"]] for key in KEYS}

        for slot, cursor in (("by-cursor", old), ("by-name", "@by-name")):
            def read(slot=slot, at=[cursor]):  # noqa: B006
                at[0], *events = c.call("CDC.READ", "*", at[0], "FORMAT", "RESP", "LIMIT", 100, "BLOCK", 1000)
                c.call("CDC.SLOT", "ADVANCE", slot, at[0])
                return events
            check(read)
        check(lambda: to_python(parse(subscriber.read_raw()))[2:])
        assert [slot[slot.index(b"scope") + 1] for slot in c.call("CDC.SLOT", "LIST")] == [b"cluster"] * 3
