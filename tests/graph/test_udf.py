"""Tests user-defined functions: their values, their limits, and that their libraries are persisted like other data."""
import math
import os
import random
import shutil
import signal
from pathlib import Path

import pytest

from cypher import Graph
from moonlib.cluster import start_cluster
from moonlib.copies import done
from moonlib.definitions import all_agree, library, moonctl
from moonlib.psync import catch_up, follow
from moonlib.resp import ReplyError, encode
from moonlib.server import ROOT, moon_binary, start_moon, start_oracle
from moonlib.service import filtered
from moonlib.slots import key_on
from moonlib.together import client_of, of_threads, together, until
from moonlib.workspaces import Workspace, refusal

PATIENT = ["--graph-udf-timeout-ms", "600000", "--graph-timeout-ms", "0"]
# `t.run(code, …)` evaluates a JavaScript expression, in which the array `a` holds the remaining arguments.
TOOLS = "falkor.register('echo', x => x); falkor.register('run', (code, ...a) => eval(code));"


@pytest.fixture(name="node", scope="module")
def fixture_node():
    with start_moon(shards=2, args=PATIENT) as node:
        with node.client() as client:
            load(client, "t", TOOLS)
        yield node


def load(client, name, code):
    assert client.call("GRAPH.UDF", "LOAD", "REPLACE", name, code) == b"OK"


def run(g, code):
    return g.value("t.run($code)", code=code)


def children(node):
    return [int(pid) for pids, in of_threads(node.pid, "children").values() for pid in pids.split()]


def draw(rng, depth=3):
    kind = rng.randrange(7 if depth else 5)
    if kind == 5:
        return [draw(rng, depth - 1) for _ in range(rng.randrange(4))]
    if kind == 6:
        return {key: draw(rng, depth - 1) for key in rng.sample(["a", "__proto__", "length", "toString"], rng.randrange(4))}
    return [None, rng.random() < 0.5, rng.randrange(-2**63 + 1, 2**63) >> rng.randrange(64), rng.uniform(-1, 1) / 10**rng.randrange(300),
            "".join(rng.choices("aé😀 0", k=rng.randrange(5)))][kind]


def test_values_come_back_unchanged(g):
    rng = random.Random(1)
    values = [draw(rng) for _ in range(500)]
    assert g.rows("UNWIND $values AS v RETURN t.echo(v)", values=values) == [[v] for v in values]
    g.rows("CREATE (:A {v: 1})-[:R]->()")
    for value in ("'\\u0000\\u0001\\u00021'", "1.0 / 0", "-1.0 / 0", "point({latitude: 1.5, longitude: 2})", "vecf32([0.1, 2])", "n", "e", "p",
                  "localdatetime('1969-12-31T23:59:59.123')", "range(1, 50000)"):
        assert g.rows(f"MATCH p = (n)-[e]->() WITH {value} AS v RETURN t.echo(v) = v") == [[True]], value
    assert math.isnan(g.value("t.echo(0.0 / 0)"))
    assert g.value("toString(T.Echo(datetime('2020-01-02T03:00+01:00')))") == "2020-01-02T02:00"


def test_what_javascript_returns(g):
    assert run(g, "[new Set([1, 1]), new Map([[1, 2]]), undefined, 2n ** 62n, 2 ** 60, /a/g, '\\ud800', [, 1]]") == [
        [1], {"1": 2}, None, 2**62, 2.0**60, "/a/g", "\ufffd", [None, 1]]
    for code, words in {"2n ** 63n": "64 bits", "Symbol()": "symbol", "Promise.resolve(1)": "async", "{ let a = []; a.push(a); a }": "itself",
                        "(function f() { f() })()": "stack", "throw 'plain'": "plain",
                        "throw Object.create(null)": "no Error", "fetch": "'fetch' is not defined",
                        "falkor.register('late', () => 1)": "only be called", "new Map([[1, 1], ['1', 2]])": "no value"}.items():
        with pytest.raises(ReplyError, match=f"^UDF Exception: .*{words}"):
            run(g, code)
    with pytest.raises(ReplyError, match="no type for a Duration"):
        g.value("t.echo(duration('P1D'))")
    assert "UTF-8" in refusal(g.client, "GRAPH.QUERY", "g", b"RETURN t.echo('\xff')")


