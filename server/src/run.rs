//! Node startup and shutdown.
//!
//! ```text
//!   start   bind ports ─▶ recover storage ─▶ sync identity ─▶ build node ─▶ serve, print "ready"
//!   stop    health NOT_SERVING, no new calls ─▶ drain requests ─▶ close links
//!           ─▶ sync clean marker ─▶ close storage
//! ```
//!
//! [`start`] runs a node on its own threads (see [`Runtimes`]). [`run_within`] runs a node on the caller's
//! runtime, for tests.

use crate::base::clock::Clock;
use crate::base::config::{Config, ConfigError};
use crate::base::data_dir::make_private_dir;
use crate::base::environment::{Environment, Network, Tcp, system_wall};
use crate::base::error::Error;
use crate::base::set_aside::{self, NotSetAside};
use crate::base::{descriptors, owner, service_manager, signals};
use crate::cluster::access::{Access, Audit};
use crate::cluster::addresses::AddressBook;
use crate::cluster::directory::Directory;
use crate::cluster::readiness::Readiness;
use crate::cluster::roster::Roster;
use crate::net::accept::{self, Gate, Port};
use crate::net::invitations::Invitations;
use crate::net::tls::Tls;
use crate::node::boot::boot;
use crate::node::disk_work::DiskWork;
use crate::node::driver::{Driver, LoopState, Runtimes, Spans, Stopped};
use crate::node::inbox::{DeletedKey, DriverHandle, Input};
use crate::node::migrate;
use crate::node::peers::{self, Credentials, Peers};
use crate::node::resolve::{self, Plugins};
use crate::node::store::{self, Commits, CoreFold, Readers};
use crate::node::verify::Verifier;
use crate::observability::metrics::Metrics;
use crate::observability::telemetry;
use crate::observability::traces::{self, Traces};
use crate::services::all::Services;
use crate::services::conflicts::removal;
use crate::services::monitoring::Monitoring;
use crate::services::shared::Shared;
use crate::services::throttle::Throttle;
use crate::services::timing::RequestClock;
use crate::transports::{admin, grpc, http};
use merganser_core::base::id::Ticket;
use merganser_core::model::chunk::ChunkOrder;
use merganser_core::protocol::migrate::checked_keys;
use merganser_proto::v1::TopologyReply;
use merganser_storage::fs::os::OsFs;
use merganser_storage::{Background, Db, Durability};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// How long shutdown waits for the last replies to be sent.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The listen backlog. The system may cap it.
const LISTEN_BACKLOG: i32 = 4_096;

impl Config {
    /// Reads the certificates that the configuration names, and fails where the start of the node would.
    pub fn check_certificates(&self) -> Result<(), ConfigError> {
        Tls::open(self)?;
        traces::collector_authority(self).map(|_| ())
    }
}

/// Serves until SIGINT, SIGTERM, SIGHUP or SIGQUIT, until the disk fails, or until the node has left the cluster.
pub fn serve(config: Config) -> Result<(), Error> {
    config.check()?;
    let _telemetry = telemetry::start(&config.log)?;
    // The plugin cache is the first to write there.
    make_private_dir(&config.storage.dir).map_err(Error::at(&config.storage.dir))?;
    resolve::compile_in_children(&config.storage.dir, config.limits.plugin_threads)?;
    let ended = serve_until_stopped(config);
    resolve::abandon_loads();
    ended
}

