//! The part of `cluster status` that shows replication between datacenters.
//!
//! Each node reports only on its own writes. A row combines the nodes of one datacenter, and shows the worst.

use super::{MemberStatus, age};
use crate::output::table;
use merganser_client::proto::{DatacenterStatus, NodeStatus};
use merganser_core::base::ring::Datacenter;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Returns a node's datacenter. An empty name means the default one.
pub(crate) fn of(node: &NodeStatus) -> &str {
    const DEFAULT: &Datacenter = &Datacenter::DEFAULT;
    if node.datacenter.is_empty() { DEFAULT.as_str() } else { &node.datacenter }
}

/// Returns the datacenters of the nodes, sorted by name.
pub(super) fn names<'a>(nodes: impl IntoIterator<Item = &'a NodeStatus>) -> Vec<&'a str> {
    nodes.into_iter().map(of).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Returns, for each directed pair of datacenters, the first one's name and its combined view of the second.
fn combined(statuses: &[MemberStatus]) -> Vec<(&str, DatacenterStatus)> {
    let names = names(statuses.iter().map(|(node, _)| node));
    let pairs =
        names.iter().flat_map(|from| names.iter().filter(move |to| *to != from).map(move |to| (*from, *to)));
    pairs.map(|(from, to)| (from, combine(statuses, from, to))).collect()
}

fn combine(statuses: &[MemberStatus], from: &str, to: &str) -> DatacenterStatus {
    let members_of = |datacenter| statuses.iter().filter(move |(node, _)| of(node) == datacenter);
    let answers = members_of(from).filter_map(|(_, own)| own.as_ref().ok());
    let views: Vec<&DatacenterStatus> =
        answers.filter_map(|own| own.datacenters.iter().find(|view| view.name == to)).collect();
    // A node that does not answer may hold writes of any age.
    let is_complete = views.len() == members_of(from).count();
    let lags: Option<Vec<u64>> =
        views.iter().filter(|view| view.replicates).map(|view| view.lag_ms).collect();
    DatacenterStatus {
        name: to.to_owned(),
        members: views.iter().map(|view| view.members).max().unwrap_or(members_of(to).count() as u32),
        reachable: views.iter().map(|view| view.reachable).min().unwrap_or(0),
        round_trip_ms: views.iter().filter_map(|view| view.round_trip_ms).max(),
        replicates: views.is_empty() || views.iter().any(|view| view.replicates),
        lag_ms: lags.filter(|_| is_complete).and_then(|lags| lags.into_iter().max()),
        hints: views.iter().map(|view| view.hints).sum(),
        oldest_hint_ms: views.iter().filter_map(|view| view.oldest_hint_ms).max(),
    }
}

pub(super) fn text(statuses: &[MemberStatus]) -> String {
    let rows = combined(statuses).into_iter().map(|(from, view)| {
        let lag = match view.lag_ms {
            Some(ms) => format!("at most {}", age_rounded_up(ms)),
            None if view.replicates => "unknown".into(),
            None => "no shared keyspace".into(),
        };
        vec![
            from.to_owned(),
            view.name,
            format!("{} of {}", view.reachable, view.members),
            view.round_trip_ms.map_or_else(|| "-".into(), |ms| format!("{ms} ms")),
            lag,
            view.hints.to_string(),
            view.oldest_hint_ms.map_or_else(|| "-".into(), age),
        ]
    });
    let header = ["FROM", "TO", "REACHABLE", "ROUND TRIP", "LAG", "HINTS", "OLDEST HINT"];
    format!("replication between datacenters\n{}", table(&header, rows))
}

/// Formats an upper bound, which must not be rounded down.
fn age_rounded_up(ms: u64) -> String {
    let unit_ms = match ms {
        0..=120_000 => 1_000,
        120_001..=7_200_000 => 60_000,
        7_200_001..=172_800_000 => 3_600_000,
        _ => 86_400_000,
    };
    age(ms.div_ceil(unit_ms).saturating_mul(unit_ms))
}

pub(super) fn json(statuses: &[MemberStatus]) -> Value {
    let row = |(from, view): (&str, DatacenterStatus)| {
        let mut value = counts_json(&view);
        (value["from"], value["to"]) = (json!(from), json!(view.name));
        value
    };
    combined(statuses).into_iter().map(row).collect()
}

/// Returns one node's view of another datacenter.
pub(super) fn view_json(view: &DatacenterStatus) -> Value {
    let mut value = counts_json(view);
    value["name"] = json!(view.name);
    value
}

fn counts_json(view: &DatacenterStatus) -> Value {
    json!({
        "members": view.members,
        "reachable": view.reachable,
        "round_trip_ms": view.round_trip_ms,
        "replicates": view.replicates,
        "lag_ms": view.lag_ms,
        "hints": view.hints,
        "oldest_hint_ms": view.oldest_hint_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use merganser_client::{Error, proto::StatusReply};

    fn member(datacenter: &str, view: Option<DatacenterStatus>) -> MemberStatus {
        let answer = view.map(|view| StatusReply { datacenters: vec![view], ..Default::default() });
        (
            NodeStatus { datacenter: datacenter.into(), ..Default::default() },
            answer.ok_or(Error::ContextRequired),
        )
    }

    fn view_of_us(lag_ms: Option<u64>, hints: u64) -> DatacenterStatus {
        DatacenterStatus {
            name: "us".into(),
            members: 1,
            reachable: 1,
            round_trip_ms: Some(80),
            replicates: true,
            lag_ms,
            hints,
            oldest_hint_ms: (hints > 0).then_some(hints * 1_000),
        }
    }

    /// Returns a cluster in which the nodes of eu have these views, and the one of us does not answer.
    fn cluster(views: [Option<DatacenterStatus>; 2]) -> Vec<MemberStatus> {
        views.into_iter().map(|view| member("eu", view)).chain([member("us", None)]).collect()
    }

    #[test]
    fn a_row_shows_the_worst_node_and_rounds_the_lag_up() {
        let statuses = cluster([Some(view_of_us(Some(4_000), 2)), Some(view_of_us(Some(121_000), 5))]);
        let text = text(&statuses);
        let rows: Vec<String> =
            text.lines().skip(2).map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows, ["eu us 1 of 1 80 ms at most 3 min 7 5 s", "us eu 0 of 2 - unknown 0 -"]);
        let first = &json(&statuses)[0];
        assert_eq!(
            [&first["from"], &first["to"], &first["lag_ms"]],
            [&json!("eu"), &json!("us"), &json!(121_000)]
        );
    }

    #[test]
    fn the_lag_is_known_only_if_every_node_with_shared_keys_knows_it() {
        let lag = |other| combine(&cluster([Some(view_of_us(Some(4_000), 0)), other]), "eu", "us").lag_ms;
        assert_eq!(lag(None), None);
        assert_eq!(lag(Some(view_of_us(None, 0))), None);
        assert_eq!(lag(Some(DatacenterStatus { replicates: false, ..view_of_us(None, 0) })), Some(4_000));
    }
}
