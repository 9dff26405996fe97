//! Stores one record of an export idempotently.
//!
//! A key that holds a different value is replaced only with `--overwrite`. Without it, an import merges the
//! states of a replicated type, which is idempotent by nature.

use super::{
    format::{Record, Version},
    is_lattice, keeps_deletes,
};
use crate::{
    failure::Failure,
    import_export::{
        confirmed,
        lattice::{LatticeKey, SavedState},
    },
};
use anyhow::Result;
use bytes::Bytes;
use merganser_client::{
    Context, Error, Expiry, Keyspace, Written,
    proto::{DeleteSemantics, KeyspaceSettings},
};
use std::time::{Duration, SystemTime};

/// How far two expiry times may differ and still count as equal. A put takes a time to live, so the stored
/// expiry is off by the put's latency and the clock skew.
const EXPIRY_TOLERANCE_MS: u64 = 300_000;
const DIFFERS: &str = "the key holds a different value, which was kept";

/// The outcome of storing one record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The key had no value, or the record was merged into it.
    Stored,
    /// The key had another value.
    Replaced,
    /// The key of a replicated type already contains the record and later changes, which a merge does not undo.
    Superseded,
    /// The key already holds the record.
    Unchanged,
    /// All of its values have expired.
    Expired,
}

/// Writes records to a keyspace.
pub(crate) struct Store {
    pub(crate) keys: Keyspace,
    pub(crate) settings: KeyspaceSettings,
    pub(crate) overwrite: bool,
    /// Whether to merge into a differing key of a replicated type, instead of failing, if `overwrite` is off.
    pub(crate) merges: bool,
    /// Whether to write nothing, and return what the outcome would be.
    pub(crate) is_preview: bool,
}

impl Store {
    pub(crate) async fn store(&self, mut record: Record) -> Result<Outcome> {
        let now_ms = now_ms();
        record.versions.retain(|version| !version.has_expired(now_ms));
        record.resolved.take_if(|version| version.has_expired(now_ms));
        let Some(any_value) = record.versions.iter().find(|version| version.value.is_some()) else {
            return Ok(Outcome::Expired);
        };
        let key = &record.key;
        if is_lattice(&self.settings.policy) {
            return self.store_lattice(&record).await;
        }
        let wanted = wanted(&record, &self.settings)?;
        let is_lww = self.settings.policy == "lww";
        if is_lww && !self.overwrite && !self.is_preview {
            // An `lww` keyspace keeps no siblings, so a plain put would replace a write that arrives between
            // the read and the put.
            let (keys, value) = self.prepare(&wanted[0]);
            match confirmed(keys.put_if_absent(key, value).await).await {
                Err(Error::Changed { .. }) => {}
                written => return Ok(written.map(|_| Outcome::Stored)?),
            }
        }

        let entry = self.keys.get_siblings(key).await?;
        let held = Version::all_of(&entry).map(|held| visible(held, &self.settings));
        let is_held = |versions: &[Version]| held.as_ref().is_some_and(|held| are_same(held, versions));
        // The keyspace may have stored its resolution of the siblings since an earlier import.
        if is_held(wanted) || (record.resolved.is_some() && is_held(record.resolved.as_slice())) {
            return Ok(Outcome::Unchanged);
        }
        let is_absent = match &held {
            Some(held) => held.is_empty(),
            None => entry.siblings().iter().all(|sibling| sibling.value().is_none()),
        };
        if !is_absent && !self.overwrite {
            let what = match held {
                Some(_) => DIFFERS,
                None => {
                    "the key holds a value, and a node that runs an earlier release cannot report \
                     whether it is the same"
                }
            };
            return Err(key_exists(what));
        }
        let outcome = if is_absent { Outcome::Stored } else { Outcome::Replaced };
        if self.is_preview {
            return Ok(outcome);
        }
        // Each write replaces what was read and none of the others, so they become siblings, in this order.
        for version in wanted {
            if version.value.is_some() {
                self.put(key, version, entry.context()).await?;
            } else {
                // A delete needs its own version to supersede, or it would supersede the siblings.
                let covered = self.put(key, any_value, entry.context()).await?;
                confirmed(self.keys.delete(key, &covered.context).await).await?;
            }
        }
        Ok(outcome)
    }

    async fn store_lattice(&self, record: &Record) -> Result<Outcome> {
        let saved = |version: &Version| {
            let expiry = version.expires_at_ms.map_or(Expiry::Never, Expiry::AtMs);
            Some(SavedState { value: version.value.clone()?, expiry })
        };
        let states = Vec::from_iter(record.versions.iter().filter_map(saved));
        let mut key = LatticeKey::read(&self.keys, &record.key).await?;
        if key.holds(&states) {
            return Ok(Outcome::Unchanged);
        }
        if self.overwrite && !key.is_absent() {
            let has_changed = self.is_preview || key.replace(&states).await?;
            return Ok(if has_changed { Outcome::Replaced } else { Outcome::Unchanged });
        }
        if !key.is_absent() && !self.merges {
            return Err(key_exists(DIFFERS));
        }
        let has_changed = self.is_preview || key.merge(&states).await?;
        Ok(if has_changed { Outcome::Stored } else { Outcome::Superseded })
    }

    async fn put(&self, key: &[u8], version: &Version, context: &Context) -> Result<Written, Error> {
        let (keys, value) = self.prepare(version);
        confirmed(match context.is_empty() {
            true => keys.put_blind(key, value).await,
            false => keys.put(key, value, context).await,
        })
        .await
    }

