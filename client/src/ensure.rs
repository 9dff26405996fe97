//! Creates a keyspace unless one with the same settings exists.

use crate::{admin::Admin, error::Error};
use merganser_proto::v1::{Keyspace, KeyspaceSettings};
use std::collections::BTreeMap;

impl Admin {
    /// Like [`Admin::create_keyspace`], but returns an existing keyspace if it has all the settings that are not zero.
    /// Otherwise it fails with [`Error::AlreadyExists`], and names those that differ.
    pub async fn ensure_keyspace(&self, name: &str, settings: KeyspaceSettings) -> Result<Keyspace, Error> {
        match self.create_keyspace(name, settings.clone()).await {
            Err(Error::AlreadyExists { .. }) => {}
            created => return created,
        }
        let existing = self.keyspace(name).await?;
        check_settings(&existing, &settings, &[])?;
        Ok(self.wait_until_prepared(existing).await)
    }
}

/// Fails with [`Error::AlreadyExists`] if `existing` differs in a setting of `wanted`. A setting with its zero value
/// is compared only if `zeroed` names it.
pub fn check_settings(
    existing: &Keyspace,
    wanted: &KeyspaceSettings,
    zeroed: &[String],
) -> Result<(), Error> {
    let (actual, zero) = (existing.settings.clone().unwrap_or_default(), KeyspaceSettings::default());
    let mut different = Vec::new();
    if !wanted.policy.is_empty() && !is_same_policy(&wanted.policy, &actual.policy, &existing.plugin_hash) {
        different.push("policy");
    }
    if !wanted.copies.is_empty() && copies(wanted) != copies(&actual) {
        different.push("copies");
    }
    macro_rules! compare {
        ($($field:ident),+) => {
            // This stops compiling if the message gains a field.
            let KeyspaceSettings { policy: _, copies: _, $($field),+ } = wanted;
            $(
                let is_given = *$field != zero.$field || zeroed.iter().any(|name| name == stringify!($field));
                if is_given && *$field != actual.$field {
                    different.push(stringify!($field));
                }
            )+
        };
    }
    compare!(
        n,
        r,
        w,
        plugin_config,
        plugin_budget,
        delete_semantics,
        durability,
        siblings_max,
        write_back_delay_ms,
        write_back_never,
        quorums,
        ttl_ms,
        key_rate_max,
        on_unvalidated,
        ancestors,
        conflict_log_ms,
        compaction,
        merge,
        change_feed_ms
    );
    if different.is_empty() {
        return Ok(());
    }
    let what =
        format!("keyspace {} already exists with other settings: {}", existing.name, different.join(", "));
    Err(Error::AlreadyExists { what })
}

fn copies(settings: &KeyspaceSettings) -> BTreeMap<&str, u32> {
    if settings.copies.is_empty() {
        return BTreeMap::from([("default", settings.n)]);
    }
    settings.copies.iter().map(|copies| (copies.datacenter.as_str(), copies.n)).collect()
}

fn is_same_policy(wanted: &str, actual: &str, plugin_hash: &[u8]) -> bool {
    let wanted = wanted.to_ascii_lowercase();
    let (kind, name) = wanted.split_once(':').unwrap_or(("", &wanted));
    let (actual_kind, actual_name) = actual.split_once(':').unwrap_or(("", actual));
    let kind = match kind.trim() {
        "" => actual_kind,
        "three-way" => "resolver",
        "replicated-type" => "lattice",
        kind => kind,
    };
    let hash: String = plugin_hash.iter().map(|byte| format!("{byte:02x}")).collect();
    kind == actual_kind && (name.trim() == actual_name || hash.starts_with(name.trim()))
}
