"""Random graphs and queries. A query is written clause by clause, and each clause is applied at once to the expected rows."""
import itertools

import evaluate as ev
from cypher import literal

LABELS, TYPES, KEYS = ["A", "B", "C"], ["R", "S"], ["x", "y"]
VALUES = [0, 1, 1, 1, 2, 2, 3, 1.0, 2.5, -1, "", "a", "ab", "a long string", "a long strinh", True, None]


class Expression:
    def __init__(self, text, function):
        self.text, self.function = text, function

    def __call__(self, row):
        return self.function(row)

    def __str__(self):
        return self.text


def combined(template, function, *parts):
    return Expression(template.format(*parts), lambda row: function(*(part(row) for part in parts)))


def variable(name):
    return Expression(name, lambda row: row[name])


def property_of(name, key):
    return Expression(f"{name}.{key}", lambda row: row[name] and row[name].properties.get(key))


def labels_text(names):
    return "".join(f":{name}" for name in sorted(names))


def random_graph(rng):
    """Returns a random model graph, with self-loops and parallel edges, and the statement that creates it."""
    ids, model = itertools.count(), ev.Model()

    def properties():
        return {"id": next(ids), **{key: rng.choice(VALUES) for key in KEYS}}

    model.nodes = [ev.Entity({label for label in LABELS if rng.random() < 0.6}, properties()) for _ in range(rng.randint(4, 9))]
    model.edges = [ev.Entity({rng.choice(TYPES)}, properties(), tuple(rng.choices(model.nodes, k=2))) for _ in range(rng.randint(6, 16))]
    parts = [f"(n{n.properties['id']}{labels_text(n.names)} {literal(n.properties)})" for n in model.nodes]
    parts += [f"(n{e.ends[0].properties['id']})-[{labels_text(e.names)} {literal(e.properties)}]->(n{e.ends[1].properties['id']})" for e in model.edges]
    return model, "CREATE " + ", ".join(parts)


def element_text(element, is_edge):
    properties = ", ".join(f"{key}: {value}" for key, value in element.properties.items())
    properties = properties and f" {{{properties}}}"
    if not is_edge:
        return f"({element.variable}{labels_text(element.names)}{properties})"
    inner = element.variable + (":" + "|".join(element.names) if element.names else "") + ("*%d..%d" % element.hops if element.hops else "")
    return {"<": "<-[{}]-", ">": "-[{}]->", "": "-[{}]-"}[element.direction].format(inner + properties)


def path_text(path):
    return "".join(element_text(element, at % 2) for at, element in enumerate(path))


