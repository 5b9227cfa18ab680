use std::collections::HashSet;
use std::time::{Duration, UNIX_EPOCH};

use redis::cmd;

use crate::{MoonClient, Result, SearchOptions, SearchResult};

/// See [`MoonClient::session`]. A session is a sorted set of the keys that its searches have returned, ordered by time.
pub struct SessionCommands(pub(crate) MoonClient);

impl SessionCommands {
    /// The `k` nearest documents that the session has not seen. Searches that run at the same time may overlap.
    pub async fn search(&self, index: &str, session: &str, vector: &[f32], k: usize) -> Result<Vec<SearchResult>> {
        self.search_opts(index, session, vector, k, SearchOptions::default()).await
    }

    /// Like [`search`](Self::search), with a filter, another vector field or fewer returned fields.
    pub async fn search_opts(
        &self,
        index: &str,
        session: &str,
        vector: &[f32],
        k: usize,
        options: SearchOptions<'_>,
    ) -> Result<Vec<SearchResult>> {
        let seen: HashSet<_> = self.history(session).await?.into_iter().collect();
        let mut hits = self.0.vector().search_opts(index, vector, k + seen.len(), options).await?;
        hits.retain(|hit| !seen.contains(&hit.key));
        hits.truncate(k);
        if !hits.is_empty() {
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
            let members: Vec<_> = hits.iter().map(|hit| (now, &hit.key)).collect();
            self.0.run::<()>(cmd("ZADD").arg(session).arg(members)).await?;
        }
        Ok(hits)
    }

    /// The keys that the session has seen, those of earlier searches first.
    pub async fn history(&self, session: &str) -> Result<Vec<String>> {
        self.0.run(cmd("ZRANGE").arg((session, 0, -1))).await
    }

    /// Forgets what the session has seen. Returns false if it was empty.
    pub async fn clear(&self, session: &str) -> Result<bool> {
        self.0.run(cmd("UNLINK").arg(session)).await
    }

    /// Sets the session's TTL. Returns false if the session has seen nothing yet.
    pub async fn expire(&self, session: &str, ttl: Duration) -> Result<bool> {
        self.0.run(cmd("PEXPIRE").arg((session, ttl.as_millis().to_string()))).await
    }
}
