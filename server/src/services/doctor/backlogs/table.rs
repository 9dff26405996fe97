//! The backlogs that `doctor` reports, and their possible causes.

use super::Condition::{self, Above, Rising, Share};
use super::{Backlog, Cause, NodeSample};
use merganser_proto::v1::node_status::Health;
use std::collections::BTreeSet;

/// Younger hints are normal on a busy cluster, and explain no backlog.
const PENDING_HINT_MS: f64 = 300_000.0;

const MARKERS_AT_LIMIT: &[Condition] = &[
    Share { part: "gc_marker_bytes", whole: "gc_marker_bytes_limit", share: 0.9, min: 0.0 },
    Rising("gc_marker_refusals"),
];

pub(super) const BACKLOGS: &[Backlog] = &[
    Backlog {
        alert: "CollectionBehind",
        area: "collection",
        when: &[Above("tombstone_age_ms", 600_000.0)],
        what: "tombstone collection is behind",
        causes: &[MEMBER_DOWN, NETWORK_PARTITION, MEMBERSHIP_CHANGE, HINTS_PENDING, MARKERS_FULL],
        otherwise: "it is slower than the deletes and expiries, or is switched off",
    },
    Backlog {
        alert: "GcMarkersFull",
        area: "collection",
        when: MARKERS_AT_LIMIT,
        what: "GC markers lack memory",
        causes: &[MEMBER_DOWN, NETWORK_PARTITION],
        otherwise: "collection needs more than `repair.gc_marker_mb`, or retirement more than its quarter",
    },
    Backlog {
        alert: "HintsBehind",
        area: "hints",
        when: &[Above("member_hint_age_max_ms", 3_600_000.0)],
        what: "hints for a member that is up are old",
        causes: &[DISK_FULL],
        otherwise: "their replay is too slow",
    },
    Backlog {
        alert: "HintsDropped",
        area: "hints",
        when: &[Rising("hints_dropped")],
        what: "hints exceed `repair.hint_mb` and are dropped",
        causes: &[MEMBER_DOWN, NETWORK_PARTITION, DISK_FULL],
        otherwise: "a member does not keep up with the writes",
    },
    Backlog {
        alert: "RepairBehind",
        area: "repair",
        when: &[Above("repair_behind_max_ms", 3_600_000.0)],
        what: "repair is behind",
        causes: &[DISK_FULL, MEMBERSHIP_CHANGE],
        otherwise: "comparing and repairing the replicas is too slow",
    },
    Backlog {
        alert: "ScrubOverdue",
        area: "scrub",
        when: &[Above("scrub_overdue_ms", 3_600_000.0), Above("verifier_overdue_ms", 3_600_000.0)],
        what: "a pass of the scrub or the verifier is overdue",
        causes: &[],
        otherwise: "the node has not read all its data within `repair.scrub_period_h`",
    },
    Backlog {
        alert: "WriteBackBehind",
        area: "conflicts",
        when: &[Rising("write_backs_overflowed")],
        what: "write-back is behind",
        causes: &[PLUGIN_SUSPENDED],
        otherwise: "more keys are waiting than `limits.write_back_keys` allows",
    },
    Backlog {
        alert: "ConflictLogBehind",
        area: "conflicts",
        when: &[Rising("conflict_log_misses"), Rising("write_backs_postponed")],
        what: "resolutions are not being logged",
        causes: &[MEMBER_DOWN, NETWORK_PARTITION, DISK_FULL],
        otherwise: "there are more conflicts than the conflict log can take",
    },
    Backlog {
        alert: "JoinsBehind",
        area: "plugins",
        when: &[Above("joins_scheduled", 9_000.0), Rising("joins_overflowed")],
        what: "lattice keys are waiting to be joined",
        causes: &[PLUGIN_SUSPENDED],
        otherwise: "their plugin fails or is too slow",
    },
    Backlog {
        alert: "RetirementBehind",
        area: "retirement",
        when: &[Rising("checkpoints_evicted")],
        what: "dead actors are not retired from lattice keys",
        causes: &[MEMBER_DOWN, NETWORK_PARTITION, MEMBERSHIP_CHANGE, MARKERS_FULL, PLUGIN_SUSPENDED],
        otherwise: "the plugin's `retire` fails, or collection rounds do not finish",
    },
    Backlog {
        alert: "RequestIdsFull",
        area: "requests",
        when: &[Rising("requests_shed_by_ids")],
        what: "writes are refused",
        causes: &[],
        otherwise: "the table of recent request ids is full",
    },
    Backlog {
        alert: "ChangeLogFilling",
        area: "feeds",
        when: &[Share { part: "change_log_bytes", whole: "change_log_bytes_limit", share: 0.9, min: 0.0 }],
        what: "the change logs are near their limit",
        causes: &[],
        otherwise: "the changes within their retention fill `storage.change_log_percent` of the disk",
    },
    Backlog {
        alert: "GarbageBehind",
        area: "disk",
        when: &[
            Share {
                part: "storage_value_dead_bytes",
                whole: "storage_table_bytes",
                share: 0.75,
                min: 1_000_000_000.0,
            },
            Share {
                part: "storage_deletion_markers",
                whole: "storage_table_keys",
                share: 0.5,
                min: 10_000_000.0,
            },
        ],
        what: "most of the stored data is dead values or deletion markers",
        causes: &[],
        otherwise: "compaction is too slow, lacks free space, or waits for the repair of a table",
    },
    Backlog {
        alert: "PurgeStalled",
        area: "disk",
        when: &[Above("purges_stalled", 0.0)],
        what: "dropped or truncated keyspaces are still on disk",
        causes: &[],
        otherwise: "storage has repeatedly failed to remove them",
    },
];

