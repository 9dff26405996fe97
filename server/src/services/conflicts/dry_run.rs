//! Runs a candidate plugin on a keyspace's open conflicts, and then on its logged ones. In a lattice
//! keyspace, the stored states take the place of the open conflicts.
//!
//! A page ends after a fixed time or number of findings, however slow the candidate is. Its token lists the
//! conflicts that were found but not yet tried, so that none is skipped or repeated.

use super::answers::{self, Plugin};
use super::{Keyspace, RETRY_AFTER_MS, log, messages, states};
use crate::services::messages::problem;
use crate::services::{plugin_config, plugins};
use bytes::Bytes;
use futures::future::try_join_all;
use merganser_core::cluster::conflict::{Conflict, EntryId, LogEntry};
use merganser_core::model::catalog::{KeyspaceEntry, Policy, Right};
use merganser_core::model::request::{Inspection, Show};
use merganser_core::model::version::{KeyState, Kind as StateKind};
use merganser_core::protocol::admin::AdminRequest;
use merganser_plugin_host::{Answer, DryRun, Host, PluginHash, Stats, laws, printable};
use merganser_proto::v1::{self, PolicyAnswer, dry_run_request::Candidate, policy_answer::Kind};
use prost::Message;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Semaphore};
use tonic::Status;

/// The most pages that a node computes at once.
const PAGES_MAX: usize = 2;
const PAGE_TIME: Duration = Duration::from_secs(2);
const PAGE_FINDINGS: usize = 100;
const PAGE_BYTES: usize = 2 << 20;
/// The number of conflicts that are listed at once, and the number that are read at once.
const LISTED: u32 = 64;
const READ: usize = 8;
/// The lengths to which a finding truncates values, and a reason in its difference.
const VALUE_BYTES: usize = 4 << 10;
const REASON_BYTES: usize = 200;

/// The state that the dry runs of a node share.
pub(super) struct DryRuns {
    pages: Semaphore,
    /// The last module that came with a request, so that the following pages need not compile it. Locked while one
    /// is compiled.
    compiled: Arc<Mutex<Option<DryRun>>>,
}

/// A page token. It needs no signature, because it can only name what the caller may read.
#[derive(Message)]
struct Position {
    /// The number of listings that have ended: that of the open conflicts, and then that of the log.
    #[prost(uint32, tag = "1")]
    listings_done: u32,
    /// The page token of the current listing.
    #[prost(bytes = "bytes", tag = "2")]
    page: Bytes,
    /// The keys of open conflicts, and the ids of log entries, that are yet to be tried. At least one is empty.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    keys: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "4")]
    entries: Vec<Bytes>,
}

enum Case {
    Open(Bytes, Box<Inspection>),
    Logged(EntryId, Box<LogEntry>),
    Expired,
}

/// A page in progress.
struct Page {
    host: Arc<Host>,
    code: DryRun,
    /// The keyspace with the candidate's settings.
    proposed: KeyspaceEntry,
    until: Instant,
    reply: v1::DryRunReply,
}

impl DryRuns {
    pub(super) fn new() -> DryRuns {
        DryRuns { pages: Semaphore::new(PAGES_MAX), compiled: Arc::default() }
    }

