//! Tests of the server under turmoil: real nodes and the real client on a simulated network, in one thread
//! and with simulated time.
//!
//! ```text
//!   host "a", "b", "c"   run_within: gRPC, links, driver, core, storage ── SimFs, stepped
//!   host "client"        the scenario: the client library, or plain gRPC for details that it hides
//!   turmoil              delays, holds and drops segments; advances time by a millisecond per step
//! ```
//!
//! A test passes a seed and a scenario to `run_scenario`, and a failure reports the seed. A scenario
//! partitions the network directly, while machines are stopped and started between two simulation steps. The
//! replication logic itself is tested by the core simulator.

mod clients;
mod clocks;
mod full_disk;
mod history;
mod links;
mod names;
mod network;
mod random_faults;
mod stops;

use merganser_client::proto::cluster_client::ClusterClient;
use merganser_client::proto::{KeyspaceSettings, StatusReply, StatusRequest, TopologyReply, TopologyRequest};
use merganser_client::{Builder, Client};
use merganser_server::{Config, Environment, Member, Secret, run_within};
use merganser_storage::fs::sim::SimFs;
use network::Simulated;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};
use turmoil::net::TcpListener;

const CLIENT_PORT: u16 = 7401;
const PEER_PORT: u16 = 7501;
/// The start of simulated time: the beginning of 2026.
const EPOCH: Duration = Duration::from_secs(1_767_225_600);
/// The limit on a scenario's simulated duration.
const SCENARIO_MAX: Duration = Duration::from_secs(600);
pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];

/// An action on a machine, applied between two simulation steps.
#[derive(Clone, Copy, Debug)]
enum Command {
    /// Like SIGTERM. Once the node has stopped, its sockets are closed.
    Stop(&'static str),
    /// Like a power failure: unsynced data is lost, and peers are not notified.
    LosePower(&'static str),
    /// Restarts the machine with its existing disk.
    Start(&'static str),
    /// Sets the round-trip time between two machines.
    SetRoundTrip(&'static str, &'static str, Duration),
}

struct Machine {
    name: &'static str,
    files: SimFs,
    stop: Mutex<Option<oneshot::Sender<()>>>,
    ended: Mutex<Option<Result<(), String>>>,
    boots: Mutex<u8>,
}

/// A scenario's handle to the simulated cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct World {
    seed: u64,
    commands: Arc<Mutex<Vec<Command>>>,
    machines: Arc<Vec<Machine>>,
}

/// Runs a scenario on three connected nodes that have a keyspace `k` with three replicas.
pub(crate) fn run_scenario<S>(seed: u64, configure: impl Fn(&mut Config), scenario: impl FnOnce(World) -> S)
where
    S: Future<Output = anyhow::Result<()>> + 'static,
{
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + EPOCH)
        .simulation_duration(SCENARIO_MAX)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(5))
        .tcp_capacity(1024)
        .build();
    let machines = NAMES.map(|name| Machine {
        name,
        files: SimFs::new(),
        stop: Mutex::default(),
        ended: Mutex::default(),
        boots: Mutex::default(),
    });
    let world = World { seed, commands: Arc::default(), machines: Arc::new(machines.into()) };
    for (node, name) in NAMES.into_iter().enumerate() {
        let mut config = config(node);
        configure(&mut config);
        let world = world.clone();
        sim.host(name, move || run_machine(world.clone(), node, config.clone()));
    }
    let began = world.clone();
    let running = scenario(world.clone());
    sim.client("client", async move {
        began.formed().await?;
        running.await?;
        Ok(())
    });
    loop {
        match sim.step() {
            Ok(false) => world.apply_commands(&mut sim),
            Ok(true) => return,
            Err(error) => panic!("seed {seed}, after {:?}: {error}", sim.elapsed()),
        }
    }
}

