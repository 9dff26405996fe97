//! Checks that the formats of protocol 6 keep their meaning. The bytes in `protocol_6.hex` must never change.

use crate::base::id::{ActorId, Dot, Millis, NodeId};
use crate::base::key;
use crate::base::wire::Reader;
use crate::cluster::conflict::{Answer, Conflict, EntryId, LogEntry};
use crate::cluster::view::for_plugin;
use crate::model::catalog::*;
use crate::model::plugin::Base;
use crate::model::request::SiblingView;
use crate::model::version::Stamp;
use crate::scenario::{UNION, named};
use bytes::Bytes;

fn fixture(name: &str) -> Bytes {
    super::protocol_5_test::hex_line(include_str!("protocol_6.hex"), name)
}

#[test]
fn a_catalog_has_its_log_strategy_restore_and_previous_policy() {
    let restore = Some(Restore { source: "backup 3".into(), epoch: 4, is_complete: true });
    let entry = KeyspaceEntry {
        id: KeyspaceEntry::id_of("k"),
        name: "k".into(),
        settings: Settings {
            ancestors: 2,
            conflict_log_ms: Some(60_000),
            compaction: Compaction::Leveled,
            restore,
            ..Settings::new(Policy::Siblings)
        },
        epoch: 5,
        former: vec![named("union")],
        previous: Some(PreviousPolicy {
            policy: Policy::Resolver(named("union")),
            plugin_config: "rules".into(),
            plugin_budget: Some(3),
        }),
        revision: Revision { counter: 9, stamp: Stamp::default(), node: NodeId(1) },
    };
    let catalog = Catalog { keyspaces: [("k".into(), entry)].into(), ..Catalog::default() };
    assert_eq!(Catalog::read(&mut Reader::new(fixture("catalog"))), Ok(catalog));
    assert_eq!(KeyspaceEntry::log_name("k"), fixture("log-name"));
}

#[test]
fn a_log_entry_has_its_inputs_bases_and_answer() {
    let input = |counter, value: &'static str| {
        SiblingView::of(
            value.into(),
            vec![Dot { actor: ActorId(7), counter }],
            Stamp { millis: counter, logical: 1 },
        )
    };
    let expiring = SiblingView {
        expires_at: Some(Millis(99)),
        content_type: Some("text/plain".into()),
        ..input(3, "a")
    };
    let inputs = vec![expiring, input(4, "b"), SiblingView { content: None, ..input(5, "") }];
    let inner = vec![Base::Value { value: "base".into(), content_type: None }];
    let bases = vec![
        Base::Merged { siblings: [input(1, "x"), input(2, "y")].map(for_plugin).into(), bases: inner },
        Base::Lost,
    ];
    let entry = LogEntry {
        conflict: Conflict {
            created: Default::default(),
            key: "key".into(),
            inputs,
            delete_semantics: DeleteSemantics::PluginDecides,
            bases,
        },
        plugin: Some(UNION),
        epoch: 2,
        answer: Answer::Value { value: "a b".into(), content_type: None },
        report: None,
    };
    assert_eq!(entry.rows(), [(fixture("part-key"), fixture("entry")), (fixture("index-key"), "key".into())]);
    let id = EntryId::of_sort_key(key::parts(&fixture("index-key")).1).unwrap();
    assert_eq!((id.millis(), LogEntry::decode(id, &[fixture("entry")])), (5, Ok(entry)));
    assert!(
        (0..fixture("entry").len())
            .all(|length| LogEntry::decode(id, &[fixture("entry").slice(..length)]).is_err())
    );
}