fn serve_until_stopped(mut config: Config) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    // Install handlers before recovery: as PID 1 of a container, the node would lose any signal that it does
    // not handle.
    let mut stop = {
        let _within = runtime.enter();
        signals::ignore_unused()?;
        signals::Stop::listen()?
    };
    descriptors::cap_client_connections(&mut config, descriptors::raise());
    loop {
        let Some(mut running) = runtime.block_on(start_unless_stopped(config.clone(), &mut stop))? else {
            return Ok(());
        };
        runtime.block_on(async {
            let (clients, peers, admin) =
                (running.client_address, running.peer_address, running.admin_address);
            let mut is_ready = running.ready.clone();
            let ready = async {
                if is_ready.wait_for(|is_ready| *is_ready).await.is_ok() {
                    telemetry::print_line(format!("ready: clients {clients}, peers {peers}, admin {admin}"));
                }
                std::future::pending::<()>().await
            };
            tokio::select! {
                () = ready => {}
                () = service_manager::follow(running.ready.clone()) => {}
                signal = stop.recv() => {
                    tracing::info!(signal, "told_to_stop");
                    service_manager::notify("STOPPING=1\nSTATUS=stopping: finishing requests in flight");
                }
                _ = &mut running.ended => {}
            }
        });
        match running.stop() {
            // This loop is bounded, because a directory is moved aside only a few times a day.
            Err(error @ Error::SetAside { .. }) => tracing::error!(%error, "starting_empty"),
            ended => return ended,
        }
    }
}

/// Starts the node, or returns `None` if a signal arrives first. Abandoning a start is as safe as crashing
/// during it.
async fn start_unless_stopped(config: Config, stop: &mut signals::Stop) -> Result<Option<Running>, Error> {
    let (sender, started) = oneshot::channel();
    std::thread::Builder::new().name("start".into()).spawn(move || drop(sender.send(start(config))))?;
    tokio::select! {
        biased;
        started = started => started.unwrap_or(Err(Error::Panicked)).map(Some),
        signal = stop.recv() => {
            tracing::info!(signal, "told_to_stop");
            Ok(None)
        }
    }
}

/// A node that runs on its own thread. Dropping it stops the node.
pub struct Running {
    client_address: SocketAddr,
    peer_address: SocketAddr,
    admin_address: SocketAddr,
    serving: watch::Receiver<bool>,
    ready: watch::Receiver<bool>,
    stop: Option<oneshot::Sender<()>>,
    ended: oneshot::Receiver<()>,
    thread: Option<JoinHandle<Result<(), Error>>>,
}

impl Running {
    /// Returns the address of the client port.
    pub fn client_address(&self) -> SocketAddr {
        self.client_address
    }

    /// Returns the address of the peer port.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// Returns the address of `/metrics`, `/livez` and `/readyz`.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    /// Waits until the node has joined the cluster and is serving. Returns `false` if it ends first.
    pub async fn serves(&self) -> bool {
        self.serving.clone().wait_for(|serving| *serving).await.is_ok()
    }

    /// Shuts the node down and returns its result.
    pub fn stop(mut self) -> Result<(), Error> {
        self.end()
    }

    fn end(&mut self) -> Result<(), Error> {
        // The receiver is gone if the node has already ended.
        let _ = self.stop.take().map(|stop| stop.send(()));
        self.thread.take().map_or(Ok(()), |thread| thread.join().unwrap_or(Err(Error::Panicked)))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            tracing::error!(%error, "the node stopped with an error");
        }
    }
}

