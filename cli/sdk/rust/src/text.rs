use std::ops::Range;
use std::time::Duration;

use redis::{Cmd, Value, cmd};

use crate::encoding::{millis, option};
use crate::reply::{documents, items, results, total};
use crate::{Fields, Hits, MoonClient, Result, SearchOptions, SearchResult, SortBy, encode_sparse, encode_vector};

/// The minimum number of candidates that a hybrid search takes from each of its searches.
const HYBRID_WINDOW: usize = 60;

/// Which keys an index covers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyType {
    #[default]
    Hash,
    /// JSON documents. Fields are then given with an alias, as in `"$.title AS title"`.
    Json,
}

/// By default: hashes, English, no history.
#[derive(Debug, Clone, Copy, Default)]
pub struct TextIndexOptions<'a> {
    pub on: KeyType,
    pub language: Option<&'a str>,
    pub retain: Option<Duration>,
}

/// By default: the first ten hits with all their fields.
#[derive(Debug, Clone, Copy)]
pub struct TextSearchOptions<'a> {
    pub offset: usize,
    pub limit: usize,
    pub return_fields: Option<&'a [&'a str]>,
    /// Marks the matches in these fields, or in all if the list is empty.
    pub highlight: Option<&'a [&'a str]>,
    pub language: Option<&'a str>,
    pub as_of: Option<i64>,
}

impl Default for TextSearchOptions<'_> {
    fn default() -> Self {
        Self { offset: 0, limit: 10, return_fields: None, highlight: None, language: None, as_of: None }
    }
}

/// By default: words and one dense vector, fused by reciprocal rank.
#[derive(Debug, Clone, Copy)]
pub struct HybridOptions<'a> {
    pub search: SearchOptions<'a>,
    /// A sparse vector, as pairs of dimension and weight, which adds a third ranking.
    pub sparse: Option<&'a [(u32, f32)]>,
    pub sparse_field: &'a str,
    /// If not empty, scores are added with these factors for words, vector and sparse vector.
    pub weights: &'a [f64],
    pub k_per_stream: usize,
}

impl Default for HybridOptions<'_> {
    fn default() -> Self {
        Self {
            search: SearchOptions::default(),
            sparse: None,
            sparse_field: "sparse_vec",
            weights: &[],
            k_per_stream: HYBRID_WINDOW,
        }
    }
}

pub(crate) fn create_command(name: &str, prefix: &str, schema: &[(&str, &str)], options: TextIndexOptions) -> Cmd {
    let mut command = cmd("FT.CREATE");
    let on = if options.on == KeyType::Json { "JSON" } else { "HASH" };
    let history = options.retain.map(|time| ("TEMPORAL", "RETAIN", millis(time)));
    command.arg((name, "ON", on, "PREFIX", 1, prefix, option("LANGUAGE", options.language), history, "SCHEMA"));
    for (field, kind) in schema {
        match field.rsplit_once(" AS ").filter(|_| field.starts_with('$')) {
            Some((path, alias)) => command.arg((path, "AS", alias)),
            None => command.arg(field),
        }
        .arg(kind.split_whitespace().collect::<Vec<_>>());
    }
    command
}

/// The steps of [`TextCommands::aggregate`]. Fields are written as in FT.AGGREGATE: `@price`.
#[derive(Debug, Clone, Default)]
pub struct Aggregation(Vec<String>);

impl Aggregation {
    fn with(mut self, words: &[&str]) -> Self {
        self.0.extend(words.iter().map(ToString::to_string));
        self
    }

    /// Reads these fields from the documents.
    pub fn load(self, fields: &[&str]) -> Self {
        self.with(&["LOAD", &fields.len().to_string()]).with(fields)
    }

    /// Keeps `count` rows, after skipping `offset`.
    pub fn limit(self, offset: usize, count: usize) -> Self {
        self.with(&["LIMIT", &offset.to_string(), &count.to_string()])
    }

    /// Makes the server give up after this time.
    pub fn timeout(self, time: Duration) -> Self {
        Self([vec!["TIMEOUT".into(), millis(time).to_string()], self.0].concat())
    }

    /// One row for each combination of values.
    pub fn group_by(self, fields: &[&str]) -> Self {
        self.with(&["GROUPBY", &fields.len().to_string()]).with(fields)
    }

