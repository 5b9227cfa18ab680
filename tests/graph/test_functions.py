"""Tests the values and functions that the TCK does not cover."""
import json
import random
import re
import uuid
import zoneinfo
from datetime import date, datetime, timezone

import pytest

from moonlib.packages import ROOT
from moonlib.resp import ReplyError
from moonlib.setups import FULL

MANUAL = (ROOT / "docs/reference/cypher.md").read_text(encoding="utf-8")
LEAST, MOST = -2**63, 2**63 - 1


def test_results(g):
    for expression, wanted in {
        f"[-7.5 % 2, -7 % 2, {LEAST} % -1, 5 / 2]": [-1.5, -1, 0, 2],
        "[9007199254740993 > 9007199254740992.0, {a: 1, b: 2} = {b: 2.0, a: 1}, 4 IN [1, null]]": [True, True, None],
        f"range({MOST} - 1, {MOST})": [MOST - 1, MOST],
        "[size('añ😀'), reverse('añ😀'), substring('añ😀b', 1, 2), right('añ😀', 2), left('añ', 9)]": [3, "😀ña", "ñ😀", "ñ😀", "añ"],
        "[toUpper('éɐ'), toLower('ÉȺ'), trim(' \\ta b\u2003'), lTrim(' a '), rTrim(' a '), trim(' ')]": ["ÉⱯ", "éⱥ", "a b", "a ", " a", ""],
        "[split(',a,', ','), split('añ', ''), split('', ',')]": [["", "a", ""], ["a", "ñ"], [""]],
        "[replace('aaa', 'aa', 'b'), replace('ab', '', '-'), string.join(['a', 'b'], ', '), 'n' + 1 + 2.0]": ["ba", "-a-b-", "a, b", "n12.0"],
        "['Éa' =~ '(?i)é.', 'ab' =~ 'a', 'ab' =~ 'a|ab', 1 =~ 'a']": [True, False, True, None],
        f"toIntegerList([' 12 ', '1e3', '0x1', '{MOST}', '{MOST + 1}', [], true])": [12, 1000, None, MOST, None, None, 1],
        "[round(2.5), round(-2.5), round(1.256, 2), nullIf(1, 1.0), typeOf(null)]": [3.0, -3.0, 1.26, None, "Null"],
        "round(distance(point({latitude: 0, longitude: 0}), point({latitude: 0, longitude: 1})))": 111320.0,
        "[vec.euclideanDistance(vecf32([0, 0]), [3, 4]), vec.cosineDistance([1, 0], [0, 2])]": [5.0, 1.0],
        "[datetime('2025-03-30T02:30[Europe/Paris]').hour, datetime('2025-10-26T01:30[Europe/London]').offset]": [3, "+01:00"],
        "[duration('PT10S') * 0.3, duration('P10D') * 0.3, duration('P10M') * 0.7, duration('-P1DT0.1S')]": ["PT3S", "P3D", "P7M", "P-1DT-0.1S"],
    }.items():
        assert repr(g.value(expression)) == repr(wanted), expression
    assert uuid.UUID(g.value("randomUUID()")).version == 4
    assert g.rows("UNWIND [1, 1.0, 0, -0.0, {a: 1, b: 2}, {b: 2, a: 1.0}, 0.0 / 0, -(0.0 / 0)] AS x RETURN count(DISTINCT x)") == [[4]]
    assert g.rows("CREATE (a:A)-[:R]->(a)-[:S]->() RETURN outdegree(a), outdegree(a, 'R', 'R'), indegree(a, ['S']), hasLabels(a, ['A', 'B'])") == [[2, 1, 0, False]]


def test_a_long_text_is_searched_across_its_steps(g):
    for before in range(16380, 16392):
        assert g.value("[part IN split($text, 'abc') | size(part)]", text="a" * before + "abc!") == [before, 1]


