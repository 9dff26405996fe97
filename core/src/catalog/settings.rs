//! What a keyspace is set to: replication, and how conflicts are settled.
//!
//! In: what operators say. Out: settings that can be, or the field that cannot. Absent: whether the cluster
//! has a plugin.

use crate::id::PluginHash;
use crate::record::Durability;
use crate::version::Kind;
use bytes::Bytes;

/// Largest plugin configuration of a keyspace in bytes.
pub const PLUGIN_CONFIG_BYTES_MAX: usize = 64 << 10;
/// Largest plugin budget: what the largest call may use at all.
pub const PLUGIN_BUDGET_MAX: u32 = 200;
/// Blind puts are refused at this many siblings unless the keyspace says otherwise (R12).
pub const SIBLINGS_MAX_DEFAULT: u32 = 64;
/// How long after the last client write an owner stores a resolution (R3).
pub const WRITE_BACK_DELAY_MS_DEFAULT: u32 = 5_000;
/// Longest life of a value that is to expire: a hundred years.
pub const TTL_MS_MAX: u64 = 100 * 365 * 86_400_000;
/// Most replicas of a key.
pub const N_MAX: u32 = 32;
/// Longest time for which an owner may wait with a resolution: a week.
pub const WRITE_BACK_DELAY_MS_MAX: u32 = 7 * 86_400_000;

/// How conflicts of a keyspace are settled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Kept; the client settles them.
    Siblings,
    /// The highest stamp wins; concurrent writes may be lost.
    Lww,
    /// By a module, as a view that an owner may store (R2, R3).
    Resolver(PluginRef),
    /// By a module, as a join (R5).
    Lattice(PluginRef),
}

/// A module that a policy names, pinned to its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginRef {
    /// As the operator called it.
    pub name: String,
    /// What it meant then.
    pub hash: PluginHash,
}

impl Policy {
    /// Which kind of state its keys hold.
    pub fn kind(&self) -> Kind {
        match self {
            Policy::Siblings | Policy::Resolver(_) => Kind::Causal,
            Policy::Lww => Kind::Lww,
            Policy::Lattice(_) => Kind::Lattice,
        }
    }

    /// The module, if it names one.
    pub fn plugin(&self) -> Option<&PluginRef> {
        match self {
            Policy::Resolver(plugin) | Policy::Lattice(plugin) => Some(plugin),
            Policy::Siblings | Policy::Lww => None,
        }
    }
}

/// Who wins, a delete or a concurrent value (R8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeleteSemantics {
    /// The value.
    #[default]
    UpdateWins,
    /// The delete.
    DeleteWins,
    /// The resolver sees both.
    PluginDecides,
}

/// What becomes of a put whose value the plugin did not look at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnUnvalidated {
    /// Kept apart, joined with nothing until it is validated.
    #[default]
    Keep,
    /// Refused, with nothing stored.
    Refuse,
}

/// A keyspace's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Replicas of each key.
    pub n: u32,
    /// Replicas that must answer a read.
    pub r: u32,
    /// Replicas that must hold a write durably.
    pub w: u32,
    /// How conflicts are settled.
    pub policy: Policy,
    /// Handed to the plugin.
    pub plugin_config: Bytes,
    /// How many times the standard amount of fuel and memory a call of the plugin may use. None: as the plugin says.
    pub plugin_budget: Option<u32>,
    /// Who wins, a delete or a concurrent value.
    pub delete_semantics: DeleteSemantics,
    /// When a replica counts a write as held.
    pub durability: Durability,
    /// Blind puts are refused from this many on.
    pub siblings_max: u32,
    /// None: resolutions are never stored, only shown.
    pub write_back_delay_ms: Option<u32>,
    /// Values are gone so long after their put, unless the put says otherwise. None: never.
    pub ttl_ms: Option<u64>,
    /// Requests a second for one key that each of its coordinators takes. None: no limit.
    pub key_rate_max: Option<u32>,
    /// Stand-ins count for replicas that cannot be reached, unless a request says otherwise.
    pub sloppy: bool,
    /// What becomes of a put whose value the plugin did not look at.
    pub on_unvalidated: OnUnvalidated,
}

impl Settings {
    /// Majorities of three, and this policy. A smaller cluster keeps as many copies as it can (E35).
    pub fn new(policy: Policy) -> Settings {
        Settings {
            n: 3,
            r: 2,
            w: 2,
            policy,
            plugin_config: Bytes::new(),
            plugin_budget: None,
            delete_semantics: DeleteSemantics::UpdateWins,
            durability: Durability::Sync,
            siblings_max: SIBLINGS_MAX_DEFAULT,
            write_back_delay_ms: Some(WRITE_BACK_DELAY_MS_DEFAULT),
            ttl_ms: None,
            key_rate_max: None,
            sloppy: true,
            on_unvalidated: OnUnvalidated::Keep,
        }
    }

    /// What is wrong with them, if anything: the field, and why.
    pub fn check(&self) -> Result<(), (&'static str, String)> {
        if self.n == 0 || self.n > N_MAX {
            return Err(("n", format!("must be 1 to {N_MAX}, is {}", self.n)));
        }
        for (field, value) in [("r", self.r), ("w", self.w)] {
            if value == 0 || value > self.n {
                return Err((field, format!("must be 1 to n = {}, is {value}", self.n)));
            }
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
        if self.siblings_max == 0 {
            return Err(("siblings_max", "must be at least 1".into()));
        }
        match self.ttl_ms {
            Some(_) if self.policy.kind() == Kind::Lattice => {
                return Err((
                    "ttl_ms",
                    "a lattice's value is the join of many puts and does not expire".into(),
                ));
            }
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
}
