//! Opens connections, and in a cluster chooses the node for each command.
//!
//! Every connection to a cluster says CLIENT CAPA proxy, so a node forwards what it cannot serve itself, and splits or gathers
//! commands over several slots. An outdated slot map therefore costs one hop, never a wrong answer.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::{AsyncConnectionConfig, Cmd, ConnectionAddr, ConnectionInfo, ErrorKind, Pipeline, Value, cmd};

use crate::hits::Vectors;
use crate::topology::{
    Address, SlotMap, Spec, WHOLE_CLUSTER, key_slot, redirect, sets_connection_state, sets_option, waits_for_copies, words,
};
use crate::{Error, Result};

const IDLE_MAX: usize = 16;
const MAP_LIFETIME: Duration = Duration::from_secs(5);
const CONNECT_MAX: Duration = Duration::from_secs(2);
const AVOID_MAX: Duration = Duration::from_secs(300);
/// The `redis` crate does not tell whether a command was written before its connection closed. So a shared connection that has
/// been quiet for this long is pinged before it carries a write.
const QUIET: Duration = Duration::from_millis(50);
const ONE_CONNECTION: &str = "this command would hold on one of a cluster's connections only: \
    use pipe().atomic(), txn(), in_workspace(), a password or database in the URL, or follow_cluster: false";
const WAIT_ALONE: &str = "in a cluster, WAIT knows only the writes of its own connection: put it in a pipe() after them";

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether a node refused a command because the cluster is changing.
pub(crate) fn did_not_run(code: Option<&str>) -> bool {
    matches!(code, Some("MOVED" | "ASK" | "TRYAGAIN" | "CLUSTERDOWN" | "MASTERDOWN" | "LOADING"))
}

/// The code and text of a reply that is an error.
pub(crate) fn refusal(reply: &Value) -> Option<(&str, &str)> {
    if let Value::ServerError(error) = reply { Some((error.code(), error.details().unwrap_or_default())) } else { None }
}

/// The cluster's layout, shared by all clients that derive from one `connect`.
struct Topology {
    seeds: Vec<Address>,
    /// Commands without a key stay on one node for as long as it answers.
    home: Address,
    map: SlotMap,
    map_expires: Option<Instant>,
    /// The user may not read the slot map, which is then learned from redirects.
    map_denied: bool,
    /// The user may not send CLIENT CAPA, so the client follows redirects itself.
    proxy_denied: bool,
    /// For each failed node: until when it is avoided, and the length of that backoff.
    avoided: HashMap<Address, (Instant, Duration)>,
    specs: HashMap<String, Arc<Spec>>,
}

/// The backoff between the attempts of one command.
pub(crate) struct Patience {
    deadline: Instant,
    pause: Duration,
}

impl Patience {
    /// Sleeps a little longer than the last time. Returns false when the time is up.
    pub(crate) async fn wait(&mut self) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        tokio::time::sleep(self.pause).await;
        self.pause = (self.pause * 2 + Duration::from_millis(10)).min(Duration::from_millis(250));
        true
    }
}

/// A connection that one caller uses exclusively. It never reconnects, and dropping it closes it.
pub(crate) struct Lease {
    pub(crate) address: Address,
    pub(crate) connection: MultiplexedConnection,
}

pub(crate) struct Router {
    info: ConnectionInfo,
    pub(crate) timeout: Duration,
    failover_timeout: Duration,
    pub(crate) clustered: bool,
    /// WS AUTH, if the connections are bound to a workspace.
    binding: Option<Cmd>,
    /// For a workspace's router: the router outside the workspace, which may read the slot map.
    guide: Option<Arc<Router>>,
    topology: Arc<Mutex<Topology>>,
    /// One multiplexed connection for each node, and when it last answered.
    shared: Mutex<HashMap<Address, (MultiplexedConnection, Instant)>>,
    idle: Mutex<Vec<Lease>>,
    /// Index schemas cached by searches, each with the time at which it was read.
    pub(crate) schemas: Mutex<HashMap<String, (Instant, Arc<Vectors>)>>,
}

pub(crate) fn address_of(info: &ConnectionInfo) -> Address {
    match info.addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => (host.clone(), *port),
        _ => (String::new(), 0),
    }
}

