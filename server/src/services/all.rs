//! Creates the services once, so that both APIs share their limits and budgets.

use crate::base::config::Config;
use crate::services::cluster::ClusterService;
use crate::services::conflicts::ConflictsService;
use crate::services::keyspaces::KeyspacesService;
use crate::services::kv::KvService;
use crate::services::plugins::PluginsService;
use crate::services::principals::PrincipalsService;
use crate::services::shared::Shared;
use std::sync::Arc;

/// The services that both APIs call.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) kv: Arc<KvService>,
    pub(crate) keyspaces: Arc<KeyspacesService>,
    pub(crate) plugins: Arc<PluginsService>,
    pub(crate) conflicts: Arc<ConflictsService>,
    pub(crate) cluster: Arc<ClusterService>,
    pub(crate) principals: Arc<PrincipalsService>,
}

impl Services {
    /// `seed` seeds the ids of requests that arrive without one.
    pub(crate) fn new(config: &Config, shared: &Shared, seed: [u8; 32]) -> Services {
        let kv = Arc::new(KvService::new(shared.clone(), config, seed));
        let conflicts = Arc::new(ConflictsService::new(Arc::clone(&kv)));
        Services {
            kv,
            keyspaces: Arc::new(KeyspacesService(shared.clone(), Arc::clone(&conflicts))),
            conflicts,
            plugins: Arc::new(PluginsService::new(shared.clone())),
            cluster: Arc::new(ClusterService(shared.clone())),
            principals: Arc::new(PrincipalsService {
                shared: shared.clone(),
                dir: config.storage.dir.clone(),
            }),
        }
    }
}