def test_functions_read_the_graph(g):
    g.rows("CREATE (a:P {n: 'a'})-[:K {w: 2}]->(b:P {n: 'b'}), (a)-[:K]->(b), (b)-[:K]->(a), (a)-[:L]->(:C {n: 'c'})")

    def about(code, before=""):
        return g.rows(f"MATCH p = (n {{n: 'a'}})-[e {{w: 2}}]->() {before} RETURN t.run($code, n, e, p)", code=code)[0][0]
    assert about("[a[0].labels, a[0].n, a[1].type, a[1].attributes, a[1].source === a[0], a[2].length, a[2].nodes[1].n]") == [
        ["P"], "a", "K", {"w": 2}, True, 1, "b"]
    for options, found in {"": "bc", "{direction: 'incoming'}": "b", "{direction: 'both'}": "bc", "{types: ['L', 'X']}": "c",
                           "{labels: ['P']}": "b", "{labels: ['X']}": ""}.items():
        assert about(f"a[0].getNeighbors({options}).map(x => x.n).sort().join('')") == found
    assert about("graph.traverse(a[2].nodes, {returnType: 'edges'}).map(x => x.length)") == [3, 1]
    with pytest.raises(ReplyError, match="unknown option 'type'"):
        about("a[0].getNeighbors({type: 'K'})")
    about("void (globalThis.kept = a[0])")
    with pytest.raises(ReplyError, match="only be used in the call"):
        about("kept.labels")
    assert g.rows("MATCH (n) RETURN t.echo(n.n) < 'c', sum(t.echo(1)) ORDER BY t.echo(n.n) < 'c'") == [[False, 1], [True, 2]]
    assert about("[a[0].n, a[1].target.n, a[0].getNeighbors()]", "SET n.n = 'z' DELETE n") == ["z", "b", []]


def test_a_function_without_end_stops_nobody(node, g):
    with node.client() as waiting:
        waiting.send(encode(["GRAPH.QUERY", "g", "RETURN t.run('falkor.log(`it began`); for (;;);')"]))
        until(lambda: "it began" in node.log_tail())
        assert run(g, "1 + 1") == 2
        g.client.call("CLIENT", "KILL", "SKIPME", "yes")
    with pytest.raises(ReplyError, match="timed out"):
        g.rows("CREATE (:Never) RETURN t.run('for (;;);')", "TIMEOUT", 50)
    g.client.call("CONFIG", "SET", "graph-udf-timeout-ms", 50)
    try:
        assert "interrupted" in refusal(g.client, "GRAPH.QUERY", "g", "RETURN t.run('for (;;);')")
        assert "interrupted" in refusal(g.client, "GRAPH.UDF", "LOAD", "endless", "for (;;);")
    finally:
        g.client.call("CONFIG", "SET", "graph-udf-timeout-ms", 600000)
    until(lambda: not children(node))
    assert g.rows("MATCH (n) RETURN t.echo(count(n))") == [[0]]


def test_memory_is_bounded_and_a_killed_process_is_replaced(node, g):
    for code in "{ const all = []; for (;;) all.push({text: 'x' + all.length}) }", "new Uint8Array(2 ** 30).fill(1).length":
        with pytest.raises(ReplyError, match="graph-udf-memory"):
            run(g, code)
    # Garbage does not count against the memory limit.
    assert run(g, "{ let n = 0; for (let i = 0; i < 400; i++) n += new Uint8Array(2 ** 20).fill(1)[i]; n }") == 400
    for pid in children(node):
        os.kill(pid, signal.SIGKILL)
        until(lambda pid=pid: ") Z" in Path(f"/proc/{pid}/stat").read_text(encoding="ascii") and len(os.listdir(f"/proc/{pid}/task")) == 1)
    assert run(g, "1") == 1


@pytest.mark.skipif("san/" in moon_binary(), reason="a sanitizer needs more address space itself")
def test_a_limit_of_address_space_is_named():
    with start_moon(prefix=["prlimit", f"--as={200 << 20}"]) as node, node.client() as c:
        with pytest.raises(ReplyError, match="ulimit -v"):
            load(c, "same", "falkor.register('same', x => x)")


def test_functions_run_in_the_service_of_debians_redis(tmp_path):
    with start_moon(binary=filtered(moon_binary(), tmp_path)) as node, node.client() as c:
        c.call("CONFIG", "SET", "graph-udf-timeout-ms", 60000)
        load(c, "litter", "falkor.register('make', () => { for (let i = 0; i < 100; i++) Array.from({length: 9999}, () => ({})); return 1 })")
        assert c.call("GRAPH.QUERY", "g", "RETURN litter.make()")[1] == [[1]]


def test_many_callers_and_transactions(node):
    def work(client):
        query = ("GRAPH.QUERY", key_on(0, 2), "UNWIND range(1, 100) AS x RETURN sum(t.echo(x))")
        assert client.call(*query)[1] == [[5050]]
        assert client.pipeline([("MULTI",), query, ("EXEC",)])[2][0][1] == [[5050]]
    together(*[client_of(node, work) for _ in range(6)])
    until(lambda: len(children(node)) <= 4)


