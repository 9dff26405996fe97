//! Change requests, and their validation against the current metadata.
//!
//! Planning a request yields either a [`Plan`] with the entries to write, or the reason for a refusal. A
//! request is planned again whenever the metadata changes before its decree is chosen.

use super::attaching::rolled_back;
use crate::base::id::{KeyspaceId, Millis, NodeId, PluginHash};
use crate::base::mutant::mutant;
use crate::base::ring::{PlanVersion, RingArc};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::{
    ANCESTORS_DEFAULT, CATALOG_BYTES_MAX, Catalog, Change, FORMER_PLUGINS_MAX, KEYSPACES_MAX, KeyspaceEntry,
    PLUGIN_BYTES_MAX, PLUGINS_MAX, PluginEntry, PluginRef, Policy, PreviousPolicy, Protocol, Revision,
    Settings,
};
use crate::model::config::Config;
use crate::model::layout::{ChangeId, Edit, Electorate, Layout, PlanDigest, VoteConditions};
use crate::model::plugin::{LAW_REPORT_BYTES_MAX, LawCheck, LawOutcome, PluginFacts};
use crate::protocol::admin::{AdminProblem, ChangeControl, Invitation, PrincipalChange, When};

/// Maximum number of unused plugins that a plugin limit error suggests for removal.
const UNUSED_NAMED_MAX: usize = 4;

/// A requested change to the cluster metadata, from an operator or from the node itself.
#[derive(Clone, Debug)]
pub(in crate::cluster::metadata) enum ChangeRequest {
    /// Creates a keyspace. `at` is the time of the request.
    Create {
        name: String,
        settings: Settings,
        allow_unlawful_plugin: bool,
        at: Millis,
    },
    /// Updates a keyspace, provided that its revision is still `seen`.
    Update {
        name: String,
        change: Change,
        seen: Option<Revision>,
    },
    /// Drops a keyspace, which can be restored before `until`.
    Drop {
        name: String,
        until: Millis,
        force: bool,
    },
    /// Restores a dropped keyspace. `at` is the time of the request.
    Restore {
        name: String,
        at: Millis,
    },
    Truncate {
        name: String,
        force: bool,
    },
    Push {
        hash: PluginHash,
        name: String,
        facts: PluginFacts,
        law_check: Option<LawCheck>,
    },
    Remove {
        plugin: String,
    },
    Principal {
        name: String,
        change: PrincipalChange,
    },
    Finalize,
    RenewContextKey {
        forget_former: bool,
    },
    /// Creates a version that changes nothing. Afterwards, an uncertain change either has been chosen or
    /// never will be.
    Decide(ChangeId),
    /// Recovers the metadata log after these members, and with them the majority of the voters, were
    /// permanently lost.
    Recover {
        lost: Vec<String>,
    },
    Invite(Invitation),
    Commit {
        edits: Vec<Edit>,
        digest: PlanDigest,
        when: When,
    },
    Control(ChangeControl),
    /// Automatic: the members have completed the phase of this plan. If no arc is then in progress, `next`
    /// begins.
    Advance {
        plan: PlanVersion,
        next: Option<RingArc>,
    },
    /// Automatic: starts this queued change, since no other is in progress.
    BeginQueued(PlanDigest),
    /// Automatic: falls back to Copy, because Join would block writes while this member is away or a pass is
    /// stalled.
    FallBack {
        plan: PlanVersion,
        away: Option<NodeId>,
    },
    /// Automatic: bars the disk of a member that was offline for too long.
    Forget,
    /// Automatic: adds the entries of this node's migrated catalog to the metadata log.
    Inherit,
    /// Automatic: brings the catalog of an earlier release up to date.
    Migrate,
    /// Automatic: lists this node's disk, so that its votes count.
    Admit,
    /// Automatic: raises the plan, because this node may have lost votes. The number identifies the latest loss.
    Fence(u64),
    /// Automatic: closes the restore windows that have passed at this time, so that their keys are purged.
    Expire {
        at: Millis,
    },
}

