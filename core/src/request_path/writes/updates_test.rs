//! Updates whose function runs again after an uncertain attempt. Each increments the field `n`.

use super::document_scene_test::{
    Editor, GONE, Scene, check, check_unfinalized, merge_at_read, merge_at_write, plugin,
};
use crate::base::id::RequestId;
use crate::model::catalog::Settings;
use crate::model::plugin::{Base, PluginAnswer, PluginCall};
use crate::model::request::UpdateRun::{self, First, Rerun};
use crate::model::request::{Basis, Level, Operation, Outcome, Problem, Request, WriteReply};
use crate::model::version::{Context, REQUESTS_MAX};
use crate::protocol::message::Message;
use crate::scenario::MockReply;

const ADA: RequestId = RequestId([1; 16]);
const BEN: RequestId = RequestId([2; 16]);
/// After this many writes, only its edit id shows an attempt.
const MANY: usize = REQUESTS_MAX + 2;

fn number(document: &[u8]) -> u64 {
    let mut fields = str::from_utf8(document).unwrap().split(' ');
    fields.find_map(|field| field.strip_prefix("n=")).map_or(0, |n| n.parse().unwrap())
}

/// Also reports if both sides have changed `n`.
fn reporting_plugin(call: &PluginCall) -> Option<MockReply> {
    let mut reply = plugin(call)?;
    if let PluginCall::Resolve { siblings, bases, .. } = call
        && let [Base::Value { value, .. }] = &bases[..]
        && siblings.iter().all(|side| number(side.content.as_ref().unwrap()) != number(value))
        && let MockReply::Answer(PluginAnswer::Keep { report, .. }) = &mut reply
    {
        report.get_or_insert_default().discarded.push("/n".into());
    }
    Some(reply)
}

fn silent_plugin(call: &PluginCall) -> Option<MockReply> {
    let mut reply = plugin(call)?;
    if let MockReply::Answer(PluginAnswer::Keep { report, .. }) = &mut reply {
        *report = None;
    }
    Some(reply)
}

fn increment(scene: &mut Scene, read: &Editor, id: RequestId, run: UpdateRun) -> Request {
    let mut put = scene.edit(read, &format!("n={}", number(read.document.as_bytes()) + 1));
    let Operation::Put { request_id, merge, basis, .. } = &mut put else { unreachable!() };
    (*request_id, merge.update) = (id, Some(run));
    if read.document == GONE {
        *basis = Basis::Unchanged(read.context.clone());
    } else {
        merge.refuse_overlap = true;
    }
    let request = Request::strict("k".into(), scene.cluster.key.clone(), Level::One, put);
    Request { retry_of_ms_ago: (run == Rerun).then_some(100), ..request }
}

fn send(scene: &mut Scene, node: usize, request: Request) -> Result<WriteReply, Problem> {
    scene.cluster.plugin_override = reporting_plugin;
    scene.cluster.advance(3);
    match scene.cluster.call(node, request) {
        Outcome::Wrote(reply) => Ok(reply),
        Outcome::Failed(problem) => Err(problem),
        other => panic!("{other:?}"),
    }
}

/// Cuts all links, and stores Ada's first attempt on one node. Returns its retry.
fn abandon_attempt(scene: &mut Scene, node: usize) -> Request {
    let read = scene.split_at("n=0");
    let first = increment(scene, &read, ADA, First);
    send(scene, node, first.clone()).unwrap();
    Request { retry_of_ms_ago: Some(50), ..first }
}

fn rerun(scene: &mut Scene, reads_at: usize, writes_at: usize) -> Result<WriteReply, Problem> {
    let read = scene.read(reads_at);
    let request = increment(scene, &read, ADA, Rerun);
    send(scene, writes_at, request)
}

fn is_duplicate(reply: &WriteReply) -> bool {
    reply.merge.as_ref().is_some_and(|merge| merge.is_duplicate)
}

#[test]
fn an_update_without_a_majority_leaves_nothing() {
    check(merge_at_write(), "n=1", |scene, [a, b, _]| {
        let read = scene.split_at("n=0");
        let first = increment(scene, &read, ADA, First);
        assert!(matches!(send(scene, a, first), Err(Problem::NotEnoughReplicas { .. })));
        assert_eq!(scene.heal(), "n=0");
        assert!(!is_duplicate(&rerun(scene, b, b).unwrap()));
    });
}