/// Runs one boot of a machine.
async fn run_machine(world: World, node: usize, config: Config) -> turmoil::Result {
    let machine = &world.machines[node];
    let (stop, stopped) = oneshot::channel();
    *machine.stop.lock() = Some(stop);
    let boot = {
        let mut boots = machine.boots.lock();
        *boots += 1;
        *boots
    };
    let mut seed = [boot; 32];
    seed[0] = node as u8;
    seed[8..16].copy_from_slice(&world.seed.to_le_bytes());
    let environment = Environment {
        network: Simulated,
        clients: TcpListener::bind((Ipv4Addr::UNSPECIFIED, CLIENT_PORT)).await?,
        peers: TcpListener::bind((Ipv4Addr::UNSPECIFIED, PEER_PORT)).await?,
        files: Arc::new(machine.files.clone()),
        wall: || turmoil::since_epoch().unwrap_or_default(),
        seed,
    };
    let ended = run_within(config, environment, stopped).await;
    *machine.ended.lock() = Some(ended.map_err(|error| error.to_string()));
    // `World` crashes the host, which closes its sockets.
    std::future::pending().await
}

fn config(node: usize) -> Config {
    let member = |name: &str| Member {
        name: name.into(),
        client_address: format!("{name}:{CLIENT_PORT}"),
        peer_address: format!("{name}:{PEER_PORT}"),
        datacenter: String::new(),
        zone: String::new(),
        weight: 1.0,
    };
    let mut config = Config::default();
    config.node.name = NAMES[node].into();
    config.cluster.name = "simulated".into();
    config.cluster.secret = Secret("a secret that all nodes share".into());
    config.cluster.members = NAMES.map(member).into();
    config.listen.client = Some(format!("0.0.0.0:{CLIENT_PORT}"));
    config.listen.peer = Some(format!("0.0.0.0:{PEER_PORT}"));
    config.tls.insecure = true;
    config.storage.dir = format!("/{}", NAMES[node]).into();
    config.storage.memtable_mb = 4;
    config.storage.cache_mb = 4;
    config.storage.log_file_mb = 4;
    config.storage.ballast_mb = 8;
    config.limits.plugin_threads = 1;
    config.repair.period_ms = 1_000;
    config
}

impl World {
    fn apply_commands(&self, sim: &mut turmoil::Sim<'_>) {
        for order in std::mem::take(&mut *self.commands.lock()) {
            tracing::info!(?order, "order");
            match order {
                Command::Stop(name) => drop(self.machine(name).stop.lock().take().map(|stop| stop.send(()))),
                Command::LosePower(name) => {
                    for other in NAMES.iter().chain(&["client"]).filter(|other| **other != name) {
                        sim.partition(name, *other);
                    }
                    sim.crash(name);
                    for other in NAMES.iter().chain(&["client"]).filter(|other| **other != name) {
                        sim.release(name, *other);
                    }
                    let machine = self.machine(name);
                    machine.files.crash(self.seed + u64::from(*machine.boots.lock()));
                }
                Command::Start(name) => sim.bounce(name),
                Command::SetRoundTrip(one, other, time) => sim.set_link_latency(one, other, time / 2),
            }
        }
        for machine in self.machines.iter() {
            let ended = machine.ended.lock().take();
            if let Some(ended) = ended {
                assert_eq!(ended, Ok(()), "seed {}: {} ended badly", self.seed, machine.name);
                sim.crash(machine.name);
            }
        }
    }

    fn machine(&self, name: &str) -> &Machine {
        self.machines.iter().find(|machine| machine.name == name).expect("it is one of three")
    }

    fn enqueue(&self, order: Command) {
        self.commands.lock().push(order);
    }

    pub(crate) fn stop(&self, name: &'static str) {
        self.enqueue(Command::Stop(name));
    }

    pub(crate) fn lose_power(&self, name: &'static str) {
        self.enqueue(Command::LosePower(name));
    }

    pub(crate) fn start(&self, name: &'static str) {
        self.enqueue(Command::Start(name));
    }

    pub(crate) fn set_round_trip(&self, one: &'static str, other: &'static str, time: Duration) {
        self.enqueue(Command::SetRoundTrip(one, other, time));
    }

