//! Pages of hits: with their total, and without the vectors of their documents.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redis::{ParsingError, Value, cmd};
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::reply::{items, parse};
use crate::router::lock;
use crate::{Fields, MoonClient, Result, SearchResult};

const SCHEMA_LIFETIME: Duration = Duration::from_secs(5);

/// One page of a search.
#[derive(Debug, Clone, PartialEq)]
pub struct Hits {
    /// The number of hits on all pages.
    pub total: u64,
    pub hits: Vec<SearchResult>,
}

/// An order by a field, instead of by score.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SortBy<'a> {
    Ascending(&'a str),
    Descending(&'a str),
}

impl<'a> SortBy<'a> {
    pub(crate) fn words(self) -> (&'a str, &'static str) {
        match self {
            Self::Ascending(field) => (field, "ASC"),
            Self::Descending(field) => (field, "DESC"),
        }
    }
}

fn from_json<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| ParsingError::from(error.to_string()).into())
}

impl SearchResult {
    /// The JSON document of a hit, as any type of serde.
    pub fn document<T: DeserializeOwned>(&self) -> Result<T> {
        from_json(&self.fields.get::<String>("$")?)
    }
}

/// The names of an index's vector fields: hash fields, or JSON members.
pub(crate) struct Vectors {
    names: Vec<String>,
    on_json: bool,
}

/// The last name of a JSONPath such as `$.chunks[*].vec` or `$["vec"]`.
fn member_name(mut path: &str) -> String {
    while let Some((before, inside)) = path.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) {
        if let Some(name) = inside.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
            return name.into();
        }
        if let Ok(name) = serde_json::from_str(inside) {
            return name;
        }
        path = before;
    }
    path.rsplit('.').next().unwrap_or(path).into()
}

fn is_numbers(value: &Json) -> bool {
    value.as_array().is_some_and(|all| !all.is_empty() && all.iter().all(|item| item.is_number() || is_numbers(item)))
}

impl Vectors {
    fn of(info: &Fields) -> Result<Self> {
        let on_json = Fields::of(info.value("index_definition")?)?.get::<String>("key_type")? == "JSON";
        let mut names = Vec::new();
        for field in items(info.value("attributes")?) {
            let field = Fields::of(field)?;
            if matches!(&*field.get::<String>("type")?, "VECTOR" | "SPARSE") {
                let place: String = field.get("identifier")?;
                names.push(if on_json { member_name(&place) } else { place });
            }
        }
        Ok(Self { names, on_json })
    }

    fn remove_members(&self, document: &mut Json) {
        match document {
            Json::Object(members) => {
                members.retain(|name, value| !(self.names.contains(name) && is_numbers(value)));
                members.values_mut().for_each(|value| self.remove_members(value));
            }
            Json::Array(values) => values.iter_mut().for_each(|value| self.remove_members(value)),
            _ => {}
        }
    }

    fn remove_from(&self, fields: &mut Fields) -> Result<()> {
        fields.0.retain(|name, _| !self.names.contains(name));
        if let Some(text) = fields.0.get_mut("$").filter(|_| self.on_json) {
            let mut document = from_json(&parse::<String>(text)?)?;
            self.remove_members(&mut document);
            *text = Value::BulkString(document.to_string().into());
        }
        Ok(())
    }
}

impl MoonClient {
    /// Returns the index's vector fields, which a search reply does not identify. The answer is cached for a few seconds.
    async fn vectors_of(&self, index: &str) -> Result<Arc<Vectors>> {
        let known = lock(&self.router.schemas).get(index).cloned();
        if let Some((_, vectors)) = known.filter(|(asked, _)| asked.elapsed() < SCHEMA_LIFETIME) {
            return Ok(vectors);
        }
        let vectors = Arc::new(match self.run(cmd("FT.INFO").arg(index)).await {
            Err(error) if error.code() == Some("NOPERM") => Vectors { names: Vec::new(), on_json: false },
            info => Vectors::of(&Fields::of(&info?)?)?,
        });
        lock(&self.router.schemas).insert(index.into(), (Instant::now(), vectors.clone()));
        Ok(vectors)
    }

    /// Finishes a page of hits. `whole` means that the caller named no fields, so the documents' vectors are removed.
    pub(crate) async fn page_of(&self, index: &str, mut page: Hits, whole: bool) -> Result<Hits> {
        if whole && !page.hits.is_empty() {
            let vectors = self.vectors_of(index).await?;
            page.hits.iter_mut().try_for_each(|hit| vectors.remove_from(&mut hit.fields))?;
        }
        Ok(page)
    }

    pub(crate) async fn create_index(&self, command: &redis::Cmd) -> Result<()> {
        let outcome = self.run(command).await;
        lock(&self.router.schemas).clear();
        outcome
    }
}
