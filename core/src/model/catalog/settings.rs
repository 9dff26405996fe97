//! Keyspace settings (replication and conflict resolution) and their validation.
//!
//! Validation does not check that the cluster has the plugin that a policy names.

use crate::base::id::PluginHash;
use crate::base::record::Durability;
pub use crate::base::ring::N_MAX;
use crate::base::ring::ReplicationFactor;
use crate::model::version::Kind;
use bytes::Bytes;

/// Largest plugin configuration of a keyspace in bytes.
pub const PLUGIN_CONFIG_BYTES_MAX: usize = 64 << 10;
/// Maximum plugin budget, which equals the hard limit of any call.
pub const PLUGIN_BUDGET_MAX: u32 = 200;
/// Blind puts are refused at this many siblings unless the keyspace says otherwise (R12).
pub const SIBLINGS_MAX_DEFAULT: u32 = 64;
/// Default delay between the last client write and the owner's write-back (R3).
pub const WRITE_BACK_DELAY_MS_DEFAULT: u32 = 5_000;
/// How many earlier values a version keeps for a three-way plugin, unless the keyspace says otherwise.
pub const ANCESTORS_DEFAULT: u32 = 16;
/// Maximum of [`Settings::ancestors`].
pub const ANCESTORS_MAX: u32 = 32;
/// Maximum time to live: 100 years.
pub const TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;
/// Maximum write-back delay: one week.
pub const WRITE_BACK_DELAY_MS_MAX: u32 = 7 * 86_400_000;
/// The default retention of a conflict log: one week.
pub const CONFLICT_LOG_MS_DEFAULT: u64 = 7 * 86_400_000;
/// Longest retention of a conflict log: one year.
pub const CONFLICT_LOG_MS_MAX: u64 = 365 * 86_400_000;
/// Shortest retention of a change feed: one second.
pub const CHANGE_FEED_MS_MIN: u64 = 1_000;
/// Longest retention of a change feed: one year.
pub const CHANGE_FEED_MS_MAX: u64 = 365 * 86_400_000;
/// Longest [`Restore::source`] in bytes.
const RESTORE_SOURCE_BYTES_MAX: usize = 256;

/// How a keyspace resolves conflicts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Siblings are kept, and the client resolves them.
    Siblings,
    /// The highest timestamp wins; concurrent writes may be lost.
    Lww,
    /// A plugin computes a view of the siblings, which the key's owner may write back (R2, R3).
    Resolver(PluginRef),
    /// A plugin merges the values with a lattice join (R5).
    Lattice(PluginRef),
    /// There are no conflicts: a majority agrees on each write of a key, by Paxos (R24).
    Atomic,
}

/// A policy's reference to a plugin, pinned to a module hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginRef {
    /// The name that the operator gave.
    pub name: String,
    /// The module that the name pointed to at that time.
    pub hash: PluginHash,
}

impl Policy {
    /// Returns the kind of state that keys hold under this policy.
    pub fn kind(&self) -> Kind {
        match self {
            Policy::Siblings | Policy::Resolver(_) => Kind::Causal,
            Policy::Lww => Kind::Lww,
            Policy::Lattice(_) => Kind::Lattice,
            Policy::Atomic => Kind::Atomic,
        }
    }

    /// Returns the policy's plugin, if it has one.
    pub fn plugin(&self) -> Option<&PluginRef> {
        match self {
            Policy::Resolver(plugin) | Policy::Lattice(plugin) => Some(plugin),
            Policy::Siblings | Policy::Lww | Policy::Atomic => None,
        }
    }
}

/// Whether a delete or a concurrent value wins (R8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeleteSemantics {
    /// The value wins.
    #[default]
    UpdateWins,
    /// The delete wins.
    DeleteWins,
    /// The resolver sees both.
    PluginDecides,
}

/// How to handle a put whose value the plugin could not validate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnUnvalidated {
    /// Store the value in quarantine: it is not merged until it is validated.
    #[default]
    Keep,
    /// Refuse the put and store nothing.
    Refuse,
}

/// How each node's storage engine compacts a keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compaction {
    /// Writes less, and uses more disk space.
    #[default]
    SizeTiered,
    /// Uses less disk space, and writes more.
    Leveled,
}

