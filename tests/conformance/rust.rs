//! The driver of the Rust client, which runs inside the suite. That client has no helpers for replicated types,
//! so this driver builds them from its other calls.

use bytes::Bytes;
use futures::{
    StreamExt as _, TryStreamExt as _,
    stream::{self, BoxStream},
};
use merganser_client::{
    Client, Conflicts, Context, Entry, Error, FeedEvent, Keyspace, Lease, Patch, RequestId, State, Tls,
    Token, Uncertain, WatchEvent, Write, Written, key_parts,
    proto::{self, KeyspaceSettings, dry_run_request::Candidate, resolve_request::Choice},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};
use tokio::task::JoinSet;

#[derive(Default)]
pub(crate) struct RustDriver {
    client: Option<Client>,
    sessions: HashMap<String, Keyspace>,
    entry: Option<Entry>,
    lease: Option<Lease>,
    uncertain: Option<Box<Uncertain>>,
    watch: Option<BoxStream<'static, Result<WatchEvent, Error>>>,
    idle: JoinSet<usize>,
}

impl RustDriver {
    pub(crate) async fn reply_to(&mut self, command: &Value) -> Value {
        let timeout = command["abandon_ms"].as_u64().map_or(Duration::MAX, Duration::from_millis);
        let Ok(result) = tokio::time::timeout(timeout, self.perform(command)).await else {
            return json!({"error": "untyped", "message": "the call was abandoned"});
        };
        match result {
            Ok(result) => json!({"ok": result}),
            Err(error) => {
                let mut reply = failure(&error);
                if let Error::Uncertain(uncertain) = &error {
                    self.uncertain = Some(uncertain.clone());
                    reply["forgotten"] = uncertain.is_forgotten.into();
                }
                reply
            }
        }
    }

    async fn perform(&mut self, command: &Value) -> Result<Value, Error> {
        let admin = || self.client.as_ref().unwrap().admin();
        let name = text(&command["name"]);
        Ok(match text(&command["op"]) {
            "connect" => {
                *self = RustDriver { client: Some(connect(command).await?), ..RustDriver::default() };
                json!({})
            }
            "value" => json!({"value": self.entry.as_ref().unwrap().value()?.map(|value| encode(value))}),
            "new_request_id" => {
                json!({"request_id": hex::encode(self.client.as_ref().unwrap().new_request_id().0)})
            }
            "retry" => done(self.uncertain.as_ref().unwrap().retry().await?),
            "outcome" => json!({"applied": self.uncertain.as_ref().unwrap().is_visible().await?}),
            "create_keyspace" => {
                let copies = command["copies"].as_array().into_iter().flatten().map(|it| proto::Copies {
                    datacenter: text(&it["datacenter"]).into(),
                    n: it["n"].as_u64().unwrap() as u32,
                });
                let (policy, copies) = (text(&command["policy"]).into(), copies.collect());
                let settings = KeyspaceSettings { policy, copies, ..Default::default() };
                let created = admin().create_keyspace(name, settings).await?;
                let copies = created.settings.unwrap().copies;
                let waiting = created.prepared.unwrap_or_default().waiting.len();
                let copies = copies.iter().map(|it| json!({"datacenter": it.datacenter, "n": it.n}));
                json!({"copies": Value::from_iter(copies), "waiting": waiting})
            }
            "ensure_keyspace" => {
                let (policy, ttl_ms) = (text(&command["policy"]).into(), command["ttl_ms"].as_u64());
                done(
                    admin()
                        .ensure_keyspace(name, KeyspaceSettings { policy, ttl_ms, ..Default::default() })
                        .await?,
                )
            }
            "configure_keyspace" => {
                let siblings_max = command["siblings_max"].as_u64().unwrap() as u32;
                let settings = KeyspaceSettings { siblings_max, ..Default::default() };
                let keyspace = admin().update_keyspace(name, settings, Vec::new()).await?;
                json!({"siblings_max": keyspace.settings.unwrap().siblings_max})
            }
            "attach" => {
                let compaction = format!("COMPACTION_{}", text(&command["compaction"]).to_uppercase());
                let settings = KeyspaceSettings {
                    policy: text(&command["policy"]).into(),
                    conflict_log_ms: command["conflict_log_ms"].as_u64(),
                    compaction: proto::Compaction::from_str_name(&compaction).unwrap().into(),
                    ..Default::default()
                };
                done(admin().update_keyspace(name, settings, Vec::new()).await?)
            }
            "set_change_feed" => {
                let change_feed_ms = command["change_feed_ms"].as_u64();
                let settings = KeyspaceSettings { change_feed_ms, ..Default::default() };
                let keyspace = admin().update_keyspace(name, settings, Vec::new()).await?;
                json!({"change_feed_ms": keyspace.settings.unwrap().change_feed_ms()})
            }
            "rollback_keyspace" => done(admin().rollback_keyspace(name).await?),
            "events" => self.events().await?,
            op @ ("conflicts" | "explain" | "conflict_log" | "undo" | "resolve" | "dry_run") => {
                perform_on_conflicts(&self.client.as_ref().unwrap().conflicts(), op, command).await?
            }
            "upload_plugin" => {
                let module = std::fs::read(text(&command["file"])).unwrap();
                json!({"hash": hex::encode(&admin().upload_plugin(name, module, |_| ()).await?.plugin.unwrap().hash)})
            }
            op => self.perform_on_data(op, command).await?,
        })
    }

