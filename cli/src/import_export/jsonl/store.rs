//! Stores records idempotently.
//!
//! They are read and written in batches, which takes the nodes about a third of the work of single requests.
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
use futures::{StreamExt as _, future::join_all, stream};
use merganser_client::{
    Context, Entry, Error, Expiry, Keyspace, Write, Written,
    proto::{DeleteSemantics, KeyspaceSettings},
};
use std::time::SystemTime;

/// How far two expiry times may differ and still count as equal. A node converts the time to a time to live, so
/// the stored expiry is off by the put's latency and the clock skew.
const EXPIRY_TOLERANCE_MS: u64 = 300_000;
/// How many of the records that need several requests each are stored at a time.
const SINGLES_MAX: usize = 32;

/// How a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The key is compared with the record first.
    Checked,
    /// The key is not read, if the record has a single version.
    Blind,
    /// The key holds an earlier record of the same input, which is replaced even without `overwrite`. A replicated
    /// type is merged as usual, because its key may also hold the changes of others.
    OverEarlier,
}

/// The outcome of storing one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
    /// The key holds another value, which was kept. Callers report that with [`differs`].
    Differs,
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
    /// Whether the records say when they expire. If not, they get the keyspace's time to live.
    pub(crate) sets_expiry: bool,
}

/// A record on its way.
struct Task {
    record: Record,
    replaces_earlier: bool,
    next: Result<Step>,
}

/// What a record needs next.
enum Step {
    Read,
    Put(Write, Outcome),
    PutSiblings(Context, Outcome),
    Merge,
    /// The record has expired, but the earlier one in its key has not.
    Delete,
    Done(Outcome),
}

impl Store {
    /// Stores records with distinct keys, and returns their outcomes in the same order.
    pub(crate) async fn store(&self, records: Vec<(Record, Mode)>) -> Vec<Result<Outcome>> {
        let mut tasks = Vec::new();
        for (mut record, mode) in records {
            let may_replace = self.overwrite || !is_lattice(&self.settings.policy);
            let replaces_earlier = mode == Mode::OverEarlier && may_replace;
            let next = self.first_step(&mut record, mode == Mode::Blind, replaces_earlier);
            tasks.push(Task { record, replaces_earlier, next });
        }
        self.put_all(&mut tasks).await;
        self.read_all(&mut tasks).await;
        self.put_all(&mut tasks).await;
        stream::iter(tasks).map(|task| self.finish(task)).buffered(SINGLES_MAX).collect().await
    }

    /// Reduces the record to the versions that are to be written, and returns what it needs first.
    fn first_step(&self, record: &mut Record, is_blind: bool, replaces_earlier: bool) -> Result<Step> {
        let now_ms = now_ms();
        record.versions.retain(|version| !version.has_expired(now_ms));
        record.resolved.take_if(|version| version.has_expired(now_ms));
        if record.versions.iter().all(|version| version.value.is_none()) {
            return Ok(if replaces_earlier && !self.is_preview {
                Step::Delete
            } else {
                Step::Done(Outcome::Expired)
            });
        }
        if is_lattice(&self.settings.policy) {
            return Ok(Step::Merge);
        }
        record.versions = wanted(record, &self.settings)?.to_vec();
        if is_blind {
            return Ok(self.write_step(record, &Context::default(), Outcome::Stored));
        }
        if holds_one_value(&self.settings) && !self.overwrite && !replaces_earlier && !self.is_preview {
            // Without siblings, a plain put would replace a write that arrives between the read and the put.
            let (key, value) = (record.key.clone(), record.versions[0].value.clone().unwrap_or_default());
            return Ok(Step::Put(Write::PutIfAbsent { key, value }, Outcome::Stored));
        }
        Ok(Step::Read)
    }

    async fn read_all(&self, tasks: &mut [Task]) {
        let tasks = Vec::from_iter(tasks.iter_mut().filter(|task| matches!(task.next, Ok(Step::Read))));
        let entries = self.keys.batch_get_siblings(tasks.iter().map(|task| &task.record.key)).await;
        for (task, entry) in tasks.into_iter().zip(entries) {
            task.next = entry.map_err(Into::into).and_then(|entry| self.compare(task, &entry));
        }
    }

