//! `backup restore-keys`: brings some keys of a backup back into a keyspace that is in use.
//!
//! Their saved states cannot be imported, because the keyspace would know that it has replaced them. Their
//! values are written again instead, as an import of an export does.

use super::report::{self, counted, with_progress};
use super::salvage::Losses;
use super::store::LocationArgs;
use super::users::ProtectionArgs;
use super::{codec, nodes, open};
use crate::args::Global;
use crate::failure::{Exit, Failure, describe};
use crate::import_export::connect_with_retries;
use crate::import_export::jsonl::{self, Failures, Mode, Outcome, Record, Store, Version};
use crate::key;
use crate::output::{Output, time};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use merganser_backup::{Loss, Salvage, Selection};
use merganser_client::proto::KeyspaceSettings;
use merganser_client::{Level, Strictness};
use merganser_core::model::version::{self, KeyState};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

/// How many keys are restored at once.
const CONCURRENCY: usize = 32;
/// Most changed keys that are listed. All are counted.
const LISTED_MAX: usize = 1_000;
/// The codes of errors that every other key would meet too.
const FATAL_CODES: [&str; 3] = ["unavailable", "missing_right", "unknown_keyspace"];

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("selection").required(true).multiple(true)))]
pub(super) struct RestoreKeysArgs {
    #[command(flatten)]
    at: LocationArgs,
    /// The number of the backup [default: the newest].
    #[arg(long)]
    id: Option<u64>,
    /// The keyspace in the backup.
    #[arg(long, value_name = "NAME")]
    keyspace: String,
    /// Write to this keyspace [default: the one of the same name].
    #[arg(long, value_name = "NAME")]
    into: Option<String>,
    /// Restore this key.
    #[arg(long, group = "selection", conflicts_with_all = ["partition", "prefix"])]
    key: Option<OsString>,
    /// The sort key of --key.
    #[arg(long, value_name = "SORT_KEY", requires = "key", conflicts_with_all = ["partition", "prefix"])]
    sort: Option<OsString>,
    /// Restore this key with all its sort keys.
    #[arg(long, value_name = "KEY", group = "selection")]
    partition: Option<OsString>,
    /// Restore the keys that begin with this; with --partition, the sort keys that do.
    #[arg(long, group = "selection")]
    prefix: Option<OsString>,
    /// --key, --partition and --prefix are given as hexadecimal digits.
    #[arg(long)]
    key_hex: bool,
    /// Replace keys that now hold a different value, which loses that value [default: keep them, and fail].
    #[arg(long)]
    overwrite: bool,
    /// Go on if the backup is damaged: restore the other keys, list what is lost, and exit with 1.
    #[arg(long)]
    salvage: bool,
    #[command(flatten)]
    protection: ProtectionArgs,
    /// Make the changes.
    #[arg(long)]
    yes: bool,
}

impl RestoreKeysArgs {
    fn selection(&self) -> Result<Selection> {
        let bytes = |given: &OsString| key::bytes(given, self.key_hex).map(Bytes::from);
        let prefix = self.prefix.as_ref().map(bytes).transpose()?.unwrap_or_default();
        Ok(match (&self.key, &self.sort, &self.partition) {
            (Some(key), Some(sort), _) => {
                Selection::Key(merganser_client::key(bytes(key)?, sort.as_bytes())?)
            }
            (Some(key), None, _) => Selection::Key(bytes(key)?),
            (None, _, Some(partition)) => Selection::Partition(bytes(partition)?, prefix),
            (None, _, None) => Selection::Prefix(prefix),
        })
    }
}

