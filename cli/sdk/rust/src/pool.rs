//! Connections that one caller has to itself: a transaction or a blocked read must not share one.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, cmd};

use crate::Result;

const IDLE_MAX: usize = 16;

pub(crate) struct Pool {
    client: redis::Client,
    pub(crate) timeout: Duration,
    /// Sent first on each connection.
    handshake: Option<Cmd>,
    idle: Mutex<Vec<MultiplexedConnection>>,
}

impl Pool {
    pub(crate) fn new(client: redis::Client, timeout: Duration) -> Self {
        Self { client, timeout, handshake: None, idle: Mutex::default() }
    }

    pub(crate) fn with_handshake(&self, handshake: Cmd) -> Self {
        Self { handshake: Some(handshake), ..Self::new(self.client.clone(), self.timeout) }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<MultiplexedConnection>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The connection never reconnects. Dropping it closes it.
    pub(crate) async fn take(&self) -> Result<MultiplexedConnection> {
        let idle = self.idle().pop();
        if let Some(mut connection) = idle
            && cmd("PING").exec_async(&mut connection).await.is_ok()
        {
            return Ok(connection);
        }
        let timeout = Some(self.timeout);
        let config = AsyncConnectionConfig::new().set_connection_timeout(timeout).set_response_timeout(timeout);
        let mut connection = self.client.get_multiplexed_async_connection_with_config(&config).await?;
        if let Some(handshake) = &self.handshake {
            handshake.exec_async(&mut connection).await?;
        }
        Ok(connection)
    }

    pub(crate) fn give_back(&self, mut connection: MultiplexedConnection) {
        connection.set_response_timeout(self.timeout);
        let mut idle = self.idle();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }
}
