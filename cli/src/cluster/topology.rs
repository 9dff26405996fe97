//! `cluster topology`: the members of the ring of each datacenter, or the primaries of one key.

use super::number;
use crate::args::Global;
use crate::failure::{Exit, Failure};
use crate::output::{Output, table};
use anyhow::Result;
use merganser_client::{Client, Member, Topology};
use serde_json::{Value, json};
use std::sync::Arc;

/// A member and its datacenter.
type Placed<'a> = (&'a str, &'a Member);

/// Shows all datacenters, or the one given by --datacenter. `key` is a keyspace and a key in it.
pub(super) async fn run(key: Option<(&str, &[u8])>, global: &Global, output: Output) -> Result<Exit> {
    let (clients, away) = match global.datacenter {
        Some(_) => (vec![global.connect().await?], Vec::new()),
        None => global.connect_to_each_datacenter(output).await?,
    };
    let mut topologies: Vec<Arc<Topology>> = clients.iter().map(Client::topology).collect();
    let has_several = topologies[0].other_datacenters().next().is_some();
    match key {
        Some((keyspace, key)) => {
            if topologies[0].primaries(keyspace, key).is_empty() {
                let what = format!("the topology has no keyspace `{keyspace}`");
                let hint = "list them with `merganser keyspace list`";
                return Err(Failure::new("unknown_keyspace", what, hint).into());
            }
            if has_several {
                // The topology of a datacenter without copies names a node that only forwards requests.
                let settings = clients[0].admin().keyspace(keyspace).await?.settings.unwrap_or_default();
                let copies = crate::keyspace::copies(&settings);
                topologies.retain(|topology| copies.iter().any(|it| it.datacenter == topology.datacenter()));
            }
            let placed = topologies.iter().flat_map(|topology| {
                topology.primaries(keyspace, key).into_iter().map(|member| (topology.datacenter(), member))
            });
            primaries(&placed.collect::<Vec<_>>(), has_several, output)?;
        }
        None => members(&topologies, has_several, output)?,
    }
    Ok(if away.is_empty() { Exit::Ok } else { Exit::Error })
}

fn members(topologies: &[Arc<Topology>], has_several: bool, output: Output) -> Result<()> {
    let mut members: Vec<Placed<'_>> = topologies
        .iter()
        .flat_map(|topology| topology.members().map(|member| (topology.datacenter(), member)))
        .collect();
    members.sort_by_key(|(datacenter, member)| (*datacenter, &member.name));
    let version = topologies[0].layout_version();
    let text = || {
        let mut header = vec!["NODE", "CLIENTS"];
        header.extend(has_several.then_some("DATACENTER"));
        header.extend(["ZONE", "WEIGHT", "STATE"]);
        let rows = members.iter().map(|(datacenter, member)| {
            let mut row = vec![member.name.clone(), member.address.to_string()];
            row.extend(has_several.then(|| (*datacenter).to_owned()));
            row.extend([
                member.zone.clone(),
                number(member.weight),
                if member.up { "up" } else { "down" }.into(),
            ]);
            row
        });
        format!("layout {version}\n{}", table(&header, rows))
    };
    let json = || json!({ "layout_version": version, "members": members.iter().map(member_json).collect::<Vec<_>>() });
    Ok(output.result(text, json)?)
}

fn primaries(primaries: &[Placed<'_>], has_several: bool, output: Output) -> Result<()> {
    let line = |(datacenter, member): &Placed<'_>| match has_several {
        true => format!("{}  {}  {datacenter}", member.name, member.address),
        false => format!("{}  {}", member.name, member.address),
    };
    let text = || match primaries {
        [] => "the keyspace has no copy there".into(),
        _ => primaries.iter().map(line).collect::<Vec<_>>().join("\n"),
    };
    Ok(output.result(text, || primaries.iter().map(member_json).collect())?)
}

fn member_json((datacenter, member): &Placed<'_>) -> Value {
    json!({
        "name": member.name,
        "client_address": &*member.address,
        "datacenter": datacenter,
        "zone": member.zone,
        "weight": member.weight,
        "up": member.up,
    })
}