/// Starts a node and returns once it listens; it serves once it has joined (see [`Running::serves`]).
pub fn start(config: Config) -> Result<Running, Error> {
    config.check()?;
    let clients = listen("clients", "client", config.client_address()?)?;
    let peers = listen("peers", "peer", config.peer_address()?)?;
    let (client_address, peer_address) = (clients.local_addr()?, peers.local_addr()?);
    let admin_listener = admin::listen(&config, client_address)?;
    let admin_address = admin_listener.local_addr()?;
    owner::check(&config)?;
    make_private_dir(&config.storage.dir).map_err(Error::at(&config.storage.dir))?;
    if let Some(aside) = set_aside::finish(&config.storage.dir).map_err(Error::HalfSetAside)? {
        tracing::warn!(aside = %aside.display(), "finished_setting_aside");
    }
    let runtimes = Runtimes::start(config.limits.network_threads)?;
    let environment = {
        let _within = runtimes.network().enter();
        Environment {
            network: Tcp,
            clients: tokio::net::TcpListener::from_std(clients)?,
            peers: tokio::net::TcpListener::from_std(peers)?,
            files: Arc::new(OsFs),
            wall: system_wall,
            seed: rand::make_rng::<StdRng>().random(),
        }
    };
    let (stop, stopped) = oneshot::channel();
    let (end, ended) = oneshot::channel();
    let name = format!("node-{}", config.node.name);
    let background = store::threads(&config.storage);
    let mut parts = Parts::assemble(config, environment, background)?;
    parts.admin_listener = Some({
        let _within = runtimes.network().enter();
        tokio::net::TcpListener::from_std(admin_listener)?
    });
    owner::write_file(&parts.config)?;
    let (serving, ready) = (parts.driver.serving.subscribe(), parts.ready.subscribe());
    let thread = std::thread::Builder::new().name(name).spawn(move || {
        let main = parts.run(runtimes.node().clone(), stopped, set_aside::set_aside);
        let result = runtimes.run(main).unwrap_or(Err(Error::Panicked));
        drop(end);
        result
    })?;
    tracing::info!(clients = %client_address, peers = %peer_address, admin = %admin_address, "listening");
    let (stop, thread) = (Some(stop), Some(thread));
    Ok(Running { client_address, peer_address, admin_address, serving, ready, stop, ended, thread })
}

/// Runs a node on the caller's runtime and in the given environment, until `stop` is sent or dropped. For
/// tests.
///
/// Storage runs without threads, so only what the runtime polls makes progress. Plugins do have threads,
/// which are idle while no keyspace has a plugin. Spawned tasks end with the runtime.
///
/// After [`Error::SetAside`] the caller must not use the files again.
pub async fn run_within<N: Network>(
    config: Config,
    environment: Environment<N>,
    stop: oneshot::Receiver<()>,
) -> Result<(), Error> {
    config.check()?;
    let parts = Parts::assemble(config, environment, Background::Stepped)?;
    let work = tokio::spawn(store::run_stepped(parts.db.clone()));
    let result = parts.run(Handle::current(), stop, |dir| Ok(dir.to_owned())).await;
    work.abort();
    result
}

fn listen(what: &'static str, key: &'static str, address: SocketAddr) -> Result<TcpListener, Error> {
    let bound = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        // The standard library's backlog of 128 would let a flood of connections lock out legitimate ones.
        rustix::net::listen(&listener, LISTEN_BACKLOG)?;
        Ok(listener)
    });
    bound.map_err(|source| Error::Listen { what, key, address, source })
}

/// The components of a node that is ready to run.
struct Parts<N: Network> {
    config: Config,
    network: N,
    clients: N::Listener,
    peers: N::Listener,
    /// The admin listener. `None` in tests that simulate the network.
    admin_listener: Option<tokio::net::TcpListener>,
    /// Whether the node is serving and its readiness wait is over.
    ready: watch::Sender<bool>,
    random: StdRng,
    handle: DriverHandle,
    inputs: mpsc::UnboundedReceiver<Input>,
    metrics: Arc<Metrics>,
    directory: Arc<Directory>,
    access: Arc<Access>,
    topology: watch::Receiver<Arc<TopologyReply>>,
    host: Arc<merganser_plugin_host::Host>,
    driver: Driver,
    db: Db,
    disk_work: Option<Arc<DiskWork>>,
    bulk: peers::Bulk,
    orders: mpsc::UnboundedReceiver<(Ticket, ChunkOrder)>,
    deleted_keys: mpsc::Receiver<DeletedKey>,
}

