//! Converts between protobuf messages and core's requests and replies. Values are shared, not copied.
//!
//! A malformed field is reported as `InvalidArgument`. Limits on keys, values and contexts are checked by
//! core.

use super::problem;
use crate::cluster::directory::Directory;
use crate::services::request_ids::UserIds;
use bytes::Bytes;
use merganser_core::base::id::{ActorId, Dot};
use merganser_core::base::key::{self, SortRange};
use merganser_core::base::uptime::Uptime;
use merganser_core::model::catalog::{KeyspaceEntry, Policy};
use merganser_core::model::plugin::{MergeReport, PatchFormat};
use merganser_core::model::request::{
    Acks, ApplyOptions, Basis, Changes, ChangesReply, Counts, GetReply, Item, Level, LoneValues,
    MergeOptions, Operation, OutcomeReply, Piece, Presence, Problem, QueryReply, Request, ResetCause,
    Resolution, Scan, ScanReply, Segment, Session, Show, SiblingView, Sloppiness, UnresolvedCause, UpdateRun,
    Want, Watch, WatchReply, WriteEffect, WriteId, WriteReply,
};
use merganser_core::model::version::{Ballot, Context, Stamp};
use merganser_core::protocol::event::Durability;
use merganser_proto::v1::scan_reply::{self, EncodedItems};
use merganser_proto::v1::{self, quorum, resolution, scan_item, sibling};

/// Default number of keys in a scan page.
const SCAN_KEYS_DEFAULT: u32 = 1_000;
/// Default number of keys, and of bytes, in a page with values. They are small because other requests wait
/// while a page is built, which takes a few microseconds per key.
const SCAN_VALUES_DEFAULT: u32 = 250;
const SCAN_BYTES_DEFAULT: u32 = 128 << 10;
/// How long a watch or a request to the change feed waits for a change by default.
const WATCH_WAIT_MS_DEFAULT: u32 = 60_000;

fn invalid(field: &'static str, reason: impl Into<String>) -> Problem {
    Problem::InvalidArgument { field, reason: reason.into() }
}

pub(crate) fn policy_text(policy: &Policy) -> String {
    match policy {
        Policy::Siblings => "siblings".into(),
        Policy::Lww => "lww".into(),
        Policy::Atomic => "atomic".into(),
        Policy::Resolver(plugin) => format!("resolver:{}", plugin.name),
        Policy::Lattice(plugin) => format!("lattice:{}", plugin.name),
    }
}

pub(crate) fn get(get: v1::GetRequest) -> Result<Request, Problem> {
    let want = match get.want() {
        _ if v1::Want::try_from(get.want).is_err() => {
            return Err(invalid("want", "has an unknown value"));
        }
        v1::Want::Resolved => Want::Resolved,
        v1::Want::Siblings => Want::Siblings,
    };
    let operation = Operation::Get { want, at_least: get.at_least };
    let key = whole_key(get.key, &get.sort_key)?;
    let request = request(get.keyspace, key, get.read, "read", (get.timeout_ms, None, 0), operation)?;
    Ok(Request { session: session(get.session), ..request })
}

fn session(session: Option<v1::Session>) -> Option<Box<Session>> {
    let v1::Session { contexts, primary_copies } = session?;
    (!contexts.is_empty()).then(|| Box::new(Session { contexts, primary_copies }))
}

fn check_unless_removed(unless_removed: bool, context: &Bytes) -> Result<(), Problem> {
    if unless_removed && context.is_empty() {
        return Err(invalid("unless_removed", "needs a context"));
    }
    Ok(())
}

