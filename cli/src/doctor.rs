//! `doctor`: diagnoses problems and suggests fixes. It changes nothing.
//!
//! By default, it asks each node of a running cluster to check itself and its machine, and adds the checks
//! that need all nodes. With `--config FILE`, it checks whether a node could start on this machine.
//!
//! Findings are printed worst first. The exit code is 1 if any of them is `broken`.

use crate::{
    args::Global,
    cluster::{
        backlogs, datacenters,
        foreign::{self, Foreign},
        hosts,
    },
    connect,
    failure::Exit,
    output::{Output, table},
};
use anyhow::Result;
use clap::Args;
use futures::future::join_all;
use merganser_client::{
    Admin, Error,
    proto::{Finding, Keyspace, NodeStatus, StatusReply, finding::Verdict},
};
use merganser_server::Config;
use serde_json::json;
use std::{collections::BTreeSet, path::PathBuf};

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Instead, check whether a node could start here with this file: directory, ports, certificates, other
    /// nodes.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Also show the checks that passed.
    #[arg(long)]
    all: bool,
}

/// A finding and the name of its node. The name is empty for a finding about the whole cluster.
type NodeFinding = (String, Finding);

pub(crate) fn run(args: &DoctorArgs, global: &Global, output: Output) -> Result<Exit> {
    let mut found = match &args.config {
        Some(file) => {
            let config = Config::load(Some(file), &[]).map_err(crate::serve::failure)?;
            let name = config.node.name.clone();
            merganser_server::examine(&config)
                .into_iter()
                .map(|it| (name.clone(), from_local_check(it)))
                .collect()
        }
        None => connect::block_on(async { examine(&global.admin().await?).await })?,
    };
    found.sort_by_key(|(_, finding)| std::cmp::Reverse(finding.verdict));
    output.result(
        || text(&found, args.all),
        || {
            found
                .iter()
                .map(|(node, finding)| {
                    json!({
                        "node": node,
                        "area": finding.area,
                        "verdict": verdict_name(finding.verdict()),
                        "what": finding.what,
                        "advice": finding.advice,
                    })
                })
                .collect()
        },
    )?;
    let works = found.iter().all(|(_, finding)| finding.verdict() != Verdict::Broken);
    Ok(if works { Exit::Ok } else { Exit::Error })
}

fn text(found: &[NodeFinding], all: bool) -> String {
    let wrong = found.iter().filter(|(_, finding)| finding.verdict() != Verdict::Sound).count();
    let row = |(node, finding): &NodeFinding| {
        let what = match finding.advice.as_str() {
            "" => finding.what.clone(),
            advice => format!("{}\n  → {advice}", finding.what),
        };
        vec![node.clone(), finding.area.clone(), verdict_name(finding.verdict()).into(), what]
    };
    let shown = found.iter().filter(|(_, finding)| all || finding.verdict() != Verdict::Sound);
    let shown: Vec<_> = shown.map(row).collect();
    let sum = match wrong {
        0 => format!("all {} checks passed", found.len()),
        _ => format!("{wrong} of {} checks found problems", found.len()),
    };
    match shown.is_empty() {
        true => sum,
        false => format!("{}\n\n{sum}", table(&["NODE", "AREA", "STATUS", "FINDING AND ADVICE"], shown)),
    }
}

fn verdict_name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Unspecified => "unknown",
        Verdict::Sound => "sound",
        Verdict::Warning => "warning",
        Verdict::Broken => "broken",
    }
}

fn from_local_check(finding: merganser_server::Finding) -> Finding {
    let verdict = match finding.verdict {
        merganser_server::Verdict::Sound => Verdict::Sound,
        merganser_server::Verdict::Warning => Verdict::Warning,
        merganser_server::Verdict::Broken => Verdict::Broken,
    };
    Finding { area: finding.area.into(), verdict: verdict.into(), what: finding.what, advice: finding.advice }
}

