use std::collections::BTreeSet;
use std::time::Duration;

use redis::{ErrorKind, FromRedisValue, cmd};

use crate::encoding::backslash;
use crate::reply::nearest;
use crate::vector::DISTANCE;
use crate::{MoonClient, Result, SearchOptions, SearchResult, encode_vector};

/// This field tells an entry from the other documents of its index.
const ENTRY_MARK: &str = "__cache";

/// The outcome of [`CacheCommands::lookup`].
#[derive(Debug, Clone, PartialEq)]
pub enum CacheLookup {
    /// The cached entry.
    Hit(SearchResult),
    /// The nearest documents of the index, without the entries that [`CacheCommands::store`] has written under other prefixes.
    Miss(Vec<SearchResult>),
}

/// See [`MoonClient::cache`]. Entries are hashes in a vector index.
pub struct CacheCommands(pub(crate) MoonClient, pub(crate) String);

impl CacheCommands {
    /// Uses this vector field instead of `vec`.
    pub fn field(self, name: &str) -> Self {
        Self(self.0, name.into())
    }

    /// The nearest entry under `prefix` if its distance is at most `threshold`, else the `k` nearest documents.
    pub async fn lookup(&self, index: &str, prefix: &str, vector: &[f32], threshold: f64, k: usize) -> Result<CacheLookup> {
        let mut command = cmd("FT.CACHESEARCH");
        SearchOptions { field: &self.1, ..SearchOptions::default() }
            .knn(command.arg((index, prefix)), &encode_vector(vector), k)
            .arg(("THRESHOLD", threshold, "FALLBACK", "KNN", k));
        let mut found = nearest(&self.0.run(&command).await?, DISTANCE)?;
        found.retain_mut(|near| near.fields.0.remove(ENTRY_MARK).is_none() || near.key.starts_with(prefix));
        Ok(match found.first() {
            Some(first) if first.fields.get::<String>("cache_hit")? == "true" => CacheLookup::Hit(found.remove(0)),
            _ => CacheLookup::Miss(found),
        })
    }

    /// Creates or replaces an entry, in one transaction with its TTL.
    pub async fn store(&self, key: &str, vector: &[f32], fields: &[(&str, &str)], ttl: Option<Duration>) -> Result<()> {
        let mut transaction = redis::pipe();
        transaction.atomic().unlink(key).cmd("HSET").arg((key, &self.1, encode_vector(vector), ENTRY_MARK, 1, fields));
        if let Some(ttl) = ttl {
            transaction.cmd("PEXPIRE").arg((key, ttl.as_millis().to_string()));
        }
        transaction.exec_async(&mut self.0.clone()).await
    }

    /// Deletes an entry. Returns false if there was none.
    pub async fn invalidate(&self, key: &str) -> Result<bool> {
        self.0.run(cmd("UNLINK").arg(key)).await
    }

    /// Deletes all keys that begin with `prefix`, and returns how many.
    pub async fn invalidate_prefix(&self, prefix: &str) -> Result<u64> {
        if prefix.is_empty() {
            return Err((ErrorKind::Client, "an empty prefix would delete every key: use flushdb() for that").into());
        }
        let (mut cursor, mut deleted) = (0, 0);
        loop {
            let (next, page): (u64, Vec<Vec<u8>>) = self.scan(prefix, cursor).await?;
            if !page.is_empty() {
                deleted += self.0.run::<u64>(cmd("UNLINK").arg(page)).await?;
            }
            if next == 0 {
                return Ok(deleted);
            }
            cursor = next;
        }
    }

    async fn scan<T: FromRedisValue>(&self, prefix: &str, cursor: u64) -> Result<T> {
        let pattern = backslash(prefix, |c| "*?[]\\".contains(c)) + "*";
        self.0.run(cmd("SCAN").arg((cursor, "MATCH", pattern, "COUNT", 1000))).await
    }

    /// All keys that begin with `prefix`.
    pub async fn scan_keys(&self, prefix: &str) -> Result<BTreeSet<String>> {
        let (mut cursor, mut keys) = (0, BTreeSet::new());
        loop {
            let (next, page): (u64, Vec<String>) = self.scan(prefix, cursor).await?;
            keys.extend(page);
            if next == 0 {
                return Ok(keys);
            }
            cursor = next;
        }
    }
}