/// Lists the members that some node considers down, and that have or have not answered the examination.
fn considered_down(cluster: &[NodeSample], has_answered: bool) -> Option<String> {
    let mut names = BTreeSet::new();
    for member in cluster.iter().flat_map(|node| &node.status.nodes) {
        // Nothing waits for a forgotten member.
        let is_down = member.health() == Health::Down && !member.forgotten;
        if is_down && cluster.iter().any(|node| node.status.node == member.name) == has_answered {
            names.insert(member.name.as_str());
        }
    }
    list(names)
}

const MEMBER_DOWN: Cause = Cause {
    find: |cluster| Some(format!("a member is down ({})", considered_down(cluster, false)?)),
    advice: "start the member, or remove it if it is lost",
};

const NETWORK_PARTITION: Cause = Cause {
    find: |cluster| {
        considered_down(cluster, true).map(|_| "a network partition separates running members".into())
    },
    advice: "repair the network between the members; `merganser cluster status` shows their links",
};

const MEMBERSHIP_CHANGE: Cause = Cause {
    find: |cluster| {
        nodes_with(cluster, &[Above("move_phase", 0.0)]).map(|_| "a membership change is in progress".into())
    },
    advice: "let the change finish, which `merganser cluster status` shows",
};

const HINTS_PENDING: Cause = Cause {
    find: |cluster| {
        let names = nodes_with(cluster, &[Above("member_hint_age_max_ms", PENDING_HINT_MS)])?;
        Some(format!("hints are pending on {names}"))
    },
    advice: "see `merganser cluster hints`, and raise `repair.mb_per_s` if their replay is slow",
};

const MARKERS_FULL: Cause = Cause {
    find: |cluster| {
        let names = nodes_with(cluster, MARKERS_AT_LIMIT)?;
        Some(format!("GC markers lack memory on {names}"))
    },
    advice: "raise `repair.gc_marker_mb` on those nodes, and restart them one at a time",
};

const DISK_FULL: Cause = Cause {
    find: |cluster| {
        let names = nodes_with(cluster, &[Above("storage_full", 0.0)])?;
        Some(format!("the disk is full on {names}"))
    },
    advice: "free up disk space",
};

const PLUGIN_SUSPENDED: Cause = Cause {
    find: |cluster| {
        let names = nodes_with(cluster, &[Above("plugin_breakers_open", 0.0)])?;
        Some(format!("a plugin is suspended on {names}"))
    },
    advice: "fix the plugin, then run `merganser plugin rearm KEYSPACE`",
};

/// Names the nodes on which any of the conditions holds.
fn nodes_with(cluster: &[NodeSample], conditions: &[Condition]) -> Option<String> {
    let nodes = cluster.iter().filter(|node| conditions.iter().any(|it| it.measure(node).is_some()));
    list(nodes.map(|node| node.status.node.as_str()).collect())
}

fn list(names: BTreeSet<&str>) -> Option<String> {
    if names.is_empty() { None } else { Some(Vec::from_iter(names).join(", ")) }
}
