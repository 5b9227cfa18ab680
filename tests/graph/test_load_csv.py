"""Tests LOAD CSV on files as common tools save them, and that it reads nothing outside the import folder."""
import csv
import io
import os
import random

import pytest

from cypher import Graph
from moonlib.resp import ReplyError
from moonlib.server import start_moon
from moonlib.workspaces import Workspace

LISTS = "LOAD CSV FROM 'file://f.csv' AS row RETURN row"
MAPS = "LOAD CSV WITH HEADERS FROM 'file:///f.csv' AS row RETURN row"


@pytest.fixture(name="site", scope="module")
def fixture_site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("outside") / "import"
    folder.mkdir()
    with start_moon(shards=2, args=["--graph-import-folder", folder]) as node, node.client(resp=3) as client:
        yield node, Graph(client), folder


def load(site, data, query):
    (site[2] / "f.csv").write_bytes(data)
    return [row for row, in site[1].rows(query)]


@pytest.mark.parametrize("start", [b"", b"\xef\xbb\xbf"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_files_as_people_save_them(site, start, end):
    text = end.join(["name,born,", '"Lovelace, ""Ada""",1815,', "", 'Käthe,,', '"",1', "last"])
    wanted = [{"name": 'Lovelace, "Ada"', "born": "1815"}, {"name": "Käthe"}, {"name": "", "born": "1"}, {"name": "last"}]
    assert load(site, start + text.encode(), MAPS) == load(site, start + (text + end * 2).encode(), MAPS) == wanted


@pytest.mark.parametrize("header", [b" name ,\tborn\xc2\xa0", b'"name ", "born"', b",\n \nname,born\n,\n \t", b"sep=,\nname,born"])
def test_padding_and_empty_rows_do_not_hide_the_columns(site, header):
    assert load(site, header + b"\nAda,1815\n", MAPS) == [{"name": "Ada", "born": "1815"}]


@pytest.mark.parametrize("read", ["RETURN row.name", "RETURN row['name']", "WITH row AS r RETURN r.name"])
def test_a_column_in_another_case_is_refused(site, read):
    query = MAPS.replace("RETURN row", read)
    with pytest.raises(ReplyError, match="reads the column 'name', but the header has 'Name'"):
        load(site, b"Name\nAda\n", query)
    assert load(site, b"Name,name\nx,Ada\n", query) == ["Ada"]


def test_a_statement_may_try_both_cases(site):
    assert load(site, b"Name\nAda\n", MAPS.replace("RETURN row", "RETURN coalesce(row.name, row.Name)")) == ["Ada"]


def test_row_numbers_need_no_name(site):
    assert load(site, b",name\n0,Ada\n", MAPS) == [{"name": "Ada"}]


def test_lists_and_separators(site):
    assert load(site, b"a,1;;b\n", LISTS.replace("RETURN", "FIELDTERMINATOR ';' RETURN")) == [["a,1", None, "b"]]
    assert load(site, b"a\tb\n", LISTS.replace("RETURN", "FIELDTERMINATOR '\\t' RETURN")) == [["a", "b"]]
    assert load(site, b"", LISTS) == load(site, b"", MAPS) == load(site, b"a,b\n", MAPS) == []


def test_random_records_come_back_as_python_wrote_them(site):
    """The query's sort holds all rows while the CSV reader moves on, and they must stay intact."""
    rng, text = random.Random(1), io.StringIO()
    records = [[f"{i:05}", *("".join(rng.choices('a,"\n\r é', k=rng.choice((1, 5, 3000)))) for _ in range(rng.randrange(4)))] for i in range(400)]
    csv.writer(text).writerows(records)
    for found, written in zip(load(site, text.getvalue().encode(), LISTS + " ORDER BY row[0] DESC"), records[::-1], strict=True):
        assert found == written


def test_random_bytes_give_rows_or_an_error(site):
    rng, outcomes = random.Random(1), set()
    for _ in range(500):
        (site[2] / "f.csv").write_bytes(bytes(rng.choices(b'aab,,"\n\r\0\xc3\xa9', k=rng.randrange(12))))
        reply = site[1].client.call_raw("GRAPH.QUERY", "g", rng.choice((LISTS, MAPS)))
        assert not reply.startswith(b"-") or b"LOAD CSV" in reply
        outcomes.add(reply[:1])
    assert outcomes == {b"-", b"*"}


@pytest.mark.parametrize("data, says", [
    (b'a\n"x\ny"\n"open\n', "line 4 lacks a closing quote"), (b'a\n"x"y\n', "line 2 has text after"), (b"a\n1,2\n", "more fields than the header"),
    (b"People,\n,\nname,born\nAda,1815\n", "line 3 .* line 1: remove any title"), (b"Saved,May,\na,b,c\n", "not named by the header"),
    (b"People\nname,born\n", "line 2 .* any title"), (b"a,a\n", "column twice"), (b"a\nK\xe4the\n", "line 2 is not UTF-8"), ("a\n1\n".encode("utf-16"), "UTF-16"), (b"," * 5000, "4096 fields"),
    (b'a\n1\n"' + b"x" * (17 << 20), "line 3 is longer than 16 MiB")], ids=lambda one: one if isinstance(one, str) else "")
def test_a_bad_file_loads_nothing(site, data, says):
    with pytest.raises(ReplyError, match=says):
        load(site, data, MAPS.replace("RETURN row", "CREATE (:Loaded)"))
    assert site[1].rows("MATCH (n:Loaded) RETURN count(n)") == [[0]]


def test_only_regular_files_beneath_the_folder_are_read(site):
    node, g, folder = site
    (folder.parent / "secret").write_text("x")
    (folder / "link").symlink_to(folder.parent / "secret")
    os.mkfifo(folder / "fifo")
    for url, says in [("file://../secret", "outside"), ("file://link", "outside"), (f"file:///{folder.parent}/secret", "outside"),
                      ("file://fifo", "not a regular"), ("file://none", "No such file"), ("file://" + "x" * 2000, "Invalid"),
                      ("people.csv", "Unsupported URI"), (1, "must be a string")]:
        with pytest.raises(ReplyError, match=says):
            g.rows("LOAD CSV FROM $url AS row RETURN row", url=url)
    with pytest.raises(ReplyError, match="NOPERM"):
        Graph(Workspace(node).client()).rows(LISTS)
    assert g.client.call_raw("CONFIG", "SET", "graph-import-folder", "/").startswith(b"-")


def test_it_runs_in_multi_scripts_and_txn(site):
    node, _, folder = site
    (folder / "f.csv").write_bytes(b"name\nAda\nGrace\n")
    query = ("GRAPH.QUERY", "inside", MAPS.replace("RETURN row", "CREATE (:Person {name: row.name})"))
    with node.client(resp=3) as client:
        for request in [("MULTI",), query, ("EXEC",), ("EVAL", "return redis.call(unpack(ARGV))", 0, *query),
                        ("TXN", "BEGIN"), query, ("TXN", "COMMIT"), ("TXN", "BEGIN"), query, ("TXN", "ABORT")]:
            client.call(*request)
        assert Graph(client, "inside").rows("MATCH (p) RETURN p.name, count(p) ORDER BY p.name") == [["Ada", 3], ["Grace", 3]]


def test_it_is_off_without_a_folder(g):
    with pytest.raises(ReplyError, match="graph-import-folder"):
        g.rows(LISTS)


def test_a_large_file_that_is_not_cached(site):
    _, g, folder = site
    with open(folder / "f.csv", "w", encoding="ascii") as file:
        file.writelines(f"{i},{'x' * 100}\n" for i in range(50000))
        file.flush()
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    g.rows(LISTS.replace("RETURN row", "CREATE (:Large {i: toInteger(row[0])})"))
    assert g.rows("MATCH (n:Large) RETURN count(n), sum(n.i)") == [[50000, sum(range(50000))]]
    assert g.rows(LISTS + " LIMIT 1") == [[["0", "x" * 100]]]