/// The content of the decree for a change request, and the rules for choosing it.
#[derive(Clone, Debug)]
pub(in crate::cluster::metadata) struct Plan {
    /// The entries that change.
    pub(in crate::cluster::metadata) entries: Catalog,
    /// The new layout, or `None` if it is unchanged.
    pub(in crate::cluster::metadata) layout: Option<Layout>,
    pub(in crate::cluster::metadata) electorate: Electorate,
    pub(in crate::cluster::metadata) terms: VoteConditions,
}

impl Plan {
    pub(in crate::cluster::metadata) fn new(entries: Catalog) -> Plan {
        Plan { entries, layout: None, electorate: Electorate::Majority, terms: VoteConditions::default() }
    }

    pub(in crate::cluster::metadata) fn of_layout(layout: Layout, terms: VoteConditions) -> Plan {
        Plan { layout: Some(layout), terms, ..Plan::new(Catalog::default()) }
    }
}

impl MetadataService {
    pub(in crate::cluster::metadata) fn plan(
        &self,
        config: &Config,
        membership: &Membership,
        change_request: &ChangeRequest,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let founding = self.initial_cluster_settings(config, membership, revision);
        let protocol = founding.as_ref().map_or(self.catalog().protocol(), |settings| settings.protocol);
        let now = Millis(revision.stamp.millis);
        let mut plan = match change_request {
            ChangeRequest::Create { name, settings, allow_unlawful_plugin, at } => {
                self.check_laws(settings, *allow_unlawful_plugin)?;
                self.plan_creation(config, name, settings.clone(), *at, revision)
            }
            ChangeRequest::Update { name, change, seen } => self.plan_update(name, change, *seen, revision),
            ChangeRequest::Drop { name, until, .. } => self.plan_drop(name, *until, revision),
            ChangeRequest::Restore { name, at } => self.plan_restoration(name, *at, revision),
            ChangeRequest::Truncate { name, .. } => self.plan_truncation(name, revision),
            ChangeRequest::Push { hash, name, facts, law_check } => {
                self.plan_push(*hash, name, facts, law_check.as_ref(), protocol, revision)
            }
            ChangeRequest::Remove { plugin } => self.plan_removal(plugin, revision),
            ChangeRequest::Principal { name, change } => self.plan_principal(name, change, revision),
            ChangeRequest::Finalize => self.plan_finalization(config, membership, revision),
            ChangeRequest::RenewContextKey { forget_former } => {
                self.plan_context_key(config, *forget_former, revision)
            }
            ChangeRequest::Decide(_) => Ok(Plan::new(Catalog::default())),
            ChangeRequest::Recover { lost } => self.plan_recovery(config, membership, lost, now),
            ChangeRequest::Invite(invitation) => {
                self.plan_invitation(config, membership, invitation, revision)
            }
            ChangeRequest::Commit { edits, digest, when } => {
                self.plan_commit(config, membership, (edits, *digest, *when), revision)
            }
            ChangeRequest::Control(steer) => self.plan_control(*steer, now),
            ChangeRequest::Advance { plan, next } => self.plan_phase(membership, *plan, *next, now),
            ChangeRequest::FallBack { plan, away } => self.plan_fall_back(*plan, *away, now),
            ChangeRequest::BeginQueued(digest) => self.plan_queued(membership, *digest, now),
            ChangeRequest::Forget => self.plan_forgetting(config, membership, now),
            ChangeRequest::Inherit => Ok(self.plan_inheritance(membership)),
            ChangeRequest::Migrate => self.plan_migration(config, membership, revision),
            ChangeRequest::Admit => Ok(self.plan_admission(config, membership)),
            ChangeRequest::Fence(_) => Ok(self.plan_fence(membership, revision.counter)),
            ChangeRequest::Expire { at } => Ok(self.plan_expiry(*at, revision)),
        }?;
        self.plan_settled_copies(config, &mut plan, revision);
        let planned = plan.entries.finalized().unwrap_or(protocol);
        plan.entries.keyspaces.values_mut().for_each(|entry| self.attach_current_modules(entry, planned));
        self.plan_change_feeds(&mut plan.entries, revision);
        self.plan_conflict_logs(&mut plan.entries, revision)?;
        if plan.entries != Catalog::default() {
            if founding.is_some() && plan.layout.is_none() {
                plan.layout =
                    self.next_layout(membership).with_balanced_founders(PlanVersion(revision.counter));
            }
            plan.entries.cluster_settings = plan.entries.cluster_settings.or(founding);
        }
        if !mutant!(config, FinalizesTooEarly) {
            plan.terms.protocol = plan.entries.cluster_settings.as_ref().map(|settings| settings.protocol);
        }
        if self.layout().disks.is_empty() {
            plan.layout.get_or_insert_with(|| self.next_layout(membership));
        }
        plan.layout.iter_mut().for_each(|layout| layout.assign_versions(self.layout(), revision.counter));
        Ok(plan)
    }

