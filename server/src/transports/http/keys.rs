//! The routes of the Kv service. Values travel as raw bodies, and contexts in headers.

use super::conditions::{self, Condition, Conditions};
use super::documents::{self, CAN_SEND_BASE, Payload, REFUSE_OVERLAP};
use super::ids::{self, Ids};
use super::params::{Args, Kind, Param, Place, header, query, unquoted};
use super::{Call, browser, failure, json, response, service_request};
use crate::services::kv::KvService;
use crate::services::messages::problem::{self, invalid};
use bytes::Bytes;
use hyper::header::{ETAG, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Response, StatusCode};
use merganser_core::model::version::Context;
use merganser_proto::metadata;
use merganser_proto::v1::kv_server::Kv as _;
use merganser_proto::v1::problem::Detail;
use merganser_proto::v1::quorum::{self, Level, Strictness};
use merganser_proto::v1::{self, State, Want, resolution, sibling};
use std::hash::Hash;
use tonic::{Code, Status};

const PARTIAL_DELETE: &str = "the context did not cover every version, so the key may still have a value";

static CONTEXT_HEADER: HeaderName = HeaderName::from_static("merganser-context");

pub(super) const KEYSPACE: &Param =
    &Param { name: "keyspace", place: Place::Path, kind: Kind::Text, about: "The keyspace's name." };
pub(super) const KEY: &Param = &Param {
    name: "key",
    place: Place::Path,
    kind: Kind::Bytes,
    about: "Any bytes, percent-encoded; a slash is `%2F`. With its sort key, at most 256 bytes.",
};
pub(super) const KEY_HEX: &Param = &query(
    "key_hex",
    Kind::Flag,
    "The key in the path is hexadecimal. Use this for `.` and `..`, which most clients remove from a path.",
);
pub(super) const SORT_KEY: &Param =
    &query("sort_key", Kind::Bytes, "Orders this entry among those with the same key. Any bytes.");
pub(super) const READ: &Param = &query(
    "read",
    Kind::Quorum,
    "How many replicas must respond. The default is the keyspace's R, in this node's datacenter.",
);
pub(super) const WRITE: &Param = &query(
    "write",
    Kind::Quorum,
    "How many replicas must acknowledge. The default is the keyspace's W, in this node's datacenter.",
);
pub(super) const QUORUMS: &Param = &query(
    "quorums",
    Kind::Choice(&["strict", "sloppy"]),
    "Whether only primaries count toward the quorum, or fallback replicas too.",
);
pub(super) const TIMEOUT: &Param =
    &query("timeout_ms", Kind::U32, "How long the node waits for replicas. 0 means the node's default.");
pub(super) const AT_LEAST: &Param = &Param {
    name: "at_least",
    place: Place::Repeated,
    kind: Kind::Hex,
    about: "Up to 8 earlier contexts of this key. The result includes every write that they cover.",
};
pub(super) const JSON: &Param =
    &query("json", Kind::Flag, "Returns a `GetReply` with all metadata instead of the raw value.");
pub(super) const SIBLINGS: &Param =
    &query("siblings", Kind::Flag, "Returns the stored versions without calling the plugin.");
pub(super) const BLIND: &Param = &query("blind", Kind::Flag, "Writes without a context deliberately.");
pub(super) const TTL: &Param = &query(
    "ttl_ms",
    Kind::I64,
    "The time after which the value reads as deleted. 0 means never. The default is the keyspace's.",
);
pub(super) const EXPIRES_AT: &Param = &query(
    "expires_at_ms",
    Kind::I64,
    "The Unix time from which the value reads as deleted, as a get reports it. 0 means never. Overrides `ttl_ms`.",
);
pub(super) const RETRY_OF: &Param = &query(
    "retry_of_ms_ago",
    Kind::I64,
    "Once an attempt has had an unknown outcome: how long ago the first was sent, and otherwise 0. It rules out a \
     second effect. If the key may have forgotten the first attempt, the retry ends as uncertain.",
);
pub(super) const CONTEXT: &Param =
    &header("Merganser-Context", Kind::Hex, "The context of the read or write that this write is based on.");
