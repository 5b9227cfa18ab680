use std::time::Duration;

use redis::{Cmd, cmd};

use crate::encoding::option;
use crate::reply::{items, nearest};
use crate::text::create_command;
use crate::{Fields, MoonClient, Result, SearchResult, encode_vector, escape};

pub(crate) const DEFAULT_FIELD: &str = "vec";
pub(crate) const DISTANCE: &str = "__vec_score";

/// How the distance between two vectors is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    L2,
    Cosine,
    InnerProduct,
}

/// An HNSW index of FLOAT32 vectors.
#[derive(Debug, Clone)]
pub struct VectorIndexOptions<'a> {
    pub dim: usize,
    pub metric: Metric,
    pub prefix: &'a str,
    pub field: &'a str,
    pub m: usize,
    pub ef_construction: usize,
    /// More fields, to filter by: `&[("topic", "TAG")]`.
    pub extra_schema: &'a [(&'a str, &'a str)],
    /// Keeps history for [`SearchOptions::as_of`].
    pub retain: Option<Duration>,
}

impl VectorIndexOptions<'_> {
    /// For the field `vec` of the hashes under `doc:`.
    pub fn new(dim: usize, metric: Metric) -> Self {
        Self { dim, metric, prefix: "doc:", field: DEFAULT_FIELD, m: 16, ef_construction: 200, extra_schema: &[], retain: None }
    }
}

/// By default: the field `vec`, all documents, all their fields.
#[derive(Debug, Clone, Copy)]
pub struct SearchOptions<'a> {
    pub field: &'a str,
    /// A query that the documents must match.
    pub filter: Option<&'a str>,
    pub return_fields: Option<&'a [&'a str]>,
    /// Searches the documents of an earlier time. Not for hybrid searches.
    pub as_of: Option<i64>,
}

impl Default for SearchOptions<'_> {
    fn default() -> Self {
        Self { field: DEFAULT_FIELD, filter: None, return_fields: None, as_of: None }
    }
}

impl SearchOptions<'_> {
    /// Appends the KNN query and its vector.
    pub(crate) fn knn<'c>(&self, command: &'c mut Cmd, vector: &[f32], k: usize) -> &'c mut Cmd {
        let among = self.filter.map_or("*".into(), |filter| format!("({filter})"));
        command.arg(format!("{among}=>[KNN {k} @{} $vector]", escape(self.field))).arg((
            "PARAMS",
            2,
            "vector",
            encode_vector(vector),
        ));
        command
            .arg(self.return_fields.map(|fields| ("RETURN", fields.len() + 1, DISTANCE, fields)))
            .arg(option("AS_OF", self.as_of))
    }
}

/// What FT.INFO tells.
#[derive(Debug, Clone, PartialEq)]
pub struct IndexInfo {
    pub num_docs: u64,
    pub prefixes: Vec<String>,
    /// Of the first vector field.
    pub dimension: Option<usize>,
    pub percent_indexed: f64,
    pub indexing_failures: u64,
}

/// See [`MoonClient::vector`].
pub struct VectorCommands(pub(crate) MoonClient);

impl VectorCommands {
    /// Hashes that exist already are indexed in the background.
    pub async fn create_index(&self, name: &str, options: VectorIndexOptions<'_>) -> Result<()> {
        let metric = match options.metric {
            Metric::L2 => "L2",
            Metric::Cosine => "COSINE",
            Metric::InnerProduct => "IP",
        };
        let mut command = create_command(name, options.prefix, options.extra_schema, options.retain);
        command.arg((options.field, "VECTOR", "HNSW", 10, "TYPE", "FLOAT32", "DIM", options.dim, "DISTANCE_METRIC", metric));
        self.0.run(command.arg(("M", options.m, "EF_CONSTRUCTION", options.ef_construction))).await
    }

    /// `delete_docs` also deletes the hashes, so other indexes over them lose them too.
    pub async fn drop_index(&self, name: &str, delete_docs: bool) -> Result<()> {
        self.0.run(cmd("FT.DROPINDEX").arg(name).arg(delete_docs.then_some("DD"))).await
    }

    /// The indexes of this database.
    pub async fn list_indexes(&self) -> Result<Vec<String>> {
        self.0.run(&cmd("FT._LIST")).await
    }

    /// The size and state of an index.
    pub async fn index_info(&self, name: &str) -> Result<IndexInfo> {
        let info = Fields::of(&self.0.run(cmd("FT.INFO").arg(name)).await?)?;
        Ok(IndexInfo {
            num_docs: info.get("num_docs")?,
            prefixes: Fields::of(info.value("index_definition")?)?.get("prefixes")?,
            dimension: items(info.value("attributes")?).iter().find_map(|field| Fields::of(field).ok()?.get("dim").ok()),
            percent_indexed: info.get("percent_indexed")?,
            indexing_failures: info.get("hash_indexing_failures")?,
        })
    }

    /// The `k` nearest documents, nearest first.
    pub async fn search(&self, index: &str, vector: &[f32], k: usize) -> Result<Vec<SearchResult>> {
        self.search_opts(index, vector, k, SearchOptions::default()).await
    }

    /// Like [`search`](Self::search), with a filter, another vector field or fewer returned fields.
    pub async fn search_opts(
        &self,
        index: &str,
        vector: &[f32],
        k: usize,
        options: SearchOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        nearest(&self.0.run(options.knn(cmd("FT.SEARCH").arg(index), vector, k).arg(("LIMIT", 0, k))).await?, DISTANCE)
    }

    /// Documents like those with the keys `positive` and unlike `negative`, without these examples.
    pub async fn recommend(&self, index: &str, positive: &[&str], negative: &[&str], k: usize) -> Result<Vec<SearchResult>> {
        let unlike = (!negative.is_empty()).then_some(("NEGATIVE", negative));
        nearest(&self.0.run(cmd("FT.RECOMMEND").arg((index, "POSITIVE", positive, unlike, "K", k))).await?, DISTANCE)
    }

    /// Ranks the nearest documents together with those they link to. `links` is a TAG field that holds keys.
    pub async fn navigate(&self, index: &str, vector: &[f32], k: usize, hops: usize, links: &str) -> Result<Vec<SearchResult>> {
        let mut command = cmd("FT.NAVIGATE");
        SearchOptions::default().knn(command.arg(index), vector, k).arg(("HOPS", hops, "LINKS", links));
        nearest(&self.0.run(&command).await?, "__final_score")
    }
}