    /// Chooses the id of a new keyspace.
    pub(in crate::cluster::metadata) fn new_id(&self, name: &str, revision: Revision) -> KeyspaceId {
        self.catalog().new_id(name, revision, self.metadata().head.generation)
    }

    fn plan_creation(
        &self,
        config: &Config,
        name: &str,
        settings: Settings,
        at: Millis,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        KeyspaceEntry::check_name(name)
            .map_err(|reason| AdminProblem::InvalidArgument { field: "name", reason })?;
        if self.catalog().keyspaces.contains_key(name) {
            return Err(AdminProblem::AlreadyExists { what: "keyspace", name: name.to_owned() });
        }
        if self.catalog().restorable(name, at).is_some() {
            let reason = format!(
                "{name:?} was dropped and can still be restored: run `merganser keyspace restore \
                 {name}`, or delete its keys permanently with `merganser keyspace drop {name} --yes \
                 {name} --keep 0`"
            );
            return Err(AdminProblem::Refused(reason));
        }
        let id = self.new_id(name, revision);
        let names = self.catalog().keyspaces.keys().filter(|name| !KeyspaceEntry::is_log_name(name));
        within("keyspaces", names.count() + 1, KEYSPACES_MAX)?;
        settings.check().map_err(|(field, reason)| AdminProblem::InvalidArgument { field, reason })?;
        let settings = self.with_datacenters(config, settings)?;
        self.check_plugin(&settings)?;
        within(
            "bytes of the catalog",
            self.ledger.size_bytes() + entry_bytes(name, &settings),
            CATALOG_BYTES_MAX,
        )?;
        let name = name.to_owned();
        let epoch = settings.restore.as_ref().map_or(1, |restore| restore.epoch);
        let entry = KeyspaceEntry { id, name, settings, epoch, former: Vec::new(), previous: None, revision };
        Ok(of_keyspace(entry))
    }

    fn plan_update(
        &self,
        name: &str,
        change: &Change,
        seen: Option<Revision>,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        let entry = self.user_keyspace(name)?;
        if seen != Some(entry.revision) {
            let revision = Some(entry.revision);
            return Err(AdminProblem::Conflict { what: "keyspace", name: name.to_owned(), revision });
        }
        let before = &entry.settings;
        check_same_copies(name, before, change)?;
        let mut settings = change.apply(if change.rollback { rolled_back(&entry)? } else { before.clone() });
        if change.ancestors.is_none() && settings.ancestors == 0 && self.is_three_way(&settings.policy) {
            settings.ancestors = ANCESTORS_DEFAULT;
        }
        if settings.policy.kind() != before.policy.kind() {
            let reason = "cannot change between siblings/resolver, lww, lattice and atomic: the stored states differ; \
                create another keyspace, and copy the keys with `merganser export` and `merganser import`";
            return Err(AdminProblem::InvalidArgument { field: "policy", reason: reason.to_owned() });
        }
        settings.check().map_err(|(field, reason)| AdminProblem::InvalidArgument { field, reason })?;
        let hash_of = |settings: &Settings| settings.policy.plugin().map(|plugin| plugin.hash);
        if change.policy.is_some() || change.rollback || self.is_three_way(&settings.policy) {
            self.check_plugin(&settings)?;
        }
        if hash_of(&settings) != hash_of(before) {
            self.check_laws(&settings, change.allow_unlawful_plugin)?;
        }
        let is_lattice = matches!(settings.policy, Policy::Lattice(_));
        if is_lattice && hash_of(&settings) != hash_of(before) && !change.force_lattice_change {
            let reason = "names a module that is not known to read the stored states; try it with `merganser plugin \
                dry-run`, or attach it anyway with --force-lattice-change";
            return Err(AdminProblem::InvalidArgument { field: "policy", reason: reason.to_owned() });
        }
        // The current configuration stays in the catalog, for a rollback.
        let grown = settings.plugin_config.len();
        within("bytes of the catalog", self.ledger.size_bytes() + grown, CATALOG_BYTES_MAX)?;
        let same = hash_of(&settings) == hash_of(before)
            && std::mem::discriminant(&settings.policy) == std::mem::discriminant(&before.policy)
            && settings.plugin_config == before.plugin_config
            && settings.plugin_budget == before.plugin_budget;
        let epoch = if same { entry.epoch } else { entry.epoch + 1 };
        let former = match change.forget_former_plugins {
            true => Vec::new(),
            false => former_plugins(&entry, hash_of(&settings)),
        };
        // A rollback leaves nothing to return to, so that repeating it cannot bring back what it removed.
        let Settings { policy, plugin_config, plugin_budget, .. } =
            if change.rollback { settings.clone() } else { before.clone() };
        let previous = if same && !change.rollback {
            entry.previous
        } else {
            Some(PreviousPolicy { policy, plugin_config, plugin_budget })
        };
        let previous = previous.filter(|_| !change.forget_former_plugins);
        Ok(of_keyspace(KeyspaceEntry { settings, epoch, former, previous, revision, ..entry }))
    }

