use redis::{ErrorKind, Value, cmd};

use crate::cypher::{Names, identifier, needs_names, with_params};
use crate::encoding::option;
use crate::reply::{items, parse, unexpected};
use crate::{Fields, GraphNode, GraphValue, MoonClient, Result};

type Params<'a> = &'a [(&'a str, GraphValue)];

/// The answer to a Cypher query.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueryResult {
    pub headers: Vec<String>,
    pub rows: Vec<Vec<GraphValue>>,
    /// Lines such as `Nodes created: 1`.
    pub stats: Vec<String>,
}

/// Times in Unix milliseconds. By default: the present graph, with all its nodes and edges.
#[derive(Debug, Clone, Copy, Default)]
pub struct GraphTime {
    /// Hides the nodes and edges that were not valid at this time.
    pub valid_at: Option<i64>,
    /// Reads a retained graph as it was at this time.
    pub as_of: Option<i64>,
}

/// Which edges of a node are followed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Direction {
    In,
    Out,
    #[default]
    Both,
}

/// The options of a graph vector search. By default it follows all edges, and uses each node's first vector of the query's
/// length.
#[derive(Debug, Clone, Copy, Default)]
pub struct VsearchOptions<'a> {
    pub field: Option<&'a str>,
    pub edge_type: Option<&'a str>,
    pub direction: Direction,
}

/// A node that [`GraphCommands::vsearch`] found.
#[derive(Debug, Clone, PartialEq)]
pub struct GraphHit {
    pub id: i64,
    /// A cosine similarity: higher is nearer.
    pub score: f64,
    /// The number of edges from the start.
    pub hops: usize,
}

/// See [`MoonClient::graph`].
pub struct GraphCommands(pub(crate) MoonClient);

fn map_of(properties: Params) -> GraphValue {
    GraphValue::Map(properties.iter().map(|(name, value)| (name.to_string(), value.clone())).collect())
}

/// The last value of each row.
fn last_column(rows: &Value) -> Result<Vec<String>> {
    items(rows).iter().filter_map(|row| items(row).last()).map(parse).collect()
}

impl GraphCommands {
    /// Creates an empty graph. The first write to a graph does so, too.
    pub async fn create(&self, graph: &str) -> Result<()> {
        self.0.run(cmd("GRAPH.CREATE").arg(graph)).await
    }

    /// Deletes a graph with all its nodes and edges.
    pub async fn delete(&self, graph: &str) -> Result<()> {
        self.0.run(cmd("GRAPH.DELETE").arg(graph)).await
    }

    /// The names of all graphs.
    pub async fn list_graphs(&self) -> Result<Vec<String>> {
        self.0.run(&cmd("GRAPH.LIST")).await
    }

    /// The graph's statistics, including `node_count` and `edge_count`.
    pub async fn info(&self, graph: &str) -> Result<Fields> {
        Fields::of(&self.0.run(cmd("GRAPH.INFO").arg(graph)).await?)
    }

    /// Runs Cypher.
    pub async fn query(&self, graph: &str, cypher: &str) -> Result<QueryResult> {
        self.query_with_params(graph, cypher, &[]).await
    }

