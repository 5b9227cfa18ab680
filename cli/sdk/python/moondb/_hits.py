"""Turns the replies of searches into hits. Unless the caller names fields, a hit has its document without the vectors."""

import json
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from redis.exceptions import NoPermissionError

from ._cluster import Flow, Router
from ._operation import Lookup, Steps
from ._search import as_map, decode
from .types import Hits, JsonFields, SearchResult

_SCHEMA_SECONDS = 5.0
_LAST_NAME = re.compile(r"""(?:\.([^.\[\]]+)|\[\s*"((?:\\.|[^"\\])*)"\s*\]|\[\s*'([^']*)'\s*\])(?:\[[^\]"']*\])*$""")


class Vectors(NamedTuple):
    """The names of an index's vector fields: hash fields, or JSON members."""

    names: frozenset[str]
    on_json: bool | None  # None if the user may not read the index's schema.


_UNKNOWN = Vectors(frozenset(), None)


def _member_name(path: str) -> str:
    """The last name of a JSONPath such as $.chunks[*].vec or $["vec"]."""
    match = _LAST_NAME.search(path)
    if match is None:
        return path
    return str(json.loads(f'"{match[2]}"')) if match[2] is not None else match[1] or match[3]


def _schemas(router: Router) -> Flow[dict[str, tuple[float, Any]]]:
    yield from ()
    return router.schemas


def forget_schemas() -> Steps[None]:
    (yield _schemas).clear()


def _vectors_of(index: str) -> Steps[Vectors]:
    """Returns the index's vector fields, which a search reply does not identify. The answer is cached for a few seconds."""
    known: dict[str, tuple[float, Vectors]] = yield _schemas
    expires, vectors = known.get(index, (0.0, _UNKNOWN))
    if time.monotonic() < expires:
        return vectors
    with suppress(NoPermissionError):
        info = as_map((yield Lookup(["FT.INFO", index])))
        on_json = as_map(info["index_definition"])["key_type"] == "JSON"
        places = [field["identifier"] for field in map(as_map, info["attributes"]) if field["type"] in ("VECTOR", "SPARSE")]
        vectors = Vectors(frozenset(map(_member_name, places) if on_json else places), on_json)
    known[index] = time.monotonic() + _SCHEMA_SECONDS, vectors
    return vectors


def _is_numbers(value: Any) -> bool:
    return isinstance(value, list) and bool(value) and all(type(item) in (int, float) or _is_numbers(item) for item in value)


def _parse(fields: dict[str, Any], vectors: frozenset[str]) -> dict[str, Any]:
    def without_vectors(members: dict[str, Any]) -> dict[str, Any]:
        for name in vectors:
            if _is_numbers(members.get(name)):
                del members[name]
        return members

    document = json.loads(fields["$"], object_hook=without_vectors)
    return JsonFields(document) if isinstance(document, dict) else {"$": json.dumps(document, separators=(",", ":"), ensure_ascii=False)}


def contents(index: str, rows: list[dict[str, Any]], *searched: str) -> Steps[list[dict[str, Any]]]:
    """Returns each document's fields without its vectors. `searched` names the vector fields, for a user who may not read the schema."""
    if not rows:
        return []
    vectors = yield from _vectors_of(index)
    names = frozenset(searched) if vectors.on_json is None else vectors.names
    return [
        _parse(row, names) if "$" in row and vectors.on_json is not False else {name: row[name] for name in row if name not in names}
        for row in rows
    ]


def documents(reply: Any, *, scores: bool = False, content: bool = True) -> Hits[tuple[str, float, dict[str, Any]]]:
    """Returns the key, score and fields of each hit. A key that expired during the search is left out."""
    if isinstance(reply, dict):
        total, rows = (
            reply[b"total_results"],
            [(row[b"id"], row.get(b"score", 0), row.get(b"extra_attributes", {})) for row in reply[b"results"]],
        )
    else:
        items = iter(reply[1:])
        total, rows = reply[0], [(key, next(items) if scores else 0, next(items) if content else []) for key in items]
    return Hits(((decode(key), float(score), as_map(fields)) for key, score, fields in rows if fields is not None), total)


def nearest(index: str, reply: Any, field: str, return_fields: Sequence[str] | None = None) -> Steps[Hits[SearchResult]]:
    """Returns the hits of a vector search. A hash's vector field, if the caller asked for it, is always bytes."""
    found, facts = documents(reply), []
    for key, _, fields in found:
        score = float(fields.pop("__final_score", fields.pop("__vec_score", "nan")))
        hops, hit = fields.pop("__hop_depth", None), fields.pop("cache_hit", None)
        fields.pop(f"__{field}_score", None)
        if return_fields is not None and isinstance(fields.get(field), str):
            fields[field] = fields[field].encode()
        facts.append((key, score, None if hops is None else int(hops), None if hit is None else hit == "true"))
    rows = [fields for _, _, fields in found]
    if return_fields is None:
        rows = yield from contents(index, rows, field)
    return Hits((SearchResult(key, score, row, hops, hit) for (key, score, hops, hit), row in zip(facts, rows, strict=True)), found.total)