    fn plan_push(
        &self,
        hash: PluginHash,
        name: &str,
        facts: &PluginFacts,
        law_check: Option<&LawCheck>,
        protocol: Protocol,
        revision: Revision,
    ) -> Result<Plan, AdminProblem> {
        PluginEntry::check_name(name)
            .map_err(|reason| AdminProblem::InvalidArgument { field: "name", reason })?;
        // A plugin that was pushed before a release took its name for a built-in one keeps that name.
        let is_pushed = self.catalog().live_plugins().any(|plugin| plugin.name == name);
        if self.built_in.embedded().any(|plugin| (plugin.name == name && !is_pushed) || plugin.hash == hash) {
            let reason = format!("{name:?} is built in; push yours under another name");
            return Err(AdminProblem::Refused(reason));
        }
        self.check_plugin_capacity(hash, facts.size_bytes)?;
        let law_check = law_check.map(|LawCheck { outcome, report }| LawCheck {
            outcome: match outcome {
                LawOutcome::Lossy if protocol < Protocol::V11 => LawOutcome::Failed,
                outcome => *outcome,
            },
            report: report[..report.floor_char_boundary(LAW_REPORT_BYTES_MAX)].to_owned(),
        });
        let report_bytes = law_check.as_ref().map_or(0, |check| check.report.len());
        let entry = PluginEntry {
            law_check,
            hash,
            name: name.to_owned(),
            version: facts.version.clone(),
            summary: facts.summary.clone(),
            world: facts.world,
            size_bytes: facts.size_bytes,
            built_in: false,
            removed: false,
            revision,
        };
        let bytes = 128 + name.len() + entry.version.len() + entry.summary.len() + report_bytes;
        within("bytes of the catalog", self.ledger.size_bytes() + bytes, CATALOG_BYTES_MAX)?;
        let mut entries = Catalog::default();
        entries.plugins.insert((hash, name.to_owned()), entry);
        Ok(Plan::new(entries))
    }

    fn plan_removal(&self, plugin: &str, revision: Revision) -> Result<Plan, AdminProblem> {
        let named = self.plugin(plugin)?.clone();
        if named.built_in {
            return Err(AdminProblem::Refused(format!("{:?} is built in", named.name)));
        }
        let all = self.catalog().names_of(named.hash).filter(|entry| !entry.removed);
        // Removing by name removes only that name; removing by hash removes all names.
        let by_name = plugin == named.name;
        let (gone, left): (Vec<&PluginEntry>, Vec<&PluginEntry>) =
            all.partition(|entry| !by_name || entry.name == named.name);
        let (users, former) = (self.users(named.hash), self.former_users(named.hash));
        if left.is_empty() && !users.is_empty() {
            let reason =
                format!("{:?} is in use by {}; change their policy first", named.name, users.join(", "));
            return Err(AdminProblem::Refused(reason));
        }
        if left.is_empty() && !former.is_empty() {
            let reason = format!(
                "{:?} is kept for {}, which used it recently and may roll back to it; to give that \
                 up, set the keyspace with --forget-former-plugins",
                named.name,
                former.join(", ")
            );
            return Err(AdminProblem::Refused(reason));
        }
        // A removed entry stays in the catalog in shortened form, so that the module's world is still known.
        let gone = gone.into_iter().map(|entry| PluginEntry {
            removed: true,
            revision,
            version: String::new(),
            summary: String::new(),
            law_check: None,
            ..entry.clone()
        });
        let plugins = gone.map(|entry| ((entry.hash, entry.name.clone()), entry)).collect();
        let entries = Catalog { plugins, ..Catalog::default() };
        Ok(Plan::new(entries))
    }

