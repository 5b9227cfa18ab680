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

    /// Has `node_count` and `edge_count`, among others.
    pub async fn info(&self, graph: &str) -> Result<Fields> {
        Fields::of(&self.0.run(cmd("GRAPH.INFO").arg(graph)).await?)
    }

    /// Runs Cypher.
    pub async fn query(&self, graph: &str, cypher: &str) -> Result<QueryResult> {
        self.query_with_params(graph, cypher, &[]).await
    }

    /// Pass users' values in `params` and write `$name` in the query.
    pub async fn query_with_params(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<QueryResult> {
        self.run("GRAPH.QUERY", graph, cypher, params, None).await
    }

    /// Like [`query_with_params`](Self::query_with_params), but a write is an error.
    pub async fn ro_query(&self, graph: &str, cypher: &str, params: Params<'_>) -> Result<QueryResult> {
        self.run("GRAPH.RO_QUERY", graph, cypher, params, None).await
    }

    /// Like [`ro_query`](Self::ro_query), over the nodes and edges that were valid at a time in Unix milliseconds.
    pub async fn query_at(&self, graph: &str, cypher: &str, params: Params<'_>, valid_at: i64) -> Result<QueryResult> {
        self.run("GRAPH.RO_QUERY", graph, cypher, params, Some(valid_at)).await
    }

    /// The plan, a line for each operator.
    pub async fn explain(&self, graph: &str, cypher: &str) -> Result<Vec<String>> {
        self.0.run(cmd("GRAPH.EXPLAIN").arg((graph, cypher))).await
    }

    /// Runs the query and returns its plan with rows and times.
    pub async fn profile(&self, graph: &str, cypher: &str) -> Result<Vec<String>> {
        self.0.run(cmd("GRAPH.PROFILE").arg((graph, cypher))).await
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

    /// Not kept between queries: a graph can be deleted and built again.
    async fn names(&self, graph: &str) -> Result<Names> {
        let mut pipeline = redis::pipe();
        for procedure in ["labels", "relationshipTypes", "propertyKeys"] {
            pipeline.cmd("GRAPH.RO_QUERY").arg((graph, format!("CALL db.{procedure}()")));
        }
        let (labels, types, properties): (Value, Value, Value) = pipeline.query_async(&mut self.0.clone()).await?;
        let read = |table| last_column(items(table).get(1).ok_or_else(|| unexpected("rows"))?);
        Ok(Names { labels: read(&labels)?, types: read(&types)?, properties: read(&properties)? })
    }

    async fn run(
        &self,
        command: &str,
        graph: &str,
        cypher: &str,
        params: Params<'_>,
        valid_at: Option<i64>,
    ) -> Result<QueryResult> {
        let query = with_params(cypher, params)?;
        let reply: Value =
            self.0.run(cmd(command).arg((graph, query, "--compact", "--iso-times", option("VALID_AT", valid_at)))).await?;
        match items(&reply) {
            [stats] => Ok(QueryResult { stats: parse(stats)?, ..QueryResult::default() }),
            [header, body, stats] => {
                let names = if needs_names(body) { self.names(graph).await? } else { Names::default() };
                let rows = items(body).iter().map(|row| names.read_all(row)).collect::<Result<_>>()?;
                Ok(QueryResult { headers: last_column(header)?, rows, stats: parse(stats)? })
            }
            _ => Err(unexpected("a header, rows and statistics")),
        }
    }
}
