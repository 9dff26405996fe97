//! The right that each gRPC method requires. A test checks that the table lists every method.
//!
//! The guard checks cluster-wide rights. The services check per-keyspace rights, because the keyspace is
//! named in the message.

use merganser_core::model::catalog::Right;
use std::collections::HashMap;
use std::sync::LazyLock;

/// What a call needs in a cluster that has principals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// No authentication, for load balancers and tools.
    Nothing,
    /// Any principal, regardless of rights. Names of keyspaces, plugins and nodes are visible to all
    /// principals.
    Principal,
    /// A cluster-wide right.
    Right(Right),
    /// One of these, in each keyspace that the message names.
    InKeyspace(&'static [Right]),
}

use Needs::{InKeyspace, Nothing, Principal};

const READ: Needs = InKeyspace(&[Right::Read]);
const WRITE: Needs = InKeyspace(&[Right::Write]);
/// A policy that names a plugin also needs `Attach`.
const ADMIN: Needs = InKeyspace(&[Right::Admin, Right::Attach]);
const METRICS: Needs = Needs::Right(Right::Metrics);
const PUBLISH: Needs = Needs::Right(Right::Publish);
const OPERATOR: Needs = Needs::Right(Right::Operator);

/// `package.Service/Method`, and what it needs.
pub(super) const TABLE: &[(&str, Needs)] = &[
    ("merganser.v1.Kv/Now", Principal),
    ("merganser.v1.Kv/Get", READ),
    ("merganser.v1.Kv/GetStream", READ),
    ("merganser.v1.Kv/Put", WRITE),
    // This needs both rights, because the outcome of a patch reveals parts of the document.
    ("merganser.v1.Kv/Patch", InKeyspace(&[Right::Read, Right::Write])),
    ("merganser.v1.Kv/Rewrite", WRITE),
    ("merganser.v1.Kv/Delete", WRITE),
    ("merganser.v1.Kv/Apply", WRITE),
    ("merganser.v1.Kv/Query", READ),
    ("merganser.v1.Kv/Scan", READ),
    ("merganser.v1.Kv/Watch", READ),
    ("merganser.v1.Kv/Changes", READ),
    ("merganser.v1.Kv/GetOutcome", READ),
    ("merganser.v1.Kv/BatchGet", READ),
    ("merganser.v1.Kv/BatchWrite", WRITE),
    ("merganser.v1.Kv/Pipeline", InKeyspace(&[Right::Read, Right::Write])),
    ("merganser.v1.Keyspaces/Create", ADMIN),
    ("merganser.v1.Keyspaces/Update", ADMIN),
    ("merganser.v1.Keyspaces/Drop", ADMIN),
    ("merganser.v1.Keyspaces/Restore", ADMIN),
    ("merganser.v1.Keyspaces/Truncate", ADMIN),
    ("merganser.v1.Keyspaces/Get", Principal),
    ("merganser.v1.Keyspaces/List", Principal),
    ("merganser.v1.Plugins/Upload", PUBLISH),
    ("merganser.v1.Plugins/Get", Principal),
    ("merganser.v1.Plugins/List", Principal),
    // Entries are shown only to requesters that may read their keyspace.
    ("merganser.v1.Plugins/Logs", Principal),
    ("merganser.v1.Plugins/Stats", Principal),
    // These need `Read` in the keyspace of the input, or in one that uses the module.
    ("merganser.v1.Plugins/GetInput", Principal),
    ("merganser.v1.Plugins/Download", Principal),
    ("merganser.v1.Plugins/Remove", PUBLISH),
    ("merganser.v1.Conflicts/List", READ),
    ("merganser.v1.Conflicts/Explain", READ),
    ("merganser.v1.Conflicts/Log", READ),
    ("merganser.v1.Conflicts/GetEntry", READ),
    // These need both rights. A dry run with a module also needs `Publish`.
    ("merganser.v1.Conflicts/Undo", InKeyspace(&[Right::Read, Right::Write])),
    ("merganser.v1.Conflicts/Resolve", InKeyspace(&[Right::Read, Right::Write])),
    ("merganser.v1.Conflicts/DryRun", InKeyspace(&[Right::Read, Right::Attach])),
    ("merganser.v1.Principals/Add", OPERATOR),
    ("merganser.v1.Principals/Update", OPERATOR),
    ("merganser.v1.Principals/Renew", OPERATOR),
    ("merganser.v1.Principals/Remove", OPERATOR),
    ("merganser.v1.Principals/List", OPERATOR),
    ("merganser.v1.Principals/WhoAmI", Principal),
    ("merganser.v1.Cluster/Status", METRICS),
    ("merganser.v1.Cluster/Topology", Principal),
    ("merganser.v1.Cluster/Hints", METRICS),
    ("merganser.v1.Cluster/Repair", METRICS),
    ("merganser.v1.Cluster/Collection", METRICS),
    // Keys are shown only to requesters that may read their keyspace.
    ("merganser.v1.Cluster/HotKeys", METRICS),
    ("merganser.v1.Cluster/Finalize", OPERATOR),
    ("merganser.v1.Cluster/GetChange", OPERATOR),
    ("merganser.v1.Cluster/Recover", OPERATOR),
    ("merganser.v1.Cluster/RenewContextKey", OPERATOR),
    ("merganser.v1.Cluster/Invite", OPERATOR),
    ("merganser.v1.Cluster/Preview", OPERATOR),
    ("merganser.v1.Cluster/Commit", OPERATOR),
    ("merganser.v1.Cluster/Steer", OPERATOR),
    ("merganser.v1.Operations/Drain", OPERATOR),
    ("merganser.v1.Operations/Resume", OPERATOR),
    ("merganser.v1.Operations/Flush", OPERATOR),
    ("merganser.v1.Operations/Compact", OPERATOR),
    ("merganser.v1.Operations/Verify", OPERATOR),
    ("merganser.v1.Operations/RepairNow", OPERATOR),
    ("merganser.v1.Operations/RearmPlugin", OPERATOR),
    ("merganser.v1.Operations/ShowConfig", OPERATOR),
    ("merganser.v1.Operations/SetConfig", OPERATOR),
    ("merganser.v1.Operations/Examine", OPERATOR),
    ("merganser.v1.Backups/Describe", Principal),
    ("merganser.v1.Backups/ListStates", READ),
    ("merganser.v1.Backups/ListChanged", READ),
    ("merganser.v1.Backups/GetStates", READ),
    ("merganser.v1.Backups/Record", READ),
    // Beginning a restore also needs `Read` and `Write`, and importing also `Write`.
    ("merganser.v1.Backups/BeginRestore", ADMIN),
    ("merganser.v1.Backups/ImportStates", ADMIN),
    ("merganser.v1.Backups/FinishRestore", ADMIN),
    ("grpc.health.v1.Health/Check", Nothing),
    ("grpc.health.v1.Health/Watch", Nothing),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Nothing),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Nothing),
];