#[test]
fn an_update_does_not_overtake_an_edit_in_its_base() {
    check(merge_at_write(), "b=1 n=1", |scene, [a, b, _]| {
        scene.split_at("n=0");
        scene.update(a, "b=1");
        let read = scene.read(a);
        scene.cluster.blocked_links.clear();
        scene.cut_off(a);
        scene.cluster.link(b, 3 - a - b, true);
        scene.cluster.run();
        let update = increment(scene, &read, ADA, First);
        let result = send(scene, b, update);
        assert!(matches!(result, Err(Problem::Changed { .. })), "{result:?}");
        let read = scene.read(b);
        let update = increment(scene, &read, BEN, First);
        send(scene, b, update).unwrap();
    });
}

#[test]
fn a_late_retry_of_a_delete_does_not_cover_the_next_document() {
    let scene = &mut Scene::new(&merge_at_write());
    let read = scene.split_at("n=0");
    scene.heal();
    let delete = Operation::Delete { basis: Basis::Unchanged(read.context), request_id: ADA };
    scene.send(0, &delete);
    for index in 0..200 {
        let read = scene.read(0);
        let update = increment(scene, &read, RequestId([index + 10; 16]), First);
        send(scene, 0, update).unwrap();
        scene.cluster.advance(600);
    }
    let request = Request::strict("k".into(), scene.cluster.key.clone(), Level::One, delete);
    let result = send(scene, 1, Request { retry_of_ms_ago: Some(125_000), ..request });
    assert!(matches!(result, Err(Problem::Uncertain { .. })), "{result:?}");
    assert_eq!(scene.heal(), "n=200");
}

#[test]
fn a_late_resend_does_not_cover_an_equal_document() {
    let scene = &mut Scene::new(&merge_at_write());
    let ada = scene.split_at("n=0");
    scene.heal();
    let [put, resend] = [(); 2].map(|()| scene.edit(&ada, "n=1"));
    scene.send(0, &put);
    scene.delete(0);
    scene.update(0, "n=1");
    for _ in 0..2 {
        let context = scene.send(1, &resend);
        scene.refuse_delete(0, Editor { document: "n=1".into(), context });
    }
}

#[test]
fn a_rerun_replaces_the_abandoned_attempt() {
    for others in [1, 10] {
        check_unfinalized(merge_at_write(), &format!("n={}", others + 1), |scene, [a, b, _]| {
            let retry = abandon_attempt(scene, a);
            scene.count(b, "n", others);
            assert!(matches!(send(scene, b, retry), Err(Problem::Changed { .. })));
            let reply = rerun(scene, b, b).unwrap();
            assert!(!is_duplicate(&reply) && Context::names_value(&reply.context));
        });
    }
}

#[test]
fn edits_after_both_attempts_stay() {
    check_unfinalized(merge_at_write(), "a=2 b=2 n=11", |scene, [a, b, _]| {
        abandon_attempt(scene, a);
        scene.count(a, "a", 2);
        scene.count(b, "n", 10);
        rerun(scene, b, b).unwrap();
        scene.count(b, "b", 2);
    });
}

#[test]
fn a_delete_removes_both_attempts() {
    check_unfinalized(merge_at_write(), GONE, |scene, [a, b, _]| {
        abandon_attempt(scene, a);
        scene.count(b, "n", 3);
        rerun(scene, b, b).unwrap();
        scene.delete(b);
    });
}

#[test]
fn a_rerun_finds_the_attempt_in_its_base() {
    for later in [1, MANY] {
        check_unfinalized(merge_at_write(), &format!("a={later} n=1"), |scene, [a, b, _]| {
            abandon_attempt(scene, a);
            scene.count(a, "a", later);
            scene.deliver(a, b);
            for node in [a, b] {
                let reply = rerun(scene, node, node).unwrap();
                assert!(is_duplicate(&reply) && !Context::names_value(&reply.context));
                let twice_edited = Editor { document: "n=2".into(), context: reply.context };
                let next = increment(scene, &twice_edited, BEN, First);
                assert!(matches!(send(scene, node, next), Err(Problem::InvalidArgument { .. })));
            }
        });
    }
}