pub(super) const IDEMPOTENCY_KEY: &Param = &header(
    "Idempotency-Key",
    Kind::Bytes,
    "Identifies the write, so that a retry has no second effect. 32 hexadecimal digits are the request id \
     itself. Prefer a name and a counter, such as `till3-17`: a replicated type stores 20 bytes for each \
     random key, and remembers only the last 4,096.",
);
pub(super) const PATH: &Param =
    &query("path", Kind::Bytes, "What to query, in the plugin's format. The default is the whole state.");
pub(super) const APPLY_TTL: &Param = &query(
    "ttl_ms",
    Kind::I64,
    "If the key has no value, the time after which the new one expires. 0 means never. The default is the keyspace's.",
);
pub(super) const EXTEND_TTL: &Param =
    &query("extend_ttl", Kind::Flag, "An existing value, too, lives for at least the TTL from now.");
pub(super) const REQUIRE_READ_QUORUM: &Param = &query(
    "require_read_quorum",
    Kind::Flag,
    "Fails unless the operation can read R primaries first. Otherwise it succeeds with `missed_read_quorum`.",
);
pub(super) const UNLESS_REMOVED: &Param = &query(
    "unless_removed",
    Kind::Flag,
    "In a lattice keyspace, fails if the value that the context saw was deleted or has expired.",
);
pub(super) const OBSERVED: &Param = &Param {
    name: "observed",
    place: Place::Repeated,
    kind: Kind::Text,
    about: "Up to 16 dots of your earlier operations on this key, as `ACTOR:COUNTER`. A removal takes what they \
            added, even at a node that has yet to receive them.",
};
pub(super) const APPLY_QUERY: &Param = &query(
    "query",
    Kind::Bytes,
    "A query of the state right after the operation, answered in `answer`. It may be empty, for the whole state.",
);
pub(super) const ITEM_QUERY: &Param = &query(
    "query",
    Kind::Bytes,
    "For a replicated type: each key's value is the answer to this query. It may be empty, for the whole state.",
);
pub(super) const PARTITION: &Param =
    &query("key", Kind::Bytes, "The partition to scan in sort key order. The default is the whole keyspace.");
pub(super) const FROM: &Param = &query("from", Kind::Bytes, "The first sort key, inclusive.");
pub(super) const TO: &Param = &query("to", Kind::Bytes, "The last sort key, exclusive.");
pub(super) const PREFIX: &Param = &query("prefix", Kind::Bytes, "Returns only sort keys with this prefix.");
pub(super) const BACKWARDS: &Param =
    &query("backwards", Kind::Flag, "Scans a partition in descending order.");
/// The choices are in the order of `ScanRequest.Show`.
pub(super) const SHOW: &Param = &query(
    "show",
    Kind::Choice(&["values", "keys", "counts", "kept_counts"]),
    "What to return. `kept_counts` are immediate and approximate.",
);
pub(super) const BARE: &Param =
    &query("bare", Kind::Flag, "A key with one value may be returned as `value`, without its metadata.");
pub(super) const LIMIT: &Param = &query("limit", Kind::U32, "The maximum number of items; at most 4,096.");
pub(super) const VALUES_BYTES: &Param =
    &query("values_bytes", Kind::U32, "The page ends with the value that exceeds this size; at most 2 MiB.");
pub(super) const PAGE: &Param =
    &query("page", Kind::Hex, "The previous page's `next`. Keep the other parameters the same.");
pub(super) const SEGMENTS: &Param =
    &query("segments", Kind::U32, "Splits the keyspace into this many segments, for parallel scans.");
pub(super) const SEGMENT: &Param = &query("segment", Kind::U32, "The segment to scan, counted from 0.");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Get,
    Query,
    Scan,
    Write(Write),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Put,
    Patch,
    Delete,
    Apply,
}

pub(super) async fn run(
    action: Action,
    kv: &KvService,
    ids: &Ids,
    call: Call,
) -> Result<Response<Bytes>, Status> {
    match action {
        Action::Get => get(kv, call).await,
        Action::Query => query_state(kv, call).await,
        Action::Scan => scan(kv, call).await,
        Action::Write(kind) => write(kind, kv, ids, call).await,
    }
}

