use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use redis::{Cmd, ToRedisArgs, cmd};

use crate::encoding::option;
use crate::reply::{items, nearest, total};
use crate::text::create_command;
use crate::{
    Fields, GraphValue, Hits, KeyType, MoonClient, Result, SearchResult, SortBy, TextIndexOptions, encode_vector, escape,
};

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
    /// The options for indexing the field `vec` of the hashes under `doc:`.
    pub fn new(dim: usize, metric: Metric) -> Self {
        Self { dim, metric, prefix: "doc:", field: DEFAULT_FIELD, m: 16, ef_construction: 200, extra_schema: &[], retain: None }
    }
}

/// The rarer options of an index. By default: HNSW over FLOAT32 vectors in hashes.
#[derive(Debug, Clone, Copy)]
pub struct IndexTuning<'a> {
    /// With [`KeyType::Json`] the vector is the array `$.<field>`.
    pub on: KeyType,
    /// `HNSW` or `FLAT`.
    pub algorithm: &'a str,
    /// Such as `FLOAT16`. Search such an index with [`VectorCommands::search_raw`].
    pub dtype: &'a str,
    pub ef_runtime: Option<usize>,
    pub quantization: Option<&'a str>,
}

impl Default for IndexTuning<'_> {
    fn default() -> Self {
        Self { on: KeyType::Hash, algorithm: "HNSW", dtype: "FLOAT32", ef_runtime: None, quantization: None }
    }
}

/// The options of a navigation. By default it searches the field `vec` and follows graph edges for two hops, each adding 0.1 to
/// the distance.
#[derive(Debug, Clone, Copy)]
pub struct NavigateOptions<'a> {
    pub hops: usize,
    pub hop_penalty: f64,
    /// A TAG field that holds keys.
    pub links: Option<&'a str>,
    pub field: &'a str,
}

impl Default for NavigateOptions<'_> {
    fn default() -> Self {
        Self { hops: 2, hop_penalty: 0.1, links: None, field: DEFAULT_FIELD }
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
    pub(crate) fn knn<'c>(&self, command: &'c mut Cmd, blob: &[u8], k: usize) -> &'c mut Cmd {
        let among = self.filter.map_or("*".into(), |filter| format!("({filter})"));
        command.arg(format!("{among}=>[KNN {k} @{} $vector]", escape(self.field))).arg(("PARAMS", 2, "vector", blob));
        command
            .arg(self.return_fields.map(|fields| ("RETURN", fields.len() + 1, DISTANCE, fields)))
            .arg(option("AS_OF", self.as_of))
    }
}

/// The reply of FT.INFO.
#[derive(Debug, Clone, PartialEq)]
pub struct IndexInfo {
    pub num_docs: u64,
    pub prefixes: Vec<String>,
    /// The dimension of the first vector field.
    pub dimension: Option<usize>,
    pub percent_indexed: f64,
    pub indexing_failures: u64,
}

/// See [`MoonClient::vector`].
pub struct VectorCommands(pub(crate) MoonClient);

impl VectorCommands {
    /// Hashes that exist already are indexed in the background.
    pub async fn create_index(&self, name: &str, options: VectorIndexOptions<'_>) -> Result<()> {
        self.create_index_opts(name, options, IndexTuning::default()).await
    }

    /// Like [`create_index`](Self::create_index), over JSON, or with another algorithm or number type.
    pub async fn create_index_opts(&self, name: &str, options: VectorIndexOptions<'_>, tuning: IndexTuning<'_>) -> Result<()> {
        let metric = match options.metric {
            Metric::L2 => "L2",
            Metric::Cosine => "COSINE",
            Metric::InnerProduct => "IP",
        };
        let common = ("TYPE", tuning.dtype, "DIM", options.dim, "DISTANCE_METRIC", metric);
        let graph = ("M", options.m, "EF_CONSTRUCTION", options.ef_construction, option("EF_RUNTIME", tuning.ef_runtime));
        let is_hnsw = tuning.algorithm.eq_ignore_ascii_case("HNSW");
        let words = (common, option("QUANTIZATION", tuning.quantization), is_hnsw.then_some(graph)).to_redis_args();
        let path = (tuning.on == KeyType::Json).then(|| (format!("$[{}]", serde_json::Value::from(options.field)), "AS"));
        let definition = TextIndexOptions { on: tuning.on, language: None, retain: options.retain };
        let mut command = create_command(name, options.prefix, options.extra_schema, definition);
        self.0.create_index(command.arg((path, options.field, "VECTOR", tuning.algorithm, words.len(), words))).await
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
        self.search_raw(index, &encode_vector(vector), k, options).await
    }

