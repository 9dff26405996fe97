//! The Backups service: exports and imports raw states. What to save, and where, is the caller's decision.

use crate::cluster::access::Requester;
use crate::cluster::roster::Roster;
use crate::node::inbox::ReplyTo;
use crate::node::resolve;
use crate::services::keyspaces::{KeyspacesService, audited_settings, may_set};
use crate::services::messages::problem::node_stopping;
use crate::services::messages::{convert, copies, problem};
use crate::services::shared::Shared;
use crate::services::sizes::BATCH_ITEMS_MAX;
use crate::services::throttle::PageLimits;
use bytes::{Bytes, BytesMut};
use merganser_core::base::limits::RECORD_BYTES_MAX;
use merganser_core::base::ring::Slot;
use merganser_core::base::wire::{Malformed, Reader};
use merganser_core::model::catalog::{Change, KeyspaceEntry, Protocol, Restore, Right, Settings};
use merganser_core::model::request::{
    BackupScope, Changes, KeyExport, Operation, Outcome, Problem, SCAN_BYTES_MAX, SCAN_KEYS_MAX,
    SCAN_PAGE_BYTES_MAX, Scan, Segment, Show, Sloppiness, UnknownSlots, Want,
};
use merganser_core::model::version::codec;
use merganser_core::protocol::admin::{AdminRequest, KeyspaceView};
use merganser_proto::v1::{self, backups_server::Backups};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::{Code, Request, Response, Status};

/// The largest import: one state of the maximum size, and its envelope.
pub(crate) const IMPORT_BYTES_MAX: usize = RECORD_BYTES_MAX + (1 << 20);
/// How long a page, a get or an import waits for replicas.
const TIMEOUT_MS: u32 = 10_000;
/// Most gets that one call has in flight.
const GETS_MAX: usize = 128;
/// Most entries that one call reads of each change log.
const LOG_ENTRIES_MAX: u32 = 1_024;

/// Implements `merganser.v1.Backups`.
pub(crate) struct BackupsService {
    shared: Shared,
    /// The keyspace of the last page with states, and their mean size, which predicts that of the next page.
    last_page: Mutex<(String, u32)>,
    keyspaces: Arc<KeyspacesService>,
}

/// What the requests of one call have in common.
struct Scope {
    requester: Requester,
    keyspace: String,
    /// The quorum, and the name of its field.
    quorum: (Option<v1::Quorum>, &'static str),
}

impl BackupsService {
    pub(crate) fn new(keyspaces: Arc<KeyspacesService>) -> BackupsService {
        BackupsService { shared: keyspaces.0.clone(), keyspaces, last_page: Mutex::default() }
    }

    /// Runs operations concurrently with strict quorums. Fails with the first problem.
    async fn execute(
        &self,
        scope: &Scope,
        operations: Vec<(Bytes, Operation)>,
    ) -> Result<Vec<Outcome>, Status> {
        let status = |key: &[u8], problem: Problem| {
            let mut problem = problem::of(&problem, &self.shared.directory);
            if let Some(v1::problem::Detail::TooLarge(too_large)) = &mut problem.detail {
                too_large.what =
                    format!("{} (key \"{}\")", too_large.what, key[..key.len().min(300)].escape_ascii());
            }
            problem::status(problem)
        };
        let (arrival, (quorum, field)) = (self.shared.clock.now(), scope.quorum);
        let (mut asked, spread) = (Vec::with_capacity(operations.len()), self.spread_settings(scope).await?);
        for (key, operation) in operations {
            let times = (TIMEOUT_MS, None, 0);
            let request =
                convert::request(scope.keyspace.clone(), key.clone(), quorum, field, times, operation);
            let mut request = request.map_err(|problem| status(&key, problem))?;
            request.sloppiness = Sloppiness::Strict;
            if let Some(settings) = &spread {
                request.level = request.level.across_datacenters(settings);
            }
            self.shared.clock.fit(&mut request, arrival, None);
            let (reply, outcome) = oneshot::channel();
            self.shared.driver.send_request(
                request,
                ReplyTo::Call(reply),
                scope.requester.since,
                scope.requester.trace,
                false,
            );
            asked.push((key, outcome));
        }
        let mut outcomes = Vec::with_capacity(asked.len());
        for (key, outcome) in asked {
            match outcome.await.map_err(|_| node_stopping())? {
                Outcome::Failed(problem) => return Err(status(&key, problem)),
                outcome => outcomes.push(outcome),
            }
        }
        Ok(outcomes)
    }