impl<N: Network> Parts<N> {
    fn assemble(
        mut config: Config,
        environment: Environment<N>,
        background: Background,
    ) -> Result<Parts<N>, Error> {
        let Environment { network, clients, peers, files, wall, seed } = environment;
        let tls = Tls::open(&config)?;
        let mut random = StdRng::from_seed(seed);
        let (handle, inputs) = DriverHandle::new();
        let metrics = Arc::new(Metrics::default());

        let sink = Arc::new(Commits(handle.clone()));
        let options = store::options(&config.storage, background, &mut random);
        let check = |records| migrate::check(&config, tls.as_deref(), records);
        let (db, recovery) = Db::open_checked(
            files,
            &config.storage.dir,
            options,
            Arc::new(CoreFold),
            sink,
            &checked_keys(),
            check,
        )?;
        tracing::info!(dir = %config.storage.dir.display(), ?recovery, "storage_opened");
        let node = boot(&mut config, &db, &mut random)?;
        store::follow(&db, node.catalog());

        let plugin_bytes_max = (config.limits.plugin_queue_mb << 20) as usize;
        let plugins = Plugins::start(config.limits.plugin_threads, plugin_bytes_max, &handle, &metrics)?;
        let (readers, disk_work) = match background {
            Background::Threads { .. } => (
                Readers::start(config.storage.read_threads, &db, &handle, &metrics)?,
                Some(Arc::new(DiskWork::start(&db)?)),
            ),
            Background::Stepped => {
                let inline =
                    Readers::Inline { db: db.clone(), driver: handle.clone(), metrics: Arc::clone(&metrics) };
                (inline, None)
            }
        };
        let real_dir = (background != Background::Stepped).then_some(config.storage.dir.as_path());
        let directory = Arc::new(Directory::new(&config, &node, tls, AddressBook::open(&config, real_dir)));
        let audit = match background {
            Background::Threads { .. } => {
                Some(Audit::start(&config.audit, &config.storage.dir, &config.node.name)?)
            }
            Background::Stepped => None,
        };
        let access = Arc::new(Access::new(wall, audit, Arc::clone(&metrics)));
        access.follow(node.catalog());
        directory.finalized.set(node.catalog().finalized());
        let verifier = match background {
            Background::Threads { .. } => Some(Verifier::start(&db, &handle, &config, wall)?),
            Background::Stepped => None,
        };
        let (topology, topology_seen) = watch::channel(Arc::new(TopologyReply::default()));
        let (host, (exports, orders)) = (plugins.host(), mpsc::unbounded_channel());
        let (deleted, deleted_keys) = mpsc::channel(removal::QUEUED_MAX);
        let driver = Driver {
            node,
            db: db.clone(),
            readers,
            exports,
            deleted,
            verifier,
            plugins,
            directory: Arc::clone(&directory),
            access: Arc::clone(&access),
            topology,
            serving: watch::channel(false).0,
            drained: watch::channel(false).0,
            metrics: Arc::clone(&metrics),
            clock: Clock::new(wall, config.node.clock_offset_ms),
            spans: Spans::default(),
            state: LoopState::default(),
        };
        Ok(Parts {
            config,
            network,
            clients,
            peers,
            admin_listener: None,
            ready: watch::Sender::new(false),
            random,
            handle,
            inputs,
            metrics,
            directory,
            access,
            topology: topology_seen,
            host,
            driver,
            bulk: peers::Bulk::new(db.clone(), background),
            orders,
            deleted_keys,
            db,
            disk_work,
        })
    }

