//! Formats keyspaces as text and as JSON.

use crate::{
    failure::Exit,
    output::{Output, copies_json, copies_text, table},
};
use anyhow::Result;
use merganser_client::proto::{
    self, Compaction, Copies, DeleteSemantics, Durability, Merge, OnUnvalidated, Quorums,
};
use merganser_core::base::ring::Datacenter;
use serde_json::{Value, json};

pub(super) fn list_dropped(keyspaces: &[proto::Keyspace]) -> String {
    let now_ms = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let rows = keyspaces.iter().map(|keyspace| {
        let left_ms = u128::from(keyspace.restorable_until_ms).saturating_sub(now_ms);
        let policy = keyspace.settings.clone().unwrap_or_default().policy;
        vec![keyspace.name.clone(), policy, format!("{} min", left_ms / 60_000)]
    });
    table(&["DROPPED", "POLICY", "CAN BE RESTORED FOR"], rows)
}

pub(super) fn print_keyspace(keyspace: &proto::Keyspace, output: Output) -> Result<Exit> {
    output.result(|| show(keyspace), || keyspace_json(keyspace))?;
    Ok(Exit::Ok)
}

/// Returns a keyspace's copies in each datacenter. A reply lists none if all are in `default`.
pub(crate) fn copies(settings: &proto::KeyspaceSettings) -> Vec<Copies> {
    match settings.copies.is_empty() {
        true => vec![Copies { datacenter: Datacenter::DEFAULT.to_string(), n: settings.n }],
        false => settings.copies.clone(),
    }
}

pub(super) fn list(keyspaces: &[proto::Keyspace]) -> String {
    let has_copies = keyspaces.iter().filter_map(|it| it.settings.as_ref()).any(|it| !it.copies.is_empty());
    let rows = keyspaces.iter().map(|keyspace| {
        let settings = keyspace.settings.clone().unwrap_or_default();
        let waiting = keyspace.prepared.as_ref().map_or(0, |prepared| prepared.waiting.len());
        let mut row = vec![keyspace.name.clone(), format!("{}/{}/{}", settings.n, settings.r, settings.w)];
        row.extend(has_copies.then(|| copies_text(&copies(&settings))));
        row.extend([
            settings.policy,
            keyspace.policy_epoch.to_string(),
            if !keyspace.restoring.is_empty() {
                format!("restoring from {}", keyspace.restoring)
            } else if waiting == 0 && keyspace.thin {
                "all nodes, under-replicated".into()
            } else if waiting == 0 {
                "all nodes".into()
            } else {
                format!("{waiting} nodes not ready")
            },
        ]);
        row
    });
    let mut header = vec!["KEYSPACE", "N/R/W"];
    header.extend(has_copies.then_some("COPIES"));
    header.extend(["POLICY", "EPOCH", "READY"]);
    table(&header, rows)
}

fn show(keyspace: &proto::Keyspace) -> String {
    let settings = keyspace.settings.clone().unwrap_or_default();
    let prepared = keyspace.prepared.clone().unwrap_or_default();
    let mut rows = vec![
        ("keyspace", keyspace.name.clone()),
        ("n / r / w", format!("{} / {} / {}", settings.n, settings.r, settings.w)),
        ("policy", settings.policy.clone()),
        ("policy epoch", keyspace.policy_epoch.to_string()),
        ("delete", delete_name(settings.delete_semantics()).into()),
        ("durability", durability_name(settings.durability()).into()),
        ("siblings max", settings.siblings_max.to_string()),
        ("quorums", quorums_name(settings.quorums()).into()),
        ("compaction", compaction_name(settings.compaction()).into()),
    ];
    if !settings.copies.is_empty() {
        rows.insert(2, ("copies", copies_text(&settings.copies)));
    }
    if !keyspace.plugin_hash.is_empty() {
        rows.push(("plugin", hex::encode(&keyspace.plugin_hash)));
        rows.push(("unvalidated", unvalidated_name(settings.on_unvalidated()).into()));
        rows.push((
            "plugin budget",
            match settings.plugin_budget {
                0 => "as the plugin declares".into(),
                times => times.to_string(),
            },
        ));
    }
    if settings.policy.starts_with("resolver:") {
        let write_back = match (settings.write_back_never, settings.write_back_delay_ms) {
            (true, _) => "never".into(),
            (false, Some(delay)) => format!("after {delay} ms"),
            (false, None) => "after the default time".into(),
        };
        rows.push(("merge", format!("at {}", merge_name(settings.merge()))));
        rows.push(("write-back", write_back));
    }
    if !keyspace.previous_policy.is_empty() {
        rows.push(("rollback to", keyspace.previous_policy.clone()));
    }
    let former = keyspace.former_plugins.iter();
    rows.extend(
        former.map(|plugin| ("former plugin", format!("{} {}", hex::encode(&plugin.hash), plugin.name))),
    );
    if let Some(kept_ms @ 1..) = settings.conflict_log_ms {
        rows.push(("conflict log", format!("kept for {}", duration(kept_ms))));
    }
    if let Some(kept_ms @ 1..) = settings.change_feed_ms {
        rows.push(("change feed", format!("kept for {}", duration(kept_ms))));
    }
    if !keyspace.restoring.is_empty() {
        rows.push(("restoring", format!("from {}; incomplete", keyspace.restoring)));
    }
    if let Some(ancestors @ 1..) = settings.ancestors {
        rows.push(("ancestors", ancestors.to_string()));
    }
    if let Some(ttl_ms) = settings.ttl_ms.filter(|ttl_ms| *ttl_ms > 0) {
        rows.push(("ttl", format!("{ttl_ms} ms")));
    }
    if settings.key_rate_max > 0 {
        rows.push(("key rate max", format!("{}/s per node", settings.key_rate_max)));
    }
    rows.push(("revision", keyspace.revision.clone()));
    rows.push(("ready", prepared.ready.join(", ")));
    if !prepared.waiting.is_empty() {
        rows.push(("waiting", prepared.waiting.join(", ")));
    }
    rows.extend(keyspace.warnings.iter().map(|warning| ("warning", warning.clone())));
    let lines: Vec<String> = rows.into_iter().map(|(name, value)| format!("{name:<14}{value}")).collect();
    lines.join("\n")
}