#[test]
fn a_retry_does_not_overlap_with_itself() {
    check_unfinalized(merge_at_write(), &format!("a={MANY} n=1"), |scene, [a, b, _]| {
        let retry = abandon_attempt(scene, a);
        scene.count(a, "a", MANY);
        scene.deliver(a, b);
        let reply = send(scene, b, retry).unwrap();
        assert!(is_duplicate(&reply) && Context::names_value(&reply.context));
    });
}

#[test]
fn a_rerun_needs_all_writes_of_its_base() {
    check_unfinalized(merge_at_write(), "b=1 n=1", |scene, [a, b, _]| {
        abandon_attempt(scene, a);
        assert!(matches!(rerun(scene, a, b), Err(Problem::Stale { .. })));
        // Another client carries the attempt across, without its id.
        let mut editor = scene.read(a);
        scene.save(b, &mut editor, "b=1");
        assert!(matches!(rerun(scene, b, b), Err(Problem::Stale { .. })));
    });
}

#[test]
fn a_rerun_does_not_share_a_reply() {
    check(merge_at_write(), "n=1", |scene, [a, ..]| {
        let read = scene.split_at("n=0");
        scene.heal();
        scene.cluster.holds = |_, message| matches!(message, Message::Replicate { .. });
        let first = increment(scene, &read, ADA, First);
        scene.cluster.send(a, Request { level: Level::All, ..first });
        assert!(matches!(rerun(scene, a, a), Err(Problem::Overloaded { .. })));
        scene.cluster.release();
        assert!(is_duplicate(&rerun(scene, a, a).unwrap()));
    });
}

#[test]
fn equal_updates_overlap() {
    check(merge_at_write(), "a=1 n=1", |scene, [a, b, c]| {
        let read = scene.split_at("n=0");
        scene.heal();
        let [ada, ben] = [ADA, BEN].map(|id| increment(scene, &read, id, First));
        send(scene, a, ada).unwrap();
        assert!(matches!(send(scene, b, ben.clone()), Err(Problem::Changed { .. })));
        scene.update(a, "a=1");
        assert!(matches!(send(scene, b, ben), Err(Problem::Changed { .. })));
        assert!(is_duplicate(&rerun(scene, c, c).unwrap()));
    });
}

#[test]
fn equal_updates_overlap_without_a_report() {
    for (third, expected) in [("a=1", "a=1 n=2"), ("n=2", "n=3")] {
        check(merge_at_write(), expected, |scene, [a, b, _]| {
            let read = scene.split_at("n=0");
            scene.heal();
            let [ada, ben] = [ADA, BEN].map(|id| increment(scene, &read, id, First));
            send(scene, a, ada).unwrap();
            scene.update(a, third);
            scene.cluster.plugin_override = silent_plugin;
            assert!(matches!(scene.cluster.call(b, ben), Outcome::Failed(Problem::Changed { .. })));
            let read = scene.read(b);
            let again = increment(scene, &read, BEN, First);
            assert!(matches!(scene.cluster.call(b, again), Outcome::Wrote(_)));
        });
    }
}

#[test]
fn a_rerun_replaces_an_abandoned_creation() {
    check_unfinalized(Settings { r: 1, ..merge_at_write() }, "n=4", |scene, [a, b, _]| {
        scene.set_links(false);
        let missing = scene.read(a);
        let first = increment(scene, &missing, ADA, First);
        send(scene, a, first.clone()).unwrap();
        scene.count(b, "n", 3);
        let retry = Request { retry_of_ms_ago: Some(50), ..first };
        assert!(matches!(send(scene, b, retry), Err(Problem::Changed { .. })));
        rerun(scene, b, b).unwrap();
    });
}

#[test]
fn a_rerun_needs_merging_at_write() {
    check(merge_at_read(), "n=0", |scene, [a, ..]| {
        let read = scene.split_at("n=0");
        // The overlap check is a condition here, which one node cannot evaluate.
        let first = increment(scene, &read, ADA, First);
        assert!(matches!(send(scene, a, first), Err(Problem::NotEnoughReplicas { .. })));
        assert!(matches!(rerun(scene, a, a), Err(Problem::InvalidArgument { field: "update_run", .. })));
    });
}