def test_errors_name_their_cause(g):
    for expression, cause in {
        f"{MOST} + 1": "overflow", f"{LEAST} / -1": "overflow", f"abs({LEAST})": "overflow", "1 % 0": "by zero",
        f"range({LEAST}, {MOST})": "limit", "reduce(l = [], i IN range(1, 300) | [l])": "nested deeper",
        "'a' =~ '('": "missing closing parenthesis",
        "date('2025-02-29')": "day must be from 1 to 28", "date('21.7.2025')": "write it like", "date({year: 2025, day: 3})": "field month",
        "datetime({timezone: 'Europe/../UTC'})": "unknown time zone", "datetime('2025-07-01T00:00+01:00[Europe/Paris]')": "another offset",
        f"date() + duration({{days: {MOST}}})": "a year must", "duration({day: 1})": "plural",
    }.items():
        with pytest.raises(ReplyError, match=cause):
            g.value(expression)


def test_the_calendar_is_pythons(g):
    rng = random.Random(1)
    days = [date.fromordinal(rng.randint(1, date.max.toordinal())) for _ in range(50_000 if FULL else 1000)]
    rows = g.rows("UNWIND $ordinals AS n WITH date('0000-12-31') + duration({days: n}) AS d RETURN d, d.weekYear, d.week, d.dayOfWeek, d.ordinalDay",
                  ordinals=[day.toordinal() for day in days])
    assert rows == [[str(day), *day.isocalendar(), day.timetuple().tm_yday] for day in days]


def test_time_zones_are_pythons(g):
    zoneinfo.reset_tzpath(["/usr/share/zoneinfo"])  # The node reads these files. Python may bring its own, which differ before 1970.
    rng = random.Random(1)
    some = ["America/New_York", "Australia/Lord_Howe", "Europe/Dublin", "America/Santiago", "Asia/Kathmandu", "UTC"]
    for name in sorted(name for name in zoneinfo.available_timezones() if name[0].isupper()) if FULL else some:
        zone, instants = zoneinfo.ZoneInfo(name), [rng.randrange(-3 * 10**9, 6 * 10**9) for _ in range(200)]
        if name in some:  # Test each hour of a month in which the clocks change, beyond the end of the zone's table.
            instants += [int(datetime(2090, 3, 8, tzinfo=timezone.utc).timestamp()) + 3600 * hour for hour in range(720)]
        got = g.value("[s IN $instants | datetime({epochSeconds: s, timezone: $name}).offsetSeconds]", instants=instants, name=name)
        assert got == [datetime.fromtimestamp(s, zone).utcoffset().total_seconds() for s in instants], name


def test_the_examples_of_the_manual(g):
    examples = dict(re.findall(r"^\| `(.*)` \| `(.*)` \|$", MANUAL, re.M))
    assert examples and {example: str(g.value(example)) for example in examples} == examples


def test_odd_arguments_get_a_result_or_an_error(g):
    """Calls every documented function, operator and procedure with odd arguments. This is most useful on a node under sanitizers."""
    rng, listed = random.Random(1), "".join(re.findall(r"^\| [a-z ]+ \|(.*)", MANUAL, re.M))
    functions = [*re.findall(r"([a-z][\w.]*)(?:[,;(]| \|)", listed), "datetime.truncate", "time.truncate", "toFloatList"]
    procedures = [name for name, _ in g.rows("CALL dbms.procedures()")]
    values = ["null", "true", "0", "-1", str(LEAST), str(MOST), "1e308", "0.0 / 0", "''", "'ñ'", "'week'", "[]", "[null, 'a']", "[1e38, 2]", "{}",
              "n", "e", "p", "gone", "vecf32([])", "point({latitude: 90, longitude: 0})", "time('23:59-18:00')", "date('-999999999-01-01')",
              "datetime('+999999999-12-31T23:59[Asia/Tokyo]')", f"duration({{months: {LEAST}, seconds: {MOST}}})", f"duration({{seconds: {LEAST}}})",
              f"{{years: 1e300, hours: {MOST}}}", f"{{epochMillis: {LEAST}}}", f"{{epochSeconds: {MOST}}}", "{sourceNode: gone, targetNode: n}"]
    for _ in range(200 if FULL else 5):
        queries = []
        for _ in range(200):
            args = ", ".join(f"v[{i}]" for i in range(rng.choice([1, 1, 2, 2, 3, 4])))
            tail = rng.choice([f"RETURN {rng.choice(functions)}({args})"] * 3 + [
                f"RETURN v[0] {rng.choice([*'+-*/%^<=', 'IN', '=~', 'CONTAINS'])} v[1]", "RETURN v[0][v[1]..v[2]]",
                "UNWIND v AS x RETURN DISTINCT x ORDER BY x", f"CALL {rng.choice(procedures)}({args}) YIELD {rng.choice(['node', 'nodes', 'path'])} RETURN 1"])
            queries.append(f"CREATE p = (n)-[e:R]->(), (gone) DELETE gone WITH [{', '.join(rng.choices(values, k=4))}] AS v {tail}")
        replies = g.client.pipeline([("GRAPH.QUERY", "g", query) for query in queries])
        assert {type(reply) for reply in replies} == {list, ReplyError}
        g.clear()