fn update_run(put: &v1::PutRequest) -> Result<Option<UpdateRun>, Problem> {
    use v1::put_request::UpdateRun as Wire;
    let has_context = !put.context.is_empty() || !put.if_unchanged_since.is_empty();
    let reason = match Wire::try_from(put.update_run) {
        Ok(Wire::Unspecified) => return Ok(None),
        Ok(_) if put.request_id.is_empty() || !has_context => "needs a request id and a context",
        Ok(Wire::First) => return Ok(Some(UpdateRun::First)),
        Ok(Wire::Rerun) if put.retry_of_ms_ago == 0 => "a rerun needs retry_of_ms_ago",
        Ok(Wire::Rerun) => return Ok(Some(UpdateRun::Rerun)),
        Err(_) => "must be UPDATE_RUN_FIRST or UPDATE_RUN_RERUN",
    };
    Err(invalid("update_run", reason))
}

pub(crate) fn put(put: v1::PutRequest, ids: &UserIds<'_>) -> Result<Request, Problem> {
    check_unless_removed(put.unless_removed, &put.context)?;
    let update = update_run(&put)?;
    let operation = Operation::Put {
        basis: match basis(put.context, put.blind, put.if_unchanged_since, put.if_absent)? {
            Basis::Context(token) if put.unless_removed => Basis::UnlessRemoved(token),
            other => other,
        },
        request_id: ids.of(&put.request_id)?,
        content_type: (!put.content_type.is_empty()).then(|| Bytes::from(put.content_type)),
        value: put.value,
        ttl_ms: put.ttl_ms,
        base: put.base,
        merge: MergeOptions {
            can_send_base: put.can_send_base,
            refuse_overlap: put.refuse_overlap,
            patch: None,
            has_test: false,
            update,
        },
    };
    let times = (put.timeout_ms, put.until, put.retry_of_ms_ago);
    let key = whole_key(put.key, &put.sort_key)?;
    let request = request(put.keyspace, key, put.write, "write", times, operation)?;
    Ok(Request { may_be_retry: put.may_be_retry, ..request })
}

pub(crate) fn patch(patch: v1::PatchRequest, ids: &UserIds<'_>) -> Result<Request, Problem> {
    use v1::patch_request::Format;
    let format = match patch.format() {
        Format::MergePatch => PatchFormat::MergePatch,
        Format::JsonPatch => PatchFormat::JsonPatch,
        Format::Unspecified => {
            return Err(invalid("format", "must be FORMAT_MERGE_PATCH or FORMAT_JSON_PATCH"));
        }
    };
    let has_test = format == PatchFormat::JsonPatch && merganser_json_edit::patch::has_test(&patch.patch);
    let basis = basis(patch.context, false, patch.if_unchanged_since, false)?;
    // A context says all that the patch follows.
    let session = session(patch.session).filter(|_| basis == Basis::Unsaid);
    let operation = Operation::Put {
        basis,
        request_id: ids.of(&patch.request_id)?,
        content_type: Some(Bytes::from_static(b"application/json")),
        value: patch.patch,
        ttl_ms: patch.ttl_ms,
        base: patch.base,
        merge: MergeOptions { patch: Some(format), has_test, ..MergeOptions::default() },
    };
    let times = (patch.timeout_ms, patch.until, patch.retry_of_ms_ago);
    let key = whole_key(patch.key, &patch.sort_key)?;
    let request = request(patch.keyspace, key, patch.write, "write", times, operation)?;
    Ok(Request { may_be_retry: patch.may_be_retry, session, ..request })
}

pub(crate) fn delete(delete: v1::DeleteRequest, ids: &UserIds<'_>) -> Result<Request, Problem> {
    let operation = Operation::Delete {
        basis: basis(delete.context, delete.blind, delete.if_unchanged_since, false)?,
        request_id: ids.of(&delete.request_id)?,
    };
    let times = (delete.timeout_ms, delete.until, delete.retry_of_ms_ago);
    let key = whole_key(delete.key, &delete.sort_key)?;
    let request = request(delete.keyspace, key, delete.write, "write", times, operation)?;
    Ok(Request { may_be_retry: delete.may_be_retry, ..request })
}