pub(super) fn key(args: &Args) -> Result<Bytes, Status> {
    if !args.flag(KEY_HEX) {
        return Ok(args.bytes(KEY));
    }
    let key = hex::decode(args.bytes(KEY)).map(Bytes::from);
    key.map_err(|_| invalid("key", "must be pairs of hexadecimal digits, because `key_hex` is set"))
}

pub(super) fn quorum(args: &Args, param: &Param) -> Option<v1::Quorum> {
    let level = |level: Level| Some(quorum::Kind::Level(level.into()));
    let kind = match &args.bytes(param)[..] {
        b"one" => level(Level::One),
        b"quorum" => level(Level::Quorum),
        b"all" => level(Level::All),
        b"local_one" => level(Level::LocalOne),
        b"local_quorum" => level(Level::LocalQuorum),
        b"each_quorum" => level(Level::EachQuorum),
        _ => args.has(param).then(|| quorum::Kind::Replicas(args.small(param))),
    };
    let strictness = match args.number(QUORUMS) {
        None => Strictness::Keyspace,
        Some(0) => Strictness::Strict,
        Some(_) => Strictness::Sloppy,
    };
    Some(v1::Quorum { kind, strictness: strictness.into() })
}

/// Returns a header value that HTTP/2 does not add to its compression table, where it would only displace the
/// headers that repeat.
fn unique_value(digits: Bytes) -> HeaderValue {
    let mut value = HeaderValue::from_maybe_shared(digits).expect("digits and quotes are a valid header");
    value.set_sensitive(true);
    value
}

fn add_context(headers: &mut HeaderMap, context: &[u8]) {
    if !context.is_empty() {
        let tag = Bytes::from(["\"", &hex::encode(context), "\""].concat());
        headers.insert(&CONTEXT_HEADER, unique_value(tag.slice(1..tag.len() - 1)));
        headers.insert(ETAG, unique_value(tag));
    }
}

fn add_expiry(headers: &mut HeaderMap, at_ms: u64) {
    if at_ms != 0 {
        headers.insert("merganser-expires-at-ms", at_ms.into());
    }
}

/// Adds the facts about a read that a raw body cannot hold.
fn add_caveats(headers: &mut HeaderMap, acks: Option<&v1::Acks>, resolution: Option<&v1::Resolution>) {
    if acks.is_some_and(|acks| acks.sloppy) {
        headers.insert("merganser-sloppy", HeaderValue::from_static("true"));
    }
    if resolution.is_some_and(|resolution| resolution.kind() == resolution::Kind::Unresolved) {
        headers.insert("merganser-unresolved", HeaderValue::from_static("true"));
    }
}

/// Fails unless the key has a value. A deleted key still has a context, on which a put can be based.
fn require_found(state: State, context: &[u8], acks: Option<&v1::Acks>) -> Result<(), Status> {
    let message = match state {
        State::Found => return Ok(()),
        State::NotFound => "the key does not exist",
        State::Deleted => "the key was deleted or has expired",
    };
    let mut status = failure::refusal(failure::KEY_NOT_FOUND, message);
    add_context(status.metadata_mut().as_mut(), context);
    add_caveats(status.metadata_mut().as_mut(), acks, None);
    Err(status)
}

