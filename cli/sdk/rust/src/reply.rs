//! Replies of the FT.* commands, in RESP2 or RESP3.

use std::collections::HashMap;

use redis::{FromRedisValue, ParsingError, Value};

use crate::{Error, Result};

pub(crate) fn parse<T: FromRedisValue>(value: &Value) -> Result<T> {
    Ok(T::from_redis_value_ref(value)?)
}

pub(crate) fn unexpected(what: &str) -> Error {
    ParsingError::from(format!("the reply lacks {what}")).into()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_sequence().unwrap_or_default()
}

/// The fields of a document or of a row.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Fields(pub HashMap<String, Value>);

impl Fields {
    /// A field as a `String`, a number, a `Vec<u8>` and so on. It is an error if the field is missing.
    pub fn get<T: FromRedisValue>(&self, name: &str) -> Result<T> {
        parse(self.value(name)?)
    }

    pub(crate) fn value(&self, name: &str) -> Result<&Value> {
        self.0.get(name).ok_or_else(|| unexpected(name))
    }

    /// Builds the fields from a map reply, or from an array in which names and values alternate.
    pub(crate) fn of(reply: &Value) -> Result<Self> {
        let pairs: Vec<_> = match reply {
            Value::Map(pairs) => pairs.iter().map(|(name, value)| (name, value)).collect(),
            _ => items(reply).as_chunks().0.iter().map(|[name, value]| (name, value)).collect(),
        };
        pairs.into_iter().map(|(name, value)| Ok((parse(name)?, value.clone()))).collect::<Result<_>>().map(Self)
    }
}

/// A document that a search found.
#[derive(Debug, Clone, PartialEq)]
pub struct SearchResult {
    pub key: String,
    /// A distance in vector searches, where lower is nearer. A relevance in text and hybrid searches, where higher is better.
    pub score: f64,
    pub fields: Fields,
}

/// The list `results` of a reply that is a map.
pub(crate) fn results(reply: &Value) -> Result<Vec<Fields>> {
    items(Fields::of(reply)?.value("results")?).iter().map(Fields::of).collect()
}

/// The number of hits on all pages.
pub(crate) fn total(reply: &Value) -> Result<u64> {
    match items(reply) {
        [Value::Int(total), ..] => Ok(total.unsigned_abs()),
        _ => Fields::of(reply)?.get("total_results"),
    }
}

/// Parses the hits of a search. A key that expired during the search is left out.
pub(crate) fn documents(reply: &Value, with_scores: bool) -> Result<Vec<SearchResult>> {
    let mut hits = Vec::new();
    let mut add = |key: &Value, score: Option<&Value>, content: &Value| -> Result<()> {
        if *content != Value::Nil {
            hits.push(SearchResult { key: parse(key)?, score: score.map_or(Ok(0.0), parse)?, fields: Fields::of(content)? });
        }
        Ok(())
    };
    if let [_total, rows @ ..] = items(reply) {
        for row in rows.chunks_exact(2 + usize::from(with_scores)) {
            add(&row[0], with_scores.then_some(&row[1]), &row[row.len() - 1])?;
        }
    } else {
        for row in results(reply)? {
            add(row.value("id")?, row.0.get("score"), row.value("extra_attributes")?)?;
        }
    }
    Ok(hits)
}

/// The hits of a vector search, which have their score in a field.
pub(crate) fn nearest(reply: &Value, score_field: &str) -> Result<Vec<SearchResult>> {
    documents(reply, false)?.into_iter().map(|hit| Ok(SearchResult { score: hit.fields.get(score_field)?, ..hit })).collect()
}