pub(crate) fn apply(apply: v1::ApplyRequest, ids: &UserIds<'_>) -> Result<Request, Problem> {
    check_unless_removed(apply.unless_removed, &apply.context)?;
    let context = (!apply.context.is_empty()).then_some(apply.context);
    // A context says all that the client has seen.
    let observed = if context.is_none() { apply.observed } else { Vec::new() };
    let options = ApplyOptions {
        ttl_ms: apply.ttl_ms,
        extend_ttl: apply.extend_ttl,
        query: apply.query,
        require_read_quorum: apply.require_read_quorum,
        unless_removed: apply.unless_removed,
        observed: observed
            .iter()
            .map(|dot| Dot { actor: ActorId(dot.actor), counter: dot.counter })
            .collect(),
    };
    let operation =
        Operation::Apply { op: apply.op, context, request_id: ids.of(&apply.request_id)?, options };
    let key = whole_key(apply.key, &apply.sort_key)?;
    let times = (apply.timeout_ms, apply.until, apply.retry_of_ms_ago);
    let request = request(apply.keyspace, key, apply.write, "write", times, operation)?;
    Ok(Request { may_be_retry: apply.may_be_retry, ..request })
}

pub(crate) fn query(query: v1::QueryRequest) -> Result<Request, Problem> {
    let mut at_least = query.at_least;
    at_least.extend((!query.context.is_empty()).then_some(query.context));
    let operation = Operation::Query { path: query.path, at_least };
    let key = whole_key(query.key, &query.sort_key)?;
    let request = request(query.keyspace, key, query.read, "read", (query.timeout_ms, None, 0), operation)?;
    Ok(Request { session: session(query.session), ..request })
}

pub(crate) fn scan(scan: v1::ScanRequest) -> Result<Request, Problem> {
    let or_default = |number: u32, default| if number == 0 { default } else { number };

    let shows_values = scan.show == i32::from(v1::scan_request::Show::Values);
    let limit = if shows_values { SCAN_VALUES_DEFAULT } else { SCAN_KEYS_DEFAULT };
    let operation = Operation::Scan(Scan {
        sort: sort_range(scan.sort_from, scan.sort_to, &scan.sort_prefix),
        backwards: scan.backwards,
        is_bare: scan.bare,
        query: scan.query,
        segment: Segment { index: scan.segment, count: or_default(scan.segments, 1) },
        slots: None,
        limit: or_default(scan.limit, limit),
        show: match v1::scan_request::Show::try_from(scan.show) {
            Ok(v1::scan_request::Show::Values) => {
                Show::Values { bytes_max: or_default(scan.values_bytes, SCAN_BYTES_DEFAULT) }
            }
            Ok(v1::scan_request::Show::Keys) => Show::Keys,
            Ok(v1::scan_request::Show::Counts) => Show::Counts,
            Ok(v1::scan_request::Show::KeptCounts) => Show::KeptCounts,
            Err(_) => return Err(invalid("show", "has an unknown value")),
        },
        page: (!scan.page.is_empty()).then_some(scan.page),
    });
    request(scan.keyspace, scan.key, scan.read, "read", (scan.timeout_ms, None, 0), operation)
}

fn sort_range(from: Bytes, to: Bytes, prefix: &[u8]) -> SortRange {
    let sort = SortRange { from, to };
    if prefix.is_empty() { sort } else { sort.and(SortRange::of_prefix(prefix)) }
}

pub(crate) fn watch(watch: v1::WatchRequest) -> Result<Request, Problem> {
    let (key, sort) = match (watch.sort_key, sort_range(watch.sort_from, watch.sort_to, &watch.sort_prefix)) {
        (None, range) => (watch.key, range),
        (Some(sort_key), range) if range == SortRange::default() => {
            let whole = whole_key(watch.key, &sort_key)?;
            let (partition, sort_key) = key::parts(&whole);
            (whole.slice_ref(partition), SortRange::only(sort_key))
        }
        (Some(_), _) => return Err(invalid("sort_key", "cannot be combined with a range or a prefix")),
    };
    let operation = Operation::Watch(Watch {
        sort,
        cursor: watch.cursor,
        wait_ms: watch.wait_ms.unwrap_or(WATCH_WAIT_MS_DEFAULT),
        query: watch.query,
        may_use_reserve: false,
    });
    request(watch.keyspace, key, watch.read, "read", (watch.timeout_ms, None, 0), operation)
}

