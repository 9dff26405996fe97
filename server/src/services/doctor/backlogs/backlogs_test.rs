//! Tests the table of backlogs against the alerts, and the causes that it names.

use super::{BACKLOGS, Condition, NodeSample, examine_backlogs};
use crate::observability::metrics::{GAUGES, metric};
use merganser_proto::v1::node_status::Health;
use merganser_proto::v1::{NodeStatus, StatusReply};

/// Returns a node whose metrics were all 0 a moment ago.
fn node(name: &str, metrics: &[(&str, f64)]) -> NodeSample {
    let metrics = metrics.iter().map(|(name, value)| metric(name, "", *value)).collect();
    let status = StatusReply { node: name.into(), metrics, ..StatusReply::default() };
    NodeSample { status, earlier: Some(StatusReply::default()) }
}

/// Returns the findings of the first node.
fn found(cluster: &[NodeSample]) -> Vec<String> {
    let findings = examine_backlogs(&cluster[0], cluster);
    assert!(findings.iter().all(|finding| !finding.advice.is_empty()), "{findings:?}");
    findings.into_iter().map(|finding| finding.what).collect()
}

/// Returns how an alert states a condition. Prometheus has a series for each member instead of their maximum.
fn promql(condition: Condition) -> String {
    match condition {
        Condition::Above(gauge, limit) => match gauge.strip_suffix("_ms") {
            Some(stem) => format!("merganser_{}_seconds > {} ", stem.trim_end_matches("_max"), limit / 1e3),
            None => format!("merganser_{gauge} > {limit} "),
        },
        Condition::Share { part, whole, share, min } => {
            format!("(merganser_{part} > {min}) / (merganser_{whole} > 0) > {share} ")
        }
        Condition::Rising(counter) => format!("increase(merganser_{counter}_total["),
    }
}

#[test]
fn every_backlog_has_an_alert_with_its_threshold() {
    for backlog in BACKLOGS {
        let alert = backlog.guide().and_then(|guide| guide.alert).expect(backlog.alert);
        for condition in backlog.when {
            assert!(format!("{} ", alert.expression).contains(&promql(*condition)), "{condition:?}");
        }
    }
}

#[test]
fn every_backlog_is_reported_beyond_its_threshold() {
    for backlog in BACKLOGS {
        for condition in backlog.when {
            let (name, limit, other) = match *condition {
                Condition::Above(gauge, limit) => (gauge, limit, ""),
                Condition::Share { part, whole, share, .. } => (part, share * 1e12, whole),
                Condition::Rising(counter) => (counter, 0.0, ""),
            };
            assert_ne!(GAUGES.contains(&name), matches!(condition, Condition::Rising(_)), "{name}");
            assert!(found(&[node("a", &[(name, limit), (other, 1e12)])]).is_empty(), "{name}");
            let lines = found(&[node("a", &[(name, limit + 1.0), (other, 1e12)])]);
            assert!(lines.len() == 1 && lines[0].starts_with(backlog.what), "{name}: {lines:?}");
        }
    }
}

#[test]
fn past_events_and_small_amounts_are_not_reported() {
    let mut past = node("a", &[("hints_dropped", 7.0)]);
    assert!(past.needs_second_status() && !node("a", &[("writes", 7.0)]).needs_second_status());
    past.earlier = Some(past.status.clone());
    let small = node("a", &[("storage_value_dead_bytes", 99.0), ("storage_table_bytes", 100.0)]);
    let unknown_limit = node("a", &[("change_log_bytes", 99.0)]);
    for sample in [past, small, unknown_limit] {
        assert!(found(&[sample]).is_empty());
    }
}

#[test]
fn collection_names_a_cause_on_another_node() {
    let mut sees_c_down = node("b", &[]);
    let down = NodeStatus { name: "c".into(), health: Health::Down.into(), ..NodeStatus::default() };
    sees_c_down.status.nodes.push(down);
    let mut has_forgotten_c = sees_c_down.clone();
    has_forgotten_c.status.nodes[0].forgotten = true;
    let mut sees_a_down = sees_c_down.clone();
    sees_a_down.status.nodes[0].name = "a".into();
    let full = "GC markers lack memory on b";
    let slow = "it is slower than the deletes and expiries, or is switched off";
    for (other, cause) in [
        (sees_c_down, "a member is down (c)"),
        (sees_a_down, "a network partition separates running members"),
        (node("b", &[("move_phase", 1.0)]), "a membership change is in progress"),
        (node("b", &[("member_hint_age_max_ms", 600_000.0)]), "hints are pending on b"),
        (node("b", &[("gc_marker_bytes", 99.0), ("gc_marker_bytes_limit", 100.0)]), full),
        (node("b", &[("gc_marker_refusals", 1.0)]), full),
        (has_forgotten_c, slow),
        (node("b", &[]), slow),
    ] {
        let lines = found(&[node("a", &[("tombstone_age_ms", 1_200_000.0)]), other]);
        assert_eq!(lines, [format!("tombstone collection is behind (20 min): {cause}")]);
    }
}