    /// Returns the limits for the next page, unless the caller limits its own rate.
    fn page_limits(&self, is_unthrottled: bool) -> Option<PageLimits> {
        self.shared.throttle.page_limits().filter(|_| !is_unthrottled)
    }

    /// Returns the keyspace's settings if a key may have another number of replicas than its N.
    async fn spread_settings(&self, scope: &Scope) -> Result<Option<Settings>, Status> {
        if !self.shared.directory.roster().copies_may_differ_from_n {
            return Ok(None);
        }
        Ok(self.find(&scope.requester, &scope.keyspace).await?.map(|view| view.entry.settings))
    }

    /// Gets the first states, up to `bytes_max`. Their sizes are unknown, so each round asks for as many as
    /// would fit if they were like the largest so far.
    async fn states(&self, scope: &Scope, keys: &[Bytes], bytes_max: usize) -> Result<Vec<Bytes>, Status> {
        let (mut states, mut bytes, mut largest, mut window) = (Vec::new(), 0, 1, 2);
        while states.len() < keys.len() && window > 0 {
            let get = |key: &Bytes| (key.clone(), Operation::Get { want: Want::State, at_least: Vec::new() });
            let gets = keys[states.len()..].iter().take(window).map(get).collect();
            for outcome in self.execute(scope, gets).await? {
                let Outcome::Got(mut reply) = outcome else { return Err(unexpected()) };
                let state = reply.siblings.pop().and_then(|sibling| sibling.content).unwrap_or_default();
                (bytes, largest) = (bytes + state.len(), largest.max(state.len()));
                if bytes > bytes_max && !states.is_empty() {
                    return Ok(states);
                }
                states.push(state);
            }
            window = (bytes_max.saturating_sub(bytes) / largest).min(4 * window).min(GETS_MAX);
        }
        Ok(states)
    }

    /// Sets the time of the last backup of the `saved` keyspaces, and of the cluster if they are `all` that it has.
    fn note_backup(&self, all: &[KeyspaceView], saved: &[String]) {
        let (metrics, now_ms) = (&self.shared.metrics, self.shared.access.now_ms());
        let open = all.iter().map(|view| &view.entry).filter(|entry| !entry.settings.is_restoring());
        let open = BTreeSet::from_iter(open.map(|entry| &entry.name));
        let mut times = metrics.last_backup_ms_by_keyspace.lock();
        times.extend(saved.iter().map(|name| (name.clone(), now_ms)));
        times.retain(|name, _| open.contains(name));
        if open.is_subset(&saved.iter().collect()) {
            metrics.last_backup_timestamp_ms.raise_to(now_ms);
        }
    }

