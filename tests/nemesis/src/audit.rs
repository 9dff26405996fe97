//! The last step of `--load application`: reads each key of the ledger from the healed cluster, and checks it.

use crate::{
    check::Findings,
    cluster::Cluster,
    ledger::{Edit, Edits},
    load::{application, keyspaces},
};
use futures::{StreamExt as _, stream};
use merganser_client::Client;
use std::collections::BTreeMap;

/// The number of keys that are read concurrently.
const AT_ONCE: usize = 8;
/// The maximum number of keys whose evidence is kept.
const EVIDENCE_MAX: usize = 50;

/// Checks all keys. Returns a file name and its text for the keys with violations: their edits and stored versions.
pub(crate) async fn check(
    findings: &mut Findings,
    cluster: &Cluster,
    client: &Client,
    ledger: &Edits,
) -> Vec<(String, String)> {
    let mut reads = Vec::new();
    for ((name, key), edits) in ledger {
        let space = keyspaces::find(name).expect("the application uses known keyspaces");
        reads.push(async move { (name, key, edits, application::final_value(client, space, key).await) });
    }
    let ends: Vec<_> = stream::iter(reads).buffered(AT_ONCE).collect().await;
    let mut evidence = Vec::new();
    for (name, key, edits, end) in ends {
        let (at, known) = (format!("{name}/{key}"), findings.violations.len());
        match &end {
            Ok(end) => findings.check_ledger(&at, edits, end),
            Err(error) => findings.violate("C14", &at, format!("it cannot be read: {}", error.what())),
        }
        if findings.violations.len() > known && evidence.len() < EVIDENCE_MAX {
            let mut text = String::new();
            for Edit { changes, begin, end, outcome, details } in edits {
                text += &format!("{begin} to {end} µs: {changes:?} {outcome:?} {details}\n");
            }
            text += &format!("the end: {end:?}\n");
            let explained = cluster.text(cluster.members()[0], &format!("explain {name} {key}")).await;
            text += &explained.unwrap_or_else(|error| format!("{error:#}"));
            evidence.push((format!("{name}-{key}.ledger"), text));
        }
    }
    evidence
}

/// Returns the number of acknowledged edits in each keyspace.
pub(crate) fn count_edits(ledger: &Edits) -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for ((name, _), edits) in ledger {
        *counts.entry(*name).or_default() += edits.iter().filter(|edit| edit.outcome.acked()).count();
    }
    counts
}