/// Marks a keyspace whose keys come from a backup. The mark outlasts the restore, so that a node that was down
/// meanwhile also learns that the keys may contain dots of its actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restore {
    /// Identifies the backup, so that only the same restore can be resumed.
    pub source: String,
    /// The keyspace's policy epoch in the backup. Stored lattice operands refer to epochs up to this one.
    pub epoch: u64,
    /// Whether clients may use the keyspace. Imports are refused from then on.
    pub is_complete: bool,
}

/// What the cluster itself records about a keyspace's change feed. It outlasts the feed, so that a node that was down
/// meanwhile still removes its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedHistory {
    /// Raised whenever consumers must list the keyspace again. 0 if it has never had a feed.
    pub epoch: u64,
    /// The replication factor before its last change, which tells new replicas whose logs they need.
    pub former_copies: Option<ReplicationFactor>,
}

/// A keyspace's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Replicas of each key. With `copies`, the largest number in one datacenter.
    pub n: u32,
    /// The replicas in each datacenter. `None` means `n` in the default datacenter or, for a keyspace that is yet
    /// to be created, `n` in each.
    pub copies: Option<ReplicationFactor>,
    /// Of `n` replicas in a datacenter, how many must answer a read.
    pub r: u32,
    /// Of `n` replicas in a datacenter, how many must hold a write durably.
    pub w: u32,
    /// How conflicts are resolved.
    pub policy: Policy,
    /// Configuration that is passed to the plugin.
    pub plugin_config: Bytes,
    /// The fuel and memory that a plugin call may use, as a multiple of the standard amount. `None` uses the
    /// budget that the plugin declares.
    pub plugin_budget: Option<u32>,
    /// Whether a delete or a concurrent value wins.
    pub delete_semantics: DeleteSemantics,
    /// When a replica may acknowledge a write.
    pub durability: Durability,
    /// The number of siblings at which blind puts are refused.
    pub siblings_max: u32,
    /// The write-back delay. With `None`, resolutions are returned to readers but never stored.
    pub write_back_delay_ms: Option<u32>,
    /// The time to live of values whose put does not set one. With `None`, they never expire.
    pub ttl_ms: Option<u64>,
    /// Requests per second that each coordinator accepts for one key. `None` means no limit.
    pub key_rate_max: Option<u32>,
    /// Whether fallback replicas count in place of unreachable primaries. A request can override this.
    pub sloppy: bool,
    /// How to handle a put whose value the plugin could not validate.
    pub on_unvalidated: OnUnvalidated,
    /// How many earlier values each version keeps for three-way merges (R20).
    pub ancestors: u32,
    /// Whether a three-way plugin merges each put before it is stored (R23). It has no effect under other
    /// policies, but stays set, so that a rollback to a three-way plugin merges at write again.
    pub merge_at_write: bool,
    /// How long resolutions stay in the conflict log. `None` means that there is no log.
    pub conflict_log_ms: Option<u64>,
    /// How long changes stay in the log of the change feed. `None` means that there is no feed.
    pub change_feed_ms: Option<u64>,
    /// What the cluster has recorded about the change feed. Operators cannot set this.
    pub feed_history: FeedHistory,
    /// The compaction strategy.
    pub compaction: Compaction,
    /// Set if the keyspace is, or was, restored from a backup.
    pub restore: Option<Restore>,
}

/// Scales a quorum of `count` among `n` replicas to `replicas`. A majority stays a majority, and any other quorum
/// keeps at least its fraction, so two quorums that overlap still do.
pub(crate) fn scaled_quorum(count: u32, n: u32, replicas: u32) -> u32 {
    if count == n / 2 + 1 {
        replicas / 2 + 1
    } else {
        count.saturating_mul(replicas).div_ceil(n.max(1)).max(1)
    }
}

