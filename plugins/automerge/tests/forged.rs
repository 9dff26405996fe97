//! Tests changes that parse and have correct hashes but are invalid: Automerge would panic, or save a document
//! that it cannot load. An operation with such a change is rejected if its dependencies are available. One
//! that arrives by a join is quarantined, in any order, and the rest stays readable and writable.

use std::num::NonZeroU64;

use automerge::legacy::{ElementId, Key, MarkData, ObjectId, Op, OpId, OpType};
use automerge::transaction::{CommitOptions, Transactable, Transaction};
use automerge::{ActorId, Automerge, Change, ExpandedChange, ObjType, ROOT, ScalarValue};
use automerge_plugin::AutomergePlugin;
use merganser_plugin_sdk::testing::{key, operation};
use merganser_plugin_sdk::{Rejection, RejectionKind, ReplicatedType};
use serde_json::Value;

fn apply(state: &[u8], op: &[u8]) -> Result<Vec<u8>, Rejection> {
    AutomergePlugin::apply(&key("k"), Some(state), &operation(op, 1, 1))
}

fn put(value: &[u8]) -> Result<(), Rejection> {
    AutomergePlugin::validate(&key("k"), value)
}

fn merge(states: &[&[u8]]) -> Vec<u8> {
    let states: Vec<Vec<u8>> = states.iter().map(|state| state.to_vec()).collect();
    AutomergePlugin::merge(&key("k"), &states).unwrap()
}

fn query(state: &[u8], path: &str) -> String {
    String::from_utf8(AutomergePlugin::query(&key("k"), state, path.as_bytes()).unwrap()).unwrap()
}

fn fingerprint(state: &[u8]) -> Vec<u8> {
    AutomergePlugin::fingerprint(&key("k"), state).unwrap().unwrap()
}