    async fn perform_on_data(&mut self, op: &str, command: &Value) -> Result<Value, Error> {
        let keys = self.keyspace(command);
        let (key, value) = (decode(&command["key"]), decode(&command["value"]));
        let key = match decode(&command["sort_key"]) {
            sort_key if sort_key.is_empty() => key,
            sort_key => merganser_client::key(key, sort_key)?,
        };
        let entry = self.entry.as_mut();
        Ok(match (op, text(&command["mode"])) {
            ("get", _) => describe(self.entry.insert(keys.get(key).await?)),
            ("put", "blind") => written(&keys.put_blind(key, value).await?),
            ("put", "if_absent") => written(&keys.put_if_absent(key, value).await?),
            ("put", "context") => written(&keys.put(key, value, &bare_context(entry.unwrap())).await?),
            ("delete", "context") => written(&keys.delete(key, entry.unwrap().context()).await?),
            ("put", "entry") => written(&entry.unwrap().put(value).await?),
            ("put", "if_unchanged") => written(&entry.unwrap().put_if_unchanged(value).await?),
            ("delete", "blind") => written(&keys.delete_blind(key).await?),
            ("delete", "entry") => written(&entry.unwrap().delete().await?),
            ("delete", _) => written(&keys.delete_if_unchanged(key, entry.unwrap().context()).await?),
            ("put", "saved") => written(&keys.put(key, value, &saved_context(entry.unwrap())).await?),
            ("put", "base" | "empty_context") => {
                let base = entry.unwrap().context().base().unwrap().clone();
                written(&keys.put(key, value, &Context::default().with_base(base)).await?)
            }
            ("patch" | "merge_patch", mode) => {
                let text = command["json"].to_string();
                let mut patch = if op == "patch" { Patch::json(text) } else { Patch::merge(text) };
                if mode == "saved" {
                    patch = patch.based_on(&saved_context(entry.unwrap()));
                }
                written(&keys.patch(key, patch).await?)
            }
            ("update", _) => update(&keys, &key, decode(&command["append"])).await?,
            ("apply", _) => {
                let written = keys.apply(key, decode(&command["operation"])).await?;
                match written.answer() {
                    Some(answer) => {
                        json!({"result": encode(&answer.result), "expires_at_ms": answer.expires_at_ms})
                    }
                    None => json!({"missed_read_quorum": written.missed_read_quorum()}),
                }
            }
            ("query", _) => {
                json!({"result": encode(&keys.query(key, decode(&command["path"])).await?.result)})
            }
            ("scan", _) => scan(&keys, command).await?,
            ("changes", _) => changes(&keys, command).await?,
            ("batch_get", _) => {
                let wanted = command["keys"].as_array().unwrap().iter().map(decode);
                items(keys.batch_get(wanted).await, describe)
            }
            ("batch_write", _) => {
                let given = command["items"].as_array().unwrap();
                let writes = given.iter().map(|item| batch_item(item, self.entry.as_ref()));
                match given.iter().map(request_id).collect::<Option<Vec<_>>>() {
                    Some(ids) => {
                        items(keys.batch_write_with_ids(ids.into_iter().zip(writes)).await, |written| {
                            done(written)
                        })
                    }
                    None => items(keys.batch_write(writes).await, |written| done(written)),
                }
            }
            ("watch" | "watch_partition", _) => {
                let bytes = |field: &str| decode(&command[field]);
                let watch = if op == "watch" { keys.watch(key) } else { keys.watch_partition(key) };
                let mut watch = watch.prefix(bytes("prefix")).from(bytes("from")).to(bytes("to"));
                if let Some(path) = command.get("query") {
                    watch = watch.query(decode(path));
                }
                done(self.watch.replace(watch.resume(bytes("cursor")).events().boxed()))
            }
            ("acquire_lease", _) => {
                let ttl = Duration::from_millis(command["ttl_ms"].as_u64().unwrap());
                let lease = if command["wait"] == true {
                    keys.acquire_lease(key, value, ttl).await?
                } else {
                    keys.try_acquire_lease(key, value, ttl).await?
                };
                json!({"token": self.lease.insert(lease).token().to_string()})
            }
            ("lease_held", _) => {
                let lease = self.lease.as_ref().unwrap();
                if command["wait"] == true {
                    lease.ended().await;
                }
                json!({"held": lease.is_held()})
            }
            ("release_lease", _) => {
                self.lease.take().unwrap().release().await;
                json!({})
            }
            ("idle_watches", _) => {
                for _ in 0..command["count"].as_u64().unwrap() {
                    self.idle.spawn(keys.watch(&key).events().count());
                }
                json!({})
            }
            ("increments", _) => increments(&keys, &key, command).await,
            _ => perform_typed(&keys, &key, op, command).await?,
        })
    }