    fn compare(&self, Task { record, replaces_earlier, .. }: &Task, entry: &Entry) -> Result<Step> {
        let held = visible(Version::all_of(entry)?, &self.settings);
        let tolerance_ms =
            self.sets_expiry.then_some(if *replaces_earlier { 0 } else { EXPIRY_TOLERANCE_MS });
        let is_held = |versions: &[Version]| are_same(&held, versions, tolerance_ms);
        // The keyspace may have stored its resolution of the siblings since an earlier import.
        if is_held(&record.versions) || (record.resolved.is_some() && is_held(record.resolved.as_slice())) {
            return Ok(Step::Done(Outcome::Unchanged));
        }
        let is_absent = held.is_empty();
        if !is_absent && !self.overwrite && !replaces_earlier {
            return Ok(Step::Done(Outcome::Differs));
        }
        Ok(self.write_step(
            record,
            entry.context(),
            if is_absent { Outcome::Stored } else { Outcome::Replaced },
        ))
    }

    /// Returns the step that replaces what the context covers with the record.
    fn write_step(&self, record: &Record, context: &Context, outcome: Outcome) -> Step {
        let (key, context) = (record.key.clone(), context.clone());
        match record.versions.as_slice() {
            _ if self.is_preview => Step::Done(outcome),
            [Version { value: Some(value), .. }] if context.is_empty() => {
                Step::Put(Write::PutBlind { key, value: value.clone() }, outcome)
            }
            [Version { value: Some(value), .. }] => {
                Step::Put(Write::Put { key, value: value.clone(), context }, outcome)
            }
            _ => Step::PutSiblings(context, outcome),
        }
    }

    async fn put_all(&self, tasks: &mut [Task]) {
        let (mut writes, mut sent) = (Vec::new(), Vec::new());
        for task in tasks {
            if let Ok(Step::Put(write, outcome)) = &task.next {
                let version = &task.record.versions[0];
                writes.push((write.clone(), version.content_type.clone(), self.expiry(version)));
                let is_conditional = matches!(write, Write::PutIfAbsent { .. });
                task.next = Ok(Step::Done(*outcome));
                sent.push((task, is_conditional));
            }
        }
        let results = self.keys.batch_write_with_metadata(writes).await;
        let failed = sent.into_iter().zip(results).filter(|(_, result)| result.is_err());
        join_all(failed.map(async |((task, is_conditional), result)| match confirmed(result).await {
            Ok(_) => {}
            Err(Error::Changed { .. }) if is_conditional => task.next = Ok(Step::Read),
            Err(error) => task.next = Err(error.into()),
        }))
        .await;
    }

    /// Takes the steps that need several requests. Their futures are boxed, because few records need them.
    async fn finish(&self, Task { record, next, .. }: Task) -> Result<Outcome> {
        match next? {
            Step::Done(outcome) => Ok(outcome),
            Step::Merge => Box::pin(self.store_lattice(&record)).await,
            Step::Delete => Box::pin(self.delete(&record.key)).await.map(|()| Outcome::Expired),
            Step::PutSiblings(context, outcome) => {
                Box::pin(self.put_siblings(&record, &context)).await.map(|()| outcome)
            }
            Step::Read | Step::Put(..) => unreachable!("the batches take these steps"),
        }
    }