    /// Returns a keyspace, even if it is being restored.
    async fn find(&self, requester: &Requester, name: &str) -> Result<Option<KeyspaceView>, Status> {
        match self.keyspaces.view(requester, AdminRequest::GetKeyspace { name: name.into() }).await {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            view => view.map(Some),
        }
    }
}

/// Checks the copies of a keyspace to restore. Dropping copies that do not fit would put its data into every
/// datacenter, so that is done only where there is no other place for it.
fn place(settings: &mut v1::KeyspaceSettings, roster: &Roster) -> Result<(), Status> {
    if !roster.has_several_datacenters() {
        settings.copies.clear();
    }
    if settings.copies.is_empty() {
        return Ok(());
    }
    let factor = copies::from_proto(&settings.copies)?;
    if ![0, factor.most()].contains(&settings.n) {
        return Err(problem::invalid(
            "n",
            format!("must be {}, the most copies in one datacenter", factor.most()),
        ));
    }
    match factor.iter().find(|(datacenter, _)| roster.holders_in(*datacenter) == 0) {
        Some((datacenter, _)) => {
            Err(problem::invalid("copies", format!("no member of {datacenter} stores keys")))
        }
        None => Ok(()),
    }
}

async fn throttled<T>(limits: Option<PageLimits>, work: impl Future<Output = T>) -> T {
    match limits {
        Some(limits) => limits.page(work).await,
        None => work.await,
    }
}

fn unexpected() -> Status {
    Status::internal("unexpected reply from core")
}

fn check_count(field: &'static str, count: usize) -> Result<(), Status> {
    match count {
        ..=BATCH_ITEMS_MAX => Ok(()),
        _ => Err(problem::invalid(field, format!("has {count} entries; the maximum is {BATCH_ITEMS_MAX}"))),
    }
}

fn slot_range(field: &'static str, first: u32, last: u32) -> Result<(Slot, Slot), Status> {
    match (u16::try_from(first), u16::try_from(last)) {
        (Ok(first), Ok(last)) if first <= last => Ok((Slot(first), Slot(last))),
        _ => Err(problem::invalid(field, "the last slot must be from the first to 65,535")),
    }
}

/// Returns whether the restore from `source` is finished, or fails if the keyspace has another origin.
fn is_finished(entry: &KeyspaceEntry, source: &str) -> Result<bool, Status> {
    let name = &entry.name;
    match &entry.settings.restore {
        Some(restore) if restore.source == source => Ok(restore.is_complete),
        Some(restore) if !restore.is_complete => Err(Status::already_exists(format!(
            "keyspace {name:?} is being restored from {}; repeat that restore, or drop the keyspace",
            restore.source
        ))),
        _ => Err(Status::already_exists(format!("keyspace {name:?} already exists"))),
    }
}

fn listed(KeyExport { key, digest, expires_at, record }: KeyExport) -> v1::ListedState {
    let mut state = BytesMut::new();
    if let Some(record) = record {
        codec::put_record(&mut state, &record);
    }
    let (digest, expires_at_ms) = (Bytes::copy_from_slice(&digest.0), expires_at.map(|at| at.0));
    v1::ListedState { key, digest, expires_at_ms, state: state.freeze() }
}

fn import(v1::ImportedState { key, state }: v1::ImportedState) -> Result<(Bytes, Operation), Malformed> {
    let mut state = Reader::new(state);
    let record = codec::read_record(&mut state)?;
    state.end("state")?;
    Ok((key, Operation::Import { record }))
}

#[tonic::async_trait]
impl Backups for BackupsService {
    async fn describe(
        &self,
        call: Request<v1::DescribeBackupRequest>,
    ) -> Result<Response<v1::DescribeBackupReply>, Status> {
        let requester = Requester::of(&call)?;
        let snapshot = self.shared.driver.snapshot().await.ok_or_else(node_stopping)?;
        let views = match call.get_ref().keyspace.as_str() {
            "" => self.keyspaces.views(&requester, AdminRequest::ListKeyspaces).await?,
            name => Vec::from_iter(self.find(&requester, name).await?),
        };
        let has_several_datacenters = self.shared.directory.roster().has_several_datacenters();
        let logs_by_default = self.shared.directory.finalized.get() >= Protocol::V11;
        let describe = |mut view: KeyspaceView| {
            let settings = &mut view.entry.settings;
            // Without explicit copies, a restore would spread a keyspace of `default` to every datacenter.
            if has_several_datacenters {
                settings.copies = Some(settings.replication_factor());
            }
            let restored_from = settings.restore.as_ref().map(|it| it.source.clone()).unwrap_or_default();
            // Such a keyspace has not declined a log. It gets the default in a restore, as it does in a finalization.
            let awaits_log =
                !logs_by_default && !settings.merge_at_write && settings.conflict_log_ms.is_none();
            let id = view.entry.id.0;
            let mut keyspace = self.keyspaces.to_proto(&requester, view);
            if let Some(settings) = keyspace.settings.as_mut().filter(|_| awaits_log) {
                settings.conflict_log_ms = None;
            }
            v1::DescribedKeyspace { restored_from, id, keyspace: Some(keyspace) }
        };
        let described = views.into_iter().map(describe);
        let is_open =
            |it: &v1::DescribedKeyspace| it.keyspace.as_ref().is_some_and(|it| it.restoring.is_empty());
        let keyspaces = described.filter(is_open).collect();
        Ok(Response::new(v1::DescribeBackupReply {
            keyspaces,
            metadata_version: snapshot.metadata_log.head.version,
            disks: snapshot.members.iter().filter_map(|member| Some(member.disk?.0)).collect(),
        }))
    }