    /// Sets the capacity of a machine's disk. `None` means unlimited.
    pub(crate) fn limit_disk(&self, name: &str, bytes: Option<u64>) {
        self.machine(name).files.set_capacity_bytes(bytes);
    }

    pub(crate) fn disk_used(&self, name: &str) -> u64 {
        self.machine(name).files.files().iter().map(|(_, bytes)| bytes).sum()
    }

    /// Returns a client builder with default settings for the simulated network. Each client of a scenario
    /// needs a different `number`.
    pub(crate) fn client(&self, number: u64) -> Builder {
        Client::builder()
            .seed(self.seed.wrapping_mul(1_000).wrapping_add(number))
            .connector(|endpoint| endpoint.connect_with_connector_lazy(network::connector()))
    }

    pub(crate) async fn connect(&self, number: u64) -> anyhow::Result<Client> {
        Ok(self.client(number).connect(NAMES.map(address)).await?)
    }

    /// Opens a plain gRPC connection to a node.
    pub(crate) async fn channel(&self, name: &str) -> anyhow::Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", address(name)))?;
        Ok(endpoint.connect_with_connector(network::connector()).await?)
    }

    pub(crate) async fn status(&self, name: &str) -> anyhow::Result<StatusReply> {
        let mut cluster = ClusterClient::new(self.channel(name).await?);
        Ok(cluster.status(StatusRequest {}).await?.into_inner())
    }

    /// Returns the value of one of a node's metrics.
    pub(crate) async fn metric(&self, name: &str, metric_name: &str) -> anyhow::Result<f64> {
        let status = self.status(name).await?;
        let found = status.metrics.iter().find(|metric| metric.name == metric_name);
        Ok(found.ok_or_else(|| anyhow::anyhow!("no metric {metric_name}"))?.value)
    }

    /// Follows a node's topology stream until it satisfies the predicate.
    pub(crate) async fn until(
        &self,
        name: &str,
        predicate: impl Fn(&TopologyReply) -> bool,
    ) -> anyhow::Result<()> {
        let mut cluster = ClusterClient::new(self.channel(name).await?);
        let mut replies = cluster.topology(TopologyRequest {}).await?.into_inner();
        while let Some(reply) = replies.message().await? {
            if predicate(&reply) {
                return Ok(());
            }
        }
        anyhow::bail!("{name} ended its topology stream")
    }

    /// Waits until these nodes are connected to all others.
    pub(crate) async fn linked(&self, names: &[&str]) -> anyhow::Result<()> {
        for name in names {
            self.until(name, |topology| topology.nodes.iter().all(|node| node.up)).await?;
        }
        Ok(())
    }

    async fn formed(&self) -> anyhow::Result<()> {
        // The ports open shortly after the start.
        tokio::time::sleep(Duration::from_millis(10)).await;
        self.linked(&NAMES).await?;
        let settings = KeyspaceSettings { n: 3, policy: "siblings".into(), ..Default::default() };
        self.connect(0).await?.admin().create_keyspace("k", settings).await?;
        for name in NAMES {
            self.until(name, |topology| !topology.keyspaces.is_empty()).await?;
        }
        Ok(())
    }
}

pub(crate) fn address(name: &str) -> String {
    format!("{name}:{CLIENT_PORT}")
}

/// Holds all traffic to and from `name` without losing any, as if its process were paused.
pub(crate) fn hold(name: &str) {
    others(name).for_each(|other| turmoil::hold(name, other));
}

/// Delivers held traffic and heals all network partitions. Lost segments stay lost, so a connection that lost
/// any is black-holed until it is closed.
pub(crate) fn heal() {
    for (index, one) in NAMES.iter().enumerate() {
        turmoil::release(*one, "client");
        NAMES[..index].iter().for_each(|other| turmoil::release(*one, *other));
    }
}

pub(crate) fn others(name: &str) -> impl Iterator<Item = &'static str> {
    NAMES.into_iter().chain(["client"]).filter(move |other| *other != name)
}

/// Returns the simulated time since the start.
pub(crate) fn elapsed() -> Duration {
    turmoil::elapsed()
}

pub(crate) async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}
