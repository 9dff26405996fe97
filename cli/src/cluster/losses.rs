//! Describes lost members: what a preview puts at risk, and how `cluster status` advises to go on without them.

use super::moves::flag;
use merganser_client::proto::{ChangeEffect, KeyspaceRisk, Members, PreviewReply};
use serde_json::{Value, json};

/// Returns the command that leads on without the lost members, unless a change must end first.
pub(super) fn remedy(members: &Members) -> Option<String> {
    if !members.removal_edits.is_empty() {
        let flags: Vec<String> = members.removal_edits.iter().map(|edit| flag(edit)).collect();
        return Some(format!("merganser cluster preview {}", flags.join(" ")));
    }
    members.blocked_by_lost.then(|| "merganser cluster abort".to_owned())
}

/// Says what to do about the lost members.
pub(super) fn advice(members: &Members) -> String {
    let otherwise = match remedy(members) {
        Some(command) => format!("run `{command}`"),
        None if members.moving.is_some() => "remove them when the change has ended".to_owned(),
        None => "remove them with `merganser cluster preview --leave NAMES`".to_owned(),
    };
    format!("start them with empty directories, or {otherwise}")
}

/// Formats a share of the keys, without rounding it to none or all.
fn percent(share: f64) -> String {
    let percent = if share < 1.0 { (share * 100.0).clamp(0.1, 99.9) } else { 100.0 };
    format!("{percent:.1} %")
}

/// Returns the warnings of a preview about lost disks.
pub(super) fn preview_lines(reply: &PreviewReply) -> Vec<String> {
    let mut lines = Vec::new();
    let effect = match reply.running_change() {
        ChangeEffect::Unspecified => None,
        ChangeEffect::Aborted => {
            Some("is ABORTED, because the old replicas serve more keys than the new ones")
        }
        ChangeEffect::Resumed => {
            Some("is RESUMED, because the new replicas serve more keys than the old ones")
        }
        ChangeEffect::Replaced => Some("is REPLACED by this one, because some keys have only lost replicas"),
        ChangeEffect::Continued => Some("GOES ON without the lost members"),
    };
    lines.extend(effect.map(|effect| format!("the running change {effect}")));
    for change in &reply.dropped {
        lines.push(format!("DROPPED: a queued change will not start ({change})"));
    }
    // A running change leaves copies on members that are not their key's replicas at present.
    let bound = if effect.is_some() { "up to " } else { "" };
    for KeyspaceRisk { keyspace, lost_share, stranded_share, .. } in &reply.risks {
        if *lost_share > 0.0 {
            let share = percent(*lost_share);
            lines.push(format!(
                "DATA LOSS in {keyspace}: for {bound}{share} of its keys, every replica is on a lost disk"
            ));
        }
        if *stranded_share > 0.0 {
            lines.push(format!(
                "UNAVAILABLE in {keyspace}: the running change moves {} of its keys to lost members; the present \
                 replicas keep them, and they are served again once the lost members are removed",
                percent(*stranded_share)
            ));
        }
    }
    if effect.is_some() && reply.lost_share > 0.0 {
        lines.push(
            "keys that the running change has already copied to other members, or not yet removed from them, \
             survive, but may lack recent writes"
                .into(),
        );
    }
    if !reply.lost.is_empty() {
        let unsent = reply.risks.iter().filter(|risk| risk.unsent_writes).map(|risk| risk.keyspace.as_str());
        let which = match unsent.collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => "that can be writes at a level below their keyspace's W".to_owned(),
            names => format!("that can be any write to {names} that no other member has received yet"),
        };
        lines.push(format!(
            "AT RISK: acknowledged writes that are only on {} are lost; {which}",
            reply.lost.join(", ")
        ));
    }
    lines
}

pub(super) fn risk_json(risk: &KeyspaceRisk) -> Value {
    let KeyspaceRisk { keyspace, lost_share, stranded_share, unsent_writes } = risk;
    json!({
        "keyspace": keyspace,
        "lost_share": lost_share,
        "stranded_share": stranded_share,
        "unsent_writes": unsent_writes,
    })
}

pub(super) fn effect_name(effect: ChangeEffect) -> Option<&'static str> {
    match effect {
        ChangeEffect::Unspecified => None,
        ChangeEffect::Aborted => Some("aborted"),
        ChangeEffect::Resumed => Some("resumed"),
        ChangeEffect::Replaced => Some("replaced"),
        ChangeEffect::Continued => Some("continued"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_not_overstated() {
        let line = |lost_share, effect: ChangeEffect| {
            let risks = vec![KeyspaceRisk { keyspace: "k".into(), lost_share, ..Default::default() }];
            preview_lines(&PreviewReply { risks, running_change: effect.into(), ..Default::default() })
                .join("\n")
        };
        assert!(line(1.0, ChangeEffect::Unspecified).contains("for 100.0 % of"));
        assert!(line(0.9999, ChangeEffect::Unspecified).contains("for 99.9 % of"));
        assert!(line(1.0, ChangeEffect::Continued).contains("for up to 100.0 % of"));
    }
}