pub(crate) fn changes(changes: v1::ChangesRequest) -> Result<Request, Problem> {
    let operation = Operation::Changes(Changes {
        cursor: changes.cursor,
        segment: Segment { index: changes.segment, count: changes.segments.max(1) },
        limit: if changes.limit == 0 { SCAN_VALUES_DEFAULT } else { changes.limit },
        wait_ms: changes.wait_ms.unwrap_or(WATCH_WAIT_MS_DEFAULT),
        query: changes.query,
        from_now: changes.from_now,
        may_use_reserve: false,
        backup: None,
    });
    request(changes.keyspace, Bytes::new(), None, "read", (changes.timeout_ms, None, 0), operation)
}

pub(crate) fn get_outcome(asked: v1::OutcomeRequest, ids: &UserIds<'_>) -> Result<Request, Problem> {
    use v1::outcome_request::Write;
    let write = match asked.write {
        Some(Write::RequestId(id)) => WriteId::Request(ids.chosen(&id)?),
        Some(Write::Dot(v1::Dot { counter: 0, .. })) => return Err(invalid("dot", "counters begin at 1")),
        Some(Write::Dot(v1::Dot { actor, counter })) => WriteId::Dot(Dot { actor: ActorId(actor), counter }),
        None => return Err(invalid("write", "must identify a write by its request_id or its dot")),
    };
    let key = whole_key(asked.key, &asked.sort_key)?;
    request(
        asked.keyspace,
        key,
        asked.read,
        "read",
        (asked.timeout_ms, None, 0),
        Operation::GetOutcome(write),
    )
}

/// Combines a key and its sort key into the stored key.
pub(crate) fn whole_key(key: Bytes, sort_key: &Bytes) -> Result<Bytes, Problem> {
    if sort_key.is_empty() {
        return Ok(key);
    }
    key::joined(&key, sort_key)
        .ok_or_else(|| invalid("sort_key", "requires a key that does not already contain a sort key"))
}

pub(crate) fn request(
    keyspace: String,
    key: Bytes,
    quorum: Option<v1::Quorum>,
    quorum_field: &'static str,
    (timeout_ms, until, retry_of_ms_ago): (u32, Option<v1::Moment>, u64),
    operation: Operation,
) -> Result<Request, Problem> {
    if KeyspaceEntry::is_log_name(&keyspace) {
        return Err(Problem::UnknownKeyspace { keyspace });
    }
    let sloppiness = match quorum.map(|quorum| quorum::Strictness::try_from(quorum.strictness)) {
        None | Some(Ok(quorum::Strictness::Keyspace)) => Sloppiness::Keyspace,
        Some(Ok(quorum::Strictness::Strict)) => Sloppiness::Strict,
        Some(Ok(quorum::Strictness::Sloppy)) => Sloppiness::Sloppy,
        Some(Err(_)) => return Err(invalid(quorum_field, "has an unknown strictness")),
    };
    let level = match quorum.and_then(|quorum| quorum.kind) {
        None => Level::Keyspace,
        Some(quorum::Kind::Replicas(0)) => {
            return Err(invalid(quorum_field, "must be 1 to n replicas, not 0"));
        }
        Some(quorum::Kind::Replicas(count)) => Level::Count(count),
        Some(quorum::Kind::Level(level)) => match quorum::Level::try_from(level) {
            Ok(quorum::Level::Keyspace) => Level::Keyspace,
            Ok(quorum::Level::One) => Level::One,
            Ok(quorum::Level::Quorum) => Level::Quorum,
            Ok(quorum::Level::All) => Level::All,
            Ok(quorum::Level::LocalOne) => Level::LocalOne,
            Ok(quorum::Level::LocalQuorum) => Level::LocalQuorum,
            Ok(quorum::Level::EachQuorum) => Level::EachQuorum,
            Err(_) => return Err(invalid(quorum_field, "has an unknown level")),
        },
    };
    let timeout_ms = (timeout_ms != 0).then_some(timeout_ms.into());
    let store_by_ms = until.map(|until| until.store_by_ms).filter(|ms| *ms != 0);
    let until = until.map(|v1::Moment { session, running_ms, .. }| Uptime { boot_id: session, running_ms });
    let retry_of_ms_ago = (retry_of_ms_ago != 0).then_some(retry_of_ms_ago);
    Ok(Request {
        keyspace,
        key,
        level,
        sloppiness,
        timeout_ms,
        until,
        retry_of_ms_ago,
        may_be_retry: false,
        lead_ms: None,
        store_by_ms,
        entry: None,
        session: None,
        operation,
    })
}