async fn get(kv: &KvService, Call { head, args, .. }: Call) -> Result<Response<Bytes>, Status> {
    let want = if args.flag(SIBLINGS) { Want::Siblings } else { Want::Resolved };
    let request = v1::GetRequest {
        keyspace: args.text(KEYSPACE),
        key: key(&args)?,
        sort_key: args.bytes(SORT_KEY),
        read: quorum(&args, READ),
        want: want.into(),
        timeout_ms: args.small(TIMEOUT),
        at_least: args.all(AT_LEAST).collect(),
        session: None,
    };
    let reply = kv.get_whole(service_request(head, request)).await?;
    require_found(reply.state(), &reply.context, reply.acks.as_ref())?;
    let only = match &reply.siblings[..] {
        [only] if only.apart.is_empty() || want == Want::Siblings => Some(only),
        _ => None,
    };
    let mut response = match only.map(|only| (only, &only.content)) {
        Some((only, Some(sibling::Content::Value(value)))) if !args.flag(JSON) => {
            let mut response = response(browser::BINARY, value.clone());
            browser::label(response.headers_mut(), &only.content_type);
            add_expiry(response.headers_mut(), only.expires_at_ms.unwrap_or(0));
            response
        }
        _ => json::response("GetReply", &reply),
    };
    if only.is_none() {
        *response.status_mut() = StatusCode::MULTIPLE_CHOICES;
    }
    documents::describe(response.headers_mut(), &reply);
    add_revision(response.headers_mut(), &reply.revision);
    add_context(response.headers_mut(), &reply.context);
    add_caveats(response.headers_mut(), reply.acks.as_ref(), reply.resolution.as_ref());
    conditions::read(&args, &reply.context, reply.resolution.as_ref(), response)
}

async fn query_state(kv: &KvService, Call { head, args, body }: Call) -> Result<Response<Bytes>, Status> {
    let request = v1::QueryRequest {
        keyspace: args.text(KEYSPACE),
        key: key(&args)?,
        sort_key: args.bytes(SORT_KEY),
        path: if body.is_empty() { args.bytes(PATH) } else { body },
        read: quorum(&args, READ),
        timeout_ms: args.small(TIMEOUT),
        context: Bytes::new(),
        at_least: args.all(AT_LEAST).collect(),
        session: None,
    };
    let reply = kv.query(service_request(head, request)).await?.into_inner();
    require_found(reply.state(), &reply.context, reply.acks.as_ref())?;
    if let Some(partial) = reply.resolution.as_ref().filter(|it| it.kind() == resolution::Kind::Unresolved) {
        let message = format!("the key is unresolved: {}", partial.reason);
        let detail =
            Detail::Unresolved(v1::Unresolved { reason: partial.reason.clone(), cause: partial.cause });
        return Err(problem::status(problem::new(Code::FailedPrecondition, message, Some(detail))));
    }
    let is_text = json::as_text(&reply.result).is_some();
    let mut response =
        response(if is_text { "text/plain; charset=utf-8" } else { browser::BINARY }, reply.result);
    add_expiry(response.headers_mut(), reply.expires_at_ms);
    add_context(response.headers_mut(), &reply.context);
    add_caveats(response.headers_mut(), reply.acks.as_ref(), reply.resolution.as_ref());
    conditions::read(&args, &reply.context, reply.resolution.as_ref(), response)
}

async fn scan(kv: &KvService, Call { head, args, .. }: Call) -> Result<Response<Bytes>, Status> {
    // An unset variable must not turn the scan of one user's keys into a scan of everybody's.
    if args.has(PARTITION) && args.bytes(PARTITION).is_empty() {
        return Err(invalid(PARTITION.name, "is empty; leave it out to scan the whole keyspace"));
    }
    let request = v1::ScanRequest {
        keyspace: args.text(KEYSPACE),
        key: args.bytes(PARTITION),
        sort_from: args.bytes(FROM),
        sort_to: args.bytes(TO),
        sort_prefix: args.bytes(PREFIX),
        backwards: args.flag(BACKWARDS),
        show: args.small(SHOW).cast_signed(),
        limit: args.small(LIMIT),
        values_bytes: args.small(VALUES_BYTES),
        page: args.bytes(PAGE),
        read: quorum(&args, READ),
        timeout_ms: args.small(TIMEOUT),
        segments: args.small(SEGMENTS),
        segment: args.small(SEGMENT),
        bare: args.flag(BARE),
        query: args.all(ITEM_QUERY).next(),
    };
    Ok(json::response("ScanReply", kv.scan(service_request(head, request)).await?.get_ref()))
}