impl Router {
    pub(crate) fn new(info: ConnectionInfo, seeds: Vec<Address>, clustered: bool, timeout: Duration, failover: Duration) -> Self {
        let (home, map, avoided, specs) = (address_of(&info), SlotMap::default(), HashMap::new(), HashMap::new());
        let topology = Arc::new(Mutex::new(Topology {
            seeds,
            home,
            map,
            map_expires: None,
            map_denied: false,
            proxy_denied: false,
            avoided,
            specs,
        }));
        let (shared, idle, schemas) = Default::default();
        Self { info, timeout, failover_timeout: failover, clustered, binding: None, guide: None, topology, shared, idle, schemas }
    }

    /// A router whose connections all run the command `binding` first.
    pub(crate) fn bound(self: &Arc<Self>, binding: Cmd) -> Self {
        let (shared, idle, schemas) = Default::default();
        let guide = Some(self.guide.clone().unwrap_or_else(|| self.clone()));
        Self {
            info: self.info.clone(),
            binding: Some(binding),
            guide,
            topology: self.topology.clone(),
            shared,
            idle,
            schemas,
            ..**self
        }
    }

    pub(crate) fn is_bound(&self) -> bool {
        self.binding.is_some()
    }

    pub(crate) fn patience(&self) -> Patience {
        Patience { deadline: Instant::now() + self.failover_timeout, pause: Duration::ZERO }
    }

    // ---- The topology

    pub(crate) fn owner(&self, slot: Option<u16>) -> Option<Address> {
        lock(&self.topology).map.owner(slot?).cloned()
    }

    /// The key's slot, or `None` in a workspace, where the server adds a prefix to each key.
    pub(crate) fn slot_of(&self, key: &[u8]) -> Option<u16> {
        self.binding.is_none().then(|| key_slot(key))
    }

    pub(crate) async fn has_several_groups(&self) -> bool {
        self.refresh(None).await;
        let topology = lock(&self.topology);
        self.clustered && (topology.map_denied || topology.map.groups() != 1)
    }

    /// Prefers other nodes over this one for a backoff period, which doubles with each consecutive failure.
    pub(crate) fn avoid(&self, address: &Address) {
        lock(&self.shared).remove(address);
        let mut topology = lock(&self.topology);
        let time = topology.avoided.get(address).map_or(Duration::from_secs(1), |(_, last)| (*last * 2).min(AVOID_MAX));
        topology.avoided.insert(address.clone(), (Instant::now() + time, time));
        if topology.map_denied {
            topology.map.forget(address);
        }
        topology.map_expires = None;
    }

    pub(crate) fn forget_map(&self) {
        lock(&self.topology).map_expires = None;
    }

    /// Reloads the slot map if it is old, or always if `source` names a node to ask. After a failure the old map stays.
    pub(crate) async fn refresh(&self, source: Option<&Address>) {
        {
            let mut topology = lock(&self.topology);
            if !self.clustered
                || topology.map_denied
                || source.is_none() && topology.map_expires.is_some_and(|time| Instant::now() < time)
            {
                return;
            }
            topology.map_expires = Some(Instant::now() + MAP_LIFETIME);
        }
        let asker = self.guide.as_deref().unwrap_or(self);
        let Ok(Lease { address, mut connection }) = asker.reach(source.cloned(), false, Use::Write).await else { return };
        connection.set_response_timeout(self.timeout.min(CONNECT_MAX));
        match cmd("CLUSTER").arg("SLOTS").query_async(&mut connection).await {
            Ok(reply) => lock(&self.topology).map = SlotMap::parse(&reply, &address.0),
            Err(error) if error.is_io_error() => asker.avoid(&address),
            Err(error) => lock(&self.topology).map_denied = error.code() == Some("NOPERM"),
        }
    }

    /// Returns the slot of a command's first key, and whether the command is safe to run twice.
    pub(crate) async fn describe(&self, command: &Cmd) -> Result<(Option<u16>, bool)> {
        let words = words(command);
        let name = String::from_utf8_lossy(words.first().copied().unwrap_or_default()).to_lowercase();
        let known = lock(&self.topology).specs.get(&name).cloned();
        let spec = match known {
            Some(spec) => spec,
            None => {
                let reply = self.send(cmd("COMMAND").arg(("INFO", &name)), None, true, None).await?;
                let spec = Arc::new(Spec::parse(&reply));
                if refusal(&reply).is_none_or(|(code, _)| !did_not_run(Some(code))) {
                    lock(&self.topology).specs.insert(name.clone(), spec.clone());
                }
                spec
            }
        };
        if WHOLE_CLUSTER.contains(&name.as_str()) && self.binding.is_none() && lock(&self.topology).proxy_denied {
            return Err(
                (ErrorKind::Client, "this command would cover one node only: give the user the right +client|capa").into()
            );
        }
        let (key, repeatable) = spec.apply(&name, &words);
        Ok((key.and_then(|key| self.slot_of(key)), repeatable))
    }