/// Returns what a write is based on.
fn basis(context: Bytes, blind: bool, unchanged_since: Bytes, absent: bool) -> Result<Basis, Problem> {
    match (!context.is_empty(), blind, !unchanged_since.is_empty(), absent) {
        (false, false, false, false) => Ok(Basis::Unsaid),
        (true, false, false, false) => Ok(Basis::Context(context)),
        (false, true, false, false) => Ok(Basis::Blind),
        (false, false, true, false) => Ok(Basis::Unchanged(unchanged_since)),
        (false, false, false, true) => Ok(Basis::Absent),
        (true, true, false, false) => Err(invalid("blind", "a write is blind or has a context, not both")),
        (_, _, is_unchanged, _) => {
            let field = if is_unchanged { "if_unchanged_since" } else { "if_absent" };
            Err(invalid(field, "cannot be combined with a context, `blind` or another condition"))
        }
    }
}

pub(crate) fn dot(dot: Dot) -> v1::Dot {
    v1::Dot { actor: dot.actor.0, counter: dot.counter }
}

pub(crate) fn stamp(Stamp { millis, logical }: Stamp) -> v1::Stamp {
    v1::Stamp { millis, logical }
}

pub(crate) fn acks(acks: &Acks, directory: &Directory) -> v1::Acks {
    v1::Acks {
        replicas: directory.names(&acks.replicas),
        needed: acks.needed,
        sloppy: acks.is_sloppy(),
        stand_ins: directory.names(&acks.fallbacks),
        thin: acks.under_replicated.map(|under_replicated| v1::Thin {
            copies: under_replicated.copies.into(),
            wanted: under_replicated.wanted.into(),
        }),
    }
}

fn state(presence: Presence) -> i32 {
    let state = match presence {
        Presence::NotFound => v1::State::NotFound,
        Presence::Found => v1::State::Found,
        Presence::Deleted => v1::State::Deleted,
    };
    state.into()
}

pub(crate) fn got(reply: GetReply, directory: &Directory) -> v1::GetReply {
    let acks = Some(acks(&reply.acks, directory));
    let reply = got_of(reply);
    v1::GetReply { acks, accepts_reruns: reply.merges_at_write, ..reply }
}

/// Converts a get reply, leaving out the replicas that answered.
fn got_of(reply: GetReply) -> v1::GetReply {
    v1::GetReply {
        state: state(reply.presence),
        revision: revision(
            &reply.context,
            reply.siblings.first().and_then(|value| value.dots.first().copied()),
        ),
        siblings: reply.siblings.into_iter().map(sibling).collect(),
        accepts_base: Context::names_value(&reply.context),
        atomic: Context::is_of_atomic_keyspace(&reply.context),
        merges_at_write: Context::is_of_merging_keyspace(&reply.context),
        accepts_reruns: false,
        context: reply.context,
        resolution: Some(resolution(reply.resolution)),
        acks: None,
        heeds_at_least: true,
    }
}