    async fn list_states(
        &self,
        call: Request<v1::ListStatesRequest>,
    ) -> Result<Response<v1::ListStatesReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::ListStatesRequest {
            keyspace,
            segments,
            segment,
            page,
            read,
            digests_only,
            unthrottled,
            slots,
        } = call.into_inner();
        requester.must(Right::Read, &keyspace)?;
        let scope = Scope { requester, keyspace, quorum: (read, "read") };
        let limits = self.page_limits(unthrottled);
        let bytes_max = limits.map_or(SCAN_BYTES_MAX / 2, PageLimits::bytes);
        let state_bytes = match &*self.last_page.lock() {
            (keyspace, bytes) if *keyspace == scope.keyspace && !digests_only => *bytes,
            _ => 0,
        };
        let scan = Scan {
            segment: Segment { index: segment, count: segments.max(1) },
            slots: slots.map(|it| slot_range("slots", it.first, it.last)).transpose()?,
            limit: limits.map_or(SCAN_KEYS_MAX, |limits| limits.keys_of_size(state_bytes)),
            show: if digests_only { Show::Digests } else { Show::States { bytes_max } },
            page: (!page.is_empty()).then_some(page),
            ..Scan::default()
        };
        let list = self.execute(&scope, vec![(Bytes::new(), Operation::Scan(scan))]);
        let Some(Outcome::Scanned(reply)) = throttled(limits, list).await?.pop() else {
            return Err(unexpected());
        };
        let items: Vec<_> = reply.states.into_iter().map(listed).collect();
        if !digests_only && !items.is_empty() {
            let bytes: usize = items.iter().map(|item| item.state.len()).sum();
            *self.last_page.lock() = (scope.keyspace, (bytes / items.len()) as u32);
        }
        Ok(Response::new(v1::ListStatesReply { items, next: reply.next.unwrap_or_default() }))
    }

