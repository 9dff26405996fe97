//! Changes to the cluster-wide settings: protocol finalization and rotation of context keys.
//!
//! - The first change to an empty catalog finalizes the cluster automatically, because there is no data yet
//!   that the previous release would have to read. So does the `migration` of an older catalog.
//! - Explicit finalization requires every member to speak the newest protocol and to vote. It cannot be
//!   undone.
//! - A new context key starts to sign once all members know it. Tokens signed with the two previous keys
//!   still verify.

use super::change_request::Plan;
use super::conflict_logs::start_conflict_logs;
use super::migration::mark_lossy_plugins;
use crate::base::id::NodeId;
use crate::base::mutant::mutant;
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{CONTEXT_KEYS_MAX, Catalog, ClusterSettings, ContextKey, Protocol, Revision};
use crate::model::config::Config;
use crate::model::layout::Electorate;
use crate::model::version::TokenSigner;
use crate::protocol::admin::{AdminProblem, ClusterSettingsView};

impl MetadataService {
    /// Returns the settings that a cluster's first change also stores.
    pub(in crate::cluster::metadata) fn initial_cluster_settings(
        &self,
        config: &Config,
        membership: &Membership,
        revision: Revision,
    ) -> Option<ClusterSettings> {
        let founds = *self.catalog() == Catalog::default() && self.inherited.is_none();
        founds.then(|| ClusterSettings {
            revision,
            protocol: common_protocol(config, membership),
            context_keys: vec![self.new_context_key(config, 1, revision)],
        })
    }

    pub(in crate::cluster::metadata) fn plan_finalization(
        &self,
        config: &Config,
        membership: &Membership,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let known = self.catalog().cluster_settings.as_ref();
        if known.is_some_and(|known| known.protocol >= Protocol::NEWEST) {
            let reason = format!("the cluster is already finalized for protocol {}", Protocol::NEWEST);
            return Err(AdminProblem::Refused(reason));
        }
        let (mut away, mut older) = (Vec::new(), Vec::new());
        for member in &config.members {
            match self.protocol_of(config, membership, member.ring.id) {
                None => away.push(member.name.as_str()),
                Some(protocol) if protocol < Protocol::NEWEST => older.push(member.name.as_str()),
                Some(_) => {}
            }
        }
        let todo = match (older.is_empty(), away.is_empty()) {
            (true, true) => None,
            (false, _) => Some(format!("upgrade {}", older.join(", "))),
            (true, false) => Some(format!("start {}", away.join(", "))),
        };
        if let Some(todo) = todo.filter(|_| !mutant!(config, FinalizesTooEarly)) {
            let newest = Protocol::NEWEST;
            let reason = format!("every node must be up and speak protocol {newest}; {todo} first");
            return Err(AdminProblem::Refused(reason));
        }
        let electorate =
            if !mutant!(config, FinalizesTooEarly) { Electorate::Everybody } else { Electorate::Majority };
        Ok(Plan { electorate, ..self.plan_protocol(config, Protocol::NEWEST, revision) })
    }

    /// Plans the decree that finalizes `protocol`.
    pub(super) fn plan_protocol(&self, config: &Config, protocol: Protocol, revision: Revision) -> Plan {
        let context_keys = match &self.catalog().cluster_settings {
            Some(known) => known.context_keys.clone(),
            // Existing tokens must still verify once the key no longer depends on the cluster secret.
            None => {
                vec![self.new_context_key(config, 1, revision), ContextKey::of_secret(&config.cluster_secret)]
            }
        };
        let mut plan = of_settings(ClusterSettings { revision, protocol, context_keys });
        if self.catalog().protocol() < Protocol::V11 && protocol >= Protocol::V11 {
            start_conflict_logs(self.catalog(), &mut plan.entries, revision);
            mark_lossy_plugins(self.catalog(), &mut plan.entries, revision);
        }
        self.add_outdated_keyspaces(&mut plan.entries, protocol, revision);
        plan
    }

    pub(in crate::cluster::metadata) fn plan_context_key(
        &self,
        config: &Config,
        forget_former: bool,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(known) = &self.catalog().cluster_settings else {
            let reason =
                "the cluster has no context keys yet; it creates them with its first keyspace".to_owned();
            return Err(AdminProblem::Refused(reason));
        };
        if !forget_former && known.context_keys.len() == CONTEXT_KEYS_MAX && !self.token_signer.uses_newest()
        {
            let reason = "not all nodes know the newest key yet, so the oldest key still signs contexts; wait for \
                them, or forget the former keys";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let latest = known.context_keys.first().map_or(0, |key| key.id);
        let mut context_keys = vec![self.new_context_key(config, latest.wrapping_add(1).max(1), revision)];
        context_keys.extend(known.context_keys.iter().filter(|_| !forget_former));
        context_keys.truncate(CONTEXT_KEYS_MAX);
        Ok(of_settings(ClusterSettings { revision, protocol: known.protocol, context_keys }))
    }

    /// Derives a new key. It is random because `fresh_secret` is, and unique because it depends on the
    /// revision.
    fn new_context_key(&self, config: &Config, id: u32, revision: Revision) -> ContextKey {
        let material = [&config.fresh_secret[..], &revision.counter.to_be_bytes()].concat();
        ContextKey { id, secret: blake3::derive_key("merganser 2026-12 new context key", &material) }
    }

    /// Returns the newest protocol of this node or of a connected member.
    fn protocol_of(&self, config: &Config, membership: &Membership, node: NodeId) -> Option<Protocol> {
        match node == config.node {
            true => Some(config.protocol),
            false => membership.is_linked(node).then(|| membership.protocol_of(node)),
        }
    }

    /// Updates the signer with the catalog's current keys.
    pub(in crate::cluster::metadata) fn follow_context_keys(&mut self, config: &Config) {
        let cluster_settings = self.ledger.metadata().catalog.cluster_settings.as_ref();
        self.token_signer.follow(TokenSigner::of(cluster_settings, &config.cluster, &config.cluster_secret));
    }

    /// Starts signing with the newest key once every member knows it and can verify its tokens.
    pub(in crate::cluster::metadata) fn choose_context_key(
        &mut self,
        config: &Config,
        membership: &Membership,
    ) {
        if self.token_signer.uses_newest() {
            return;
        }
        let version =
            self.catalog().cluster_settings.as_ref().map_or(0, |settings| settings.revision.counter);
        let knows = |node| self.has_stored(membership, node, version) || self.layout().is_invited(node);
        if mutant!(config, SignsWithUnknownKey) || config.members.iter().all(|member| knows(member.ring.id)) {
            self.token_signer.use_newest();
        }
    }

    pub(in crate::cluster::metadata) fn cluster_settings_view(
        &self,
        config: &Config,
        membership: &Membership,
        cluster_settings: &ClusterSettings,
    ) -> ClusterSettingsView {
        let (ready, waiting) = self
            .readiness(config, |node| self.has_stored(membership, node, cluster_settings.revision.counter));
        let context_keys = cluster_settings.context_keys.iter().map(|key| key.id).collect();
        ClusterSettingsView { protocol: cluster_settings.protocol, context_keys, ready, waiting }
    }
}

fn of_settings(settings: ClusterSettings) -> Plan {
    Plan::new(Catalog { cluster_settings: Some(settings), ..Catalog::default() })
}

/// Returns the newest protocol that this node and all connected members speak.
pub(super) fn common_protocol(config: &Config, membership: &Membership) -> Protocol {
    membership.linked().map(|node| membership.protocol_of(node)).fold(config.protocol, Protocol::min)
}