def test_libraries_are_managed():
    with start_moon(args=PATIENT) as node, node.client(resp=3) as c:
        g = Graph(c)
        load(c, "z", "const base = 1; function twice(x) { return 2 * x }")
        load(c, "a", code := "const start = twice(base); falkor.register('text.f', () => start)")
        load(c, "z", "const base = 5; function twice(x) { return 2 * x }")  # The replaced library still loads before `a`.
        c.call("FUNCTION", "LOAD", library("lua"))
        assert g.value("a.text.f()") == 10
        assert c.call("GRAPH.UDF", "LIST", "a", "WITHCODE") == [[b"library_name", b"a", b"functions", [b"text.f"], b"library_code", code.encode()]]
        assert g.rows("CALL dbms.functions() YIELD name, udf WHERE udf RETURN name") == [["a.text.f"]]
        for words, error in {("LOAD", "a", ""): "already registered", ("LOAD", "b", "\n("): "SyntaxError: .*line 2", ("LOAD", "a-b", ""): "letters",
                             ("LOAD", "REPLACE", "a", "throw Error('no')"): "Error: no", ("LOAD", "REPLACE", "lua", ""): "Lua", ("DELETE", "lua"): "Lua",
                             ("LOAD", "list", "falkor.register('sort', () => 1)"): "built-in", ("DELETE", "b"): "does not exist",
                             ("LOAD", "b", "falkor.register('a b', () => 1)"): "letters", ("LOAD", "b", " " * (5 << 20)): "4 MiB"}.items():
            with pytest.raises(ReplyError, match=error):
                c.call("GRAPH.UDF", *words)
        assert "GRAPH.QUERY" in refusal(c, "FCALL", "a.text.f", 0)
        with Workspace(node).client() as tenant:
            assert "workspace" in refusal(tenant, "GRAPH.QUERY", "g", "RETURN a.text.f()")
            assert "workspace" in refusal(tenant, "GRAPH.UDF", "LIST")
        c.call("ACL", "SETUSER", "reader", "on", "nopass", "+@all", "-@write")
        with node.client() as reader:
            reader.call("AUTH", "reader", "any")
            assert "NOPERM" in refusal(reader, "GRAPH.UDF", "FLUSH")
        c.call("GRAPH.UDF", "DELETE", "z")
        assert "'twice' is not defined" in refusal(c, "GRAPH.QUERY", "g", "RETURN a.text.f()")
        c.call("GRAPH.UDF", "FLUSH")
        assert "Unknown function" in refusal(c, "GRAPH.QUERY", "g", "RETURN a.text.f()")
        assert (c.call("GRAPH.UDF", "LIST"), c.call("FCALL", "lua", 0)) == ([], 1)
        c.send(encode(["GRAPH.UDF", "LOAD", "endless", "falkor.log('it began'); for (;;);"]))  # The node must be able to stop while this load runs.
        until(lambda: "it began" in node.log_tail())


def test_changing_libraries_needs_the_rights_of_function(node):
    with node.client() as admin, node.client() as c:
        for rules in ("+@graph",), ("+@all", "-function"):
            admin.call("ACL", "SETUSER", "app", "reset", "on", "nopass", "~*", *rules)
            c.call("AUTH", "app", "any")
            for words in ("LOAD", "REPLACE", "t", ""), ("DELETE", "t"), ("FLUSH",):
                assert "NOPERM" in refusal(c, "GRAPH.UDF", *words)
            assert c.call("GRAPH.QUERY", "g", "RETURN t.echo(1)")[1] == [[1]]
        admin.call("ACL", "SETUSER", "app", "+function|load", "+function|delete")
        load(c, "own", "")
        assert c.call("GRAPH.UDF", "DELETE", "own") == b"OK"


def redeploy_lua(c):
    """Redeploys functions as a program that knows only Lua would, on a node that has the JavaScript library `t`."""
    c.call("FUNCTION", "LOAD", library("t1"))
    dump = c.call("FUNCTION", "DUMP")
    assert b"javascript" not in dump and c.call("FUNCTION", "STATS")[3][1] == [b"libraries_count", 1, b"functions_count", 1]
    assert c.call("FUNCTION", "FLUSH") == b"OK" and c.call("FUNCTION", "LIST") == []
    assert c.call("FUNCTION", "FLUSH") == c.call("FUNCTION", "RESTORE", dump) == b"OK"
    c.call("FUNCTION", "LOAD", library("t2"))
    assert c.call("FUNCTION", "RESTORE", dump, "FLUSH") == b"OK"


def names(c):
    return [[row[1] for row in c.call(command, "LIST")] for command in ("FUNCTION", "GRAPH.UDF")]