    async fn events(&mut self) -> Result<Value, Error> {
        let (watch, mut events) = (self.watch.as_mut().unwrap(), Vec::new());
        let sort_key = |key: &[u8]| encode(key_parts(key).1);
        while let Some(event) = watch.try_next().await? {
            events.push(match &event {
                WatchEvent::Reset => json!({"type": "reset"}),
                WatchEvent::Changed(entry) => {
                    json!({"type": "changed", "sort_key": sort_key(entry.key()), "values": describe(entry)["values"]})
                }
                WatchEvent::Removed { key } => json!({"type": "removed", "sort_key": sort_key(key)}),
                WatchEvent::Synced { cursor } => json!({"type": "synced", "cursor": encode(cursor)}),
                WatchEvent::Interrupted(error) => json!({"type": "interrupted", "error": error.code()}),
            });
            if matches!(event, WatchEvent::Synced { .. } | WatchEvent::Interrupted(_)) {
                break;
            }
        }
        Ok(json!({"events": events}))
    }

    fn keyspace(&mut self, command: &Value) -> Keyspace {
        let name = text(&command["keyspace"]);
        let mut keys = self.client.as_ref().unwrap().keyspace(name);
        if command["session"] == true {
            keys = self.sessions.entry(name.into()).or_insert_with(|| keys.with_session()).clone();
        }
        if let Some(ttl_ms) = command["ttl_ms"].as_u64() {
            keys = keys.with_ttl(Duration::from_millis(ttl_ms));
        }
        if let Some(path) = command.get("query") {
            keys = keys.with_apply_query(decode(path));
        }
        keys = keys.with_extend_ttl(command["extend_ttl"] == true);
        keys = keys.with_renew_ttl(command["renew_ttl"] == true);
        keys = keys.with_require_read_quorum(command["require_read_quorum"] == true);
        if let Some(id) = request_id(command) {
            keys = keys.with_request_id(id);
        }
        if let Some(conditional) = command["if_unchanged"].as_bool() {
            keys = keys.with_conditional_updates(conditional);
        }
        let level = |field: &str| text(&command[field]).parse().unwrap_or_default();
        let keys = keys.with_read_level(level("read")).with_write_level(level("write"));
        keys.with_content_type(text(&command["content_type"]))
    }
}