impl Settings {
    /// Returns the default settings (N = 3, R = W = 2) with this policy. A cluster with fewer than N nodes
    /// keeps as many copies as it can.
    pub fn new(policy: Policy) -> Settings {
        Settings {
            n: 3,
            copies: None,
            r: 2,
            w: 2,
            sloppy: policy != Policy::Atomic,
            policy,
            plugin_config: Bytes::new(),
            plugin_budget: None,
            delete_semantics: DeleteSemantics::UpdateWins,
            durability: Durability::Sync,
            siblings_max: SIBLINGS_MAX_DEFAULT,
            write_back_delay_ms: Some(WRITE_BACK_DELAY_MS_DEFAULT),
            ttl_ms: None,
            key_rate_max: None,
            on_unvalidated: OnUnvalidated::Keep,
            ancestors: 0,
            merge_at_write: false,
            conflict_log_ms: None,
            change_feed_ms: None,
            feed_history: FeedHistory::default(),
            compaction: Compaction::default(),
            restore: None,
        }
    }

    /// Returns the number of replicas in each datacenter.
    pub fn replication_factor(&self) -> ReplicationFactor {
        self.copies.clone().unwrap_or_else(|| ReplicationFactor::of(self.n))
    }

    /// Returns the number of replicas in all datacenters together.
    pub fn total_copies(&self) -> u32 {
        self.copies.as_ref().map_or(self.n, ReplicationFactor::total)
    }

    /// Returns these settings with another replication factor, and with R and W scaled to it.
    pub fn with_copies(self, factor: ReplicationFactor) -> Settings {
        let n = factor.most();
        let (r, w) = (scaled_quorum(self.r, self.n, n), scaled_quorum(self.w, self.n, n));
        Settings { n, r, w, copies: Some(factor), ..self }
    }

    /// Returns the form that the catalog stores, in which a keyspace that has no other datacenter lists no copies.
    pub(crate) fn canonical(mut self) -> Settings {
        self.copies.take_if(|factor| *factor == ReplicationFactor::of(self.n));
        self
    }

    /// Returns the settings of the internal keyspace that holds this one's conflict log, if it has one.
    pub fn of_conflict_log(&self) -> Option<Settings> {
        let (n, majority) = (self.n, self.n / 2 + 1);
        Some(Settings {
            n,
            copies: self.copies.clone(),
            r: majority,
            w: majority,
            ttl_ms: Some(self.conflict_log_ms?),
            ..Settings::new(Policy::Lww)
        })
    }

