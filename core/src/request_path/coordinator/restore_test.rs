use crate::base::record::Record;
use crate::model::catalog::{Change, Policy, Restore, Settings};
use crate::model::request::*;
use crate::protocol::admin::AdminRequest;
use crate::scenario::{Cluster, named, values};

fn export(cluster: &mut Cluster, show: Show) -> KeyExport {
    match cluster.request(0, Level::All, Operation::Scan(Scan { show, limit: 9, ..Scan::default() })) {
        Outcome::Scanned(mut reply) => reply.states.remove(0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_restored_state_is_hidden_and_unchanged_until_the_restore_is_complete() {
    let settings = Settings::new(Policy::Resolver(named("union")));
    let mut source = Cluster::new(3);
    source.keyspace_with("k", settings.clone());
    for value in ["a", "b"] {
        source.wrote(0, Level::All, value, Basis::Blind);
    }
    let saved = export(&mut source, Show::States { bytes_max: 1_000 });
    let record = saved.record.unwrap();

    let mut cluster = Cluster::new(5);
    cluster.keyspace_with(
        "k",
        Settings {
            restore: Some(Restore { source: "backup".into(), epoch: 7, is_complete: false }),
            ..settings
        },
    );
    let import =
        |cluster: &mut Cluster, node, record| cluster.request(node, Level::All, Operation::Import { record });
    let damaged = Record { body: "ax".into(), ..record.clone() };
    assert!(matches!(
        import(&mut cluster, 0, damaged),
        Outcome::Failed(Problem::InvalidArgument { field: "state", .. })
    ));
    for node in 0..5 {
        assert!(
            matches!(import(&mut cluster, node, record.clone()), Outcome::Imported(acks) if acks.replicas.len() == 3)
        );
    }
    cluster.run_for(10_000);
    assert_eq!(export(&mut cluster, Show::Digests).digest, saved.digest);
    assert!(matches!(cluster.get_outcome(0, Level::One), Outcome::Failed(Problem::UnknownKeyspace { .. })));

    cluster.update(Change { finish_restore: true, ..Change::default() });
    let got = cluster.get(0, Level::All);
    assert!(values(&got) == ["a b"] && matches!(got.resolution, Resolution::Resolved { epoch: 7, .. }));
    assert!(matches!(
        import(&mut cluster, 0, record),
        Outcome::Failed(Problem::InvalidArgument { field: "keyspace", .. })
    ));

    cluster.admin_request(0, AdminRequest::TruncateKeyspace { name: "k".into(), force: false });
    assert_eq!(cluster.nodes[0].catalog().keyspaces["k"].settings.restore, None);
}