async fn connect(command: &Value) -> Result<Client, Error> {
    let mut builder = match command["tls"].as_str() {
        Some(directory) => {
            Client::builder().tls(Tls::read(directory)?).follow_topology(command["follow_topology"] != false)
        }
        // Scripted nodes have no ring, and count attempts.
        None => {
            Client::builder().follow_topology(command["follow_topology"] == true).hedge_after(Duration::MAX)
        }
    };
    if command["hedge"] == false {
        builder = builder.hedge_after(Duration::MAX);
    }
    if let Some(pipelined) = command["pipelined"].as_bool() {
        builder = builder.pipelined(pipelined);
    }
    if let Some(datacenter) = command["local_datacenter"].as_str() {
        builder = builder.local_datacenter(datacenter);
    }
    if let Some(token) = command["token"].as_str() {
        builder = builder.token(Token::new(token)?);
    }
    if let Some(ms) = command["timeout_ms"].as_u64() {
        builder = builder.timeout(Duration::from_millis(ms));
    }
    if let Some(ms) = command["attempt_timeout_ms"].as_u64() {
        builder = builder.attempt_timeout(Duration::from_millis(ms));
    }
    if let Some(requests) = command["in_flight_max"].as_u64() {
        builder = builder.in_flight_max(requests as usize);
    }
    if let Some(attempts) = command["attempts_max"].as_u64() {
        builder = builder.attempts_max(attempts as u32);
    }
    builder.connect(command["addresses"].as_array().unwrap().iter().map(text)).await
}

async fn changes(keys: &Keyspace, command: &Value) -> Result<Value, Error> {
    let number = |field: &str| command[field].as_u64().unwrap_or(0) as u32;
    let mut feed = keys.changes().resume(decode(&command["cursor"])).page_limit(number("page_limit"));
    feed = feed.segment(number("segment"), number("segments"));
    if command["from_now"] == true {
        feed = feed.start_from_now();
    }
    if command["allow_reset"] == true {
        feed = feed.allow_reset();
    }
    if let Some(path) = command.get("query") {
        feed = feed.query(decode(path));
    }
    let of_key = |kind: &str, key: &[u8], values: Value| {
        let (key, sort_key) = key_parts(key);
        json!({"type": kind, "key": encode(key), "sort_key": encode(sort_key), "values": values})
    };
    let (mut feed, mut events, mut checkpoints) = (feed.events(), Vec::new(), 0);
    while let Some(event) = feed.try_next().await? {
        events.push(match &event {
            FeedEvent::Reset { reason } => json!({"type": "reset", "reason": reason}),
            FeedEvent::Changed(entry) => of_key("changed", entry.key(), describe(entry)["values"].take()),
            FeedEvent::Removed { key } => of_key("removed", key, Value::Null),
            FeedEvent::ListingDone => json!({"type": "listing_done"}),
            FeedEvent::Checkpoint { cursor, caught_up, lag } => {
                let lag_ms = lag.as_millis() as u64;
                json!({"type": "checkpoint", "cursor": encode(cursor), "caught_up": caught_up, "lag_ms": lag_ms})
            }
            FeedEvent::Interrupted(error) => json!({"type": "interrupted", "error": error.code()}),
        });
        if let FeedEvent::Checkpoint { caught_up, .. } = event {
            checkpoints += 1;
            if command["checkpoints"].as_u64().map_or(caught_up, |wanted| checkpoints == wanted) {
                break;
            }
        }
    }
    Ok(json!({"events": events}))
}

async fn perform_typed(keys: &Keyspace, key: &[u8], op: &str, command: &Value) -> Result<Value, Error> {
    let apply = async |operation: Value| keys.apply(key, operation.to_string()).await.map(done);
    let query = async |missing: Value| {
        let queried = keys.query(key, "").await?;
        Ok::<_, Error>(if queried.state == State::Found { parse(&queried.result) } else { missing })
    };
    let field = text(&command["field"]);
    Ok(match op {
        "counter_add" => done(keys.apply(key, format!("{:+}", command["amount"].as_i64().unwrap())).await?),
        "counter_add_and_get" => {
            let amount = format!("{:+}", command["amount"].as_i64().unwrap());
            let written = keys.with_apply_query("").apply(key, amount).await?;
            json!({"value": parse(&written.answer().unwrap().result)})
        }
        "counter_get" => json!({"value": query(json!(0)).await?}),
        "set_add" => apply(json!({"add": command["member"]})).await?,
        "set_remove" => apply(json!({"remove": command["member"]})).await?,
        "set_members" => json!({"members": query(json!([])).await?}),
        "map_set" => apply(json!({"set": {field: command["json"]}})).await?,
        "map_remove" => apply(json!({"remove": field})).await?,
        "map_get" => json!({"json": query(json!({})).await?}),
        "document_get" => json!({"json": keys.document(key).get().await?}),
        "document_set" | "document_edit" => {
            let mut document = keys.document(key);
            if command["resolve"] == true {
                document = document.on_conflict(|siblings| Ok(json!({"siblings": siblings.len()})));
            }
            let change = |document: &mut Value| {
                edit(document, command);
                Ok::<_, Error>(())
            };
            written(&document.update(change).await?)
        }
        _ => panic!("unknown command {command}"),
    })
}