    async fn list_changed(
        &self,
        call: Request<v1::ListChangedRequest>,
    ) -> Result<Response<v1::ListChangedReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::ListChangedRequest { keyspace, cursor, first_slot, last_slot, local } = call.into_inner();
        requester.must(Right::Read, &keyspace)?;
        let slots = slot_range("last_slot", first_slot, last_slot)?;
        let backup = Some(BackupScope { slots, is_local: local });
        let changes = Changes { cursor, limit: LOG_ENTRIES_MAX, backup, ..Changes::default() };
        let scope = Scope { requester, keyspace, quorum: (None, "read") };
        let mut outcomes = self.execute(&scope, vec![(Bytes::new(), Operation::Changes(changes))]).await?;
        let Some(Outcome::Changes(reply)) = outcomes.pop() else { return Err(unexpected()) };
        let range = |it: &UnknownSlots| v1::SlotRange { first: it.first.0.into(), last: it.last.0.into() };
        Ok(Response::new(v1::ListChangedReply {
            unknown_slots: reply.unknown.iter().map(range).collect(),
            unavailable_slots: reply.unknown.iter().filter(|it| it.is_unavailable).map(range).collect(),
            keys: reply.items.into_iter().map(|item| item.key).collect(),
            cursor: reply.cursor,
            more: reply.more,
            unknown_reason: reply.reset.map(|cause| cause.to_string()).unwrap_or_default(),
        }))
    }

    async fn get_states(
        &self,
        call: Request<v1::GetStatesRequest>,
    ) -> Result<Response<v1::GetStatesReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::GetStatesRequest { keyspace, keys, read, unthrottled } = call.into_inner();
        requester.must(Right::Read, &keyspace)?;
        check_count("keys", keys.len())?;
        let scope = Scope { requester, keyspace, quorum: (read, "read") };
        let limits = self.page_limits(unthrottled);
        let bytes_max = limits.map_or(SCAN_PAGE_BYTES_MAX, |limits| limits.bytes() as usize);
        let states = throttled(limits, self.states(&scope, &keys, bytes_max));
        Ok(Response::new(v1::GetStatesReply { states: states.await? }))
    }

    async fn record(
        &self,
        call: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::RecordBackupReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::RecordBackupRequest { id, keyspaces, partial } = call.into_inner();
        if keyspaces.is_empty() {
            requester.must(Right::Read, "")?;
            return Err(problem::invalid("keyspaces", "must not be empty"));
        }
        keyspaces.iter().try_for_each(|keyspace| requester.must(Right::Read, keyspace))?;
        let record = async {
            let all = self.keyspaces.views(&requester, AdminRequest::ListKeyspaces).await?;
            if !partial {
                self.note_backup(&all, &keyspaces);
            }
            Ok(Response::new(v1::RecordBackupReply {}))
        };
        requester.change(json!({ "backup": id, "keyspaces": keyspaces.len() }), record).await
    }

    async fn begin_restore(
        &self,
        call: Request<v1::BeginRestoreRequest>,
    ) -> Result<Response<v1::BeginRestoreReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::BeginRestoreRequest { keyspace, source, policy_epoch } = call.into_inner();
        let v1::CreateKeyspaceRequest { name, settings, allow_unlawful_plugin } =
            keyspace.unwrap_or_default();
        let mut settings = settings.unwrap_or_default();
        // Saved settings without this field mean merging at read, whatever the default of new keyspaces is.
        if settings.merge == i32::from(v1::Merge::Unspecified) {
            settings.set_merge(v1::Merge::Read);
        }
        may_set(&requester, &name, &settings, allow_unlawful_plugin)?;
        place(&mut settings, &self.shared.directory.roster())?;
        // The later steps need these, and a restore that cannot finish should not take the name.
        [Right::Read, Right::Write].into_iter().try_for_each(|right| requester.must(right, &name))?;
        if source.is_empty() {
            return Err(problem::invalid("source", "must not be empty"));
        }
        let audited = audited_settings(&settings, allow_unlawful_plugin);
        let what = json!({ "keyspace": name, "source": source, "settings": audited });
        let begin = async {
            if let Some(view) = self.find(&requester, &name).await? {
                return is_finished(&view.entry, &source);
            }
            let saved =
                resolve::replaced().into_keys().find(|hash| settings.policy.ends_with(&hash.to_string()));
            let mut settings = self.keyspaces.initial_settings(settings).await?;
            // A module that takes the place of a replaced one must validate the states again.
            let is_replaced = saved.zip(settings.policy.plugin()).is_some_and(|(saved, it)| saved != it.hash);
            let epoch = policy_epoch.saturating_add(u64::from(is_replaced));
            settings.restore = Some(Restore { source, epoch, is_complete: false });
            let create = AdminRequest::CreateKeyspace { name, settings, allow_unlawful_plugin };
            self.keyspaces.views(&requester, create).await.map(|_| false)
        };
        Ok(Response::new(v1::BeginRestoreReply { finished: requester.change(what, begin).await? }))
    }

    async fn import_states(
        &self,
        call: Request<v1::ImportStatesRequest>,
    ) -> Result<Response<v1::ImportStatesReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::ImportStatesRequest { keyspace, items, write } = call.into_inner();
        [Right::Admin, Right::Write].into_iter().try_for_each(|right| requester.must(right, &keyspace))?;
        check_count("items", items.len())?;
        let imports: Result<_, Malformed> = items.into_iter().map(import).collect();
        let imports = imports.map_err(|malformed| problem::invalid("state", malformed.to_string()))?;
        self.execute(&Scope { requester, keyspace, quorum: (write, "write") }, imports).await?;
        Ok(Response::new(v1::ImportStatesReply {}))
    }

    async fn finish_restore(
        &self,
        call: Request<v1::FinishRestoreRequest>,
    ) -> Result<Response<v1::FinishRestoreReply>, Status> {
        let requester = Requester::of(&call)?;
        let v1::FinishRestoreRequest { keyspace: name, source } = call.into_inner();
        requester.must(Right::Admin, &name)?;
        let what = json!({ "keyspace": name, "source": source });
        let finish = async {
            let entry = self
                .keyspaces
                .view(&requester, AdminRequest::GetKeyspace { name: name.clone() })
                .await?
                .entry;
            if !is_finished(&entry, &source)? {
                let change = Change { finish_restore: true, ..Change::default() };
                let update = AdminRequest::UpdateKeyspace { name, change, if_revision: Some(entry.revision) };
                self.keyspaces.views(&requester, update).await?;
            }
            Ok(Response::new(v1::FinishRestoreReply {}))
        };
        requester.change(what, finish).await
    }
}