/// Returns what a reader of a saved state saw, or `None` if it read as deleted.
fn record(key: Bytes, state: &Bytes, settings: &KeyspaceSettings) -> Result<Option<Record>> {
    let state = codec::decode(state).and_then(|record| version::codec::state(&record).ok());
    let convert = |version: &version::Version| Version {
        value: version.content.value().cloned(),
        content_type: String::from_utf8_lossy(version.content_type.as_deref().unwrap_or_default()).into(),
        expires_at_ms: version.expires_at.map(|at| at.0),
    };
    let versions = match state.with_context(|| format!("the state of {} is malformed", key::shown(&key)))? {
        KeyState::Causal(siblings) => {
            let mut versions = Vec::from_iter(siblings.visible().map(|(_, version)| version));
            versions.sort_by_key(|version| version.stamp);
            let mut distinct = Vec::new();
            for version in versions.into_iter().map(convert) {
                // Equal siblings count as one value.
                distinct.retain(|earlier| *earlier != version);
                distinct.push(version);
            }
            distinct
        }
        KeyState::Lww(register) => register.winner.iter().map(|(_, version)| convert(version)).collect(),
        KeyState::Atomic(state) => state.value().iter().map(|(_, version)| convert(version)).collect(),
        KeyState::Lattice(fragments) => {
            // The state's own timestamp may have expired some fragments, whatever this machine's clock says.
            let live = fragments.live_at(Default::default());
            let convert = |fragment: &version::Fragment| Version {
                value: Some(fragment.value.clone()),
                expires_at_ms: fragment.expires_at.map(|at| at.0),
                ..Version::default()
            };
            live.iter().filter(|it| it.validation_status.reason().is_none()).map(convert).collect()
        }
    };
    let versions = jsonl::visible(versions, settings);
    Ok((!versions.is_empty()).then_some(Record { key, versions, resolved: None }))
}

/// Writes records, and counts what became of them.
struct Writer {
    store: Store,
    output: Output,
    pending: Vec<Record>,
    created: u64,
    replaced: u64,
    unchanged: u64,
    expired: u64,
    changes: Vec<Value>,
    failures: Failures,
}

impl Writer {
    async fn push(&mut self, record: Option<Record>) -> Result<()> {
        self.pending.extend(record);
        if self.pending.len() < CONCURRENCY { Ok(()) } else { self.flush().await }
    }

    /// Writes the pending records and counts each. Fails if there is no point in going on.
    async fn flush(&mut self) -> Result<()> {
        let (records, mut result) = (std::mem::take(&mut self.pending), Ok(()));
        let outcomes =
            self.store.store(records.iter().map(|record| (record.clone(), Mode::Checked)).collect()).await;
        for (Record { key, .. }, outcome) in records.iter().zip(outcomes) {
            match outcome {
                Ok(Outcome::Stored) => {
                    self.created += 1;
                    self.list("create", key);
                }
                Ok(Outcome::Replaced) => {
                    self.replaced += 1;
                    self.list("replace", key);
                }
                Ok(Outcome::Unchanged | Outcome::Superseded) => self.unchanged += 1,
                Ok(Outcome::Expired) => self.expired += 1,
                Ok(Outcome::Differs) => result = result.and(self.fail(key, jsonl::differs())),
                Err(error) => result = result.and(self.fail(key, error)),
            }
        }
        result
    }

    fn list(&mut self, action: &str, key: &[u8]) {
        if self.changes.len() < LISTED_MAX {
            self.output.note(format_args!("{action}: {}", key::shown(key)));
            let mut change = key_json(key);
            change["action"] = action.into();
            self.changes.push(change);
        }
    }

    fn fail(&mut self, key: &[u8], mut error: anyhow::Error) -> Result<()> {
        let code = describe(&error).code;
        if code == "siblings" {
            let hint = "restore the keyspace under another name with `merganser backup restore LOCATION --as NAME`, and \
                copy the key's resolved value from there";
            error =
                Failure::new(code, "the key had siblings, which this keyspace cannot take as writes", hint)
                    .into();
        }
        self.failures.add(&key::shown(key), key_json(key), &error, self.output);
        if FATAL_CODES.contains(&code) { Err(error) } else { Ok(()) }
    }

    fn total(&self) -> u64 {
        self.created + self.replaced + self.unchanged + self.expired + self.failures.count
    }
}

fn key_json(key: &[u8]) -> Value {
    let (partition, sort) = merganser_client::key_parts(key);
    json!({
        "key": String::from_utf8_lossy(partition),
        "sort": String::from_utf8_lossy(sort),
        "key_hex": hex::encode(key),
    })
}