def test_function_flush_keeps_the_libraries_and_a_full_sync_drops_them(tmp_path):
    with start_moon(shards=2, folder=str(tmp_path), appendonly="yes", args=PATIENT) as node, node.client() as c:
        with start_moon(args=PATIENT) as replica, replica.client() as r:
            load(r, "stale", "")
            load(c, "t", TOOLS)
            follow(r, node.port)
            redeploy_lua(c)
            catch_up(c, r)
            assert names(c) == names(r) == [[b"t1"], [b"t"]]
    with start_moon(folder=str(tmp_path), appendonly="yes") as node, node.client() as c:
        assert names(c) == [[b"t1"], [b"t"]]


def test_backups_and_exports_have_the_libraries(tmp_path):
    for name in "node", "exported":
        (tmp_path / name).mkdir()
    with start_moon(folder=str(tmp_path / "node"), appendonly="yes", args=PATIENT) as node, node.client() as c:
        load(c, "t", TOOLS)
        backup = done("backup", "create", tmp_path / "backups", "-p", node.port).splitlines()[-1]
        assert moonctl(node, "export", "rdb", tmp_path / "exported/dump.rdb").returncode == 0
    done("backup", "restore", backup, tmp_path / "restored")
    for folder, appendonly in ("restored", "yes"), ("exported", "no"), (None, "no"):
        with start_moon(folder=folder and str(tmp_path / folder), appendonly=appendonly, args=PATIENT) as node, node.client() as c:
            if folder is None:
                done("restore", backup, "-p", node.port, "--yes")
            assert Graph(c).value("t.echo(7)") == 7


@pytest.mark.parametrize("save", [None, "BGREWRITEAOF", "SAVE"])
def test_libraries_survive_a_restart(tmp_path, save):
    appendonly = "no" if save == "SAVE" else "yes"
    with start_moon(shards=2, folder=str(tmp_path), appendonly=appendonly, args=PATIENT) as node, node.client() as c:
        load(c, "t", TOOLS)
        if save:
            c.call(save)
            until(lambda: all(f"aof_rewrite_{what}:0".encode() in c.call("INFO", "persistence") for what in ("in_progress", "scheduled")))
    with start_moon(folder=str(tmp_path), appendonly=appendonly, args=PATIENT) as node, node.client() as c:
        assert Graph(c).value("t.echo(7)") == 7


def test_the_first_format_is_read(tmp_path):
    shutil.copytree(Path(ROOT, "tests/fixtures/javascript-v1/log"), tmp_path / "log")
    with start_moon(folder=str(tmp_path), appendonly="yes", args=PATIENT) as node, node.client() as c:
        assert Graph(c).value("a.answer()") == 42


def test_a_replica_has_the_libraries(node, g):
    g.rows("CREATE ()")
    with start_moon(args=PATIENT) as replica, replica.client() as r, node.client() as c:
        follow(r, node.port)
        load(c, "later", "falkor.register('f', () => 2)")
        catch_up(c, r)
        assert r.call("GRAPH.RO_QUERY", "g", "RETURN t.echo(1) + later.f()")[1] == [[3]]
        c.call("GRAPH.UDF", "DELETE", "later")
        catch_up(c, r)
        assert r.call("GRAPH.UDF", "LIST", "later") == []
        assert "READONLY" in refusal(r, "GRAPH.UDF", "FLUSH")


def test_redis_follows_a_node_with_libraries(node):
    with start_oracle() as redis, redis.client() as r, node.client() as c:
        follow(r, node.port)
        load(c, "brief", "")
        c.call("GRAPH.UDF", "DELETE", "brief")
        catch_up(c, r)
        assert r.call("FUNCTION", "LIST") == [] and "CRITICAL" not in redis.log_tail()


def test_a_cluster_has_the_libraries_on_every_node():
    with start_cluster(primaries=2, args=PATIENT) as cluster:
        first, second = cluster.nodes
        for member in first, second:  # FalkorDB's clients send this command to every primary.
            assert member.call("GRAPH.UDF", "LOAD", "t", TOOLS) == b"OK"
        replica = cluster.add(primary=first)
        assert len(all_agree([first, second, replica])["libraries"]) == 1
        replies = [member.connection.pipeline([("GRAPH.QUERY", "g", "RETURN t.echo(7)")])[0] for member in (first, second)]
        assert {reply[1][0][0] for reply in replies if not isinstance(reply, ReplyError)} == {7}
        redeploy_lua(first)
        assert replica.call("FUNCTION", "FLUSH") == b"OK"
        assert [row[1] for row in all_agree([first, second, replica])["libraries"]] == [b"t"]
        assert replica.call("GRAPH.UDF", "FLUSH") == b"OK"
        assert all_agree([first, second, replica])["libraries"] == []
