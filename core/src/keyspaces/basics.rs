//! What holds for the cluster as a whole, changed by operators: the protocol that it is finalized for, and the keys of contexts.
//!
//! ```text
//!   the first change of an empty catalog   finalizes by itself: nobody has anything that an earlier release would have to read
//!   finalize                               every member speaks the newest protocol, and promises; there is no way back
//!   renew a context key                    the new key seals once all members know it; what the two before it sealed still opens
//! ```
//!
//! In: wishes. Out: plans, or why they cannot be; the sealer that follows from the catalog. Absent: how a context is sealed.

use super::wish::Plan;
use crate::admin::{AdminProblem, BasicsView};
use crate::catalog::{Basics, CONTEXT_KEYS_MAX, Catalog, ContextKey, Protocol, Revision};
use crate::id::NodeId;
use crate::message::Claim;
use crate::mutant::Mutant;
use crate::node::Node;
use crate::version::Sealer;

impl Node {
    /// What the first change of all brings with it. An earlier release that is linked keeps the catalog in its words.
    pub(super) fn founding(&self, revision: Revision) -> Option<Basics> {
        let speaks_newest =
            |node| self.protocol_of(node).is_some_and(|protocol| protocol >= Protocol::NEWEST);
        let founds = self.keyspaces.catalog == Catalog::default()
            && self.config.protocol == Protocol::NEWEST
            && self.linked().all(speaks_newest);
        founds.then(|| Basics {
            revision,
            protocol: Protocol::NEWEST,
            context_keys: vec![self.new_context_key(1, revision)],
        })
    }

    pub(super) fn plan_finalization(&self, revision: Revision) -> Result<Plan, AdminProblem> {
        let known = self.keyspaces.catalog.basics.as_ref();
        if known.is_some_and(|known| known.protocol >= Protocol::NEWEST) {
            let reason = format!("the cluster is finalized for protocol {} already", Protocol::NEWEST);
            return Err(AdminProblem::Refused(reason));
        }
        let (mut away, mut older) = (Vec::new(), Vec::new());
        for member in &self.config.members {
            match self.protocol_of(member.ring.id) {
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
        if let Some(todo) = todo.filter(|_| !self.mutant(Mutant::FinalizesTooEarly)) {
            let newest = Protocol::NEWEST;
            let reason = format!("every node must be there and speak protocol {newest}; {todo} first");
            return Err(AdminProblem::Refused(reason));
        }
        // What was sealed so far opens from now on with a key that the cluster's secret has no part in.
        let former = known.map_or_else(
            || vec![ContextKey::of_secret(&self.config.cluster_secret)],
            |known| known.context_keys.clone(),
        );
        let concerns_all = !self.mutant(Mutant::FinalizesTooEarly);
        Ok(Plan { concerns_all, ..self.plan_basics(Protocol::NEWEST, former, revision) })
    }

    pub(super) fn plan_context_key(
        &self,
        forget_former: bool,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let Some(known) = &self.keyspaces.catalog.basics else {
            let reason = "contexts have no keys of their own until `cluster finalize`".to_owned();
            return Err(AdminProblem::Refused(reason));
        };
        if !forget_former && known.context_keys.len() == CONTEXT_KEYS_MAX && !self.sealer.uses_newest() {
            let reason = "not all nodes know the newest key yet, so that the oldest still seals; wait for them, or forget the former keys";
            return Err(AdminProblem::Refused(reason.to_owned()));
        }
        let former = if forget_former { Vec::new() } else { known.context_keys.clone() };
        Ok(self.plan_basics(known.protocol, former, revision))
    }

    fn plan_basics(&self, protocol: Protocol, former: Vec<ContextKey>, revision: Revision) -> Plan {
        let known = self.keyspaces.catalog.basics.as_ref();
        let latest = known.and_then(|known| known.context_keys.first()).map_or(0, |key| key.id);
        let mut context_keys = vec![self.new_context_key(latest.wrapping_add(1).max(1), revision)];
        context_keys.extend(former);
        context_keys.truncate(CONTEXT_KEYS_MAX);
        let claims = vec![Claim::Basics { seen: known.map(|known| known.revision) }];
        let basics = Some(Basics { revision, protocol, context_keys });
        Plan::new(claims, Catalog { basics, ..Catalog::default() })
    }

    /// Random, for the shell's word is; and never the same twice.
    fn new_context_key(&self, id: u32, revision: Revision) -> ContextKey {
        let material = [&self.config.fresh_secret[..], &revision.counter.to_be_bytes()].concat();
        ContextKey { id, secret: blake3::derive_key("merganser 2026-12 new context key", &material) }
    }

    /// The newest protocol of a member that is linked, or of this node.
    fn protocol_of(&self, node: NodeId) -> Option<Protocol> {
        match node == self.config.node {
            true => Some(self.config.protocol),
            false => self.membership.is_linked(node).then(|| self.membership.protocol_of(node)),
        }
    }

    /// The catalog may name other keys than before.
    pub(super) fn follow_context_keys(&mut self) {
        let basics = self.keyspaces.catalog.basics.as_ref();
        self.sealer.follow(Sealer::of(basics, &self.config.cluster, &self.config.cluster_secret));
    }

    /// What the newest key seals opens everywhere, once every member knows it.
    pub(super) fn choose_context_key(&mut self) {
        if self.sealer.uses_newest() {
            return;
        }
        let knows = |node| node == self.config.node || self.agrees(node);
        if self.mutant(Mutant::SealsWithUnknownKey)
            || self.config.members.iter().all(|member| knows(member.ring.id))
        {
            self.sealer.use_newest();
        }
    }

    pub(super) fn basics_view(&self, basics: &Basics) -> BasicsView {
        let (ready, waiting) = self.readiness(|node| node == self.config.node || self.agrees(node));
        let context_keys = basics.context_keys.iter().map(|key| key.id).collect();
        BasicsView { protocol: basics.protocol, context_keys, ready, waiting }
    }
}