    /// Returns whether a restore is incomplete, so that the keyspace is hidden from clients.
    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.is_complete)
    }

    /// Returns whether nodes log the keyspace's changes. A restore is not logged, because it has no consumers yet.
    pub(crate) fn is_logged(&self) -> bool {
        self.change_feed_ms.is_some() && !self.is_restoring()
    }

    /// Returns the write-back delay, or `None` if no resolutions are stored at present.
    pub(crate) fn effective_write_back_delay_ms(&self) -> Option<u32> {
        self.write_back_delay_ms
            .filter(|_| matches!(self.policy, Policy::Resolver(_)) && !self.is_restoring())
    }

    /// Validates the settings. An error names the field and the reason.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.n == 0 || self.n > N_MAX {
            return Err(("n", format!("must be 1 to {N_MAX}, is {}", self.n)));
        }
        if let Some(most) = self.copies.as_ref().map(ReplicationFactor::most).filter(|most| *most != self.n) {
            return Err(("n", format!("must be {most}, the most copies in one datacenter, is {}", self.n)));
        }
        for (field, value) in [("r", self.r), ("w", self.w)] {
            if value == 0 || value > self.n {
                return Err((field, format!("must be 1 to n = {}, is {value}", self.n)));
            }
        }
        if self.policy == Policy::Atomic {
            self.check_atomic()?;
        }
        if self.key_rate_max == Some(0) {
            return Err(("key_rate_max", "must be at least 1".into()));
        }
        if let Some(delay) = self.write_back_delay_ms.filter(|delay| *delay > WRITE_BACK_DELAY_MS_MAX) {
            return Err((
                "write_back_delay_ms",
                format!("must be at most {WRITE_BACK_DELAY_MS_MAX}, is {delay}"),
            ));
        }
        if self.ancestors > ANCESTORS_MAX {
            return Err(("ancestors", format!("must be at most {ANCESTORS_MAX}, is {}", self.ancestors)));
        }
        if self.ancestors > 0 && self.policy.kind() != Kind::Causal {
            return Err(("ancestors", "needs a siblings or resolver policy".into()));
        }
        match self.conflict_log_ms {
            Some(_) if self.policy.kind() != Kind::Causal => {
                let reason = "needs a siblings or resolver policy; to log what last-writer-wins drops, use resolver:lww";
                return Err(("conflict_log_ms", reason.into()));
            }
            Some(ms) if !(1..=CONFLICT_LOG_MS_MAX).contains(&ms) => {
                return Err((
                    "conflict_log_ms",
                    format!("must be at most {CONFLICT_LOG_MS_MAX} (one year), is {ms}"),
                ));
            }
            _ => {}
        }
        self.check_change_feed().map_err(|reason| ("change_feed_ms", reason))?;
        if let Some(Restore { source, epoch, .. }) = &self.restore {
            if !(1..=RESTORE_SOURCE_BYTES_MAX).contains(&source.len()) {
                return Err(("source", format!("must have 1 to {RESTORE_SOURCE_BYTES_MAX} bytes")));
            }
            if !(1..=super::COUNTER_MAX).contains(epoch) {
                return Err(("policy_epoch", format!("must be 1 to {}, is {epoch}", super::COUNTER_MAX)));
            }
        }
        if self.siblings_max == 0 {
            return Err(("siblings_max", "must be at least 1".into()));
        }
        match self.ttl_ms {
            Some(ttl_ms) if ttl_ms == 0 || ttl_ms > TTL_MS_MAX => {
                return Err(("ttl_ms", format!("must be 1 to {TTL_MS_MAX}, is {ttl_ms}")));
            }
            _ => {}
        }
        if self.plugin_config.len() > PLUGIN_CONFIG_BYTES_MAX {
            let size = self.plugin_config.len();
            return Err((
                "plugin_config",
                format!("has {size} bytes, the limit is {PLUGIN_CONFIG_BYTES_MAX}"),
            ));
        }
        if let Some(budget) = self.plugin_budget.filter(|budget| !(1..=PLUGIN_BUDGET_MAX).contains(budget)) {
            return Err(("plugin_budget", format!("must be 1 to {PLUGIN_BUDGET_MAX}, is {budget}")));
        }
        if self.delete_semantics == DeleteSemantics::PluginDecides
            && !matches!(self.policy, Policy::Resolver(_))
        {
            return Err(("delete_semantics", "plugin-decides needs a resolver policy".into()));
        }
        Ok(())
    }

    fn check_change_feed(&self) -> Result<(), String> {
        match self.change_feed_ms {
            Some(ms) if !(CHANGE_FEED_MS_MIN..=CHANGE_FEED_MS_MAX).contains(&ms) => {
                Err(format!("must be {CHANGE_FEED_MS_MIN} (one second) to {CHANGE_FEED_MS_MAX} (one year), is {ms}"))
            }
            Some(_) if self.durability != Durability::Sync => {
                Err("needs the durability sync, because a power failure could otherwise undo a change that a consumer \
                     has seen"
                    .to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Refuses the settings that would weaken an atomic keyspace, or that it would ignore.
    fn check_atomic(&self) -> Result<(), (&'static str, String)> {
        let majority = self.n / 2 + 1;
        for (field, value) in [("r", self.r), ("w", self.w)] {
            if value != majority {
                return Err((
                    field,
                    format!(
                        "must be {majority}, because every request to an atomic keyspace needs a majority"
                    ),
                ));
            }
        }
        let (field, reason) = if self.sloppy {
            (
                "quorums",
                "must be strict, because fallback replicas would let both sides of a network partition write",
            )
        } else if self.durability != Durability::Sync {
            ("durability", "must be sync, because a power failure could otherwise let two writers win")
        } else if !self.plugin_config.is_empty() || self.plugin_budget.is_some() {
            ("plugin_config", "has no use, because an atomic keyspace has no plugin")
        } else if self.delete_semantics != DeleteSemantics::default() {
            ("delete_semantics", "has no use, because the writes of an atomic key are never concurrent")
        } else if self.conflict_log_ms.is_some() {
            ("conflict_log_ms", "has no use, because an atomic key has no conflicts")
        } else {
            return Ok(());
        };
        Err((field, reason.to_owned()))
    }
}
