"""The simplest possible evaluator of Cypher. A row is a dict, a clause maps rows to rows, and a pattern tries every node and edge."""
import operator
from dataclasses import dataclass, field


@dataclass(eq=False)
class Entity:
    names: set  # a node's labels, or a relationship's one type
    properties: dict
    ends: tuple = ()


@dataclass
class Model:
    nodes: list = field(default_factory=list)
    edges: list = field(default_factory=list)
    steps: int = 0


@dataclass
class Element:
    """A node or relationship of a pattern."""
    variable: str  # empty if the element has no variable
    names: list
    properties: dict  # Each value is an expression, which is a function of a row.
    direction: str = ""  # "<", ">" or ""
    hops: tuple = None  # the minimum and maximum of a variable length


class TooLarge(Exception):
    pass


def sort_key(value):
    if isinstance(value, Entity):
        return 0, value.properties["id"]
    return {str: 1, bool: 2, int: 3, float: 3, type(None): 4}[type(value)], value


COMPARISONS = {"=": operator.eq, "<>": operator.ne, "<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def compare(sign, a, b):
    if a is None or b is None:
        return None
    a, b = sort_key(a), sort_key(b)
    return COMPARISONS[sign](a, b) if a[0] == b[0] or sign in ("=", "<>") else None


def negation(a):
    return None if a is None else not a


def either(*values):
    return True if True in values else None if None in values else False


LOGIC = {"OR": either, "AND": lambda a, b: negation(either(negation(a), negation(b))), "XOR": lambda a, b: compare("<>", a, b)}


def distinct(items, key=sort_key):
    return list({key(item): item for item in items}.values())


def bind(element, entity, row):
    """Returns the row with the element's variable bound to the entity, or None if the entity does not match."""
    names = set(element.names)
    if names and not (entity.names <= names if entity.ends else names <= entity.names):
        return None
    if not all(compare("=", entity.properties.get(key), value(row)) for key, value in element.properties.items()):
        return None
    if not element.variable:
        return row
    return {**row, element.variable: entity} if row.get(element.variable, entity) is entity else None


def walks(model, element, node, row, used, length=0):
    """Yields (last node, row, edges used) for each way to traverse one relationship of a pattern."""
    model.steps += 1
    if model.steps > 3000:
        raise TooLarge
    least, most = element.hops or (1, 1)
    if length >= least:
        yield node, row, used
    for edge in model.edges if length < most else ():
        source, target = edge.ends
        other = target if source is node and element.direction != "<" else source if target is node and element.direction != ">" else None
        if other and edge not in used and (bound := bind(element, edge, row)) is not None:
            yield from walks(model, element, other, bound, (*used, edge), length + 1)


def along(model, path, node, row, used):
    row = bind(path[0], node, row)
    if row is not None and len(path) == 1:
        yield row, used
    elif row is not None:
        for state in walks(model, path[1], node, row, used):
            yield from along(model, path[2:], *state)


def matches(model, paths, row, used=()):
    """Yields the rows that match the paths. No edge is used twice in one match."""
    if not paths:
        yield row
    for node in model.nodes if paths else ():
        for state in along(model, paths[0], node, row, used):
            yield from matches(model, paths[1:], *state)


AGGREGATES = {
    "count({})": len,
    "count(DISTINCT {})": lambda values: len(distinct(values)),
    "size(collect({}))": len,
    "min({})": lambda values: min(values, key=sort_key, default=None),
    "max({})": lambda values: max(values, key=sort_key, default=None),
}


def grouped(rows, keys, aggregates):
    """Groups the rows. `keys` maps names to expressions, and `aggregates` maps names to (function, expression)."""
    groups = {} if keys else {(): []}
    for row in rows:
        groups.setdefault(tuple(sort_key(key(row)) for key in keys.values()), []).append(row)
    return [{**{name: key(group[0]) for name, key in keys.items()},
             **{name: fold([value for value in map(of, group) if value is not None]) for name, (fold, of) in aggregates.items()}}
            for group in groups.values()]