    /// Checks that the cluster already has this module, or has capacity for one more of this size.
    pub(in crate::cluster::metadata) fn check_plugin_capacity(
        &self,
        hash: PluginHash,
        size_bytes: u64,
    ) -> Result<(), AdminProblem> {
        let modules = self.catalog().live_modules();
        if modules.contains_key(&hash) {
            return Ok(());
        }
        let bytes = modules.values().fold(size_bytes, |sum, size_bytes| sum.saturating_add(*size_bytes));
        let (what, limit) = match (modules.len() >= PLUGINS_MAX, bytes > PLUGIN_BYTES_MAX) {
            (true, _) => ("plugins", PLUGINS_MAX as u64),
            (false, true) => ("bytes of plugins", PLUGIN_BYTES_MAX),
            (false, false) => return Ok(()),
        };
        Err(AdminProblem::LimitReached { what, limit, unused: self.unused_plugins() })
    }

    /// Returns a few plugins that no keyspace retains, oldest first, each with a hash prefix that
    /// `RemovePlugin` accepts.
    fn unused_plugins(&self) -> Vec<String> {
        let catalog = self.catalog();
        let kept = catalog.retained_modules();
        let mut unused: Vec<&PluginEntry> =
            catalog.live_plugins().filter(|plugin| !kept.contains(&plugin.hash)).collect();
        unused.sort_by_key(|plugin| plugin.revision.counter);
        let named = |plugin: &&PluginEntry| format!("{} ({})", &plugin.hash.to_string()[..12], plugin.name);
        unused.iter().take(UNUSED_NAMED_MAX).map(named).collect()
    }
}

/// Refuses an update of the replication factor, which has to move keys.
fn check_same_copies(name: &str, before: &Settings, change: &Change) -> Result<(), AdminProblem> {
    let present = before.replication_factor();
    let (field, wanted) = match (&change.copies, change.n) {
        (Some(factor), _) if *factor != present => ("copies", factor.to_string()),
        (_, Some(n)) if n != before.n => ("n", n.to_string()),
        _ => return Ok(()),
    };
    let reason = format!(
        "changing the copies ({present}) moves keys, so it is a cluster change; run `merganser cluster preview \
         --copies {name}:{wanted}`"
    );
    Err(AdminProblem::InvalidArgument { field, reason })
}

fn of_keyspace(entry: KeyspaceEntry) -> Plan {
    let keyspaces = [(entry.name.clone(), entry)].into();
    Plan::new(Catalog { keyspaces, ..Catalog::default() })
}

/// Returns the modules that a keyspace can roll back to once it uses `now`.
fn former_plugins(entry: &KeyspaceEntry, now: Option<PluginHash>) -> Vec<PluginRef> {
    let before = entry.settings.policy.plugin().into_iter().chain(&entry.former);
    let mut former: Vec<PluginRef> = before.filter(|plugin| Some(plugin.hash) != now).cloned().collect();
    former.truncate(FORMER_PLUGINS_MAX);
    former
}

fn entry_bytes(name: &str, settings: &Settings) -> usize {
    256 + name.len() + settings.plugin_config.len()
}

pub(in crate::cluster::metadata) fn within(
    what: &'static str,
    count: usize,
    limit: usize,
) -> Result<(), AdminProblem> {
    match count > limit {
        true => Err(AdminProblem::LimitReached { what, limit: limit as u64, unused: Vec::new() }),
        false => Ok(()),
    }
}