fn by(document: &Automerge, actor: &str, edit: impl FnOnce(&mut Transaction<'_>)) -> Change {
    let mut document = document.fork().with_actor(ActorId::from(actor.as_bytes()));
    let mut transaction = document.transaction();
    edit(&mut transaction);
    transaction.commit_with(CommitOptions::default().with_time(0));
    document.get_last_local_change().unwrap()
}

/// Returns a document with one change by `aa`. The comments give its operation numbers.
fn base() -> Automerge {
    let mut document = Automerge::new();
    let change = by(&document, "aa", |edit| {
        let text = edit.put_object(ROOT, "text", ObjType::Text).unwrap(); // 1
        edit.splice_text(&text, 0, 0, "duck").unwrap(); // 2 to 5
        let list = edit.put_object(ROOT, "list", ObjType::List).unwrap(); // 6
        edit.insert(&list, 0, 0).unwrap(); // 7
        let map = edit.put_object(ROOT, "map", ObjType::Map).unwrap(); // 8
        edit.put(&map, "name", "Ada").unwrap(); // 9
        edit.put(ROOT, "seen", ScalarValue::counter(3)).unwrap(); // 10
        edit.put(ROOT, "title", "Ente").unwrap(); // 11
        edit.delete(&map, "name").unwrap(); // 12
        edit.put_object(ROOT, "table", ObjType::Table).unwrap(); // 13
    });
    document.apply_changes([change]).unwrap();
    document
}

const LAST: u64 = 13;

fn aa(number: u64) -> OpId {
    OpId(number, ActorId::from(b"aa"))
}

fn bb(number: u64) -> OpId {
    OpId(number, ActorId::from(b"bb"))
}

fn field(name: &str) -> Key {
    Key::Map(name.into())
}

fn item(id: OpId) -> Key {
    Key::Seq(ElementId::Id(id))
}

fn set() -> OpType {
    OpType::Put(1.into())
}

/// Builds an operation on `object` (`None` is the root) at `key`.
fn op(object: Option<OpId>, key: Key, action: OpType, replaces: &[OpId]) -> Op {
    let obj = object.map_or(ObjectId::Root, ObjectId::Id);
    Op { action, obj, key, pred: replaces.to_vec().into(), insert: false }
}

fn insert(object: Option<OpId>, key: Key, action: OpType) -> Op {
    Op { insert: true, ..op(object, key, action, &[]) }
}

/// Builds the first change of `bb`, on top of the base document.
fn change(operations: Vec<Op>) -> ExpandedChange {
    ExpandedChange {
        operations,
        actor_id: ActorId::from(b"bb"),
        hash: None,
        seq: 1,
        start_op: NonZeroU64::new(LAST + 1).unwrap(),
        time: 0,
        message: None,
        deps: base().get_heads(),
        extra_bytes: Vec::new(),
        author: None,
    }
}

/// Whether a change is invalid by itself, or only in view of its dependencies.
#[derive(Clone, Copy, PartialEq)]
enum Seen {
    Alone,
    Beside,
}

fn forged() -> Vec<(&'static str, Seen, ExpandedChange)> {
    use Seen::{Alone, Beside};
    let (text, list, map, front) = (Some(aa(1)), Some(aa(6)), Some(aa(8)), Key::Seq(ElementId::Head));
    let other = OpId(LAST + 1, ActorId::from(b"cc"));
    let delete = OpType::Delete;
    let one = |operation: Op| change(vec![operation]);
    let fine = || one(op(None, field("fine"), set(), &[]));
    let begin = OpType::MarkBegin(MarkData { name: "bold".into(), value: true.into(), expand: false });
    let no_object = "it changes an object that is not there";
    let no_item = "it names an item that is not there";
    let not_there = "it replaces what is not there";
    let of_other_type = "it takes a map for a list, or a list for a map";
    let no_counter = "it adds to what is no counter";
    let numbers = "its numbers do not follow those of what it depends on";
    let not_next = "it does not depend on the change before it";
    vec![
        (no_object, Beside, one(op(Some(aa(12)), field("a"), set(), &[]))),
        (no_object, Beside, one(op(Some(aa(2)), field("a"), set(), &[]))),
        (no_object, Beside, one(op(Some(aa(13)), field("a"), set(), &[]))),
        (no_object, Alone, one(op(Some(aa(99)), field("a"), set(), &[]))),
        (no_object, Alone, one(op(Some(bb(LAST + 1)), field("a"), set(), &[]))),
        (no_object, Alone, one(op(Some(other.clone()), field("a"), set(), &[]))),
        (
            no_object,
            Alone,
            change(vec![
                op(Some(bb(LAST + 2)), field("a"), set(), &[]),
                op(None, field("map"), OpType::Make(ObjType::Map), &[aa(8)]),
            ]),
        ),
        (no_item, Beside, one(insert(text.clone(), item(aa(7)), set()))),
        (no_item, Beside, one(insert(text.clone(), item(aa(1)), set()))),
        (no_item, Beside, one(op(text.clone(), item(aa(12)), delete.clone(), &[aa(12)]))),
        (of_other_type, Beside, one(op(list.clone(), field("a"), set(), &[]))),
        (of_other_type, Beside, one(insert(map.clone(), front.clone(), set()))),
        (of_other_type, Beside, one(op(map.clone(), item(aa(9)), set(), &[]))),
        (of_other_type, Alone, one(op(list.clone(), front.clone(), set(), &[]))),
        (of_other_type, Alone, one(insert(None, field("a"), set()))),
        (not_there, Beside, one(op(None, field("title"), set(), &[aa(10)]))),
        (not_there, Beside, one(op(None, field("name"), set(), &[aa(9)]))),
        (not_there, Beside, one(op(map, field("name"), set(), &[aa(12)]))),
        (not_there, Beside, one(op(text.clone(), item(aa(2)), delete.clone(), &[aa(3)]))),
        (not_there, Alone, one(op(None, field("other"), delete.clone(), &[other]))),
        ("it replaces something twice", Alone, one(op(None, field("title"), set(), &[aa(11), aa(11)]))),
        ("it deletes nothing", Alone, one(op(None, field("title"), delete.clone(), &[]))),
        ("it deletes nothing", Alone, one(insert(text.clone(), front.clone(), delete))),
        (no_counter, Beside, one(op(None, field("title"), OpType::Increment(1), &[aa(11)]))),
        (no_counter, Alone, one(op(None, field("seen"), OpType::Increment(1), &[]))),
        (no_counter, Alone, one(insert(list, front.clone(), OpType::Increment(1)))),
        (
            "it inserts what it replaces",
            Alone,
            one(Op { insert: true, ..op(text.clone(), item(aa(2)), set(), &[aa(2)]) }),
        ),
        ("it marks nothing", Alone, one(op(text.clone(), item(aa(2)), begin, &[]))),
        ("it ends a mark that it did not begin", Alone, one(insert(text, front, OpType::MarkEnd(false)))),
        (numbers, Beside, ExpandedChange { start_op: NonZeroU64::new(LAST).unwrap(), ..fine() }),
        (numbers, Beside, ExpandedChange { start_op: NonZeroU64::new(1 << 31).unwrap(), ..fine() }),
        (numbers, Alone, ExpandedChange { start_op: NonZeroU64::new(u32::MAX.into()).unwrap(), ..fine() }),
        (not_next, Beside, ExpandedChange { seq: 2, ..fine() }),
        (not_next, Beside, ExpandedChange { actor_id: ActorId::from(b"aa"), seq: 3, ..fine() }),
        (not_next, Alone, ExpandedChange { seq: 2, deps: Vec::new(), ..fine() }),
    ]
}

fn assert_refused(refused: Result<(), Rejection>, reason: &str, name: &str) {
    let refused = refused.expect_err(name);
    assert_eq!(refused.kind, RejectionKind::Malformed, "{name}");
    assert!(refused.message.contains(reason), "{name}: {refused:?}");
}

/// The verdict on a change is the same whether it is applied, put, or joined in any order and grouping.
#[test]
fn a_forged_change_is_refused_where_it_is_sent_and_quarantined_where_it_came_by_a_join() {
    let document = base().save();
    let beside = by(&base(), "cc", |edit| drop(edit.put_object(ROOT, "other", ObjType::Map).unwrap()));
    let later = by(&base(), "dd", |edit| edit.put(ROOT, "title", "Duck").unwrap());
    for (reason, seen, forged) in forged() {
        let name = format!("{reason}: {:?}", forged.operations);
        let forged = Change::from(forged);
        let after = Change::from(ExpandedChange {
            actor_id: ActorId::from(b"ee"),
            deps: vec![forged.hash()],
            start_op: NonZeroU64::new(1 << 20).unwrap(),
            ..change(vec![op(None, field("after"), set(), &[])])
        });

        let state = merge(&[&document, beside.raw_bytes()]);
        let both = [&document[..], forged.raw_bytes()].concat();
        assert_refused(apply(&state, forged.raw_bytes()).map(drop), reason, &name);
        assert_refused(apply(b"", &both).map(drop), reason, &name);
        for value in [forged.raw_bytes(), &both] {
            match seen {
                Seen::Alone => assert_refused(put(value), reason, &name),
                // Joins of accepted values produce such states, so they must stay valid.
                Seen::Beside => assert_eq!(put(value), Ok(()), "{name}"),
            }
        }

        let parts: [&[u8]; 4] = [&document, forged.raw_bytes(), beside.raw_bytes(), after.raw_bytes()];
        let all = merge(&parts);
        for [a, b, c, d] in [[0, 1, 2, 3], [3, 2, 1, 0], [1, 3, 0, 2], [2, 0, 3, 1]] {
            let [a, b, c, d] = [a, b, c, d].map(|part| parts[part]);
            for joined in
                [merge(&[&merge(&[&merge(&[a, b]), c]), d]), merge(&[&merge(&[a, b]), &merge(&[c, d])])]
            {
                assert_eq!(joined, all, "{name}");
            }
        }
        let problems: Value = serde_json::from_str(&query(&all, "?problems")).unwrap();
        let aside = serde_json::json!([{
            "actor": forged.actor_id().to_string(), "sequence": forged.seq(), "hash": forged.hash().to_string(), "reason": reason,
        }]);
        assert_eq!(
            (&problems["aside"], &problems["waiting"]),
            (&aside, &serde_json::json!([after.hash().to_string()])),
            "{name}"
        );
        assert_eq!((query(&all, "text"), query(&all, "other")), ("duck".into(), "{}".into()), "{name}");
        let written = apply(&all, later.raw_bytes()).expect(&name);
        assert_eq!(query(&written, "title"), "\"Duck\"", "{name}");
    }
}

/// Types `typed` into the text, one change per character.
fn type_in(document: &mut Automerge, typed: &str) -> Vec<u8> {
    let (heads, text) = (document.get_heads(), automerge::ObjId::Id(1, ActorId::from(b"aa"), 0));
    for letter in typed.chars() {
        let mut transaction = document.transaction();
        transaction.splice_text(&text, 0, 0, &letter.to_string()).unwrap();
        transaction.commit_with(CommitOptions::default().with_time(0));
    }
    document.save_after(&heads)
}

#[test]
fn folding_a_document_keeps_a_forged_change_quarantined() {
    let mut document = base().with_actor(ActorId::from(b"ff"));
    let (_, _, forged) = forged().swap_remove(0);
    let forged = Change::from(forged);
    let state = merge(&[&document.save(), forged.raw_bytes()]);
    let typed = "quack ".repeat(520);
    let changes = type_in(&mut document, &typed);
    let folded = apply(&state, &changes).unwrap();
    assert!(folded.len() < changes.len() / 8, "{} bytes folded to {}", changes.len(), folded.len());
    assert_eq!(put(&folded), Ok(()));
    assert!(query(&folded, "?problems").contains(&forged.hash().to_string()));
    assert_eq!(fingerprint(&folded), fingerprint(&merge(&[&state, &changes])));
    assert_eq!(query(&folded, "text").len(), typed.len() + 4);
    assert_eq!(query(&folded, "?heads"), format!("[\"{}\"]", document.get_heads()[0]));
}

/// By hash alone a forger could displace any change, because a lower hash is easy to find.
#[test]
fn a_second_first_change_hides_nothing_that_was_built_upon_the_first() {
    let mut document = base().with_actor(ActorId::from(b"ff"));
    type_in(&mut document, "a ");
    let first = document.get_changes(&[])[0].clone();
    let forged = (0..).map(|time| {
        let deps = Vec::new();
        let start_op = NonZeroU64::new(1).unwrap();
        let actor_id = ActorId::from(b"aa");
        let operations = vec![op(None, field("mine"), set(), &[])];
        Change::from(ExpandedChange { time, deps, start_op, actor_id, ..change(operations) })
    });
    let forged = forged.into_iter().find(|forged| forged.hash() < first.hash()).unwrap();
    assert_eq!(put(forged.raw_bytes()), Ok(()));
    for states in
        [[&document.save()[..], forged.raw_bytes()], [forged.raw_bytes(), &document.save_after(&[])]]
    {
        let joined = merge(&states);
        assert!(query(&joined, "text").ends_with("duck"), "{}", query(&joined, ""));
        assert!(query(&joined, "?problems").contains(&forged.hash().to_string()));
    }
}