async fn write(kind: Write, kv: &KvService, ids: &Ids, call: Call) -> Result<Response<Bytes>, Status> {
    let Call { head, args, body } = call;
    let key = key(&args)?;
    let id = request_id(&args, ids, (args.text(KEYSPACE), &key, args.bytes(SORT_KEY)))?;
    let body =
        Payload::of(&args, &head.headers, body, if kind == Write::Patch { "patch" } else { "value" }).await?;
    let write = KeyWrite { kind, kv, args, key, body, id };
    let written = match Conditions::of(&write.args)? {
        None => write.send(head, None).await,
        Some(_) if write.args.flag(BLIND) || !write.args.bytes(CONTEXT).is_empty() => {
            Err(invalid("context", "a write with a condition takes neither `Merganser-Context` nor `blind`"))
        }
        Some(conditions) => {
            let send = |condition| write.send(head.clone(), Some(condition));
            // Boxed, so that its size does not add to the cost of other requests.
            Box::pin(conditions.write(|| write.read(head.clone()), send)).await
        }
    };
    let differs = written.as_ref().is_ok_and(|written| may_differ_from_sent(kind, written.get_ref()));
    let mut response = write_response(&write.id, written)?;
    if differs {
        // An entity tag would claim that the client has the stored representation (RFC 9110, section 9.3.4).
        response.headers_mut().remove(ETAG);
        if kind == Write::Delete {
            response.headers_mut().insert(metadata::WARNING, HeaderValue::from_static(PARTIAL_DELETE));
        }
    }
    Ok(response)
}

fn add_revision(headers: &mut HeaderMap, revision: &[u8]) {
    if !revision.is_empty() {
        headers.insert("merganser-revision", unique_value(hex::encode(revision).into()));
    }
}

/// Returns whether a key that merges at write may now read as something that this write's client did not send.
fn may_differ_from_sent(kind: Write, reply: &v1::WriteReply) -> bool {
    Context::is_of_merging_keyspace(&reply.context)
        && (kind == Write::Patch || reply.merge.is_some() || reply.siblings > 1)
}

/// A write of one key. Its conditions may need several calls of the service.
struct KeyWrite<'a> {
    kind: Write,
    kv: &'a KvService,
    args: Args,
    key: Bytes,
    body: Payload,
    id: Bytes,
}