    /// Like [`search_opts`](Self::search_opts), with a vector that is encoded as the field's number type.
    pub async fn search_raw(&self, index: &str, blob: &[u8], k: usize, options: SearchOptions<'_>) -> Result<Vec<SearchResult>> {
        nearest(&self.0.run(options.knn(cmd("FT.SEARCH").arg(index), blob, k).arg(("LIMIT", 0, k))).await?, DISTANCE)
    }

    /// A page of the `k` nearest documents, in any order, and without vectors unless they are named.
    pub async fn search_page(
        &self,
        index: &str,
        vector: &[f32],
        k: usize,
        options: SearchOptions<'_>,
        page: Range<usize>,
        order: Option<SortBy<'_>>,
    ) -> Result<Hits> {
        let mut command = cmd("FT.SEARCH");
        options.knn(command.arg(index), &encode_vector(vector), k).arg((
            option("SORTBY", order.map(SortBy::words)),
            "LIMIT",
            page.start,
            page.len(),
        ));
        let reply = self.0.run(&command).await?;
        self.0
            .page_of(index, Hits { total: total(&reply)?, hits: nearest(&reply, DISTANCE)? }, options.return_fields.is_none())
            .await
    }

    /// Finds documents similar to those with the keys `positive` and dissimilar to `negative`. The examples themselves are left
    /// out.
    pub async fn recommend(&self, index: &str, positive: &[&str], negative: &[&str], k: usize) -> Result<Vec<SearchResult>> {
        self.recommend_by(index, positive, negative, k, None).await
    }

    /// Like [`recommend`](Self::recommend), by the given vector field.
    pub async fn recommend_by(
        &self,
        index: &str,
        positive: &[&str],
        negative: &[&str],
        k: usize,
        field: Option<&str>,
    ) -> Result<Vec<SearchResult>> {
        let unlike = (!negative.is_empty()).then_some(("NEGATIVE", negative));
        let args = (index, "POSITIVE", positive, unlike, "K", k, option("FIELD", field));
        nearest(&self.0.run(cmd("FT.RECOMMEND").arg(args)).await?, DISTANCE)
    }

    /// Ranks the nearest documents together with those they link to. `links` is a TAG field that holds keys.
    pub async fn navigate(&self, index: &str, vector: &[f32], k: usize, hops: usize, links: &str) -> Result<Vec<SearchResult>> {
        self.navigate_opts(index, vector, k, NavigateOptions { hops, links: Some(links), ..NavigateOptions::default() }).await
    }

    /// Like [`navigate`](Self::navigate), with all options.
    pub async fn navigate_opts(
        &self,
        index: &str,
        vector: &[f32],
        k: usize,
        options: NavigateOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        let mut command = cmd("FT.NAVIGATE");
        SearchOptions { field: options.field, ..SearchOptions::default() }
            .knn(command.arg(index), &encode_vector(vector), k)
            .arg(("HOPS", options.hops, "HOP_PENALTY", options.hop_penalty, option("LINKS", options.links)));
        nearest(&self.0.run(&command).await?, "__final_score")
    }

    /// The keys within `depth` edges of `keys`, each with its number of hops. Nodes name their documents in the property `_key`.
    pub async fn expand(&self, keys: &[&str], depth: usize, graph: &str) -> Result<Vec<(String, usize)>> {
        let keys = GraphValue::List(keys.iter().map(|&key| key.into()).collect());
        let start = self.0.graph().ro_query(graph, "MATCH (a) WHERE a._key IN $keys RETURN id(a)", &[("keys", keys)]).await?;
        let mut frontier = start.rows.concat();
        let id = |cell: &GraphValue| if let GraphValue::Int(id) = cell { Some(*id) } else { None };
        let (mut seen, mut found): (HashSet<_>, _) = (frontier.iter().map(id).collect(), Vec::new());
        for hops in 1..=depth {
            if frontier.is_empty() {
                break;
            }
            let query = "MATCH (a)--(b) WHERE id(a) IN $ids RETURN DISTINCT id(b), b._key";
            let ids = GraphValue::List(std::mem::take(&mut frontier));
            for row in self.0.graph().ro_query(graph, query, &[("ids", ids)]).await?.rows {
                let [node, key] = &row[..] else { continue };
                if seen.insert(id(node)) {
                    frontier.push(node.clone());
                    found.extend(if let GraphValue::String(key) = key { Some((key.clone(), hops)) } else { None });
                }
            }
        }
        Ok(found)
    }
}
