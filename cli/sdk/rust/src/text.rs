use std::time::Duration;

use redis::{Cmd, Value, cmd};

use crate::encoding::{millis, option};
use crate::reply::{documents, items, results};
use crate::{Fields, MoonClient, Result, SearchOptions, SearchResult, encode_vector};

/// Candidates that a hybrid search takes from each side, at least.
const HYBRID_WINDOW: usize = 60;

pub(crate) fn create_command(name: &str, prefix: &str, schema: &[(&str, &str)], retain: Option<Duration>) -> Cmd {
    let mut command = cmd("FT.CREATE");
    command.arg((name, "ON", "HASH", "PREFIX", 1, prefix, retain.map(|time| ("TEMPORAL", "RETAIN", millis(time))), "SCHEMA"));
    for (field, kind) in schema {
        command.arg(field).arg(kind.split_whitespace().collect::<Vec<_>>());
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
        self.0.run(&create_command(name, prefix, schema, None)).await
    }

    /// An index that keeps history for [`search_as_of`](Self::search_as_of).
    pub async fn create_temporal_index(&self, name: &str, prefix: &str, schema: &[(&str, &str)], retain: Duration) -> Result<()> {
        self.0.run(&create_command(name, prefix, schema, Some(retain))).await
    }

    /// The best matches by BM25. [`any_word`](crate::any_word) makes a query of free text.
    pub async fn search(&self, index: &str, query: &str, offset: usize, limit: usize) -> Result<Vec<SearchResult>> {
        documents(&self.0.run(cmd("FT.SEARCH").arg((index, query, "WITHSCORES", "LIMIT", offset, limit))).await?, true)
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
        let args = (index, query, "WITHSCORES", "LIMIT", offset, limit, "AS_OF", as_of);
        documents(&self.0.run(cmd("FT.SEARCH").arg(args)).await?, true)
    }

    /// Words and a vector in one ranking, by reciprocal rank.
    pub async fn hybrid_search(
        &self,
        index: &str,
        query: &str,
        vector: &[f32],
        limit: usize,
        options: SearchOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        let window = limit.max(HYBRID_WINDOW);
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
            .arg(("COMBINE", "RRF", 2, "WINDOW", window, "LOAD", load.len(), load))
            .arg(options.return_fields.is_none().then_some(("LOAD", "*")))
            .arg(option("AS_OF", options.as_of)) // refused by the server rather than ignored
            .arg(("LIMIT", 0, limit, "PARAMS", 2, "vector", encode_vector(vector)));
        let rows = results(&self.0.run(&command).await?)?;
        rows.into_iter()
            .map(|fields| Ok(SearchResult { key: fields.get("__key")?, score: fields.get("__score")?, fields }))
            .collect()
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