/// Returns the fencing token of a write to an atomic key, and nothing in other keyspaces.
fn revision(context: &Bytes, write: Option<Dot>) -> Bytes {
    match write {
        Some(dot) if Context::is_of_atomic_keyspace(context) => {
            Bytes::copy_from_slice(&Ballot::of_dot(dot).to_bytes())
        }
        _ => Bytes::new(),
    }
}

pub(crate) fn sibling(sibling: SiblingView) -> v1::Sibling {
    let content = match sibling.content {
        Some(value) => sibling::Content::Value(value),
        None => sibling::Content::Tombstone(true),
    };
    let receipt = sibling.receipt.map(|receipt| v1::Receipt {
        merged_from: receipt.merged_from.into_iter().map(dot).collect(),
        plugin_hash: Bytes::copy_from_slice(&receipt.plugin.0),
        policy_epoch: receipt.epoch,
    });
    v1::Sibling {
        content: Some(content),
        dots: sibling.dots.into_iter().map(dot).collect(),
        stamp: Some(stamp(sibling.stamp)),
        content_type: content_type(sibling.content_type),
        receipt,
        apart: sibling.apart.unwrap_or_default(),
        context: sibling.context,
        expires_at_ms: Some(sibling.expires_at.map_or(0, |at| at.0)),
    }
}

/// Converts a content type to text. Invalid UTF-8 from a peer is replaced.
pub(crate) fn content_type(bytes: Option<Bytes>) -> String {
    bytes.map_or_else(String::new, |bytes| String::from_utf8_lossy(&bytes).into_owned())
}

fn resolution(from: Resolution) -> v1::Resolution {
    use resolution::Kind;
    let mut merge_report = None;
    let mut cause = v1::unresolved::Cause::Unspecified;
    let (kind, reason, plugin) = match from {
        Resolution::NoneNeeded => (Kind::NoneNeeded, String::new(), None),
        Resolution::Siblings => (Kind::Siblings, String::new(), None),
        Resolution::Resolved { plugin, epoch, report: found } => {
            merge_report = found.map(|found| report(*found));
            (Kind::Resolved, String::new(), Some((plugin, epoch)))
        }
        Resolution::Unresolved { cause: found, reason, plugin, epoch } => {
            cause = unresolved_cause(found);
            (Kind::Unresolved, reason, Some((plugin, epoch)))
        }
    };
    v1::Resolution {
        kind: kind.into(),
        reason,
        plugin_hash: plugin.map_or_else(Bytes::new, |(hash, _)| Bytes::copy_from_slice(&hash.0)),
        policy_epoch: plugin.map_or(0, |(_, epoch)| epoch),
        report: merge_report,
        cause: cause.into(),
    }
}

pub(crate) fn report(MergeReport { discarded, coincided, is_unknown }: MergeReport) -> v1::MergeReport {
    v1::MergeReport { discarded, coincided, unknown: is_unknown }
}

pub(super) fn unresolved_cause(cause: UnresolvedCause) -> v1::unresolved::Cause {
    use v1::unresolved::Cause;
    match cause {
        UnresolvedCause::Failed | UnresolvedCause::Compiling => Cause::Failed,
        UnresolvedCause::TimedOut => Cause::TimedOut,
        UnresolvedCause::Pending => Cause::Pending,
    }
}

pub(crate) fn wrote(reply: WriteReply, directory: &Directory) -> v1::WriteReply {
    v1::WriteReply {
        dot: Some(dot(reply.dot)),
        revision: revision(&reply.context, Some(reply.dot)),
        accepts_base: Context::names_value(&reply.context),
        merge: reply.merge.map(|merge| v1::WriteMerge {
            report: Some(report(merge.report)),
            log_entry: merge.log_entry.map(hex::encode).unwrap_or_default(),
            unlogged: merge.is_unlogged,
            duplicate: merge.is_duplicate,
        }),
        answer: reply.answer.map(|answer| v1::QueryAnswer {
            state: state(answer.presence),
            result: answer.result,
            expires_at_ms: answer.expires_at.map_or(0, |at| at.0),
        }),
        context: reply.context,
        acks: Some(acks(&reply.acks, directory)),
        siblings: reply.siblings,
        unvalidated: reply.unvalidated.unwrap_or_default(),
        missed_read_quorum: reply.missed_read_quorum,
        primary_copies: primary_copies(&reply.acks, directory),
        durability: Some(durability(reply.durability).into()),
    }
}