    /// Pass users' values in `params` and write `$name` in the query.
    pub async fn query_with_params(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<QueryResult> {
        self.run("GRAPH.QUERY", graph, cypher, params, GraphTime::default()).await
    }

    /// Like [`query_with_params`](Self::query_with_params), but a write is an error.
    pub async fn ro_query(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<QueryResult> {
        self.run("GRAPH.RO_QUERY", graph, cypher, params, GraphTime::default()).await
    }

    /// Like [`ro_query`](Self::ro_query), over the nodes and edges that were valid at a time in Unix milliseconds.
    pub async fn query_at(&self, graph: &str, cypher: &str, params: Params<'_>, valid_at: i64) -> Result<QueryResult> {
        self.query_in_time(graph, cypher, params, GraphTime { valid_at: Some(valid_at), as_of: None }).await
    }

    /// Like [`ro_query`](Self::ro_query), but filtered by valid time, on a retained past version, or both.
    pub async fn query_in_time(&self, graph: &str, cypher: &str, params: Params<'_>, time: GraphTime) -> Result<QueryResult> {
        self.run("GRAPH.RO_QUERY", graph, cypher, params, time).await
    }

    /// The plan, a line for each operator.
    pub async fn explain(&self, graph: &str, cypher: &str) -> Result<Vec<String>> {
        self.0.run(cmd("GRAPH.EXPLAIN").arg((graph, cypher))).await
    }

    /// Runs the query and returns its plan with rows and times.
    pub async fn profile(&self, graph: &str, cypher: &str) -> Result<Vec<String>> {
        self.0.run(cmd("GRAPH.PROFILE").arg((graph, cypher))).await
    }

    /// Like [`explain`](Self::explain), with parameters.
    pub async fn explain_with_params(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<Vec<String>> {
        self.explain(graph, &with_params(cypher, params)?).await
    }

    /// Like [`profile`](Self::profile), with parameters.
    pub async fn profile_with_params(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<Vec<String>> {
        self.profile(graph, &with_params(cypher, params)?).await
    }

    /// The `k` nodes within `hops` edges of `start` whose vectors are most similar. `start` is an id or a name.
    pub async fn vsearch(
        &self,
        graph: &str,
        start: impl ToString,
        hops: usize,
        k: usize,
        vector: &[f32],
        options: VsearchOptions<'_>,
    ) -> Result<Vec<GraphHit>> {
        // Send the vector as text, because the server would mistake raw bytes that happen to spell a number for text.
        let numbers = vector.iter().map(|value| format!("{value:?}")).collect::<Vec<_>>().join(" ");
        let direction = format!("{:?}", options.direction).to_uppercase();
        let filter = (option("FIELD", options.field), option("TYPE", options.edge_type), "DIRECTION", direction);
        let reply = self.0.run(cmd("GRAPH.VSEARCH").arg((graph, start.to_string(), hops, k, numbers, filter))).await?;
        let hit = |row: Fields| Ok(GraphHit { id: row.get("id")?, score: row.get("score")?, hops: row.get("graph_distance")? });
        items(&reply).iter().map(|row| hit(Fields::of(row)?)).collect()
    }

    /// Like [`add_node`](Self::add_node), with a vector for [`vsearch`](Self::vsearch) in the property `vector_field`.
    pub async fn add_node_with_vector(
        &self,
        graph: &str,
        label: &str,
        properties: Params<'_>,
        vector_field: &str,
        vector: &[f32],
    ) -> Result<i64> {
        let (label, field) = (identifier(label), identifier(vector_field));
        let cypher = format!("CREATE (n:{label}) SET n = $properties SET n.{field} = vecf32($vector) RETURN id(n)");
        let vector = GraphValue::List(vector.iter().map(|&value| f64::from(value).into()).collect());
        let params = [("properties", map_of(properties)), ("vector", vector)];
        self.created_id(graph, &cypher, &params).await?.ok_or_else(|| unexpected("an id"))
    }

    /// Returns the node's id.
    pub async fn add_node(&self, graph: &str, label: &str, properties: Params<'_>) -> Result<i64> {
        let cypher = format!("CREATE (n:{}) SET n = $properties RETURN id(n)", identifier(label));
        self.created_id(graph, &cypher, &[("properties", map_of(properties))]).await?.ok_or_else(|| unexpected("an id"))
    }

    /// Returns the edge's id.
    pub async fn add_edge(&self, graph: &str, src: i64, dst: i64, edge_type: &str, properties: Params<'_>) -> Result<i64> {
        let ends = "MATCH (a) WHERE id(a) = $src MATCH (b) WHERE id(b) = $dst";
        let cypher = format!("{ends} CREATE (a)-[e:{}]->(b) SET e = $properties RETURN id(e)", identifier(edge_type));
        let params = [("src", src.into()), ("dst", dst.into()), ("properties", map_of(properties))];
        self.created_id(graph, &cypher, &params)
            .await?
            .ok_or_else(|| (ErrorKind::Client, "the graph lacks one of the two nodes").into())
    }

    /// The other nodes within `depth` edges, in either direction.
    pub async fn neighbors(&self, graph: &str, node: i64, edge_type: Option<&str>, depth: usize) -> Result<Vec<GraphNode>> {
        let of_type = edge_type.map_or(String::new(), |name| format!(":{}", identifier(name)));
        let cypher = format!("MATCH (a)-[{of_type}*1..{depth}]-(b) WHERE id(a) = $node AND id(b) <> $node RETURN DISTINCT b");
        let cells = self.ro_query(graph, &cypher, &[("node", node.into())]).await?.rows.into_iter().flatten();
        Ok(cells.filter_map(|cell| if let GraphValue::Node(node) = cell { Some(node) } else { None }).collect())
    }

    async fn created_id(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<Option<i64>> {
        let cells = self.query_with_params(graph, cypher, params).await?.rows.concat();
        Ok(if let [GraphValue::Int(id)] = cells[..] { Some(id) } else { None })
    }

    /// Fetches the graph's names. They are not cached between queries, because a graph can be deleted and rebuilt.
    async fn names(&self, graph: &str, as_of: Option<i64>) -> Result<Names> {
        let mut pipeline = redis::pipe();
        for procedure in ["labels", "relationshipTypes", "propertyKeys"] {
            pipeline.cmd("GRAPH.RO_QUERY").arg((graph, format!("CALL db.{procedure}()"), option("AS_OF", as_of)));
        }
        let (labels, types, properties): (Value, Value, Value) = pipeline.query_async(&mut self.0.clone()).await?;
        let read = |table| last_column(items(table).get(1).ok_or_else(|| unexpected("rows"))?);
        Ok(Names { labels: read(&labels)?, types: read(&types)?, properties: read(&properties)? })
    }

    async fn run(&self, command: &str, graph: &str, cypher: &str, params: Params<'_>, time: GraphTime) -> Result<QueryResult> {
        let query = with_params(cypher, params)?;
        let reply: Value = self
            .0
            .run(cmd(command).arg((
                graph,
                query,
                "--compact",
                "--iso-times",
                option("VALID_AT", time.valid_at),
                option("AS_OF", time.as_of),
            )))
            .await?;
        match items(&reply) {
            [stats] => Ok(QueryResult { stats: parse(stats)?, ..QueryResult::default() }),
            [header, body, stats] => {
                let names = if needs_names(body) { self.names(graph, time.as_of).await? } else { Names::default() };
                let rows = items(body).iter().map(|row| names.read_all(row)).collect::<Result<_>>()?;
                Ok(QueryResult { headers: last_column(header)?, rows, stats: parse(stats)? })
            }
            _ => Err(unexpected("a header, rows and statistics")),
        }
    }
}
