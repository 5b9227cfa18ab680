"""Encodes Cypher parameters, and decodes compact replies, in which each value has a type code, and labels and property names are
numbers."""

import datetime
import math
import numbers
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from ._operation import Lookup, Steps
from ._search import decode, option
from .types import GraphEdge, GraphNode, GraphPath, QueryResult

Params = Mapping[str, Any] | None

_BOOLEAN, _DOUBLE, _ARRAY, _EDGE, _NODE, _PATH, _MAP, _POINT, _VECTOR = range(4, 13)
_SCALARS: dict[int, Callable[[Any], Any]] = {
    _BOOLEAN: lambda value: value in (b"true", True),
    _DOUBLE: float,
    _POINT: lambda value: {"latitude": float(value[0]), "longitude": float(value[1])},
    _VECTOR: lambda value: [float(item) for item in value],
}


def identifier(name: str) -> str:
    return name if name.isascii() and name.isidentifier() else "`" + name.replace("`", "``") + "`"


def _temporal(value: datetime.date | datetime.time | datetime.timedelta) -> str:
    if isinstance(value, datetime.timedelta):
        length, sign = abs(value), "-" if value < datetime.timedelta() else ""
        return f'duration("P{sign}{length.days}DT{sign}{length.seconds}.{length.microseconds:06}S")'
    if not isinstance(value, datetime.datetime | datetime.time):
        return f'date("{value.isoformat()}")'
    function = "datetime" if isinstance(value, datetime.datetime) else "time"
    if value.utcoffset() is None:
        return f'local{function}("{value.isoformat()}")'
    zone = getattr(value.tzinfo, "key", None) if function == "datetime" else None
    return f"{function}({literal(value.isoformat() + (f'[{zone}]' if zone else ''))})"


def literal(value: Any) -> str:
    if value is None:
        return "null"
    if isinstance(value, datetime.date | datetime.time | datetime.timedelta):
        return _temporal(value)
    if isinstance(value, str):
        return '"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"'
    if isinstance(value, numbers.Integral):
        return str(value).lower() if isinstance(value, bool) else str(int(value))
    if isinstance(value, numbers.Real) and math.isfinite(value):
        return repr(float(value)).replace("e+", "e")
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{identifier(name)}: {literal(item)}" for name, item in value.items()) + "}"
    if isinstance(value, Iterable) and not isinstance(value, bytes):
        return "[" + ", ".join(map(literal, value)) + "]"
    raise ValueError(f"{value!r:.60} cannot be a Cypher parameter: use None, bool, a finite number, str, a date or time, list or dict")


def with_params(query: str, params: Params) -> str:
    if not params:
        return query
    return " ".join(["CYPHER", *(f"{identifier(name)}={literal(value)}" for name, value in params.items()), query])


class _Reader:
    """Decodes a compact reply, fetching the graph's names on first use. They are not cached between queries, because a graph can be deleted
    and rebuilt."""

    def __init__(self, graph: str, past: list[Any]) -> None:
        self._past = past  # A past version of the graph may number its names differently.
        self._graph = graph
        self._names: dict[str, list[str]] = {}

    def _name(self, procedure: str, number: int) -> Steps[str]:
        if procedure not in self._names:
            reply = yield Lookup(["GRAPH.RO_QUERY", self._graph, f"CALL db.{procedure}()", *self._past])
            self._names[procedure] = [decode(row[0]) for row in reply[1]]
        return self._names[procedure][number]

    def _properties(self, triples: list[Any]) -> Steps[dict[str, Any]]:
        properties = {}
        for number, kind, value in triples:
            name = yield from self._name("propertyKeys", number)
            properties[name] = yield from self._value(kind, value)
        return properties

    def _value(self, kind: int, value: Any) -> Steps[Any]:
        if kind == _ARRAY:
            return (yield from self.values(value))
        if kind == _MAP:
            return dict(zip(decode(value[::2]), (yield from self.values(value[1::2])), strict=True))
        if kind == _PATH:
            return GraphPath(*(yield from self.values(value)))
        if kind == _EDGE:
            edge_type = yield from self._name("relationshipTypes", value[1])
            return GraphEdge(value[0], edge_type, value[2], value[3], (yield from self._properties(value[4])))
        if kind == _NODE:
            labels = []
            for number in value[1]:
                labels.append((yield from self._name("labels", number)))
            return GraphNode(value[0], labels, (yield from self._properties(value[2])))
        return _SCALARS.get(kind, decode)(value)

    def values(self, cells: Iterable[Any]) -> Steps[list[Any]]:
        values = []
        for kind, value in cells:
            values.append((yield from self._value(kind, value)))
        return values


def run(
    command: str, graph: str, query: str, params: Params = None, *, valid_at: int | None = None, as_of: int | None = None
) -> Steps[QueryResult]:
    past = option("AS_OF", as_of)
    *table, statistics = yield [
        command,
        graph,
        with_params(query, params),
        "--compact",
        "--iso-times",
        *option("VALID_AT", valid_at),
        *past,
    ]
    header, body = table or ([], [])
    rows = yield from _Reader(graph, past).values((_ARRAY, row) for row in body)
    stats = {name: float(value.split()[0]) for name, value in (line.split(": ", 1) for line in decode(statistics))}
    return QueryResult([decode(name) for _, name in header], rows, stats)