/// Counts the primaries in this datacenter that have acknowledged a write.
fn primary_copies(acks: &Acks, directory: &Directory) -> u32 {
    let primaries = acks.replicas.iter().copied().filter(|node| !acks.fallbacks.contains(node));
    // During a membership change, the list has the replicas of two quorums.
    (directory.count_local(primaries) as u32).min(acks.needed)
}

pub(crate) fn durability(durability: Durability) -> v1::Durability {
    match durability {
        Durability::Sync => v1::Durability::Sync,
        Durability::Interval => v1::Durability::Interval,
        Durability::None => v1::Durability::None,
    }
}

pub(crate) fn looked_up(reply: OutcomeReply, directory: &Directory) -> v1::OutcomeReply {
    use v1::outcome_reply::Effect;
    let (effect, found) = match reply.effect {
        WriteEffect::Unknown => (Effect::Unknown, None),
        WriteEffect::Live(dot) => (Effect::Live, Some(dot)),
        WriteEffect::Replaced(dot) => (Effect::Replaced, Some(dot)),
    };
    v1::OutcomeReply { effect: effect.into(), dot: found.map(dot), acks: Some(acks(&reply.acks, directory)) }
}

pub(crate) fn queried(reply: QueryReply, directory: &Directory) -> v1::QueryReply {
    v1::QueryReply {
        state: state(reply.presence),
        result: reply.result,
        expires_at_ms: reply.expires_at.map_or(0, |at| at.0),
        context: reply.context,
        acks: Some(acks(&reply.acks, directory)),
        resolution: Some(resolution(reply.resolution)),
        heeds_at_least: true,
    }
}

fn item(Item { key, got }: Item, directory: &Directory) -> v1::ScanItem {
    let (partition, sort) = key::parts(&key);
    let outcome = got.map(|got| match *got {
        Ok(reply) => scan_item::Outcome::Reply(got_of(reply)),
        Err(problem) => scan_item::Outcome::Problem(problem::of(&problem, directory)),
    });
    v1::ScanItem {
        key: key.slice_ref(partition),
        sort_key: key.slice_ref(sort),
        outcome,
        context: Bytes::new(),
    }
}

pub(crate) fn watched(
    WatchReply { items, cursor, reset, listing_done, more }: WatchReply,
    directory: &Directory,
) -> v1::WatchReply {
    v1::WatchReply {
        items: fitted_items(items, directory),
        cursor,
        reset,
        listing_done,
        more,
        item_delta: None,
    }
}

pub(crate) fn changed(reply: ChangesReply, directory: &Directory) -> v1::ChangesReply {
    let ChangesReply { items, cursor, reset, listing_done, more, lag_ms, .. } = reply;
    let cause = reset.filter(|cause| *cause != ResetCause::NoCursor);
    v1::ChangesReply {
        items: fitted_items(items, directory),
        cursor,
        reset: reset.is_some(),
        listing_done,
        more,
        lag_ms,
        reset_reason: cause.map_or_else(String::new, |cause| cause.to_string()),
    }
}

/// Converts the items of a long poll. One that is too large keeps only its context.
fn fitted_items(items: Vec<Item>, directory: &Directory) -> Vec<v1::ScanItem> {
    let fitted = |mut one: Item| {
        let context = one.fit_to_page().map_or_else(Bytes::new, |too_large| too_large.context);
        v1::ScanItem { context, ..item(one, directory) }
    };
    items.into_iter().map(fitted).collect()
}

