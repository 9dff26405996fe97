//! The table of behaviors. Each row holds on every route, under each kind of policy that it names.
//!
//! A new feature adds its rows. Where a route or a policy refuses something, the row expects that typed error,
//! and `clients/conformance/README.md` lists it.

mod arguments;
mod atomic;
mod documents;
mod entries;
mod feed;
mod keyspaces;
mod leases;
mod ranges;
mod replicated_types;
mod retries;
mod updates;
mod versions;

use crate::{
    data,
    driver::{Driver, Key},
    rust::decode,
};
use Policy::{Atomic, Lattice, Lww, MergeAtRead, Resolver, Siblings, Undecided};
use anyhow::Result;
use futures::future::LocalBoxFuture;
use merganser_client::{
    Client, Entry, Keyspace,
    proto::{KeyspaceSettings, Merge},
};
use serde_json::{Value, json};

macro_rules! table {
    ($($check:path => $policies:expr,)+) => {
        &[$(Row { name: stringify!($check), policies: $policies, check: |cell| Box::pin($check(cell)) }),+]
    };
}

pub(crate) const TABLE: &[Row] = table! {
    arguments::absent_key => POLICIES,
    arguments::empty_key => &[Siblings],
    arguments::empty_sort_key => &[Lww, Lattice],
    arguments::empty_value => POLICIES,
    arguments::context_of_absent_key => REGISTERS,
    arguments::empty_partition => &[Lww],
    arguments::binary_data => &[Siblings],
    arguments::key_limit => &[Lww, Lattice],
    arguments::value_limit => &[Lww, Atomic],
    arguments::unknown_keyspace => &[Siblings],
    arguments::operation_without_a_type => REGISTERS,
    versions::concurrent_puts => REGISTERS,
    versions::if_absent => REGISTERS,
    versions::if_unchanged => REGISTERS,
    versions::deletes => POLICIES,
    versions::expiry => REGISTERS,
    versions::lattice_refusals => &[Lattice],
    entries::overlapping_saves => &[Siblings, Lww, Resolver, MergeAtRead],
    entries::overlapping_claims => &[Atomic],
    entries::overlapping_conditions => &[Siblings, Atomic],
    replicated_types::answers => &[Lattice],
    replicated_types::read_quorum => &[Lattice],
    replicated_types::outdated_delete => &[Lattice],
    replicated_types::bad_query => &[Lattice],
    replicated_types::quarantined_operand => &[Lattice],
    replicated_types::expiry => &[Lattice],
    replicated_types::extension => &[Lattice],
    replicated_types::expiring_put => &[Lattice],
    replicated_types::scan_and_watch => &[Lattice],
    replicated_types::query_without_a_type => &[Lww],
    atomic::context_is_a_condition => &[Atomic],
    atomic::revisions_grow => &[Atomic],
    atomic::forgotten_retry => &[Atomic],
    leases::one_holder => &[Siblings, Atomic],
    leases::renewal_and_loss => &[Atomic],
    updates::metadata_stays => &[Siblings, Lww, Atomic],
    updates::metadata_can_be_set => &[Siblings, Lww],
    updates::expiry_can_be_renewed => &[Siblings, Atomic],
    updates::untouched_fields_stay => &[Resolver],
    documents::concurrent_updates => &[Resolver],
    documents::discard_is_reported => &[Resolver],
    documents::writer_far_behind => &[Resolver, MergeAtRead],
    documents::saves_without_reading => &[Resolver, MergeAtRead],
    documents::resend_changes_nothing => &[Resolver],
    documents::base_stands_in_for_context => &[Resolver],
    documents::merged_value_is_unseen => &[Resolver],
    documents::patches => &[Resolver],
    documents::patch_of_a_read => &[Resolver],
    documents::patch_needs_merge_at_write => &[Siblings, MergeAtRead],
    documents::overlap_is_always_checked => &[Lww, MergeAtRead],
    documents::conflict_callback => &[Undecided, Siblings],
    retries::repeated_put => REGISTERS,
    retries::repeated_condition => REGISTERS,
    retries::repeated_delete => &[Lww, Atomic],
    retries::repeated_operation => &[Lattice],
    keyspaces::settings_must_match => &[Siblings, Resolver],
    ranges::bounds => &[Lww, Atomic],
    ranges::large_siblings => &[Siblings],
    ranges::watch_backlog => &[Lww, Lattice, Atomic],
    feed::states => &[Siblings, Lww, MergeAtRead, Lattice, Atomic],
    feed::from_now => &[Lww],
    feed::segments => &[Lww],
    feed::bad_cursors => &[Lww],
};

pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) policies: &'static [Policy],
    pub(crate) check: for<'a> fn(&'a mut Cell<'_>) -> LocalBoxFuture<'a, Result<()>>,
}

/// A kind of policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Siblings,
    Lww,
    Resolver,
    Lattice,
    Atomic,
    /// `json-merge` with `--merge read`.
    MergeAtRead,
    /// `json-merge` that leaves two changes of one field unresolved.
    Undecided,
}

pub(crate) const POLICIES: &[Policy] = &[Siblings, Lww, Resolver, Lattice, Atomic];
/// The policies under which a put replaces a value.
const REGISTERS: &[Policy] = &[Siblings, Lww, Resolver, MergeAtRead, Atomic];

impl Policy {
    pub(crate) fn keyspace(self) -> &'static str {
        match self {
            Siblings => "kept",
            Lww => "latest",
            Resolver => "documents",
            Lattice => "counters",
            Atomic => "exact",
            MergeAtRead => "merged-at-read",
            Undecided => "undecided",
        }
    }

    pub(crate) fn settings(self) -> KeyspaceSettings {
        let policy = match self {
            Siblings => "siblings",
            Lww => "lww",
            Atomic => "atomic",
            Resolver | MergeAtRead | Undecided => "json-merge",
            Lattice => "lattice:pn-counter",
        };
        let mut settings = KeyspaceSettings { policy: policy.into(), ..Default::default() };
        match self {
            MergeAtRead => settings.set_merge(Merge::Read),
            Undecided => settings.plugin_config = r#"{"rules":{"":["unresolved"]}}"#.into(),
            _ => {}
        }
        settings
    }
}

/// Values that all of [`REGISTERS`] accept.
const MILK: &str = r#"{"milk":1}"#;
const TEA: &str = r#"{"tea":1}"#;

/// One row on one route under one policy.
pub(crate) struct Cell<'a> {
    pub(crate) driver: &'a mut Driver,
    pub(crate) policy: Policy,
    /// A key that no other cell uses.
    pub(crate) key: Key,
    /// Another client, which prepares data and sees what the route has stored.
    pub(crate) observer: Keyspace,
    /// The observer's client.
    pub(crate) client: &'a Client,
    /// The command that gives the driver a new client.
    pub(crate) connect: &'a Value,
}

impl Cell<'_> {
    /// Reads the key through the route, which keeps the context.
    async fn values(&mut self) -> Result<Value> {
        data::values(self.driver, &self.key).await
    }

    async fn stored(&self) -> Result<Entry> {
        Ok(self.observer.get(decode(&self.key.0["key"])).await?)
    }

    /// Returns the command that gives `key` some value under this policy.
    fn write(&self, key: &Key) -> Value {
        if self.policy == Lattice { key.apply("+1") } else { key.put(MILK, "blind") }
    }

    /// Returns the key with a new request id for its writes.
    async fn with_request_id(&mut self) -> Result<Key> {
        Ok(self.key.with(self.driver.ok(json!({"op": "new_request_id"})).await?))
    }
}