class Query:
    """A random query with its expected rows. A variable's first letter gives its kind: n a node, e an edge, v a value."""

    def __init__(self, rng, model):
        self.rng, self.model, self.numbers = rng, model, itertools.count()
        self.text, self.parameters, self.scope, self.rows, self.ordered = "", {}, [], [{}], False
        model.steps = 0
        for clause in [self.unwind] * self.chance(0.15) + [self.match]:
            clause()
        for _ in range(rng.randrange(3)):
            rng.choice([self.match, self.match, self.unwind, self.carry, self.subquery])()

    def chance(self, probability):
        return self.rng.random() < probability

    def fresh(self, kind):
        return f"{kind}{next(self.numbers)}"

    def known(self, kinds):
        return self.rng.choice([name for name in self.scope if name[0] in kinds] or [""])

    # ---- expressions

    def constant(self):
        value, name = self.rng.choice(VALUES), self.fresh("p")
        if self.chance(0.3):
            self.parameters[name] = value
        return Expression(f"${name}" if name in self.parameters else literal(value), lambda _: value)

    def scalar(self):
        name = self.known("nev")
        if self.chance(0.08):
            return combined("coalesce({}, {})", lambda a, b: b if a is None else a, self.scalar(), self.constant())
        if not name:
            return self.constant()
        return variable(name) if name[0] == "v" else property_of(name, self.rng.choice([*KEYS, "id"]))

    def comparison(self, left):
        sign = self.rng.choice(["=", *ev.COMPARISONS])
        sides = self.rng.sample([left, self.constant() if self.chance(0.6) else self.scalar()], 2)
        return combined(f"{{}} {sign} {{}}", lambda a, b: ev.compare(sign, a, b), *sides)

    def node_test(self, node):
        label, other, path = self.rng.choice(LABELS), self.known("n"), self.path(self.rng.randint(1, 2), None)
        path[self.rng.choice([0, -1])].variable = node
        count = Expression(path_text(path), lambda row: len(list(ev.matches(self.model, [path], row))))
        return self.rng.choice([
            Expression(f"{node}:{label}", lambda row: row[node] and label in row[node].names),
            combined("{} <> {}", lambda a, b: ev.compare("<>", a, b), variable(node), variable(other)),
            combined("id({}) = id({})", lambda a, b: ev.compare("=", a, b), variable(node), variable(other)),
            combined("EXISTS {{ MATCH {} }}", bool, count),
            combined("coalesce(size([{} | 1]), 0) > 1", lambda n: n > 1, count)])

    def predicate(self):
        kind, value = self.rng.randrange(14), self.scalar()
        if kind < 3:
            word = self.rng.choice(["AND", *ev.LOGIC])
            return combined(f"({{}} {word} {{}})", ev.LOGIC[word], self.predicate(), self.predicate())
        if kind == 3:
            return combined("NOT ({})", ev.negation, self.predicate())
        if kind == 4:
            return combined("{} IS NOT NULL", lambda a: a is not None, value)
        if kind == 5:
            return combined("{} IN [{}, {}, {}]", lambda a, *items: ev.either(*(ev.compare("=", a, b) for b in items)),
                            value, self.constant(), self.constant(), self.constant())
        if kind == 6:
            return combined("{} STARTS WITH 'a'", lambda a: a.startswith("a") if isinstance(a, str) else None, value)
        if kind == 7:
            return combined("({} AND {})", ev.LOGIC["AND"], self.comparison(value), self.comparison(value))
        return self.node_test(self.known("n")) if kind < 11 and self.known("n") else self.comparison(value)

    def where(self, probability):
        return combined(" WHERE {}", bool, self.predicate()) if self.chance(probability) else Expression("", lambda _: True)

    # ---- Patterns. `named` collects the variables of a MATCH. If it is None, no new variables may be introduced.

    def element(self, kind, named):
        names = self.rng.sample(LABELS if kind == "n" else TYPES, self.rng.choice([0, 0, 0, 1, 1, 1, 2])) + ["Unknown"] * self.chance(0.01)
        properties = {self.rng.choice(KEYS): self.rng.choice([self.constant, self.scalar])()} if self.chance(0.08) else {}
        element = ev.Element("", names, properties, self.rng.choice(["<", ">", ""]))
        if kind == "e" and self.chance(0.25):
            element.hops = self.rng.choice([(0, 0), (0, 1), (0, 2), (1, 1), (1, 2), (2, 2), (1, 3), (2, 3)])
            return element
        mine = named or []
        again = [name for name in self.scope + mine if name[0] == kind and (kind == "n" or (named is not None and name not in mine))]
        if again and self.chance(0.35 if kind == "n" else 0.15):
            element.variable = self.rng.choice(again)
        elif named is not None and self.chance(0.7):
            element.variable = self.fresh(kind)
        if element.variable and named is not None:
            named.append(element.variable)
        return element

    def path(self, length, named):
        return [self.element(kind, named) for kind in "ne" * length + "n"]

    # ---- clauses

    def match(self):
        named, optional, rows = [], self.chance(0.3 if self.scope else 0.05), []
        paths = [self.path(self.rng.choice([0, 1, 1, 1, 2, 2, 3]), named) for _ in range(1 + self.chance(0.25))]
        self.scope = list(dict.fromkeys(self.scope + named))
        where = self.where(0.5)
        self.text += f"{'OPTIONAL ' * optional}MATCH {', '.join(map(path_text, paths))}{where} "
        for row in self.rows:
            rows += list(filter(where, ev.matches(self.model, paths, row))) or [{**dict.fromkeys(named), **row}] * optional
            if len(rows) > 500:
                raise ev.TooLarge
        self.rows = rows

    def unwind(self):
        name, items = self.fresh("v"), [self.scalar() for _ in range(self.rng.randint(1, 3))]
        self.text += f"UNWIND [{', '.join(map(str, items))}] AS {name} "
        self.rows = [{**row, name: item(row)} for row in self.rows for item in items]
        self.scope.append(name)

    def subquery(self):
        name, node, path = self.fresh("v"), self.fresh("n"), self.path(1, None)
        path[-1].variable = node
        tail, result = self.rng.choice([("count({}) AS {}", lambda ids: [len(ids)]), ("DISTINCT {}.id AS {}", set),
                                        ("{0}.id AS {1} ORDER BY {1} LIMIT 2", lambda ids: sorted(ids)[:2])])
        imports = f"WITH {', '.join(self.scope)} " if self.scope else ""
        self.text += f"CALL {{ {imports}MATCH {path_text(path)} RETURN {tail.format(node, name)} }} "
        self.rows = [{**row, name: value} for row in self.rows
                     for value in result([found[node].properties["id"] for found in ev.matches(self.model, [path], row)])]
        self.scope.append(name)

    def project(self, word, items):
        aggregates, texts, unique = {}, [f"{item} AS {name}" for name, item in items.items()], self.chance(0.25)
        for _ in range(self.rng.choice([0, 0, 0, 1, 2]) or not items):
            name, (form, fold), of = self.fresh("v"), self.rng.choice(list(ev.AGGREGATES.items())), self.scalar()
            if self.chance(0.3):
                form, fold, of = "count(*)", len, lambda _: 1
            elif "count" in form and self.known("ne") and self.chance(0.6):
                of = variable(self.known("ne"))
            aggregates[name] = fold, of
            texts.append(f"{form.format(of)} AS {name}")
        self.text += f"{word} {'DISTINCT ' * unique}{', '.join(texts)}"
        plain = [{name: item(row) for name, item in items.items()} for row in self.rows]
        self.rows = ev.grouped(self.rows, items, aggregates) if aggregates or unique else plain
        self.scope, self.ordered = [*items, *aggregates], self.chance(0.35)
        if self.ordered:
            self.order()

    def order(self):
        """Orders by all columns, so that there is only one right answer."""
        keys = [(variable(name) if name[0] == "v" else property_of(name, "id"), self.chance(0.5)) for name in self.rng.sample(self.scope, len(self.scope))]
        for key, descending in reversed(keys):
            self.rows.sort(key=lambda row, key=key: ev.sort_key(key(row)), reverse=descending)
        skip, limit = self.rng.choice([0, 0, 1, 2]), self.rng.choice([None, 1, 3, 8])
        self.text += " ORDER BY " + ", ".join(f"{key}{' DESC' * descending}" for key, descending in keys)
        self.text += f" SKIP {skip}" * bool(skip) + f" LIMIT {limit}" * bool(limit)
        self.rows = self.rows[skip:][:limit]

    def carry(self):
        items = {self.fresh(name[0]) if self.chance(0.2) else name: variable(name) for name in self.scope if self.chance(0.7)}
        self.project("WITH", {**items, self.fresh("v"): self.scalar()} if self.chance(0.4) else items)
        where = self.where(0.3)
        self.text += f"{where} "
        self.rows = list(filter(where, self.rows))

    def write(self):
        """Adds a writing clause and applies it to the model. Later clauses must see all of the change."""
        name, key, value, label = self.known("ne"), self.rng.choice(KEYS), self.constant(), self.rng.choice(LABELS)
        if not name:
            return
        changes = [(f"SET {name}.{key} = {value}", lambda it: it.properties.update({key: value({})})),
                   (f"REMOVE {name}.{key}", lambda it: it.properties.pop(key, None))]
        if name[0] == "n":
            changes += [(f"SET {name}:{label}", lambda it: it.names.add(label)), (f"REMOVE {name}:{label}", lambda it: it.names.discard(label))]
        targets = [row[name] for row in self.rows if row[name]]
        if len(set(targets)) < 3 and self.chance(0.3):
            self.model.nodes = [node for node in self.model.nodes if node not in targets]
            self.model.edges = [edge for edge in self.model.edges if not {edge, *edge.ends} & set(targets)]
            self.scope = [self.fresh("v")]
            self.text += f"DETACH DELETE {name} WITH 1 AS {self.scope[0]} "
            self.rows = [{self.scope[0]: 1} for _ in self.rows]
        else:
            text, change = self.rng.choice(changes)
            for target in targets:
                change(target)
            self.text += f"{text} WITH * "
        self.match()

    def finish(self):
        self.project("RETURN", {self.fresh("v"): self.scalar() for _ in range(self.rng.randrange(4))})
        return [[row[name] for name in self.scope] for row in self.rows]
