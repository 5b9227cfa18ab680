"""Runs Cypher queries over RESP3, whose replies carry exact types."""


def decoded(value):
    if isinstance(value, list):
        return [decoded(item) for item in value]
    if isinstance(value, dict):
        return {decoded(key): decoded(item) for key, item in value.items()}
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else value


def literal(value):
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(literal, value))}]"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {literal(item)}" for key, item in value.items()) + "}"
    return "null" if value is None else repr(value)


class Graph:
    def __init__(self, client, key="g"):
        self.client, self.key = client, key

    def table(self, query, *options, **parameters):
        """Runs a query, and returns its columns and rows."""
        if parameters:
            query = "CYPHER " + "".join(f"`{name}`={literal(value)} " for name, value in parameters.items()) + query
        reply = self.client.call("GRAPH.QUERY", self.key, query, *options)
        return decoded(reply[:2]) if len(reply) == 3 else ([], [])

    def rows(self, query, *options, **parameters):
        return self.table(query, *options, **parameters)[1]

    def value(self, expression, **parameters):
        return self.rows(f"RETURN {expression}", **parameters)[0][0]

    def clear(self):
        self.client.call("DEL", self.key)