impl KeyWrite<'_> {
    /// Reads the key as a plain get would, so that the context is the same entity tag.
    async fn read(&self, head: Parts) -> Result<v1::GetReply, Status> {
        let request = v1::GetRequest {
            keyspace: self.args.text(KEYSPACE),
            key: self.key.clone(),
            sort_key: self.args.bytes(SORT_KEY),
            read: quorum(&self.args, READ),
            timeout_ms: self.args.small(TIMEOUT),
            ..Default::default()
        };
        self.kv.get_whole(service_request(head, request)).await
    }

    async fn send(
        &self,
        head: Parts,
        condition: Option<Condition>,
    ) -> Result<tonic::Response<v1::WriteReply>, Status> {
        let KeyWrite { kv, args, .. } = self;
        let keyspace = args.text(KEYSPACE);
        let key = self.key.clone();
        let sort_key = args.bytes(SORT_KEY);
        let request_id = self.id.clone();
        let context = args.bytes(CONTEXT);
        let blind = args.flag(BLIND);
        let write = quorum(args, WRITE);
        let timeout_ms = args.small(TIMEOUT);
        let if_absent = matches!(condition, Some(Condition::Absent));
        let if_unchanged_since = match condition {
            Some(Condition::UnchangedSince(context)) => context,
            _ => Bytes::new(),
        };
        let retry_of_ms_ago = args.number(RETRY_OF).unwrap_or(0);
        let may_be_retry = args.all(IDEMPOTENCY_KEY).next().is_some() && args.number(RETRY_OF).is_none();
        // `until` stays unset, so the node derives it, and refuses a write that may have waited through a pause.
        match self.kind {
            Write::Put => {
                let put = v1::PutRequest {
                    keyspace,
                    key,
                    sort_key,
                    value: self.body.bytes.clone(),
                    content_type: self.body.content_type()?.into(),
                    base: self.body.base.clone(),
                    can_send_base: args.flag(CAN_SEND_BASE),
                    refuse_overlap: args.flag(REFUSE_OVERLAP),
                    unless_removed: args.flag(UNLESS_REMOVED),
                    ttl_ms: args.number(TTL),
                    expires_at_ms: args.number(EXPIRES_AT),
                    context,
                    blind,
                    if_unchanged_since,
                    if_absent,
                    write,
                    timeout_ms,
                    request_id,
                    retry_of_ms_ago,
                    may_be_retry,
                    ..Default::default()
                };
                kv.put(service_request(head, put)).await
            }
            Write::Patch => {
                let patch = v1::PatchRequest {
                    keyspace,
                    key,
                    sort_key,
                    patch: self.body.bytes.clone(),
                    format: self.body.patch_format()?.into(),
                    base: self.body.base.clone(),
                    ttl_ms: args.number(TTL),
                    context,
                    if_unchanged_since,
                    write,
                    timeout_ms,
                    request_id,
                    retry_of_ms_ago,
                    may_be_retry,
                    until: None,
                    session: None,
                };
                kv.patch(service_request(head, patch)).await
            }
            // Either the condition fails, or there is nothing to delete.
            Write::Delete if if_absent => {
                let current = self.read(head).await?;
                require_found(current.state(), &current.context, current.acks.as_ref())?;
                Err(conditions::failed(current.context))
            }
            Write::Delete => {
                let delete = v1::DeleteRequest {
                    keyspace,
                    key,
                    sort_key,
                    context,
                    blind,
                    if_unchanged_since,
                    write,
                    timeout_ms,
                    request_id,
                    retry_of_ms_ago,
                    may_be_retry,
                    until: None,
                };
                kv.delete(service_request(head, delete)).await
            }
            Write::Apply => {
                let apply = v1::ApplyRequest {
                    keyspace,
                    key,
                    sort_key,
                    op: self.body.bytes.clone(),
                    ttl_ms: args.number(APPLY_TTL),
                    extend_ttl: args.flag(EXTEND_TTL),
                    query: args.all(APPLY_QUERY).next(),
                    context,
                    write,
                    timeout_ms,
                    request_id,
                    retry_of_ms_ago,
                    may_be_retry,
                    require_read_quorum: args.flag(REQUIRE_READ_QUORUM),
                    unless_removed: args.flag(UNLESS_REMOVED),
                    until: None,
                    observed: args.all(OBSERVED).map(|text| observed_dot(&text)).collect::<Result<_, _>>()?,
                };
                kv.apply(service_request(head, apply)).await
            }
        }
    }
}

fn observed_dot(text: &[u8]) -> Result<v1::Dot, Status> {
    let parse = || {
        let (actor, counter) = str::from_utf8(text).ok()?.split_once(':')?;
        Some(v1::Dot { actor: u64::from_str_radix(actor, 16).ok()?, counter: counter.parse().ok()? })
    };
    parse().ok_or_else(|| invalid(OBSERVED.name, "must be a dot such as 793fdf5d688bb71e:3"))
}

/// Returns the id of a write to `target`.
pub(super) fn request_id(args: &Args, ids: &Ids, target: impl Hash) -> Result<Bytes, Status> {
    Ok(Bytes::copy_from_slice(&match args.all(IDEMPOTENCY_KEY).next().as_deref().map(unquoted) {
        None => ids.next(target),
        Some([]) => return Err(invalid(IDEMPOTENCY_KEY.name, "must not be empty")),
        Some(given) => ids::of_idempotency_key(given),
    }))
}

pub(super) fn write_response(
    id: &[u8],
    written: Result<tonic::Response<v1::WriteReply>, Status>,
) -> Result<Response<Bytes>, Status> {
    let id = unique_value(hex::encode(id).into());
    let written = written.map_err(|mut status| {
        status.metadata_mut().as_mut().insert(&ids::HEADER, id.clone());
        status
    })?;
    let mut response = json::response("WriteReply", written.get_ref());
    add_context(response.headers_mut(), &written.get_ref().context);
    add_revision(response.headers_mut(), &written.get_ref().revision);
    response.headers_mut().insert(&ids::HEADER, id);
    if let Some(warning) = written.metadata().as_ref().get(metadata::WARNING) {
        response.headers_mut().insert(metadata::WARNING, warning.clone());
    }
    Ok(response)
}
