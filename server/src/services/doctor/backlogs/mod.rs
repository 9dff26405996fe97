//! Finds background work that is behind, and its cause, in the status replies of a cluster's nodes.
//!
//! The cause is often on another node than the backlog, so the CLI calls this with the replies of all nodes. `table`
//! lists the backlogs. Each has an alert with the same threshold, whose guide supplies the general advice.

mod table;

#[cfg(test)]
mod backlogs_test;

use super::{Finding, Verdict, finding};
use crate::observability::metrics::alerts::{METRIC_GUIDES, MetricGuide};
use merganser_proto::v1::StatusReply;
use table::BACKLOGS;

/// What one node has reported.
#[derive(Clone, Debug, Default)]
pub struct NodeSample {
    /// The latest status.
    pub status: StatusReply,
    /// The status of a few seconds before, which shows whether a counter is still rising.
    pub earlier: Option<StatusReply>,
}

impl NodeSample {
    /// Returns whether a counter of refused work is above 0, so that a second status is needed.
    pub fn needs_second_status(&self) -> bool {
        let mut conditions = BACKLOGS.iter().flat_map(|backlog| backlog.when);
        conditions.any(|it| matches!(it, Condition::Rising(counter) if value(&self.status, counter) > 0.0))
    }
}

/// One kind of background work that can fall behind.
struct Backlog {
    /// The name of its alert.
    alert: &'static str,
    /// The area of its finding.
    area: &'static str,
    /// The work is behind if any of these holds.
    when: &'static [Condition],
    what: &'static str,
    /// The causes that can be observed. All that apply are named.
    causes: &'static [Cause],
    /// The cause if none of those applies.
    otherwise: &'static str,
}

/// A condition on a node's metrics, which have their names from `Cluster.Status`.
#[derive(Clone, Copy, Debug)]
enum Condition {
    /// A gauge exceeds a value.
    Above(&'static str, f64),
    /// A gauge exceeds a share of another, and also `min`.
    Share { part: &'static str, whole: &'static str, share: f64, min: f64 },
    /// A counter is rising.
    Rising(&'static str),
}

/// A state of the cluster that holds up background work.
struct Cause {
    /// Describes the state, if the cluster is in it.
    find: fn(&[NodeSample]) -> Option<String>,
    advice: &'static str,
}

/// Returns a metric's value, or 0 if the node's release does not have it.
fn value(status: &StatusReply, name: &str) -> f64 {
    status.metrics.iter().find(|metric| metric.name == name).map_or(0.0, |metric| metric.value)
}

impl Condition {
    /// Describes the measured value if the condition holds.
    fn measure(self, NodeSample { status, earlier }: &NodeSample) -> Option<String> {
        match self {
            Condition::Above(gauge, limit) => {
                let found = value(status, gauge);
                if found <= limit {
                    None
                } else if gauge.ends_with("_ms") {
                    Some(format!("{:.0} min", found / 60_000.0))
                } else {
                    Some(format!("`{gauge}` is {found}"))
                }
            }
            Condition::Share { part, whole, share, min } => {
                let (found, total) = (value(status, part), value(status, whole));
                let holds = total > 0.0 && found > min && found > share * total;
                holds.then(|| format!("{:.0} %", 100.0 * found / total))
            }
            Condition::Rising(counter) => {
                let holds = value(status, counter) > value(earlier.as_ref()?, counter);
                holds.then(|| format!("`{counter}` is rising"))
            }
        }
    }
}

impl Backlog {
    fn guide(&self) -> Option<&'static MetricGuide> {
        METRIC_GUIDES.iter().find(|guide| guide.alert.is_some_and(|alert| alert.name == self.alert))
    }

    fn examine(&self, node: &NodeSample, cluster: &[NodeSample]) -> Option<Finding> {
        let measured = self.when.iter().find_map(|condition| condition.measure(node))?;
        let (mut causes, mut advice) = (Vec::new(), Vec::new());
        for cause in self.causes {
            if let Some(found) = (cause.find)(cluster) {
                causes.push(found);
                advice.push(cause.advice);
            }
        }
        if causes.is_empty() {
            causes.push(self.otherwise.to_owned());
            advice.extend(self.guide().map(|guide| guide.if_not));
        }
        let what = format!("{} ({measured}): {}", self.what, causes.join("; "));
        Some(finding(self.area, Verdict::Warning, what, &advice.join("; ")))
    }
}

/// Returns a finding for each kind of background work that is behind on `node`. `cluster` has all nodes that answered.
pub fn examine_backlogs(node: &NodeSample, cluster: &[NodeSample]) -> Vec<Finding> {
    BACKLOGS.iter().filter_map(|backlog| backlog.examine(node, cluster)).collect()
}