    pub(super) async fn page(
        &self,
        keyspace: &Keyspace<'_>,
        request: v1::DryRunRequest,
    ) -> Result<v1::DryRunReply, Status> {
        let busy = |_| problem::overloaded("too many concurrent dry runs; retry later", RETRY_AFTER_MS);
        let _permit = self.pages.try_acquire().map_err(busy)?;
        let proposed = proposed(&keyspace.entry, &request)?;
        let mut at = Position::parse(request.page)
            .ok_or_else(|| problem::invalid("page", "is not the `next` of an earlier reply"))?;
        let code = self.candidate(keyspace, request.candidate).await?;
        let loaded = code.loaded();
        let is_lattice = proposed.settings.policy.kind() == StateKind::Lattice;
        if crate::node::resolve::world(loaded.world).resolves() == is_lattice {
            let kinds = if is_lattice {
                "a lattice or a replicated type"
            } else {
                "a resolver or a three-way plugin"
            };
            return Err(problem::invalid("plugin", format!("must be {kinds}, is a {}", loaded.world)));
        }
        let (candidate, entry) = (code.clone(), proposed.clone());
        keyspace.compute(move || plugin_config::check(&candidate, &entry.name, &entry.settings)).await?;
        let plugin_hash = Bytes::copy_from_slice(&loaded.hash.0);
        let reply = v1::DryRunReply { plugin_hash, cost: Some(Default::default()), ..Default::default() };
        let mut page = Page {
            host: Arc::clone(&keyspace.shared().host),
            code,
            proposed,
            until: Instant::now() + PAGE_TIME,
            reply,
        };
        while !page.is_full() {
            let cases = at.read(keyspace).await?;
            if !cases.is_empty() {
                let tried;
                (tried, page) = keyspace.compute(move || Ok((page.try_all(cases)?, page))).await?;
                if at.keys.is_empty() { &mut at.entries } else { &mut at.keys }.drain(..tried);
            } else if !at.list(keyspace).await? {
                return Ok(page.reply);
            }
        }
        Ok(v1::DryRunReply { next: at.encode_length_delimited_to_vec().into(), ..page.reply })
    }

    async fn candidate(
        &self,
        keyspace: &Keyspace<'_>,
        candidate: Option<Candidate>,
    ) -> Result<DryRun, Status> {
        let (host, requester) = (Arc::clone(&keyspace.shared().host), keyspace.requester());
        let module = match candidate
            .ok_or_else(|| problem::invalid("plugin", "is required, unless there is a `module`"))?
        {
            Candidate::Module(module) => module,
            Candidate::Plugin(plugin) => {
                let view =
                    plugins::one(keyspace.shared(), requester, AdminRequest::GetPlugin { plugin }).await?;
                return keyspace.compute(move || plugin_config::code(&host, view.entry.hash)).await;
            }
        };
        requester.must(Right::Publish, "")?;
        let (hash, module) = keyspace.compute(move || Ok((PluginHash::of(&module), module))).await?;
        let mut compiled = Arc::clone(&self.compiled).lock_owned().await;
        if let Some(code) = compiled.as_ref().filter(|code| code.loaded().hash == hash) {
            return Ok(code.clone());
        }
        // This goes on if the client stops waiting, so that a module that compiles slowly is there on a retry.
        let compile = keyspace.compute(move || match host.stage(&module) {
            Ok(staged) => Ok(compiled.insert(staged.into_dry_run()).clone()),
            Err(error) if error.is_transient() => Err(plugin_config::not_now(error)),
            Err(error) => Err(problem::invalid("module", error.to_string())),
        });
        let what = json!({ "keyspace": keyspace.entry.name, "hash": hash.to_string() });
        requester.change(what, keyspace.shared().throttle.upload(compile)).await
    }
}

fn proposed(entry: &KeyspaceEntry, request: &v1::DryRunRequest) -> Result<KeyspaceEntry, Status> {
    if !matches!(entry.settings.policy.kind(), StateKind::Causal | StateKind::Lattice) {
        return Err(problem::invalid(
            "keyspace",
            "has nothing to try a plugin on; the lww and atomic policies cannot change to one",
        ));
    }
    let mut settings = entry.settings.clone();
    settings.plugin_config = request.plugin_config.clone().unwrap_or(settings.plugin_config);
    settings.plugin_budget =
        Some(request.plugin_budget).filter(|budget| *budget > 0).or(settings.plugin_budget);
    settings.check().map_err(|(field, reason)| problem::invalid(field, reason))?;
    Ok(KeyspaceEntry { settings, ..entry.clone() })
}