/// Looks up a request path of the form `/package.Service/Method`.
pub(super) fn row(path: &str) -> Option<(&'static str, Needs)> {
    static ROWS: LazyLock<HashMap<&str, Needs>> = LazyLock::new(|| TABLE.iter().copied().collect());
    ROWS.get_key_value(path.strip_prefix('/')?).map(|(call, needs)| (*call, *needs))
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;
    use prost_types::FileDescriptorSet;
    use std::collections::BTreeSet;

    #[test]
    fn every_method_of_every_service_is_in_the_table_once_and_nothing_else_is() {
        let sets = [
            merganser_proto::DESCRIPTORS,
            tonic_health::pb::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        ];
        let mut methods = BTreeSet::new();
        for set in sets {
            for file in FileDescriptorSet::decode(set).expect("they are compiled in").file {
                for service in &file.service {
                    let of = format!("{}.{}", file.package(), service.name());
                    methods.extend(service.method.iter().map(|method| format!("{of}/{}", method.name())));
                }
            }
        }
        let rows: BTreeSet<String> = TABLE.iter().map(|(call, _)| (*call).to_owned()).collect();
        assert_eq!(rows, methods);
        assert_eq!(rows.len(), TABLE.len(), "a method is there twice");
    }

    #[test]
    fn rights_of_keyspaces_and_of_the_cluster_are_not_mixed_up() {
        for (call, needs) in TABLE {
            match needs {
                Needs::Right(right) => assert!(!right.is_keyspace_right(), "{call}"),
                InKeyspace(rights) => assert!(rights.iter().all(|right| right.is_keyspace_right()), "{call}"),
                Nothing | Principal => {}
            }
        }
    }
}