async fn perform_on_conflicts(conflicts: &Conflicts, op: &str, command: &Value) -> Result<Value, Error> {
    /// Builds a request for the command's keyspace.
    macro_rules! request {
        ($name:ident: $($field:ident),+) => {
            proto::$name { keyspace: text(&command["keyspace"]).into(), $($field: $field.to_owned()),+, ..Default::default() }
        };
    }
    let (key, sort_key, id) = (decode(&command["key"]), decode(&command["sort_key"]), text(&command["id"]));
    let pick = |versions: &[proto::KeyVersion]| Some(versions[command["pick"].as_u64()? as usize].dots[0]);
    let value = |content: Option<proto::Content>| encode(&content.unwrap_or_default().value);
    let (mut items, mut page) = (Vec::new(), Bytes::new());
    loop {
        let mut field = "values";
        match op {
            "conflicts" => {
                let reply = conflicts.list(request!(ListConflictsRequest: page)).await?;
                items.extend(reply.conflicts.iter().map(|conflict| encode(&conflict.sort_key)));
                (field, page) = ("sort_keys", reply.next);
            }
            "conflict_log" => {
                let reply = conflicts.log(request!(ConflictLogRequest: key, sort_key, page)).await?;
                items.extend(reply.entries.iter().map(|entry| json!(entry.id)));
                (field, page) = ("ids", reply.next);
            }
            "dry_run" => {
                let candidate = Some(match command["file"].as_str() {
                    Some(file) => Candidate::Module(std::fs::read(file).unwrap().into()),
                    None => Candidate::Plugin(text(&command["name"]).into()),
                });
                let reply = conflicts.dry_run(request!(DryRunRequest: candidate, page)).await?;
                items.extend(reply.findings.into_iter().map(|finding| value(finding.after.unwrap().content)));
                page = reply.next;
            }
            "undo" => {
                let inputs = conflicts.entry(request!(GetConflictEntryRequest: id)).await?.inputs;
                let (input, force) = (pick(&inputs), command["force"] == true);
                conflicts.undo(request!(UndoRequest: id, input, force)).await?;
                items.extend(inputs.into_iter().map(|input| value(input.content)));
            }
            _ => {
                let proto::ExplainReply { versions, context, .. } =
                    conflicts.explain(request!(ExplainRequest: key, sort_key)).await?;
                if op == "resolve" {
                    let given =
                        command.get("value").map_or(Choice::Delete(true), |it| Choice::Value(decode(it)));
                    let choice = Some(pick(&versions).map_or(given, Choice::Pick));
                    conflicts.resolve(request!(ResolveRequest: key, sort_key, context, choice)).await?;
                }
                items.extend(versions.into_iter().map(|version| value(version.content)));
            }
        }
        if page.is_empty() {
            return Ok(json!({field: items}));
        }
    }
}

async fn update(keys: &Keyspace, key: &[u8], append: Bytes) -> Result<Value, Error> {
    let change = |mut values: Vec<Bytes>| {
        values.sort();
        values.push(append.clone());
        Ok(values.join(&b','))
    };
    keys.update(key, change).await.map(done)
}