    // ---- Connections

    /// The connection settings of the client's URL, applied to another node's address.
    pub(crate) fn info_for(&self, (new_host, new_port): &Address) -> Result<ConnectionInfo> {
        let mut address = self.info.addr().clone();
        match &mut address {
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
                (*host, *port) = (new_host.clone(), *new_port);
            }
            _ if *new_port == 0 => {}
            _ => return Err(std::io::Error::other("a client on a Unix socket cannot reach the other nodes").into()),
        }
        Ok(self.info.clone().set_addr(address))
    }

    pub(crate) async fn open(&self, info: ConnectionInfo, config: AsyncConnectionConfig) -> Result<MultiplexedConnection> {
        let is_seed = address_of(&info) == address_of(&self.info);
        let config = config
            .set_connection_timeout(Some(if is_seed { self.timeout } else { self.timeout.min(CONNECT_MAX) }))
            .set_response_timeout(Some(self.timeout));
        let mut connection = redis::Client::open(info)?.get_multiplexed_async_connection_with_config(&config).await?;
        if let Some(binding) = &self.binding {
            binding.exec_async(&mut connection).await?;
        }
        if self.clustered {
            let reply = connection.req_packed_command(cmd("CLIENT").arg(("CAPA", "proxy"))).await?;
            if self.binding.is_none() {
                lock(&self.topology).proxy_denied = refusal(&reply).is_some_and(|(code, _)| code == "NOPERM");
            }
        }
        Ok(connection)
    }

    async fn connect_to(&self, address: &Address, usage: Use) -> Result<MultiplexedConnection> {
        let (kept, trusted) = if usage == Use::Alone {
            let mut idle = lock(&self.idle);
            (idle.iter().rposition(|lease| lease.address == *address).map(|at| idle.remove(at).connection), false)
        } else {
            let kept = lock(&self.shared).get(address).cloned();
            let trusted = usage == Use::Read || kept.as_ref().is_some_and(|(_, heard)| heard.elapsed() < QUIET);
            (kept.map(|(connection, _)| connection), trusted)
        };
        if let Some(mut connection) = kept
            && (trusted || connection.req_packed_command(&cmd("PING")).await.is_ok())
        {
            return Ok(connection);
        }
        let connection = self.open(self.info_for(address)?, AsyncConnectionConfig::new()).await?;
        if usage != Use::Alone {
            lock(&self.shared).insert(address.clone(), (connection.clone(), Instant::now()));
        }
        Ok(connection)
    }

    /// Connects to the preferred node. Unless `exact` is set, it falls back to the default node for keyless commands, the others,
    /// and last those that failed recently.
    pub(crate) async fn reach(&self, preferred: Option<Address>, exact: bool, usage: Use) -> Result<Lease> {
        let mut tried = Vec::new();
        let mut failure: Error = (ErrorKind::Io, "no node is known").into();
        while let Some(address) = self.candidate(preferred.as_ref(), exact, &tried) {
            match self.connect_to(&address, usage).await {
                Ok(connection) => {
                    if preferred.as_ref() != Some(&address) {
                        lock(&self.topology).home.clone_from(&address);
                    }
                    return Ok(Lease { address, connection });
                }
                Err(error) if error.is_io_error() => failure = error,
                Err(error) => return Err(error),
            }
            self.avoid(&address);
            tried.push(address);
        }
        Err(failure)
    }

    fn candidate(&self, preferred: Option<&Address>, exact: bool, tried: &[Address]) -> Option<Address> {
        if exact && preferred.is_some() {
            return preferred.filter(|_| tried.is_empty()).cloned();
        }
        let topology = lock(&self.topology);
        let all = preferred.into_iter().chain([&topology.home]).chain(topology.map.nodes()).chain(&topology.seeds);
        let mut open = all.filter(|address| !tried.contains(address));
        let is_avoided = |address: &Address| topology.avoided.get(address).is_some_and(|(until, _)| Instant::now() < *until);
        open.clone().find(|address| !is_avoided(address)).or_else(|| open.next()).cloned()
    }

    /// Keeps a connection of [`Use::Alone`] for the next caller.
    pub(crate) fn give_back(&self, mut lease: Lease) {
        lease.connection.set_response_timeout(self.timeout);
        let mut idle = lock(&self.idle);
        if idle.len() == IDLE_MAX {
            idle.remove(0);
        }
        idle.push(lease);
    }

    fn note<T>(&self, address: &Address, outcome: &Result<T>) {
        match outcome {
            Ok(_) => {
                lock(&self.topology).avoided.remove(address);
                lock(&self.shared).entry(address.clone()).and_modify(|(_, heard)| *heard = Instant::now());
            }
            Err(error) if error.is_io_error() => self.avoid(address),
            Err(_) => {}
        }
    }

    // ---- Commands

    /// Runs a command. `block` is how long it may wait on the server, with zero meaning forever. A blocking command gets its own
    /// connection.
    pub(crate) async fn execute(&self, command: &Cmd, block: Option<Duration>) -> Result<Value> {
        if self.clustered && (sets_connection_state(command) || sets_option(command)) {
            return Err((ErrorKind::Client, ONE_CONNECTION).into());
        }
        if self.clustered && waits_for_copies(command) {
            return Err((ErrorKind::Client, WAIT_ALONE).into());
        }
        let (slot, repeatable) = if self.clustered { self.describe(command).await? } else { (None, false) };
        self.send(command, slot, repeatable, block).await
    }

    /// Sends a command. In a cluster it retries until the timeout, for as long as retrying is safe.
    async fn send(&self, command: &Cmd, slot: Option<u16>, repeatable: bool, block: Option<Duration>) -> Result<Value> {
        let (mut patience, mut target, mut asking) = (self.patience(), None, false);
        let usage = block.map_or(if repeatable { Use::Read } else { Use::Write }, |_| Use::Alone);
        loop {
            self.refresh(None).await;
            let exact = target.is_some();
            let (outcome, sent) = match self.reach(target.take().or_else(|| self.owner(slot)), exact, usage).await {
                Ok(lease) => (self.attempt(lease, command, asking, block).await, true),
                Err(error) => (Err(error), false),
            };
            asking = false;
            let retries = match outcome.as_ref().map(refusal) {
                Ok(None) => false,
                Ok(Some((code, text))) => {
                    (target, asking) = (self.follow(code, text), code == "ASK");
                    // IOERR means that the node lost its link to the node that it forwarded to.
                    did_not_run(Some(code)) || repeatable && code == "IOERR"
                }
                Err(error) => error.is_io_error() && (repeatable || !sent),
            };
            if !retries || !self.clustered || !patience.wait().await {
                return outcome;
            }
            self.forget_map();
        }
    }

    /// The node that an error redirects to.
    fn follow(&self, code: &str, text: &str) -> Option<Address> {
        let (slot, node) = redirect(code, text)?;
        let mut topology = lock(&self.topology);
        if topology.map_denied && code == "MOVED" {
            topology.map.learn(slot, &node);
        }
        Some(node)
    }

    async fn attempt(&self, mut lease: Lease, command: &Cmd, asking: bool, block: Option<Duration>) -> Result<Value> {
        if let Some(block) = block {
            lease.connection.set_response_timeout(if block.is_zero() {
                Duration::MAX
            } else {
                block.saturating_add(self.timeout)
            });
        }
        let outcome = if asking {
            let replies =
                lease.connection.req_packed_commands(redis::pipe().cmd("ASKING").add_command(command.clone()), 1, 1).await;
            replies.map(|mut replies| replies.pop().unwrap_or(Value::Nil))
        } else {
            lease.connection.req_packed_command(command).await
        };
        self.note(&lease.address, &outcome);
        if block.is_some() && outcome.is_ok() {
            self.give_back(lease);
        }
        outcome
    }

    /// Sends a whole pipeline to the node of its first command, which forwards the rest. It is never sent twice.
    pub(crate) async fn execute_all(&self, pipeline: &Pipeline, offset: usize, count: usize) -> Result<Vec<Value>> {
        let slot = match pipeline.cmd_iter().next() {
            Some(first) if self.clustered => self.describe(first).await?.0,
            _ => None,
        };
        self.refresh(None).await;
        // An option must end with its pipeline, so that gets a connection which is closed afterwards.
        let usage = if self.clustered && pipeline.cmd_iter().any(sets_option) { Use::Alone } else { Use::Write };
        let mut lease = self.reach(self.owner(slot), false, usage).await?;
        let outcome = lease.connection.req_packed_commands(pipeline, offset, count).await;
        self.note(&lease.address, &outcome);
        outcome
    }
}

/// What a connection is wanted for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Use {
    /// A command that may be sent again if the connection turns out to be closed.
    Read,
    Write,
    /// A transaction or a blocking read, which must not share its connection.
    Alone,
}
