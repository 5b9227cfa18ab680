"""The steps of client.text.aggregate: [GroupBy("topic", [Count()]), SortBy("count", "DESC")]."""

from collections.abc import Sequence
from typing import Any

from ._search import counted, names


def _reference(field: str) -> str:
    return "@" + field.removeprefix("@")


class Reducer:
    """Computes one value for each group. The result is named `alias`, or by default something like "avg_price"."""

    function: str

    def __init__(self, field: str, alias: str | None = None) -> None:
        self.args = ["REDUCE", self.function, 1, _reference(field), "AS", alias or f"{self.function.lower()}_{field.removeprefix('@')}"]


class Count(Reducer):
    def __init__(self, alias: str = "count") -> None:
        self.args = ["REDUCE", "COUNT", 0, "AS", alias]


class Sum(Reducer):
    function = "SUM"


class Avg(Reducer):
    function = "AVG"


class Min(Reducer):
    function = "MIN"


class Max(Reducer):
    function = "MAX"


class CountDistinct(Reducer):
    function = "COUNT_DISTINCT"


class Step:
    args: list[Any]


class GroupBy(Step):
    def __init__(self, fields: Sequence[str], reducers: Sequence[Reducer] = ()) -> None:
        self.args = counted("GROUPBY", [_reference(field) for field in names(fields)])
        self.args += [word for reducer in reducers for word in reducer.args]


class SortBy(Step):
    def __init__(self, field: str, order: str = "ASC") -> None:
        self.args = ["SORTBY", 2, _reference(field), order]


class Filter(Step):
    def __init__(self, expression: str) -> None:
        self.args = ["FILTER", expression]


class Apply(Step):
    def __init__(self, expression: str, alias: str) -> None:
        self.args = ["APPLY", expression, "AS", alias]


class Limit(Step):
    def __init__(self, offset: int, count: int) -> None:
        self.args = ["LIMIT", offset, count]


class Load(Step):
    """Adds fields of the documents to the rows; "__key" is the key."""

    def __init__(self, *fields: str) -> None:
        self.args = counted("LOAD", [_reference(field) for field in fields])