fn encode_values(values: &LoneValues, items: &mut EncodedItems) {
    if let Some(bare) = values.bare() {
        return bare.for_each(|(key, value, holder)| {
            items.push_bare(key::parts(key), value, |value| holder.slice_ref(value))
        });
    }
    values.for_each(|lone| {
        let (key, sort_key) = key::parts(lone.key);
        let item = scan_reply::Value {
            key,
            sort_key,
            value: lone.value,
            context: lone.context,
            dot: dot(lone.dot),
            stamp: stamp(lone.stamp),
            content_type: &lone.content_type.map_or("".into(), String::from_utf8_lossy),
            expires_at_ms: lone.expires_at.map_or(0, |at| at.0),
        };
        items.push_value(item, |value| lone.holder.slice_ref(value));
    });
}

pub(crate) fn scanned(reply: ScanReply, directory: &Directory) -> v1::ScanReply {
    let mut encoded_items = EncodedItems::with_capacity(reply.pieces.iter().map(Piece::size_bytes).sum());
    for piece in reply.pieces {
        match piece {
            Piece::Item(one) => encoded_items.push(&item(one, directory)),
            Piece::Values(values) => encode_values(&values, &mut encoded_items),
        }
    }
    let Counts { keys, versions, value_bytes, conflicts, oldest_conflict, is_approximate: approximate } =
        reply.counts;
    let oldest_conflict_ms = oldest_conflict.map_or(0, |at| at.0);
    v1::ScanReply {
        items: Vec::new(),
        encoded_items,
        sort_from: reply.sort.from,
        sort_to: reply.sort.to,
        next: reply.next.unwrap_or_default(),
        counts: Some(v1::Counts { keys, versions, value_bytes, conflicts, oldest_conflict_ms, approximate }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::request_ids::RequestIds;
    use prost::Message;

    #[test]
    fn a_rerun_needs_its_first_attempt() {
        let rerun = v1::PutRequest {
            update_run: v1::put_request::UpdateRun::Rerun.into(),
            context: Bytes::from_static(b"read"),
            request_id: Bytes::from_static(&[1; 16]),
            retry_of_ms_ago: 1,
            ..Default::default()
        };
        assert!(matches!(update_run(&rerun), Ok(Some(UpdateRun::Rerun))));
        for incomplete in [
            v1::PutRequest { context: Bytes::new(), ..rerun.clone() },
            v1::PutRequest { request_id: Bytes::new(), ..rerun.clone() },
            v1::PutRequest { retry_of_ms_ago: 0, ..rerun },
        ] {
            assert!(matches!(
                update_run(&incomplete),
                Err(Problem::InvalidArgument { field: "update_run", .. })
            ));
        }
    }

    #[test]
    fn unless_removed_needs_a_context() {
        let ids = RequestIds::default();
        let blind = v1::PutRequest { blind: true, unless_removed: true, ..Default::default() };
        let operation = v1::ApplyRequest { unless_removed: true, ..Default::default() };
        for result in [put(blind, &ids.of_user(None)), apply(operation, &ids.of_user(None))] {
            assert!(matches!(result, Err(Problem::InvalidArgument { field: "unless_removed", .. })));
        }
    }

    /// An explicit TTL of 0 ("never expires") must stay distinct from an absent one ("the keyspace's
    /// default").
    #[test]
    fn ttl_of_zero_differs_from_no_ttl() {
        let ids = RequestIds::default();
        for said in [None, Some(0), Some(5_000)] {
            let sent = v1::PutRequest { blind: true, ttl_ms: said, ..Default::default() }.encode_to_vec();
            let request = put(v1::PutRequest::decode(&sent[..]).unwrap(), &ids.of_user(None)).unwrap();
            let Operation::Put { ttl_ms, .. } = request.operation else { panic!("expected a put") };
            assert_eq!(ttl_ms, said);
        }
    }
}