    /// Returns a handle that writes with the version's content type and expiry, and the value to write.
    fn prepare(&self, version: &Version) -> (Keyspace, Bytes) {
        // Zero means "never", and overrides the keyspace's time to live.
        let ttl_ms = version.expires_at_ms.map_or(0, |at_ms| at_ms.saturating_sub(now_ms()).max(1));
        let keys = self.keys.with_content_type(&version.content_type).with_ttl(Duration::from_millis(ttl_ms));
        (keys, version.value.clone().unwrap_or_default())
    }
}

impl Version {
    fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }

    fn is_same(&self, other: &Version) -> bool {
        let same_expiry = match (self.expires_at_ms, other.expires_at_ms) {
            (Some(one), Some(other)) => one.abs_diff(other) <= EXPIRY_TOLERANCE_MS,
            (one, other) => one == other,
        };
        same_expiry && self.value == other.value && self.content_type == other.content_type
    }
}

fn key_exists(what: &str) -> anyhow::Error {
    Failure::new("key_exists", what, "replace such keys with --overwrite").into()
}

/// Returns the versions to write: all of them, or their resolution if the keyspace cannot hold them as
/// siblings.
fn wanted<'a>(record: &'a Record, settings: &KeyspaceSettings) -> Result<&'a [Version], Failure> {
    let has_delete = record.versions.iter().any(|version| version.value.is_none());
    let (what, hint) = if matches!(settings.policy.as_str(), "lww" | "atomic") && record.versions.len() > 1 {
        (
            "the key has siblings, and an lww or atomic keyspace holds one value",
            "import into a keyspace that keeps siblings",
        )
    } else if settings.ancestors() > 0 && record.versions.len() > 1 {
        // The keyspace would record them as edits of what the key holds now, and a three-way merge would believe it.
        (
            "the key has siblings, and an export lacks their common ancestor",
            "import into a keyspace with --policy siblings --ancestors 0, and change its settings afterwards; \
             or copy the keyspace with `merganser backup`",
        )
    } else if has_delete && !keeps_deletes(settings) {
        ("one of the key's siblings is a delete", "import into a keyspace with --delete plugin-decides")
    } else {
        return Ok(&record.versions);
    };
    match record.resolved.as_slice() {
        resolved @ [Version { value: Some(_), .. }] => Ok(resolved),
        _ => Err(Failure::new("siblings", what, hint)),
    }
}

/// Returns those versions of a key that an export would include: none if the key reads as deleted.
pub(crate) fn visible(mut versions: Vec<Version>, settings: &KeyspaceSettings) -> Vec<Version> {
    let deletes = versions.iter().filter(|version| version.value.is_none()).count();
    if deletes == versions.len()
        || (deletes > 0 && settings.delete_semantics() == DeleteSemantics::DeleteWins)
    {
        return Vec::new();
    }
    versions.retain(|version| version.value.is_some() || keeps_deletes(settings));
    versions
}

fn are_same(one: &[Version], other: &[Version]) -> bool {
    let covers =
        |all: &[Version], some: &[Version]| some.iter().all(|it| all.iter().any(|one| one.is_same(it)));
    covers(one, other) && covers(other, one)
}

fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &'static str) -> Version {
        Version { value: Some(text.into()), ..Version::default() }
    }

    fn settings(policy: &str, deletes: DeleteSemantics) -> KeyspaceSettings {
        KeyspaceSettings { policy: policy.into(), delete_semantics: deletes.into(), ..Default::default() }
    }

    #[test]
    fn siblings_that_a_keyspace_cannot_hold_are_refused_unless_they_were_resolved() {
        let versions = vec![value("a"), Version::default()];
        let open = Record { key: "k".into(), versions: versions.clone(), resolved: None };
        let resolved = Record { resolved: Some(value("r")), ..open.clone() };
        assert_eq!(
            wanted(&resolved, &settings("resolver:x", DeleteSemantics::PluginDecides)).unwrap(),
            versions
        );
        for policy in ["lww", "siblings"] {
            let settings = settings(policy, DeleteSemantics::UpdateWins);
            assert!(wanted(&open, &settings).is_err(), "{policy}");
            assert_eq!(wanted(&resolved, &settings).unwrap(), [value("r")]);
        }
    }

    #[test]
    fn a_value_that_a_delete_hides_does_not_count_as_held() {
        let both = vec![value("a"), Version::default()];
        let visible =
            |versions: &[Version], deletes| visible(versions.to_vec(), &settings("siblings", deletes));
        assert_eq!(visible(&both, DeleteSemantics::DeleteWins), []);
        assert_eq!(visible(&both, DeleteSemantics::UpdateWins), [value("a")]);
        assert_eq!(visible(&both, DeleteSemantics::PluginDecides), both);
        assert_eq!(visible(&both[1..], DeleteSemantics::PluginDecides), []);
    }

    #[test]
    fn versions_are_the_same_in_any_order_and_differ_by_type_or_expiry() {
        let expiring = |at_ms| [Version { expires_at_ms: Some(at_ms), ..value("a") }];
        assert!(are_same(&[value("a"), value("b")], &[value("b"), value("a")]));
        assert!(are_same(&expiring(1_000), &expiring(3_000)));
        assert!(!are_same(&[value("a")], &[value("a"), value("b")]));
        assert!(!are_same(&expiring(1_000), &expiring(1_000_000)));
        assert!(!are_same(&expiring(1_000), &[value("a")]));
        assert!(!are_same(&[Version { content_type: "t".into(), ..value("a") }], &[value("a")]));
    }
}
