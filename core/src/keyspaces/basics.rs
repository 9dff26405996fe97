//! What holds for the cluster as a whole, changed by operators: the protocol that it is finalized for, and the keys of contexts.
//!
//! ```text
//!   the first change of an empty catalog   finalizes by itself: nobody has anything that an earlier release would have to read
//!   finalize                               every member speaks the newest protocol, and promises; there is no way back
//!   renew a context key                    the new key seals once all members know it; what the two before it sealed still opens
//! ```
//!
//! In: wishes. Out: plans, or why they cannot be; the sealer that follows from the catalog. Absent: how a context is sealed.

use super::Keyspaces;
use super::wish::Plan;
use crate::admin::{AdminProblem, BasicsView};
use crate::catalog::{Basics, CONTEXT_KEYS_MAX, Catalog, ContextKey, Protocol, Revision};
use crate::config::Config;
use crate::id::NodeId;
use crate::layout::Electorate;
use crate::membership::Membership;
use crate::mutant::Mutant;
use crate::version::Sealer;

impl Keyspaces {
    /// What the first change of all brings with it. An earlier release that is linked keeps the catalog in its words.
    pub(super) fn founding(
        &self,
        config: &Config,
        membership: &Membership,
        revision: Revision,
    ) -> Option<Basics> {
        let speaks_newest = |node| {
            self.protocol_of(config, membership, node).is_some_and(|protocol| protocol >= Protocol::NEWEST)
        };
        let founds = *self.catalog() == Catalog::default()
            && self.inherited.is_none()
            && config.protocol == Protocol::NEWEST
            && membership.linked().all(speaks_newest);
        founds.then(|| Basics {
            revision,
            protocol: Protocol::NEWEST,
            context_keys: vec![self.new_context_key(config, 1, revision)],
        })
    }

    pub(super) fn plan_finalization(
        &self,
        config: &Config,
        membership: &Membership,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let known = self.catalog().basics.as_ref();
        if known.is_some_and(|known| known.protocol >= Protocol::NEWEST) {
            let reason = format!("the cluster is finalized for protocol {} already", Protocol::NEWEST);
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
        if let Some(todo) = todo.filter(|_| !config.has(Mutant::FinalizesTooEarly)) {
            let newest = Protocol::NEWEST;
            let reason = format!("every node must be there and speak protocol {newest}; {todo} first");
            return Err(AdminProblem::Refused(reason));
        }
        // What was sealed so far opens from now on with a key that the cluster's secret has no part in.
        let former = known.map_or_else(
            || vec![ContextKey::of_secret(&config.cluster_secret)],
            |known| known.context_keys.clone(),
        );
        let electorate =
            if config.has(Mutant::FinalizesTooEarly) { Electorate::Majority } else { Electorate::Everybody };
        Ok(Plan { electorate, ..self.plan_basics(config, Protocol::NEWEST, former, revision) })
    }

    pub(super) fn plan_context_key(
        &self,
        config: &Config,
        forget_former: bool,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(known) = &self.catalog().basics else {
            let reason = "contexts have no keys of their own until `cluster finalize`".to_owned();
            return Err(AdminProblem::Refused(reason));
        };
        if !forget_former && known.context_keys.len() == CONTEXT_KEYS_MAX && !self.sealer.uses_newest() {
            let reason = "not all nodes know the newest key yet, so that the oldest still seals; wait for them, or forget the former keys";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let former = if forget_former { Vec::new() } else { known.context_keys.clone() };
        Ok(self.plan_basics(config, known.protocol, former, revision))
    }

    fn plan_basics(
        &self,
        config: &Config,
        protocol: Protocol,
        former: Vec<ContextKey>,
        revision: Revision,
    ) -> Plan {
        let known = self.catalog().basics.as_ref();
        let latest = known.and_then(|known| known.context_keys.first()).map_or(0, |key| key.id);
        let mut context_keys = vec![self.new_context_key(config, latest.wrapping_add(1).max(1), revision)];
        context_keys.extend(former);
        context_keys.truncate(CONTEXT_KEYS_MAX);
        let basics = Some(Basics { revision, protocol, context_keys });
        Plan::new(Catalog { basics, ..Catalog::default() })
    }

    /// Random, for the shell's word is; and never the same twice.
    fn new_context_key(&self, config: &Config, id: u32, revision: Revision) -> ContextKey {
        let material = [&config.fresh_secret[..], &revision.counter.to_be_bytes()].concat();
        ContextKey { id, secret: blake3::derive_key("merganser 2026-12 new context key", &material) }
    }

    /// The newest protocol of a member that is linked, or of this node.
    fn protocol_of(&self, config: &Config, membership: &Membership, node: NodeId) -> Option<Protocol> {
        match node == config.node {
            true => Some(config.protocol),
            false => membership.is_linked(node).then(|| membership.protocol_of(node)),
        }
    }

    /// The catalog may name other keys than before.
    pub(super) fn follow_context_keys(&mut self, config: &Config) {
        let basics = self.ledger.document().catalog.basics.as_ref();
        self.sealer.follow(Sealer::of(basics, &config.cluster, &config.cluster_secret));
    }

    /// What the newest key seals opens everywhere, once every member knows it.
    pub(super) fn choose_context_key(&mut self, config: &Config, membership: &Membership) {
        if self.sealer.uses_newest() {
            return;
        }
        let version = self.catalog().basics.as_ref().map_or(0, |basics| basics.revision.counter);
        let knows = |node| self.has_stored(membership, node, version) || self.layout().is_invited(node);
        if config.has(Mutant::SealsWithUnknownKey)
            || config.members.iter().all(|member| knows(member.ring.id))
        {
            self.sealer.use_newest();
        }
    }

    pub(super) fn basics_view(
        &self,
        config: &Config,
        membership: &Membership,
        basics: &Basics,
    ) -> BasicsView {
        let (ready, waiting) =
            self.readiness(config, |node| self.has_stored(membership, node, basics.revision.counter));
        let context_keys = basics.context_keys.iter().map(|key| key.id).collect();
        BasicsView { protocol: basics.protocol, context_keys, ready, waiting }
    }
}