impl Position {
    /// The size limit of a token, which has space for [`LISTED`] keys.
    const BYTES_MAX: usize = 32 << 10;

    fn parse(token: Bytes) -> Option<Position> {
        match token.len() {
            0 => Some(Position::default()),
            1..=Position::BYTES_MAX => Position::decode_length_delimited(token).ok(),
            _ => None,
        }
    }

    /// Lists further conflicts. Returns `false` if all listings had ended.
    async fn list(&mut self, keyspace: &Keyspace<'_>) -> Result<bool, Status> {
        let page = std::mem::take(&mut self.page);
        match self.listings_done {
            0 if keyspace.entry.settings.policy.kind() == StateKind::Lattice => {
                let found = keyspace.scan(Show::Keys, LISTED, page, None).await?;
                self.keys = found.items().into_iter().map(|item| item.key).collect();
                self.page = found.next.unwrap_or_default();
            }
            0 => {
                let found = keyspace.conflicts(LISTED, page, None).await?;
                self.keys = found.conflicts.into_iter().map(|conflict| conflict.key).collect();
                self.page = found.next.unwrap_or_default();
            }
            1 if log::why_none(&keyspace.entry).is_none() => {
                let (ids, next) = log::ids(log::Rows::ForCall(keyspace), None, page, LISTED).await?;
                self.entries = ids.iter().map(|id| Bytes::copy_from_slice(&id.0)).collect();
                self.page = next;
            }
            _ => return Ok(false),
        }
        self.listings_done += u32::from(self.page.is_empty());
        Ok(true)
    }

    /// Reads the first of the conflicts that are yet to be tried.
    async fn read(&self, keyspace: &Keyspace<'_>) -> Result<Vec<Case>, Status> {
        match self.keys.is_empty() {
            true => try_join_all(self.entries.iter().take(READ).map(|id| Case::logged(keyspace, id))).await,
            false => try_join_all(self.keys.iter().take(READ).map(|key| Case::open(keyspace, key))).await,
        }
    }
}

impl Case {
    async fn open(keyspace: &Keyspace<'_>, key: &Bytes) -> Result<Case, Status> {
        Ok(Case::Open(key.clone(), keyspace.inspect(key.clone()).await?))
    }

    async fn logged(keyspace: &Keyspace<'_>, id: &Bytes) -> Result<Case, Status> {
        let Some(id) = EntryId::of_sort_key(id) else { return Ok(Case::Expired) };
        Ok(log::read(keyspace, id, None, log::KeyCheck::Read)
            .await?
            .map_or(Case::Expired, |entry| Case::Logged(id, Box::new(entry))))
    }
}

impl Page {
    fn is_full(&self) -> bool {
        self.reply.findings.len() >= PAGE_FINDINGS
            || self.reply.encoded_len() > PAGE_BYTES
            || Instant::now() > self.until
    }

    /// Tries cases until the page is full, but at least one. Returns how many it tried.
    fn try_all(&mut self, cases: Vec<Case>) -> Result<usize, Status> {
        let mut tried = 0;
        for case in cases {
            self.try_one(case)?;
            tried += 1;
            if self.is_full() {
                break;
            }
        }
        Ok(tried)
    }

