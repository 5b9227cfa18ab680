"""Arguments and replies that the namespaces share. Replies come in RESP2 or RESP3."""

import dataclasses
import shlex
from collections.abc import Mapping, Sequence
from typing import Any, cast

from .encoding import escape

# A schema is {"title": "TEXT WEIGHT 2"}, [("title", "TEXT WEIGHT 2")], or the arguments of FT.CREATE: ["title", "TEXT", "WEIGHT", 2].
Schema = Mapping[str, str] | Sequence[Sequence[str | float] | str | float]
_FIELD_TYPES = {"TEXT", "TAG", "NUMERIC", "GEO", "GEOSHAPE", "VECTOR", "SPARSE"}


def names(items: Sequence[str]) -> list[str]:
    """A single string is one name, not a sequence of letters."""
    return [items] if isinstance(items, str) else list(items)


def option(word: str, value: object) -> list[Any]:
    return [] if value is None else [word, value]


def counted(word: str, items: Sequence[Any]) -> list[Any]:
    return [word, len(names(items)), *names(items)]


def returning(fields: Sequence[str] | None, *always: str) -> list[Any]:
    return [] if fields is None else counted("RETURN", [*names(fields), *always])


def sorting(field: str | None, descending: bool) -> list[Any]:
    return [] if field is None else ["SORTBY", field, "DESC" if descending else "ASC"]


def _field_words(name: Any, *rest: Any) -> list[Any]:
    """A JSON field is given with its alias, as "$.title AS title"."""
    path, separator, alias = str(name).rpartition(" AS ")
    head = [path, "AS", alias] if separator and path.startswith("$") else [name]
    return [*head, *(shlex.split(rest[0]) if len(rest) == 1 else rest)]


def _schema_words(schema: Schema | None) -> list[Any]:
    words: list[Any] = []
    for item in schema.items() if isinstance(schema, Mapping) else names(cast(Any, schema or ())):
        if isinstance(item, Sequence) and not isinstance(item, str | bytes):
            words += _field_words(*item)
        elif isinstance(item, str) and _FIELD_TYPES.intersection(item.split()[1:]):
            words += shlex.split(item)  # A whole field in one string: "title TEXT WEIGHT 2".
        else:
            words.append(item)
    return words


def create_command(
    name: str, prefix: str, schema: Schema | None, on: str = "HASH", language: str | None = None, retain_ms: int | None = None
) -> list[Any]:
    history = [] if retain_ms is None else ["TEMPORAL", "RETAIN", retain_ms]
    return ["FT.CREATE", name, "ON", on, "PREFIX", 1, prefix, *option("LANGUAGE", language), *history, "SCHEMA", *_schema_words(schema)]


def knn_query(k: int, field: str, filter_expr: str | None = None) -> str:
    among = f"({filter_expr})" if filter_expr and filter_expr != "*" else "*"
    return f"{among}=>[KNN {k:d} @{escape(field)} $vector]"


def knn_command(index: str, blob: bytes, k: int, field: str, filter_expr: str | None, return_fields: Sequence[str] | None) -> list[Any]:
    return ["FT.SEARCH", index, knn_query(k, field, filter_expr), *returning(return_fields, "__vec_score"), "PARAMS", 2, "vector", blob]


def decode(value: Any) -> Any:
    """Bytes become str if they are UTF-8, also inside lists and maps."""
    if isinstance(value, list):
        return [decode(item) for item in value]
    if isinstance(value, dict):
        return as_map(value)
    try:
        return value.decode() if isinstance(value, bytes) else value
    except UnicodeDecodeError:
        return value


def as_map(reply: Any) -> dict[str, Any]:
    """Converts a map reply, or a list in which names and values alternate, to a dict."""
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=False)
    return {decode(name): decode(value) for name, value in pairs}


def as_dataclass[T](kind: type[T], reply: Any) -> T:
    """Builds a dataclass from a map reply with the same field names. Names that a newer server adds are ignored."""
    values = {name.replace("-", "_"): value for name, value in as_map(reply).items()}
    return kind(**{field.name: values.get(field.name) for field in dataclasses.fields(cast(Any, kind))})