/// Formats a duration exactly, in the largest unit that divides it.
pub(super) fn duration(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    let (unit_ms, unit) =
        units.into_iter().find(|(unit_ms, _)| ms.is_multiple_of(*unit_ms)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / unit_ms)
}

fn compaction_name(compaction: Compaction) -> &'static str {
    match compaction {
        Compaction::Unspecified | Compaction::SizeTiered => "size-tiered",
        Compaction::Leveled => "leveled",
    }
}

fn merge_name(merge: Merge) -> &'static str {
    match merge {
        Merge::Unspecified | Merge::Read => "read",
        Merge::Write => "write",
    }
}

fn delete_name(semantics: DeleteSemantics) -> &'static str {
    match semantics {
        DeleteSemantics::UpdateWins => "update-wins",
        DeleteSemantics::DeleteWins => "delete-wins",
        DeleteSemantics::PluginDecides => "plugin-decides",
    }
}

fn unvalidated_name(setting: OnUnvalidated) -> &'static str {
    match setting {
        OnUnvalidated::Unspecified => "unknown",
        OnUnvalidated::Keep => "keep",
        OnUnvalidated::Refuse => "refuse",
    }
}

fn quorums_name(quorums: Quorums) -> &'static str {
    match quorums {
        Quorums::Unspecified => "unknown",
        Quorums::Sloppy => "sloppy",
        Quorums::Strict => "strict",
    }
}

fn durability_name(durability: Durability) -> &'static str {
    match durability {
        Durability::Sync => "sync",
        Durability::Interval => "interval",
        Durability::None => "none",
    }
}

pub(super) fn keyspace_json(keyspace: &proto::Keyspace) -> Value {
    let settings = keyspace.settings.clone().unwrap_or_default();
    let prepared = keyspace.prepared.clone().unwrap_or_default();
    let former = keyspace
        .former_plugins
        .iter()
        .map(|plugin| json!({ "name": plugin.name, "hash": hex::encode(&plugin.hash) }));
    json!({
        "name": keyspace.name,
        "n": settings.n,
        "copies": copies_json(&copies(&settings)),
        "r": settings.r,
        "w": settings.w,
        "policy": settings.policy,
        "plugin_config": crate::output::bytes_json(&settings.plugin_config),
        "plugin_budget": settings.plugin_budget,
        "delete": delete_name(settings.delete_semantics()),
        "durability": durability_name(settings.durability()),
        "siblings_max": settings.siblings_max,
        "write_back_delay_ms": settings.write_back_delay_ms,
        "write_back_never": settings.write_back_never,
        "quorums": quorums_name(settings.quorums()),
        "ttl_ms": settings.ttl_ms,
        "key_rate_max": settings.key_rate_max,
        "on_unvalidated": unvalidated_name(settings.on_unvalidated()),
        "ancestors": settings.ancestors.unwrap_or(0),
        "merge": merge_name(settings.merge()),
        "conflict_log_ms": settings.conflict_log_ms.unwrap_or(0),
        "change_feed_ms": settings.change_feed_ms.unwrap_or(0),
        "compaction": compaction_name(settings.compaction()),
        "previous_policy": Some(&keyspace.previous_policy).filter(|policy| !policy.is_empty()),
        "former_plugins": former.collect::<Vec<_>>(),
        "restoring": Some(&keyspace.restoring).filter(|source| !source.is_empty()),
        "policy_epoch": keyspace.policy_epoch,
        "plugin_hash": hex::encode(&keyspace.plugin_hash),
        "revision": keyspace.revision,
        "thin": keyspace.thin,
        "warnings": keyspace.warnings,
        "ready": prepared.ready,
        "waiting": prepared.waiting,
        "restorable_until_ms": keyspace.restorable_until_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_shows_copies_only_if_a_keyspace_has_some_outside_the_default_datacenter() {
        let keyspace = |copies| proto::Keyspace {
            settings: Some(proto::KeyspaceSettings { n: 3, copies, ..Default::default() }),
            ..Default::default()
        };
        let plain = keyspace(Vec::new());
        let spread = keyspace(crate::args::per_datacenter("us=3,eu=2").unwrap().to_proto());
        assert!(!show(&plain).contains("copies") && !list(std::slice::from_ref(&plain)).contains("COPIES"));
        assert!(show(&spread).contains("\ncopies        us=3,eu=2\n"));
        assert_eq!(keyspace_json(&plain)["copies"], json!({ "default": 3 }));
        assert_eq!(keyspace_json(&spread)["copies"], json!({ "us": 3, "eu": 2 }));
        let both = list(&[plain, spread]);
        assert!(both.contains("default=3") && both.contains("us=3,eu=2"), "{both}");
    }
}