    fn try_one(&mut self, case: Case) -> Result<(), Status> {
        if let Case::Open(key, found) = &case
            && found.joined.kind() == StateKind::Lattice
        {
            return self.try_state(key, found);
        }
        let candidate = Plugin { code: self.code.clone(), entry: &self.proposed, is_candidate: true };
        let needs_plugin = |conflict: &Conflict| conflict.siblings().len() > 1;
        let (before, conflict, entry_id) = match case {
            Case::Open(key, found) => {
                let conflict = Conflict::of(&found.entry, key, &found.joined.live_at(found.viewed_at));
                let Some(conflict) = conflict.filter(needs_plugin) else { return Ok(()) };
                self.reply.open += 1;
                self.reply.without_base += u32::from(candidate.lacks_base(&conflict));
                (answers::of_policy(&self.host, &found.entry, &conflict)?, conflict, String::new())
            }
            Case::Logged(id, entry) if needs_plugin(&entry.conflict) => {
                self.reply.logged += 1;
                (answers::of_entry(&entry), entry.conflict, log::id_text(id))
            }
            Case::Logged(..) | Case::Expired => return Ok(()),
        };
        let (mut after, stats) = candidate.resolve(&conflict)?;
        if after.kind() != Kind::Failed
            && let Some(rejection) = candidate.validate(&conflict)?
        {
            after = rejection;
        }
        self.record(&conflict.key, entry_id, before, after, stats);
        Ok(())
    }

    /// Tries the candidate on a lattice key. Of several states that are not merged yet, the first failure counts, or
    /// else the first change.
    fn try_state(&mut self, key: &Bytes, found: &Inspection) -> Result<(), Status> {
        let live = found.joined.live_at(found.viewed_at);
        let (KeyState::Lattice(fragments), Policy::Lattice(plugin)) = (&*live, &found.entry.settings.policy)
        else {
            return Ok(());
        };
        let attached = Plugin::attached(&self.host, plugin, &found.entry)?;
        let candidate = Plugin { code: self.code.clone(), entry: &self.proposed, is_candidate: true };
        let mut all = Vec::new();
        for fragment in fragments.valid() {
            all.push(states::compare(&attached, &candidate, key, &fragment.value)?);
        }
        let rank =
            |it: &states::Compared| (it.after.kind() != Kind::Failed, it.before.content == it.after.content);
        if let Some(states::Compared { before, after, stats }) = all.into_iter().min_by_key(rank) {
            self.reply.states += 1;
            self.record(key, String::new(), before, after, stats);
        }
        Ok(())
    }

    /// Adds the candidate's cost to the reply, and a finding unless its answer is the same as before.
    fn record(
        &mut self,
        key: &Bytes,
        entry_id: String,
        mut before: PolicyAnswer,
        mut after: PolicyAnswer,
        stats: Stats,
    ) {
        let cost = self.reply.cost.get_or_insert_default();
        (cost.fuel, cost.fuel_max) = (cost.fuel + stats.fuel, cost.fuel_max.max(stats.fuel));
        (cost.micros, cost.micros_max) = (cost.micros + stats.micros, cost.micros_max.max(stats.micros));
        cost.memory_bytes_max = cost.memory_bytes_max.max(stats.memory_bytes);
        if after.kind() == Kind::Failed || (before.kind, &before.content) != (after.kind, &after.content) {
            let ((key, sort_key), diff) = (messages::key_parts(key), diff(&before, &after));
            before
                .content
                .iter_mut()
                .chain(&mut after.content)
                .for_each(|content| messages::truncate(content, VALUE_BYTES));
            self.reply.findings.push(v1::DryRunFinding {
                key,
                sort_key,
                entry_id,
                before: Some(before),
                after: Some(after),
                diff,
            });
        }
    }
}

pub(super) fn diff(before: &PolicyAnswer, after: &PolicyAnswer) -> Vec<String> {
    let (Some(old), Some(new)) = (&before.content, &after.content) else {
        let line = |(sign, answer): (char, &PolicyAnswer)| match &answer.content {
            Some(content) => format!("{sign} {}", laws::describe(&Answer::Value(content.value.clone()))),
            None => format!("{sign} ({})", printable(&answer.reason, REASON_BYTES)),
        };
        return [('-', before), ('+', after)].map(line).into();
    };
    let mut diff = laws::difference(&old.value, &new.value);
    if old.content_type != new.content_type {
        diff.extend(
            [('-', old), ('+', new)]
                .map(|(sign, content)| format!("{sign} content type {:?}", content.content_type)),
        );
    }
    diff
}
