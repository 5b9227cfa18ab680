use redis::{ErrorKind, ParsingError, Value, cmd};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::reply::{items, parse};
use crate::{MoonClient, Result};

/// When [`JsonCommands::set_at`] writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SetCondition {
    #[default]
    Always,
    /// Only if there is no such value (NX).
    Missing,
    /// Only if the value exists (XX).
    Existing,
}

fn dump(value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| (ErrorKind::Client, "the value is not JSON", error.to_string()).into())
}

fn load<T: DeserializeOwned>(text: Option<String>) -> Result<Option<T>> {
    text.map(|text| serde_json::from_str(&text).map_err(|error| ParsingError::from(error.to_string()).into())).transpose()
}

/// Requires a path that begins with `$`. The server answers other paths in the legacy form, without the list of matches.
fn checked(path: &str) -> Result<&str> {
    if path.starts_with('$') { Ok(path) } else { Err((ErrorKind::Client, "a path must begin with $, as in $.name").into()) }
}

/// See [`MoonClient::json`]. Values are any types of serde. A path is a JSONPath, which may match several values.
pub struct JsonCommands(pub(crate) MoonClient);

impl JsonCommands {
    /// Creates or replaces a whole document.
    pub async fn set(&self, key: &str, value: &impl Serialize) -> Result<()> {
        self.set_at(key, "$", value, SetCondition::Always).await.map(drop)
    }

    /// Returns false if nothing was set.
    pub async fn set_at(&self, key: &str, path: &str, value: &impl Serialize, condition: SetCondition) -> Result<bool> {
        let condition = match condition {
            SetCondition::Always => None,
            SetCondition::Missing => Some("NX"),
            SetCondition::Existing => Some("XX"),
        };
        Ok(self.0.run::<Value>(cmd("JSON.SET").arg((key, path, dump(value)?, condition))).await? != Value::Nil)
    }

    /// The whole document.
    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>> {
        load(self.0.run(cmd("JSON.GET").arg(key)).await?)
    }

    /// All values that the path matches.
    pub async fn select<T: DeserializeOwned>(&self, key: &str, path: &str) -> Result<Vec<T>> {
        Ok(load(self.0.run(cmd("JSON.GET").arg((key, checked(path)?))).await?)?.unwrap_or_default())
    }

    /// The whole document of each key.
    pub async fn mget<T: DeserializeOwned>(&self, keys: &[&str]) -> Result<Vec<Option<T>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        self.0.run::<Vec<Option<String>>>(cmd("JSON.MGET").arg((keys, "."))).await?.into_iter().map(load).collect()
    }

    /// Applies a merge patch (RFC 7396): members are added or replaced, and null removes one.
    pub async fn merge(&self, key: &str, path: &str, patch: &impl Serialize) -> Result<()> {
        self.0.run(cmd("JSON.MERGE").arg((key, path, dump(patch)?))).await
    }

    /// Returns how many values were deleted.
    pub async fn delete(&self, key: &str, path: &str) -> Result<u64> {
        self.0.run(cmd("JSON.DEL").arg((key, path))).await
    }

    /// Appends to each matching array. Returns their new lengths, with `None` for a match that is not an array.
    pub async fn append(&self, key: &str, path: &str, values: &[impl Serialize]) -> Result<Vec<Option<u64>>> {
        let values = values.iter().map(dump).collect::<Result<Vec<_>>>()?;
        self.0.run(cmd("JSON.ARRAPPEND").arg((key, checked(path)?, values))).await
    }

    /// Adds to each matching number. Returns the new values, with `None` for a match that is not a number.
    pub async fn increment(&self, key: &str, path: &str, by: impl Serialize) -> Result<Vec<Option<f64>>> {
        match self.0.run(cmd("JSON.NUMINCRBY").arg((key, checked(path)?, dump(&by)?))).await? {
            list @ Value::Array(_) => items(&list).iter().map(parse).collect(),
            text => Ok(load(parse(&text)?)?.unwrap_or_default()),
        }
    }
}
