//! The state that all clones of a client share: settings, connections, topology and background tasks.

use crate::{
    error::Error, hedge::Hedge, limiter::Limiter, link::Link, observed::Observed, routing::Topology,
    seeds::Seeds, session::Session, settings::Settings,
};
use parking_lot::{Mutex, RwLock};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::task::AbortHandle;

/// The shared state of a client. Dropping it stops the client's background tasks.
pub(crate) struct Shared {
    pub(crate) settings: Settings,
    pub(crate) seeds: RwLock<Seeds>,
    pub(crate) links: Mutex<HashMap<Arc<str>, Arc<Link>>>,
    pub(crate) topology: RwLock<Arc<Topology>>,
    pub(crate) random: Mutex<StdRng>,
    /// The first half of this client's request ids, chosen at random.
    client_id: u64,
    /// The second half of the most recent request id.
    sequence: AtomicU64,
    pub(crate) hedge: Hedge,
    pub(crate) limiter: Arc<Limiter>,
    pub(crate) observed: Observed,
    /// The session of all handles that have none of their own.
    pub(crate) session: Arc<Session>,
    follower: Mutex<Option<AbortHandle>>,
    /// The task that probes members that have never responded; see `reach`.
    pub(crate) search: Mutex<Option<AbortHandle>>,
}

impl Shared {
    pub(crate) fn new(settings: Settings, seeds: Vec<Arc<str>>) -> Shared {
        let mut random = settings.seed.map_or_else(rand::make_rng, StdRng::seed_from_u64);
        let client_id = random.random();
        Shared {
            hedge: Hedge::new(settings.hedge_after),
            limiter: Arc::new(Limiter::new(settings.in_flight_max)),
            seeds: RwLock::new(Seeds::new(seeds, settings.local_datacenter.clone())),
            settings,
            links: Mutex::default(),
            observed: Observed::default(),
            session: Arc::new(Session::of_writes()),
            topology: RwLock::new(Arc::new(Topology::empty())),
            random: Mutex::new(random),
            client_id,
            sequence: AtomicU64::new(0),
            follower: Mutex::default(),
            search: Mutex::default(),
        }
    }

    /// Returns a new request id: the client's random id followed by a sequence number. Replicated types store
    /// runs of consecutive ids compactly.
    pub(crate) fn request_id(&self) -> [u8; 16] {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed) + 1;
        (u128::from(self.client_id) << 64 | u128::from(sequence)).to_be_bytes()
    }

    pub(crate) fn link(&self, address: &Arc<str>) -> Result<Arc<Link>, Error> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(address) {
            return Ok(Arc::clone(link));
        }
        let link = Arc::new(Link::new(Arc::clone(address), &self.settings)?);
        links.insert(Arc::clone(address), Arc::clone(&link));
        Ok(link)
    }

    pub(crate) fn set_topology(&self, topology: Topology) {
        // Close connections to nodes that have left. Keep the seeds, which the client needs to rediscover the
        // cluster.
        let seeds = self.seeds.read().all().to_vec();
        let kept = |address: &str| {
            topology.members().any(|member| *member.address == *address)
                || seeds.iter().any(|seed| **seed == *address)
        };
        self.links.lock().retain(|address, _| kept(address));
        *self.topology.write() = Arc::new(topology);
    }

    pub(crate) fn set_follower(&self, follower: AbortHandle) {
        *self.follower.lock() = Some(follower);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for task in [self.follower.get_mut(), self.search.get_mut()].into_iter().flatten() {
            task.abort();
        }
    }
}