    /// Runs the event loop on `node_thread`, and all other tasks on the caller's runtime.
    async fn run(
        self,
        node_thread: Handle,
        stop: oneshot::Receiver<()>,
        set_aside: impl FnOnce(&Path) -> Result<PathBuf, NotSetAside>,
    ) -> Result<(), Error> {
        let (db, addresses) = (self.db.clone(), Arc::clone(&self.directory.addresses));
        tokio::spawn(Arc::clone(&addresses).keep_saved());
        let stopped = self.serve(node_thread, stop).await;
        addresses.save();
        match stopped? {
            Stopped::Clean(marker) => {
                db.write(vec![store::op(marker)], Durability::Sync)?;
                tracing::info!("stopped cleanly");
                Ok(db.close()?)
            }
            Stopped::Unclean => {
                tracing::warn!("stopped with work in flight; the next start uses a new actor");
                Ok(db.close()?)
            }
            Stopped::RejoinEmpty(reason) => {
                let dir = db.dir().to_owned();
                // Errors do not matter, because the data is being discarded.
                let _ = db.close();
                Err(match set_aside(&dir) {
                    Ok(aside) => Error::SetAside { reason, aside },
                    Err(source) => Error::NotSetAside { reason, source },
                })
            }
            Stopped::StandDown(why) => {
                let _ = db.close();
                Err(Error::NameInUse(why))
            }
            Stopped::Left => {
                // A member that was declared lost leaves without handing anything over.
                let has_keys = store::has_keys(&db);
                if has_keys {
                    tracing::warn!(
                        advice = "this node was removed before it could hand over its keys; keep its directory, \
                                  which may hold the only copy of acknowledged writes",
                        "left"
                    );
                } else {
                    tracing::info!(
                        advice = "this node is no longer a member; its directory can be deleted",
                        "left"
                    );
                }
                if let Err(error) = owner::mark_left(db.dir(), has_keys) {
                    tracing::warn!(%error, "leave_not_noted");
                }
                Ok(db.close()?)
            }
            Stopped::Failed(error) => Err(error.into()),
        }
    }

