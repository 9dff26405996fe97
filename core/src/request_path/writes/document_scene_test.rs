//! Three nodes whose links a test controls, and clients that edit one document on them.
//!
//! A document is a list of fields, such as `status=paid title=a`. Each scenario runs with the three nodes in every
//! order, because the order of the actors decides how versions are joined.

use crate::base::id::RequestId;
use crate::model::catalog::{Policy, Settings};
use crate::model::plugin::{Base, PatchFormat, PluginAnswer, PluginCall, PluginSibling};
use crate::model::request::{Basis, Level, MergeOptions, Operation, Outcome, Problem, Request};
use crate::model::storage_key;
use crate::model::three_way::fold;
use crate::model::version::{Context, KeyState, SKEW_MS_MAX, codec};
use crate::protocol::event::Event;
use crate::protocol::message::Message;
use crate::scenario::{Cluster, MockReply, named, values};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::convert::Infallible;

pub(super) const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
/// What a deleted key reads as.
pub(super) const GONE: &str = "";

fn fields(document: &[u8]) -> BTreeMap<&str, &str> {
    str::from_utf8(document).unwrap().split(' ').filter_map(|field| field.split_once('=')).collect()
}

/// Sets the fields of `patch`, and removes those for which it has no value.
pub(super) fn patched(document: &[u8], patch: &[u8]) -> String {
    let mut all = fields(document);
    all.extend(fields(patch));
    all.retain(|_, value| !value.is_empty());
    Vec::from_iter(all.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
}

/// Merges fields as `json-merge` does: the later change wins, but a removal loses against an edit.
fn merge(base: Base, left: &PluginSibling, right: &PluginSibling) -> Result<PluginAnswer, Infallible> {
    let base = match base {
        Base::Value { value, .. } => value,
        Base::None => Bytes::new(),
        _ => return Ok(PluginAnswer::Unresolved("lost".into())),
    };
    let (left, right) = if left.stamp > right.stamp { (right, left) } else { (left, right) };
    let (left, right) = (left.content.as_ref().unwrap(), right.content.as_ref().unwrap());
    let (before, other, after) = (fields(&base), fields(left), fields(right));
    let mut changes = Vec::new();
    for name in before.keys().chain(after.keys()) {
        if after.get(name) != before.get(name)
            && (after.contains_key(name) || other.get(name) == before.get(name))
        {
            changes.push(format!("{name}={}", after.get(name).unwrap_or(&"")));
        }
    }
    let value = patched(left, changes.join(" ").as_bytes()).into();
    Ok(PluginAnswer::Keep { value, content_type: None, report: Some(Box::default()) })
}

pub(super) fn plugin(call: &PluginCall) -> Option<MockReply> {
    Some(MockReply::Answer(match call {
        PluginCall::Resolve { siblings, bases, .. } => fold(siblings, bases, &mut merge).unwrap(),
        PluginCall::Patch { document, patch, .. } => {
            PluginAnswer::Value(patched(document.as_deref().unwrap_or_default(), patch).into())
        }
        _ => return None,
    }))
}

pub(super) fn merge_at_write() -> Settings {
    Settings { merge_at_write: true, ..merge_at_read() }
}

pub(super) fn merge_at_read() -> Settings {
    Settings {
        ancestors: 4,
        write_back_delay_ms: None,
        ..Settings::new(Policy::Resolver(named("three-way")))
    }
}

/// What a client has read or saved.
#[derive(Clone)]
pub(super) struct Editor {
    pub(super) document: String,
    pub(super) context: Bytes,
}

pub(super) struct Scene {
    pub(super) cluster: Cluster,
    requests: u128,
}

impl Scene {
    pub(super) fn new(settings: &Settings) -> Scene {
        Scene::on(Cluster::new(3), settings)
    }

    pub(super) fn on(mut cluster: Cluster, settings: &Settings) -> Scene {
        cluster.keyspace_with("k", settings.clone());
        cluster.plugin_override = plugin;
        Scene { cluster, requests: 0 }
    }

    /// Stores a document on all nodes, and then cuts every link.
    pub(super) fn split_at(&mut self, document: &str) -> Editor {
        let create = self.put(document, Basis::Blind, None, None);
        self.send(0, &create);
        // A younger document could be the successor of one that had a retry's first attempt.
        self.cluster.advance(2 * SKEW_MS_MAX);
        self.set_links(false);
        self.read(0)
    }

    pub(super) fn set_links(&mut self, up: bool) {
        self.cluster.blocked_links.clear();
        for node in 0..3 {
            if !up {
                self.cluster.isolate(node);
            }
            self.cluster.link(node, (node + 1) % 3, up);
        }
        self.cluster.run();
    }

    pub(super) fn cut_off(&mut self, node: usize) {
        self.cluster.isolate(node);
        for other in [1, 2] {
            self.cluster.link(node, (node + other) % 3, false);
        }
        self.cluster.run();
    }

    /// Restores all links, and returns the values that all nodes then show.
    pub(super) fn heal(&mut self) -> String {
        self.set_links(true);
        self.cluster.run_for(1_000);
        let [first, others @ ..] =
            [0, 1, 2].map(|node| values(&self.cluster.get(node, Level::All)).join(" | "));
        assert!(others.iter().all(|other| *other == first), "{first} and {others:?}");
        first
    }

    pub(super) fn stored(&self, node: usize) -> Option<KeyState> {
        let record =
            self.cluster.disks[node].iter().find(|(key, _)| storage_key::parse_object(key).is_some());
        Some(codec::state(record?.1).unwrap())
    }

    /// Lets one node receive the state of another, although their link is down.
    pub(super) fn deliver(&mut self, from: usize, to: usize) {
        self.receive(to, &self.stored(from).unwrap());
    }

    pub(super) fn receive(&mut self, to: usize, state: &KeyState) {
        let mut keys = self.cluster.disks.iter().flat_map(|disk| disk.keys());
        let (keyspace, key) = keys.find_map(storage_key::parse_object).unwrap();
        let record = codec::record(state);
        let plan = self.cluster.nodes[to].metadata().layout.plan;
        let message = Message::Replicate { plan, op: None, keyspace, key, record };
        // A node ignores the messages of a peer to which it has no link.
        self.cluster.queue.push_back((to, Event::Message { from: self.cluster.id(to), message }));
        self.cluster.run();
    }

    pub(super) fn read(&mut self, node: usize) -> Editor {
        let reply = self.cluster.get(node, Level::One);
        Editor { document: values(&reply).join(" | "), context: reply.context }
    }

    pub(super) fn request_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(self.requests.to_be_bytes())
    }

    pub(super) fn put(
        &mut self,
        value: &str,
        basis: Basis,
        base: Option<Bytes>,
        patch: Option<PatchFormat>,
    ) -> Operation {
        let (value, merge) = (value.to_owned().into(), MergeOptions { patch, ..MergeOptions::default() });
        Operation::Put {
            value,
            content_type: None,
            basis,
            request_id: self.request_id(),
            ttl_ms: None,
            base,
            merge,
        }
    }

    pub(super) fn edit(&mut self, editor: &Editor, change: &str) -> Operation {
        let base = Context::names_value(&editor.context).then(|| editor.document.clone().into());
        let value = patched(editor.document.as_bytes(), change.as_bytes());
        self.put(&value, Basis::Context(editor.context.clone()), base, None)
    }

    /// Saves a change with a time to live.
    pub(super) fn save_for(&mut self, node: usize, editor: &Editor, change: &str, millis: u64) {
        let mut put = self.edit(editor, change);
        if let Operation::Put { ttl_ms, .. } = &mut put {
            *ttl_ms = Some(millis);
        }
        self.send(node, &put);
    }

    pub(super) fn patch(&mut self, change: &str) -> Operation {
        self.put(change, Basis::Unsaid, None, Some(PatchFormat::MergePatch))
    }

    pub(super) fn attempt(
        &mut self,
        node: usize,
        operation: &Operation,
        retry_of_ms_ago: Option<u64>,
    ) -> Bytes {
        self.cluster.advance(3);
        let request = Request::strict("k".into(), self.cluster.key.clone(), Level::One, operation.clone());
        match self.cluster.call(node, Request { retry_of_ms_ago, ..request }) {
            Outcome::Wrote(reply) => reply.context,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn send(&mut self, node: usize, operation: &Operation) -> Bytes {
        self.attempt(node, operation, None)
    }

    pub(super) fn retry(&mut self, node: usize, operation: &Operation) {
        self.attempt(node, operation, Some(50));
    }

    /// Checks that a node refuses a request, because it lacks writes that the client has seen.
    pub(super) fn refuse_as_stale(&mut self, node: usize, operation: &Operation) {
        let outcome = self.cluster.request(node, Level::One, operation.clone());
        assert!(matches!(outcome, Outcome::Failed(Problem::Stale { .. })), "{outcome:?}");
    }

    /// Saves a change without reading first.
    pub(super) fn save(&mut self, node: usize, editor: &mut Editor, change: &str) {
        let put = self.edit(editor, change);
        editor.context = self.send(node, &put);
        editor.document = patched(editor.document.as_bytes(), change.as_bytes());
    }

    pub(super) fn update(&mut self, node: usize, change: &str) {
        let mut editor = self.read(node);
        self.save(node, &mut editor, change);
    }

    /// Counts a field up to `count`, so that earlier values leave the history.
    pub(super) fn count(&mut self, node: usize, field: &str, count: usize) {
        for number in 1..=count {
            self.update(node, &format!("{field}={number}"));
        }
    }

    /// Rewrites a field with this many KiB of new text each time, and then removes it.
    pub(super) fn rewrite(&mut self, node: usize, times: u8, kib: u8) {
        for round in 0..times {
            let parts = (0..16 * kib as u16).map(|part| blake3::hash(format!("{round} {part}").as_bytes()));
            self.update(node, &format!("text={}", String::from_iter(parts.map(|hash| hash.to_string()))));
        }
        self.update(node, "text=");
    }

    /// Changes far more than the document has.
    pub(super) fn rewrite_much(&mut self, node: usize) {
        self.rewrite(node, 4, 16);
    }

    pub(super) fn delete(&mut self, node: usize) -> Operation {
        let reader = self.read(node);
        self.delete_as(node, reader)
    }

    /// Deletes what an editor has seen, which may have been on another node.
    pub(super) fn delete_as(&mut self, node: usize, editor: Editor) -> Operation {
        let delete =
            Operation::Delete { basis: Basis::Context(editor.context), request_id: self.request_id() };
        self.send(node, &delete);
        delete
    }

    /// Checks that a node refuses a delete, because it cannot tell that the editor has seen all of its edits.
    pub(super) fn refuse_delete(&mut self, node: usize, editor: Editor) {
        let delete =
            Operation::Delete { basis: Basis::Context(editor.context), request_id: self.request_id() };
        let outcome = self.cluster.request(node, Level::One, delete);
        assert!(matches!(outcome, Outcome::Failed(Problem::Changed { .. })), "{outcome:?}");
    }

    /// Deletes what an editor has seen at a node that lacks later edits, and lets another node receive the delete.
    pub(super) fn delete_beside(&mut self, [from, to]: [usize; 2], editor: Editor) {
        self.delete_as(from, editor);
        self.deliver(from, to);
    }

    pub(super) fn await_collection(&mut self) {
        self.cluster.run_for(20_000);
        assert_eq!([0, 1, 2].map(|node| self.stored(node)), [None, None, None]);
    }
}

/// Checks what a scenario reads as once it has healed.
#[track_caller]
pub(super) fn check(settings: Settings, expected: &str, scenario: impl Fn(&mut Scene, [usize; 3])) {
    check_on(|| Cluster::new(3), settings, expected, scenario);
}

/// The same before the cluster is finalized. Only then can one node store a checked write alone.
#[track_caller]
pub(super) fn check_unfinalized(
    settings: Settings,
    expected: &str,
    scenario: impl Fn(&mut Scene, [usize; 3]),
) {
    check_on(Cluster::unfinalized, settings, expected, scenario);
}

#[track_caller]
fn check_on(
    cluster: fn() -> Cluster,
    settings: Settings,
    expected: &str,
    scenario: impl Fn(&mut Scene, [usize; 3]),
) {
    for order in ORDERS {
        let mut scene = Scene::on(cluster(), &settings);
        scenario(&mut scene, order);
        assert_eq!(scene.heal(), expected, "with the nodes {order:?}");
    }
}