    /// A value for each group: `reduce("AVG", &["@price"], "mean")`.
    pub fn reduce(self, function: &str, args: &[&str], alias: &str) -> Self {
        self.with(&["REDUCE", function, &args.len().to_string()]).with(args).with(&["AS", alias])
    }

    /// Adds a computed field.
    pub fn apply(self, expression: &str, alias: &str) -> Self {
        self.with(&["APPLY", expression, "AS", alias])
    }

    /// Keeps the rows for which the expression is true.
    pub fn filter(self, expression: &str) -> Self {
        self.with(&["FILTER", expression])
    }

    /// Keeps the first `limit` rows in an order such as `&["@mean", "DESC"]`.
    pub fn sort_by(self, order: &[&str], limit: usize) -> Self {
        self.with(&["SORTBY", &order.len().to_string()]).with(order).with(&["LIMIT", "0", &limit.to_string()])
    }
}

/// See [`MoonClient::text`].
pub struct TextCommands(pub(crate) MoonClient);

impl TextCommands {
    /// `schema` is like `&[("title", "TEXT WEIGHT 2"), ("price", "NUMERIC")]`.
    pub async fn create_index(&self, name: &str, prefix: &str, schema: &[(&str, &str)]) -> Result<()> {
        self.create_index_opts(name, prefix, schema, TextIndexOptions::default()).await
    }

    /// Like [`create_index`](Self::create_index), over JSON, in another language or with history.
    pub async fn create_index_opts(
        &self,
        name: &str,
        prefix: &str,
        schema: &[(&str, &str)],
        options: TextIndexOptions<'_>,
    ) -> Result<()> {
        self.0.create_index(&create_command(name, prefix, schema, options)).await
    }

    /// `delete_docs` also deletes the documents, so other indexes over them lose them too.
    pub async fn drop_index(&self, name: &str, delete_docs: bool) -> Result<()> {
        self.0.vector().drop_index(name, delete_docs).await
    }

    /// An index that keeps history for [`search_as_of`](Self::search_as_of).
    pub async fn create_temporal_index(&self, name: &str, prefix: &str, schema: &[(&str, &str)], retain: Duration) -> Result<()> {
        self.create_index_opts(name, prefix, schema, TextIndexOptions { retain: Some(retain), ..Default::default() }).await
    }

    /// The best matches by BM25. [`any_word`](crate::any_word) makes a query of free text.
    pub async fn search(&self, index: &str, query: &str, offset: usize, limit: usize) -> Result<Vec<SearchResult>> {
        self.search_opts(index, query, TextSearchOptions { offset, limit, ..Default::default() }).await
    }

    /// Like [`search`](Self::search), with highlighting, fewer returned fields or another language.
    pub async fn search_opts(&self, index: &str, query: &str, options: TextSearchOptions<'_>) -> Result<Vec<SearchResult>> {
        Ok(self.by_words(index, query, options, None).await?.hits)
    }

    /// Like [`search_opts`](Self::search_opts), with the total, in any order, and without vectors unless they are named.
    pub async fn search_page(
        &self,
        index: &str,
        query: &str,
        options: TextSearchOptions<'_>,
        order: Option<SortBy<'_>>,
    ) -> Result<Hits> {
        self.0.page_of(index, self.by_words(index, query, options, order).await?, options.return_fields.is_none()).await
    }

    async fn by_words(
        &self,
        index: &str,
        query: &str,
        options: TextSearchOptions<'_>,
        order: Option<SortBy<'_>>,
    ) -> Result<Hits> {
        // RETURN 0 would change the shape of the reply, so an empty list asks for a field that no document has.
        let returned = options.return_fields.map(|fields| if fields.is_empty() { &["__none"] } else { fields });
        let marked =
            options.highlight.map(|fields| ("HIGHLIGHT", (!fields.is_empty()).then_some(("FIELDS", fields.len(), fields))));
        let mut command = cmd("FT.SEARCH");
        command.arg((index, query, "WITHSCORES", returned.map(|fields| ("RETURN", fields.len(), fields)), marked)).arg((
            option("LANGUAGE", options.language),
            option("SORTBY", order.map(SortBy::words)),
            "LIMIT",
            options.offset,
            options.limit,
            option("AS_OF", options.as_of),
        ));
        let reply = self.0.run(&command).await?;
        Ok(Hits { total: total(&reply)?, hits: documents(&reply, true)? })
    }