    async fn serve(mut self, node_thread: Handle, mut stop: oneshot::Receiver<()>) -> Result<Stopped, Error> {
        let (peers_seed, ids_seed, http_seed) =
            (self.random.random(), self.random.random(), self.random.random());
        let Parts { config, network, handle, metrics, directory, access, .. } = self;
        let boot_id = self.driver.node.uptime().boot_id;
        let credentials =
            Credentials::new(&config, boot_id, Arc::clone(&directory.finalized), directory.rosters());
        let counted = Arc::clone(&metrics);
        let tls = directory.tls.clone();
        let links =
            Peers::new(credentials, &config, &directory, handle.clone(), counted, self.bulk, peers_seed);
        let live = Arc::new(Mutex::new(config.clone()));
        if let Some(file) = config.cluster.secret_file.clone() {
            links.follow_secret(file, Arc::clone(&live));
        }
        match &tls {
            Some(tls) => drop(tokio::spawn(Arc::clone(tls).follow())),
            None => tracing::warn!(
                "insecure: the client and peer ports use plaintext; anyone who can reach them can \
                 read and write all data"
            ),
        }

        self.driver.spans.traces = Traces::start(&config)?;
        let last_spans = self.driver.spans.traces.as_ref().map(Traces::flush);

        let (stopping, stopping_seen) = watch::channel(false);
        let invitations = Arc::<Invitations>::default();
        let shared = Shared {
            invitations: Arc::clone(&invitations),
            driver: handle.clone(),
            clock: RequestClock::start(&config, boot_id, self.driver.clock.began()),
            wall_clock: self.driver.clock.clone(),
            throttle: Arc::new(Throttle::new(Arc::clone(&metrics))),
            directory: Arc::clone(&directory),
            access: Arc::clone(&access),
            topology: self.topology,
            stopping: stopping_seen.clone(),
            host: self.host,
            db: self.db,
            metrics: Arc::clone(&metrics),
            config: live,
            disk_work: self.disk_work,
        };
        let services = Services::new(&config, &shared, ids_seed);
        tokio::spawn(removal::run(Arc::clone(&services.kv), self.deleted_keys));
        let monitoring = Arc::new(Monitoring {
            driver: handle.clone(),
            directory: Arc::clone(&directory),
            metrics: Arc::clone(&metrics),
            access,
            serving: self.driver.serving.subscribe(),
            readiness: Arc::new(Readiness::new(Arc::clone(&directory))),
            drained: self.driver.drained.subscribe(),
            stopping: stopping_seen.clone(),
            storage: config.storage.dir.clone(),
        });
        let api = http::Api::new(&config, &shared, services.clone(), Arc::clone(&monitoring), http_seed);
        let (router, health) = grpc::server(&config, shared, services, http::SplitLayer(Arc::clone(&api)));
        // A check that overtakes the task below would otherwise find no such service.
        set_health(&health, ServingStatus::NotServing).await;
        let (serving_seen, told) = (self.driver.serving.subscribe(), health.clone());
        let health_follows = tokio::spawn(follow(serving_seen, told));
        tokio::spawn(Arc::clone(&monitoring.readiness).publish(self.driver.serving.subscribe(), self.ready));
        if let Some(listener) = self.admin_listener {
            tokio::spawn(admin::serve(listener, monitoring));
        }

        let connections_max = config.limits.connections as usize;
        let gate = Gate::new(Port::Clients, connections_max, tls.clone(), Arc::clone(&metrics));
        let incoming = accept::incoming::<N>(self.clients, gate, None);
        let (to_http2, http2) = mpsc::channel(1);
        let serving_http1 =
            tokio::spawn(http::serve(api, incoming, to_http2, Arc::clone(&metrics), stopping_seen.clone()));
        let mut until = stopping_seen.clone();
        let serving_http2 =
            tokio::spawn(router.serve_with_incoming_shutdown(ReceiverStream::new(http2), async move {
                let _ = until.wait_for(|stopping| *stopping).await;
            }));

        let gate = Gate::new(Port::Peers, descriptors::PEER_CONNECTIONS_SPARE, tls, Arc::clone(&metrics));
        tokio::spawn(grow_peer_limit(Arc::clone(&gate), directory.rosters()));
        let incoming = accept::incoming::<N>(self.peers, gate, Some(invitations));
        tokio::spawn(links.clone().accept_all(incoming));
        tokio::spawn(links.clone().export_all(network.clone(), directory.rosters(), self.orders));
        tokio::spawn(peers::dial_all(network, links.clone(), directory.rosters()));

        let mut driver = node_thread.spawn(self.driver.run(self.inputs));
        let ended = tokio::select! {
            biased;
            // This also completes if the sender was dropped.
            _ = &mut stop => None,
            stopped = &mut driver => Some(stopped),
        };
        // Whatever the cause, report NOT_SERVING from now on, so that clients go elsewhere.
        tracing::info!("stopping");
        health_follows.abort();
        set_health(&health, ServingStatus::NotServing).await;
        let _ = stopping.send(true);
        let stopped = match ended {
            Some(stopped) => stopped,
            None => {
                handle.send(Input::Stop { drain_ms: config.limits.drain_ms });
                driver.await
            }
        };
        links.end_chunks().await;
        let _ =
            tokio::time::timeout(FLUSH_TIMEOUT, async { (serving_http1.await, serving_http2.await) }).await;
        if let Some(last_spans) = last_spans {
            last_spans.await;
        }
        stopped.map_err(|_| Error::Panicked)
    }
}

/// Grows the peer port's connection limit by two per member, up to the largest cluster size seen.
async fn grow_peer_limit(gate: Arc<Gate>, mut rosters: watch::Receiver<Arc<Roster>>) {
    let mut most = 0;
    loop {
        let members = rosters.borrow_and_update().count().max(most);
        gate.raise_limit(2 * (members - std::mem::replace(&mut most, members)));
        if rosters.changed().await.is_err() {
            return;
        }
    }
}

async fn set_health(health: &HealthReporter, status: ServingStatus) {
    for service in grpc::SERVICES.into_iter().chain([""]) {
        health.set_service_status(service, status).await;
    }
}

/// Keeps the gRPC health status in step with `serving`. A node serves once it has joined, and not while
/// another process runs under its name.
async fn follow(mut serving: watch::Receiver<bool>, health: HealthReporter) {
    loop {
        let status =
            if *serving.borrow_and_update() { ServingStatus::Serving } else { ServingStatus::NotServing };
        set_health(&health, status).await;
        if serving.changed().await.is_err() {
            return;
        }
    }
}
