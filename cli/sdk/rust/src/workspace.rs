use redis::{ToRedisArgs, Value, cmd};

use crate::encoding::option;
use crate::reply::{items, parse};
use crate::{Fields, MoonClient, Result};

/// A workspace's limits. `None` leaves a limit as it is, and 0 removes it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quota {
    pub keys: Option<u64>,
    pub bytes: Option<u64>,
    /// Commands per second.
    pub ops: Option<u64>,
}

impl Quota {
    fn args(self) -> impl ToRedisArgs {
        (option("KEYS", self.keys), option("BYTES", self.bytes), option("OPS", self.ops))
    }
}

/// By default: no token, no limits, all keys in one slot.
#[derive(Clone, Copy, Default)]
pub struct WorkspaceOptions<'a> {
    pub token: Option<&'a str>,
    pub spread: bool,
    pub quota: Quota,
}

/// An entry of [`WorkspaceCommands::list`].
#[derive(Debug, Clone, PartialEq)]
pub struct Workspace {
    pub id: String,
    pub name: String,
    /// Unix milliseconds.
    pub created_at: i64,
}

/// See [`MoonClient::workspace`].
pub struct WorkspaceCommands(pub(crate) MoonClient);

impl WorkspaceCommands {
    /// Returns the id for [`MoonClient::in_workspace`].
    pub async fn create(&self, name: &str, options: WorkspaceOptions<'_>) -> Result<String> {
        let mode = options.spread.then_some("SPREAD");
        self.0.run(cmd("WS").arg(("CREATE", name, mode, option("TOKEN", options.token), options.quota.args()))).await
    }

    /// Changes the given limits.
    pub async fn set_quota(&self, id: &str, quota: Quota) -> Result<()> {
        self.0.run(cmd("WS").arg(("QUOTA", id, quota.args()))).await
    }

    /// The workspace's `keys`, `bytes`, `quota_keys`, `quota_bytes`, `quota_ops` and `prefix`, among others.
    pub async fn info(&self, id: &str) -> Result<Fields> {
        Fields::of(&self.0.run(cmd("WS").arg(("INFO", id))).await?)
    }

    /// Lists the workspaces. A client inside a workspace sees only that one.
    pub async fn list(&self) -> Result<Vec<Workspace>> {
        let reply: Value = self.0.run(cmd("WS").arg("LIST")).await?;
        items(&reply).iter().map(|row| parse(row).map(|(id, name, created_at)| Workspace { id, name, created_at })).collect()
    }

    /// Deletes the workspace with all its keys and indexes.
    pub async fn drop(&self, id: &str) -> Result<()> {
        self.0.run(cmd("WS").arg(("DROP", id))).await
    }
}