    /// Like [`search`](Self::search), among the documents of an earlier time.
    pub async fn search_as_of(
        &self,
        index: &str,
        query: &str,
        offset: usize,
        limit: usize,
        as_of: i64,
    ) -> Result<Vec<SearchResult>> {
        self.search_opts(index, query, TextSearchOptions { offset, limit, as_of: Some(as_of), ..Default::default() }).await
    }

    /// Fuses a text search and a vector search by reciprocal rank.
    pub async fn hybrid_search(
        &self,
        index: &str,
        query: &str,
        vector: &[f32],
        limit: usize,
        options: SearchOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        self.hybrid_search_opts(index, query, vector, limit, HybridOptions { search: options, ..Default::default() }).await
    }

    /// Like [`hybrid_search`](Self::hybrid_search), with a sparse vector or with weights.
    pub async fn hybrid_search_opts(
        &self,
        index: &str,
        query: &str,
        vector: &[f32],
        limit: usize,
        hybrid: HybridOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        Ok(self.fuse(index, query, vector, hybrid, 0..limit, None).await?.hits)
    }

    /// A page of the results of [`hybrid_search_opts`](Self::hybrid_search_opts), in any order, and without vectors unless they
    /// are named. Each search contributes its first `k_per_stream` hits, and paging ends with that fused list.
    pub async fn hybrid_search_page(
        &self,
        index: &str,
        query: &str,
        vector: &[f32],
        hybrid: HybridOptions<'_>,
        page: Range<usize>,
        order: Option<SortBy<'_>>,
    ) -> Result<Hits> {
        self.0
            .page_of(index, self.fuse(index, query, vector, hybrid, page, order).await?, hybrid.search.return_fields.is_none())
            .await
    }

    async fn fuse(
        &self,
        index: &str,
        query: &str,
        vector: &[f32],
        hybrid: HybridOptions<'_>,
        page: Range<usize>,
        order: Option<SortBy<'_>>,
    ) -> Result<Hits> {
        let (options, window) = (hybrid.search, page.len().max(hybrid.k_per_stream));
        let factors: Vec<_> = ["ALPHA", "BETA", "GAMMA"].into_iter().zip(hybrid.weights).collect();
        let fusion = if factors.is_empty() { "RRF" } else { "LINEAR" };
        let sparse = hybrid.sparse.map(|weights| ("sparse", encode_sparse(weights)));
        let load: Vec<_> = ["__key", "__score"]
            .iter()
            .chain(options.return_fields.unwrap_or_default())
            .map(|field| format!("@{field}"))
            .collect();
        let mut command = cmd("FT.HYBRID");
        command
            .arg((index, "SEARCH", options.filter.map_or(query.into(), |filter| format!("({query}) ({filter})"))))
            .arg(("VSIM", format!("@{}", options.field), "$vector", "KNN", 2, "K", window))
            .arg(options.filter.map(|filter| ("FILTER", filter)))
            .arg(hybrid.sparse.map(|_| ("SPARSE", format!("@{}", hybrid.sparse_field), "$sparse")))
            .arg(("COMBINE", fusion, 2 + 2 * factors.len(), factors, "WINDOW", window, "LOAD", load.len(), load))
            .arg(options.return_fields.is_none().then_some(("LOAD", "*")))
            .arg(option("AS_OF", options.as_of)) // refused by the server rather than ignored
            .arg(
                order.map(SortBy::words).map(|(field, direction)| ("SORTBY", 4, format!("@{field}"), direction, "@__key", "ASC")),
            )
            .arg(("LIMIT", page.start, page.len()))
            .arg(("PARAMS", if sparse.is_some() { 4 } else { 2 }, "vector", encode_vector(vector), sparse));
        let reply = self.0.run(&command).await?;
        let hit = |fields: Fields| Ok(SearchResult { key: fields.get("__key")?, score: fields.get("__score")?, fields });
        Ok(Hits { total: total(&reply)?, hits: results(&reply)?.into_iter().map(hit).collect::<Result<_>>()? })
    }

    /// The rows after all steps.
    pub async fn aggregate(&self, index: &str, query: &str, steps: &Aggregation) -> Result<Vec<Fields>> {
        let reply: Value = self.0.run(cmd("FT.AGGREGATE").arg((index, query, &steps.0))).await?;
        match items(&reply) {
            [_total, rows @ ..] => rows.iter().map(Fields::of).collect(),
            [] => results(&reply)?.iter().map(|row| Fields::of(row.value("extra_attributes")?)).collect(),
        }
    }
}