async fn scan(keys: &Keyspace, command: &Value) -> Result<Value, Error> {
    let bytes = |field: &str| decode(&command[field]);
    let mut scan = if command["key"].is_null() { keys.scan() } else { keys.scan_partition(bytes("key")) };
    scan = scan.prefix(bytes("prefix")).from(bytes("from")).to(bytes("to"));
    scan = scan.page_limit(command["page_limit"].as_u64().unwrap_or_default() as u32);
    if let Some(path) = command.get("query") {
        scan = scan.query(decode(path));
    }
    if command["backwards"] == true {
        scan = scan.backwards();
    }
    let item = |entry: Entry| {
        let (key, sort_key) = key_parts(entry.key());
        json!({"key": encode(key), "sort_key": encode(sort_key), "values": describe(&entry)["values"]})
    };
    Ok(json!({"items": scan.entries().map_ok(item).try_collect::<Vec<_>>().await?}))
}

async fn increments(keys: &Keyspace, key: &[u8], command: &Value) -> Value {
    let number = |field: &str| command[field].as_u64().unwrap() as usize;
    let calls = stream::iter(0..number("count")).map(|_| keys.apply(key, "+1"));
    let results: Vec<_> = calls.buffer_unordered(number("concurrency")).collect().await;
    let mut errors = BTreeMap::<_, u64>::new();
    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        *errors.entry(error.code()).or_default() += 1;
    }
    json!({"acknowledged": results.iter().flatten().count(), "errors": errors})
}

/// Makes the change of a `document_set` or a `document_edit`.
pub(crate) fn edit(document: &mut Value, command: &Value) {
    let field = &mut document[text(&command["field"])];
    match (command.get("json"), field.as_array_mut()) {
        (Some(value), _) if command["op"] == "document_set" => *field = value.clone(),
        (Some(item), Some(items)) => items.push(item.clone()),
        (Some(item), None) => *field = json!([item]),
        (None, _) => *field = json!(field.as_u64().unwrap_or(0) + 1),
    }
}

fn request_id(command: &Value) -> Option<RequestId> {
    Some(RequestId(hex::FromHex::from_hex(command["request_id"].as_str()?).unwrap()))
}

fn bare_context(entry: &Entry) -> Context {
    Context::from_bytes(entry.context().as_bytes().to_vec())
}

fn saved_context(entry: &Entry) -> Context {
    bare_context(entry).with_base(entry.context().base().unwrap().clone())
}

fn written(written: &Written) -> Value {
    let proto::WriteMerge { report, log_entry, duplicate, .. } = written.merge().cloned().unwrap_or_default();
    let discarded = report.unwrap_or_default().discarded;
    json!({"siblings": written.siblings, "discarded": discarded, "log_entry": log_entry, "duplicate": duplicate, "revision": written.revision().map(|it| it.to_string())})
}

fn batch_item(item: &Value, entry: Option<&Entry>) -> Write {
    let key = decode(&item["key"]);
    match item.get("operation") {
        Some(operation) => Write::Apply { key, op: decode(operation) },
        None if item["mode"] == "saved" => {
            Write::Put { key, value: decode(&item["value"]), context: saved_context(entry.unwrap()) }
        }
        None => Write::PutBlind { key, value: decode(&item["value"]) },
    }
}

fn items<T>(results: Vec<Result<T, Error>>, describe: impl Fn(&T) -> Value) -> Value {
    json!({"items": Value::from_iter(results.iter().map(|result| result.as_ref().map_or_else(failure, &describe)))})
}

fn describe(entry: &Entry) -> Value {
    let merged = entry.siblings().iter().filter(|sibling| sibling.apart.is_empty());
    let values = merged.filter_map(|sibling| sibling.value());
    let mut described = json!({"values": Value::from_iter(values.map(|value| encode(value)))});
    if let Some(revision) = entry.revision() {
        described["revision"] = revision.to_string().into();
    }
    described
}

fn done<T>(_: T) -> Value {
    json!({})
}

fn failure(error: &Error) -> Value {
    json!({"error": error.code(), "message": error.to_string()})
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn parse(json: &[u8]) -> Value {
    serde_json::from_slice(json).unwrap()
}

pub(crate) fn encode(bytes: &[u8]) -> Value {
    std::str::from_utf8(bytes).map_or_else(|_| json!({"hex": hex::encode(bytes)}), Value::from)
}

pub(crate) fn decode(value: &Value) -> Bytes {
    match value["hex"].as_str() {
        Some(digits) => hex::decode(digits).unwrap().into(),
        None => Bytes::copy_from_slice(text(value).as_bytes()),
    }
}