async fn examine(admin: &Admin) -> Result<Vec<NodeFinding>> {
    let mut asked = admin.status().await?;
    asked.nodes.sort_by(|a, b| a.name.cmp(&b.name));
    let all = &asked.nodes;
    let ask = async |member: &NodeStatus| {
        let address = &member.client_address;
        (admin.diagnose(address).await, admin.status_of(address).await)
    };
    let answers = join_all(all.iter().map(ask)).await;
    let mut found =
        Vec::from_iter(foreign::of_asked(&asked).map(|it| (asked.node.clone(), foreign_finding(it))));
    let mut statuses = Vec::new();
    for (member, (findings, status)) in all.iter().zip(answers) {
        if let Some(other) =
            status.as_ref().ok().and_then(|answer| foreign::at_address(&asked, member, answer))
        {
            found.push((member.name.clone(), foreign_finding(other)));
            continue;
        }
        match findings {
            Ok(findings) => found.extend(findings.into_iter().map(|finding| (member.name.clone(), finding))),
            Err(error) => found.push((member.name.clone(), unreachable_finding(member, &error))),
        }
        statuses.extend(status);
    }
    found.extend(check_versions(&statuses).map(|finding| (String::new(), finding)));
    found.extend(hosts::examine(all).into_iter().map(|finding| (String::new(), finding)));
    for (node, behind) in backlogs::examine(admin, statuses).await {
        found.extend(behind.into_iter().map(|finding| (node.clone(), from_local_check(finding))));
    }
    // A node that cannot list the keyspaces has a finding of its own already.
    for keyspace in admin.keyspaces().await.unwrap_or_default() {
        found.extend(check_copies(&keyspace, &asked).map(|finding| (String::new(), finding)));
    }
    Ok(found)
}

fn foreign_finding(Foreign { what, advice }: Foreign) -> Finding {
    Finding { area: "peers".into(), verdict: Verdict::Broken.into(), what, advice }
}

fn unreachable_finding(member: &NodeStatus, error: &Error) -> Finding {
    Finding {
        area: "ports".into(),
        verdict: Verdict::Broken.into(),
        what: format!("no response at {} from this machine: {}", member.client_address, error.what()),
        advice: "start the node, or check that its machine and its client port are reachable".into(),
    }
}

/// Checks what no single node can check: that all nodes run the same version.
fn check_versions(statuses: &[StatusReply]) -> Option<Finding> {
    let versions: BTreeSet<&str> = statuses.iter().map(|status| status.version.as_str()).collect();
    (versions.len() > 1).then(|| Finding {
        area: "versions".into(),
        verdict: Verdict::Warning.into(),
        what: format!("nodes run {}", versions.into_iter().collect::<Vec<_>>().join(" and ")),
        advice: "finish the upgrade: upgrade all nodes to the newer version".into(),
    })
}

/// Reports a keyspace that has no copy outside lost members, or only one although the cluster could hold more.
fn check_copies(keyspace: &Keyspace, status: &StatusReply) -> Option<Finding> {
    let (name, lost) = (&keyspace.name, &status.members.as_ref()?.lost);
    let holders = status.nodes.iter().filter(|node| node.weight > 0.0 && !lost.contains(&node.name));
    let mut left = 0;
    for copies in crate::keyspace::copies(keyspace.settings.as_ref()?) {
        let there = holders.clone().filter(|node| datacenters::of(node) == copies.datacenter);
        left += there.count().min(copies.n as usize);
    }
    let (verdict, what) = match left {
        0 => (Verdict::Broken, format!("{name} has no copy, because its members are lost")),
        1 if holders.count() > 1 => {
            (Verdict::Warning, format!("{name} has only one copy, so the loss of a disk loses keys"))
        }
        _ => return None,
    };
    let advice = match lost.is_empty() {
        true => format!("add copies with `merganser cluster preview --copies {name}:DATACENTER=N`"),
        false => "follow the line `lost:` of `merganser cluster status`".to_owned(),
    };
    Some(Finding { area: "keyspaces".into(), verdict: verdict.into(), what, advice })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(verdict: Verdict, what: &str) -> NodeFinding {
        let advice = if verdict == Verdict::Sound { "" } else { "fix it" };
        let (what, advice) = (what.into(), advice.into());
        ("a".into(), Finding { area: "disk".into(), verdict: verdict.into(), what, advice })
    }

    #[test]
    fn only_what_is_wrong_is_shown_unless_all_is_asked_for() {
        let found = [of(Verdict::Broken, "it is full"), of(Verdict::Sound, "it is fast")];
        let short = text(&found, false);
        assert!(
            short.contains("it is full") && short.contains("→ fix it") && !short.contains("fast"),
            "{short}"
        );
        assert!(short.ends_with("1 of 2 checks found problems"), "{short}");
        assert!(text(&found, true).contains("it is fast"));
        assert_eq!(text(&found[1..], false), "all 1 checks passed");
    }

    #[test]
    fn two_releases_in_one_cluster_are_reported() {
        let status = |version: &str| StatusReply { version: version.into(), ..Default::default() };
        assert_eq!(check_versions(&[status("0.1.0"), status("0.1.0")]), None);
        let what = check_versions(&[status("0.2.0"), status("0.1.0")]).map(|finding| finding.what);
        assert_eq!(what.as_deref(), Some("nodes run 0.1.0 and 0.2.0"));
    }
}