pub(super) async fn run(args: RestoreKeysArgs, global: &Global, output: Output) -> Result<Exit> {
    let selection = args.selection()?;
    let repository = open(&args.at).await?;
    let id = repository.find(args.id).await?;
    let manifest = repository.manifest(id).await?;
    let saved = report::find_keyspace(&manifest, &args.keyspace)?;
    report::warn_if_older(saved, output);
    let (client, name) = (connect_with_retries(global).await?, args.into.as_ref().unwrap_or(&args.keyspace));
    args.protection.check(&repository, &manifest, &client.admin()).await?;
    let saved_settings = nodes::settings(&saved.keyspace)?;
    let settings = client.admin().keyspace(name).await?.settings.unwrap_or_default();
    if jsonl::is_lattice(&saved_settings.policy) != jsonl::is_lattice(&settings.policy) {
        let what = format!(
            "the backup has the policy {}, but {name} has {}",
            saved_settings.policy, settings.policy
        );
        return Err(Failure::new("wrong_policy", what, "choose a keyspace with the same policy").into());
    }
    // Strict majorities see the mistaken delete, whatever the keyspace's own quorums are.
    let keys = client.keyspace(name).with_strictness(Strictness::Strict);
    let keys = keys.with_read_level(Level::Quorum).with_write_level(Level::Quorum);
    let mut writer = Writer {
        store: Store {
            keys,
            settings,
            overwrite: args.overwrite,
            merges: false,
            is_preview: !args.yes,
            sets_expiry: true,
        },
        output,
        pending: Vec::new(),
        created: 0,
        replaced: 0,
        unchanged: 0,
        expired: 0,
        changes: Vec::new(),
        failures: Failures::default(),
    };
    let losses = RefCell::new(Losses::default());
    let on_loss = |loss: Loss| losses.borrow_mut().add(&args.keyspace, loss, output);
    let salvage: Salvage = if args.salvage { Some(&on_loss) } else { None };
    let restore = async {
        let visit = async |key, state| writer.push(record(key, &state, &saved_settings)?).await;
        let read = repository.read_keys(saved, &selection, salvage, visit).await;
        // The keys that were read before an error are sound.
        let written = writer.flush().await;
        read.and_then(|left_out| written.map(|()| left_out))
    };
    let restored = with_progress(output, &repository.progress, restore).await;
    let mut losses = losses.take();
    if args.key.is_some() && writer.total() + losses.missing_keys > 0 {
        losses.disregard_other_keys();
    }
    let error = match restored {
        Err(error) => Some(explain_stop(error)),
        Ok(left_out) => {
            let advice = (args.key.is_some() && args.sort.is_none() && left_out > 0).then(|| {
                let others = counted(left_out, "key");
                format!("the backup has {others} with sort keys in this partition; use --partition instead of --key")
            });
            let failure = losses.failure("the result");
            if writer.total() == 0 && failure.is_none() {
                let what = format!("backup {id} has no such key in {}", args.keyspace);
                let earlier = "if it was deleted before that backup, choose an earlier one with --id";
                let failure = Failure::new("not_found", what, advice.as_deref().unwrap_or(earlier));
                return Err(failure.with_exit(Exit::NotFound).into());
            }
            if let Some(advice) = advice {
                output.note(format_args!("note: {advice}"));
            }
            failure.map(Into::into)
        }
    };

    let Writer { created, replaced, unchanged, expired, changes, failures, .. } = writer;
    let (failed, error) = (failures.count, error.map(|error| describe(&error)));
    let text = || {
        let mut text = format!(
            "keys of backup {id} ({}) in {name}: {created} created, {replaced} replaced, {unchanged} unchanged, \
             {expired} expired, {failed} failed",
            time(manifest.began_ms)
        );
        if args.salvage {
            text += &format!(", {} missing", losses.missing_keys);
        }
        if !args.yes {
            text += "\nThis is a preview, and nothing was changed. Add --yes to restore.";
        }
        text
    };
    let mut json = json!({
        "id": id,
        "keyspace": name,
        "preview": !args.yes,
        "created": created,
        "replaced": replaced,
        "unchanged": unchanged,
        "expired": expired,
        "changes": changes,
        "failed": failures.listed,
        "failed_count": failed,
        "lost": losses.json(),
    });
    if let Some(error) = &error {
        json["error"] = error.json()["error"].take();
    }
    output.result(text, || json)?;
    let Some(error) = error else { return Ok(if failed == 0 { Exit::Ok } else { Exit::Error }) };
    output.note(format_args!("merganser: {}\n  next: {}", error.message, error.hint));
    Ok(error.exit)
}

/// Says that an error has left some keys unread, and for damage, how to get past it.
fn explain_stop(error: anyhow::Error) -> anyhow::Error {
    let is_damage = error.downcast_ref().is_some_and(merganser_backup::Error::is_damage);
    let mut error = report::explain(error);
    if is_damage {
        let report = describe(&error);
        let hint = "add --salvage to restore the undamaged keys, or choose another backup with --id";
        error = Failure::new(report.code, report.message, hint).into();
    }
    error.context("stopped early, so the counts may lack keys")
}
