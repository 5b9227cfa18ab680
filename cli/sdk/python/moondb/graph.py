"""client.graph: property graphs and Cypher."""

from collections.abc import Iterable
from typing import Any

from ._cypher import Params, identifier, run, with_params
from ._operation import Namespace, Runner, Steps, operation
from ._search import as_map, decode, option
from .encoding import Vector, decode_vector, encode_vector
from .types import GraphHit, GraphNode, QueryResult


class GraphCommands[R: Runner](Namespace[R]):
    @operation
    def create(self, graph: str) -> Steps[None]:
        """Creates an empty graph. The first write to a graph does so, too."""
        yield ["GRAPH.CREATE", graph]

    @operation
    def delete(self, graph: str) -> Steps[None]:
        yield ["GRAPH.DELETE", graph]

    @operation
    def list_graphs(self) -> Steps[list[str]]:
        return sorted(map(decode, (yield ["GRAPH.LIST"])))

    @operation
    def info(self, graph: str) -> Steps[dict[str, Any]]:
        """Returns the graph's statistics, including node_count and edge_count."""
        return as_map((yield ["GRAPH.INFO", graph]))

    @operation
    def query(self, graph: str, cypher: str, params: Params = None) -> Steps[QueryResult]:
        """Runs Cypher. Pass users' values in `params` and write $name in the query."""
        return run("GRAPH.QUERY", graph, cypher, params)

    @operation
    def ro_query(
        self, graph: str, cypher: str, params: Params = None, *, valid_at: int | None = None, as_of: int | None = None
    ) -> Steps[QueryResult]:
        """Like query(), but a write is an error. `valid_at` hides nodes and edges that were not valid at that time; `as_of` reads a
        retained past version."""
        return run("GRAPH.RO_QUERY", graph, cypher, params, valid_at=valid_at, as_of=as_of)

    @operation
    def explain(self, graph: str, cypher: str, params: Params = None) -> Steps[list[str]]:
        """The plan, a line for each operator."""
        return list(decode((yield ["GRAPH.EXPLAIN", graph, with_params(cypher, params)])))

    @operation
    def profile(self, graph: str, cypher: str, params: Params = None) -> Steps[list[str]]:
        """Runs the query and returns its plan with rows and times."""
        return list(decode((yield ["GRAPH.PROFILE", graph, with_params(cypher, params)])))

    @operation
    def vsearch(
        self,
        graph: str,
        start: int | str,
        hops: int,
        k: int,
        vector: Vector,
        *,
        field_name: str | None = None,
        edge_type: str | None = None,
        direction: str = "BOTH",
    ) -> Steps[list[GraphHit]]:
        """The k nodes within `hops` edges of `start` whose vectors are most similar. `direction` is IN, OUT or BOTH."""
        options = [*option("FIELD", field_name), *option("TYPE", edge_type), "DIRECTION", direction]
        # Send the vector as text, because the server would mistake raw bytes that happen to spell a number for text.
        numbers = " ".join(map(repr, decode_vector(encode_vector(vector))))
        rows = map(as_map, (yield ["GRAPH.VSEARCH", graph, start, hops, k, numbers, *options]))
        return [GraphHit(row["id"], float(row["score"]), row["graph_distance"]) for row in rows]

    # The following methods use Cypher, where a value keeps its type: GRAPH.ADDNODE would store "007" as the number 7.

    @operation
    def add_node(
        self, graph: str, label: str, /, *, vector_field: str = "vec", vector: Iterable[float] | None = None, **properties: Any
    ) -> Steps[int]:
        """Returns the node's id. The property `_key` links the node to a document."""
        set_vector = "" if vector is None else f" SET n.{identifier(vector_field)} = vecf32($vector)"
        cypher = f"CREATE (n:{identifier(label)}) SET n = $properties{set_vector} RETURN id(n)"
        result = yield from run("GRAPH.QUERY", graph, cypher, {"properties": properties, "vector": vector})
        return int(result.rows[0][0])

    @operation
    def add_edge(self, graph: str, src: int, dst: int, edge_type: str, /, weight: float | None = None, **properties: Any) -> Steps[int]:
        """Returns the edge's id."""
        ends = "MATCH (a) WHERE id(a) = $src MATCH (b) WHERE id(b) = $dst"
        cypher = f"{ends} CREATE (a)-[e:{identifier(edge_type)}]->(b) SET e = $properties RETURN id(e)"
        result = yield from run("GRAPH.QUERY", graph, cypher, {"src": src, "dst": dst, "properties": {**properties, "weight": weight}})
        if not result.rows:
            raise LookupError(f"graph {graph!r} lacks node {src} or node {dst}")
        return int(result.rows[0][0])

    @operation
    def neighbors(self, graph: str, node: int, *, edge_type: str | None = None, depth: int = 1) -> Steps[list[GraphNode]]:
        """The other nodes within `depth` edges, in either direction."""
        of_type = "" if edge_type is None else f":{identifier(edge_type)}"
        cypher = f"MATCH (a)-[{of_type}*1..{depth:d}]-(b) WHERE id(a) = $node AND id(b) <> $node RETURN DISTINCT b"
        return [row[0] for row in (yield from run("GRAPH.RO_QUERY", graph, cypher, {"node": node})).rows]