    async fn put_siblings(&self, Record { key, versions, .. }: &Record, context: &Context) -> Result<()> {
        let any_value = versions.iter().find(|version| version.value.is_some());
        // Each write replaces what was read and none of the others, so they become siblings, in this order.
        for version in versions {
            if version.value.is_some() {
                self.put(key, version, context).await?;
            } else if let Some(any_value) = any_value {
                // A delete needs its own version to supersede, or it would supersede the siblings.
                let covered = self.put(key, any_value, context).await?;
                match confirmed(self.keys.delete(key, &covered.context).await).await {
                    // A document has merged the values, which outlast a concurrent delete anyway.
                    Ok(_) | Err(Error::Changed { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    async fn store_lattice(&self, record: &Record) -> Result<Outcome> {
        let saved = |version: &Version| {
            let expiry = self.expiry(version);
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
            return Ok(Outcome::Differs);
        }
        let has_changed = self.is_preview || key.merge(&states).await?;
        Ok(if has_changed { Outcome::Stored } else { Outcome::Superseded })
    }

    async fn delete(&self, key: &[u8]) -> Result<()> {
        let entry = self.keys.get_siblings(key).await?;
        if entry.siblings().iter().any(|sibling| sibling.value().is_some()) {
            confirmed(self.keys.delete(key, entry.context()).await).await?;
        }
        Ok(())
    }

    async fn put(&self, key: &[u8], version: &Version, context: &Context) -> Result<Written, Error> {
        let keys = self.keys.with_content_type(&version.content_type).with_expiry(self.expiry(version));
        let value = version.value.clone().unwrap_or_default();
        confirmed(match context.is_empty() {
            true => keys.put_blind(key, value).await,
            false => keys.put(key, value, context).await,
        })
        .await
    }

    fn expiry(&self, version: &Version) -> Expiry {
        match version.expires_at_ms {
            Some(at_ms) => Expiry::AtMs(at_ms),
            None if self.sets_expiry => Expiry::Never,
            None => Expiry::Unknown,
        }
    }
}

impl Version {
    fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Without a tolerance, the times of expiry are not compared.
    fn is_same(&self, other: &Version, tolerance_ms: Option<u64>) -> bool {
        let same_expiry = match (self.expires_at_ms, other.expires_at_ms, tolerance_ms) {
            (_, _, None) => true,
            (Some(one), Some(other), Some(tolerance_ms)) => one.abs_diff(other) <= tolerance_ms,
            (one, other, Some(_)) => one == other,
        };
        same_expiry && self.value == other.value && self.content_type == other.content_type
    }
}

/// Returns the error for [`Outcome::Differs`].
pub(crate) fn differs() -> anyhow::Error {
    let what = "the key holds a different value, expiry or content type, which was kept";
    Failure::new("key_exists", what, "replace such keys with --overwrite").into()
}

pub(crate) fn holds_one_value(settings: &KeyspaceSettings) -> bool {
    matches!(settings.policy.as_str(), "lww" | "atomic")
}

/// Returns the versions to write: all of them, or their resolution if the keyspace cannot hold them as
/// siblings.
fn wanted<'a>(record: &'a Record, settings: &KeyspaceSettings) -> Result<&'a [Version], Failure> {
    let has_delete = record.versions.iter().any(|version| version.value.is_none());
    let (what, hint) = if holds_one_value(settings) && record.versions.len() > 1 {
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

fn are_same(one: &[Version], other: &[Version], tolerance_ms: Option<u64>) -> bool {
    let covers = |all: &[Version], some: &[Version]| {
        some.iter().all(|it| all.iter().any(|one| one.is_same(it, tolerance_ms)))
    };
    covers(one, other) && covers(other, one)
}

pub(crate) fn now_ms() -> u64 {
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
        assert!(are_same(&expiring(1_000), &[value("a")], None));
        assert!(!are_same(&expiring(1_000), &expiring(1_001), Some(0)));
        let are_same = |one: &[Version], other: &[Version]| are_same(one, other, Some(EXPIRY_TOLERANCE_MS));
        assert!(are_same(&[value("a"), value("b")], &[value("b"), value("a")]));
        assert!(are_same(&expiring(1_000), &expiring(3_000)));
        assert!(!are_same(&[value("a")], &[value("a"), value("b")]));
        assert!(!are_same(&expiring(1_000), &expiring(1_000_000)));
        assert!(!are_same(&expiring(1_000), &[value("a")]));
        assert!(!are_same(&[Version { content_type: "t".into(), ..value("a") }], &[value("a")]));
    }
}