def test_edits_of_lists(g):
    rng = random.Random(1)
    for _ in range(150):
        a, b = ([rng.randrange(6) for _ in range(rng.choice([0, 1, 2, 7, 20]))] for _ in "ab")
        at, count = rng.randint(-9, 9), rng.randint(-1, 4)
        start, gap = at + len(a) * (at < 0), at + (len(a) + 1) * (at < 0)
        inserted = [a[:gap] + added + a[gap:] if 0 <= gap <= len(a) else a for added in ([3], b, [x for x in dict.fromkeys(b) if x not in a])]
        assert g.value(f"[list.sort({a}), list.sort({a}, false), list.dedup({a}), list.remove({a}, {at}, {count}), list.insert({a}, {at}, 3), "
                       f"list.insertListElements({a}, {b}, {at}), list.insertListElements({a}, {b}, {at}, false)]") == [
            sorted(a), sorted(a, reverse=True), [*dict.fromkeys(a)], a[:start] + a[start + count:] if start >= 0 and count > 0 else a, *inserted]
    assert g.value("[list.sort(null), list.insert([1], 0, null), list.dedup([null, 1, 1.0, null])]") == [None, [1], [None, 1]]


def test_regular_expressions_agree_with_python(g):
    for text in ("", "ab añb 12", "aaa"):
        for pattern in ("", "a*", "(a)(ñ)?b", "[0-9]|$", "(?<=a)."):
            assert g.value(f"[string.matchRegEx('{text}', '{pattern}'), string.replaceRegEx('{text}', '{pattern}', '$1')]") == [
                [[m[0], *m.groups()] for m in re.finditer(pattern, text)], re.sub(pattern, "$1", text)], (text, pattern)
    with pytest.raises(ReplyError, match="Invalid regex"):
        g.value("string.matchRegEx('a', '(')")


def test_to_json(g):
    assert json.loads(g.value(r"toJSON({a: [1, 2.5e-9, true, null, 0.0 / 0], `b c`: 'é\"\\\n', d: date('2025-01-02')})")) == {
        "a": [1, 2.5e-9, True, None, None], "b c": 'é"\\\n', "d": "2025-01-02"}
    start, edge, end = json.loads(g.rows("CREATE p = (:A {v: 1})-[:R]->() RETURN toJSON(p)")[0][0])
    assert start.pop("type") == end.pop("type") == "node" and start == {"id": 0, "labels": ["A"], "properties": {"v": 1}}
    assert edge == {"type": "relationship", "id": 0, "relationship": "R", "properties": {}, "start": start, "end": end}


def test_a_spreadsheets_day_number_is_no_date(g):
    for expression in "date('45355')", "localdatetime('45355')", "datetime('45355T10:00Z')":
        with pytest.raises(ReplyError):
            g.value(expression)
    assert g.value("[date('201507').month, date('2015-7').month, date('2015202').month]") == [7, 7, 7]
