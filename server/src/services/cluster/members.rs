//! Converts membership changes between protobuf and core's types: edits, previews and progress. The gRPC
//! methods are in `cluster`.

use crate::cluster::directory::Directory;
use crate::node::inbox::Snapshot;
use crate::services::messages::{copies, problem};
use merganser_core::base::id::NodeId;
use merganser_core::model::layout::{Admission, Edit, Layout, MEMBERS_MAX, MoveRecord, Phase, Remedy};
use merganser_core::protocol::admin::{
    AdminRequest, ChangeEffect, CopiesChange, KeyspaceRisk, Preview, When,
};
use merganser_proto::v1::{self, edit};
use tonic::Status;

/// Enough to add every member and set its weight and zone.
const EDITS_MAX: usize = 3 * MEMBERS_MAX;

pub(super) fn edits(given: Vec<v1::Edit>) -> Result<Vec<Edit>, Status> {
    if given.len() > EDITS_MAX {
        return Err(problem::invalid("edits", format!("must be at most {EDITS_MAX}")));
    }
    let edit = |v1::Edit { node, change }| match change {
        Some(edit::Change::Add(_)) => Ok(Edit::Add(node)),
        Some(edit::Change::Leave(_)) => Ok(Edit::Leave(node)),
        Some(edit::Change::Lose(_)) => Ok(Edit::Lose(node)),
        Some(edit::Change::Weight(weight)) => Ok(Edit::Weight(node, weight)),
        Some(edit::Change::Zone(zone)) => Ok(Edit::Zone(node, zone)),
        Some(edit::Change::ReplaceBy(new)) => Ok(Edit::Replace(node, new)),
        Some(edit::Change::Copies(_) | edit::Change::LoseDatacenter(_)) if !node.is_empty() => {
            Err(problem::invalid("edits", "`node` must be empty with `copies` and `lose_datacenter`"))
        }
        Some(edit::Change::Copies(v1::KeyspaceCopies { keyspace, copies })) => match &copies[..] {
            [only] if only.datacenter.is_empty() => Ok(Edit::CopiesInEach(keyspace, only.n)),
            all => Ok(Edit::Copies(keyspace, copies::from_proto(all)?)),
        },
        Some(edit::Change::LoseDatacenter(name)) => {
            Ok(Edit::LoseDatacenter(copies::datacenter("lose_datacenter", &name)?))
        }
        None => Err(problem::invalid("edits", "each edit must specify a change".to_owned())),
    };
    given.into_iter().map(edit).collect()
}

pub(super) fn when(queue: bool) -> When {
    if queue { When::Queued } else { When::Now }
}

pub(super) fn preview_request(request: v1::PreviewRequest) -> Result<AdminRequest, Status> {
    let edits = edits(request.edits)?;
    if !request.recovery {
        return Ok(AdminRequest::Preview(edits, when(request.queue)));
    }
    if request.queue {
        return Err(problem::invalid("queue", "a recovery cannot be queued"));
    }
    let name = |edit| match edit {
        Edit::Lose(name) => Ok(name),
        _ => Err(problem::invalid("edits", "a recovery takes only `lose`")),
    };
    Ok(AdminRequest::PreviewRecovery { lost: edits.into_iter().map(name).collect::<Result<_, _>>()? })
}

pub(super) fn preview(preview: Preview, directory: &Directory) -> v1::PreviewReply {
    let Preview {
        digest,
        edits,
        behind,
        layout,
        forecast,
        under_replicated,
        lost,
        risks,
        running_change,
        dropped,
        away,
        keyspaces,
    } = preview;
    let share = |(node, (before, after)): (NodeId, (f64, f64))| v1::Share {
        node: directory.name(node),
        before,
        after: if layout.is_absent(node) { 0.0 } else { after },
    };
    let flow = |((from, to), share)| v1::Flow { from: directory.name(from), to: directory.name(to), share };
    let keyspace = |CopiesChange { keyspace, before, after, r, w }| v1::CopiesChange {
        keyspace,
        before: copies::to_proto(&before),
        after: copies::to_proto(&after),
        r,
        w,
    };
    let risk = |KeyspaceRisk { keyspace, shares, has_unsent_writes }| v1::KeyspaceRisk {
        keyspace,
        lost_share: shares.lost,
        stranded_share: shares.stranded,
        unsent_writes: has_unsent_writes,
    };
    let running_change = match running_change {
        None => v1::ChangeEffect::Unspecified,
        Some(ChangeEffect::Aborted) => v1::ChangeEffect::Aborted,
        Some(ChangeEffect::Resumed) => v1::ChangeEffect::Resumed,
        Some(ChangeEffect::Replaced) => v1::ChangeEffect::Replaced,
        Some(ChangeEffect::Continued) => v1::ChangeEffect::Continued,
    };
    v1::PreviewReply {
        plan: digest.to_string(),
        edits: edits.iter().map(Edit::to_string).collect(),
        copies: forecast.copies as u32,
        shares: forecast.shares.into_iter().map(share).collect(),
        flows: forecast.flows.into_iter().filter(|((_, to), _)| !layout.is_absent(*to)).map(flow).collect(),
        voters: forecast.voters.into_iter().map(|node| directory.name(node)).collect(),
        awaited: directory.names(&layout.involved()),
        away: directory.names(&away),
        thin: under_replicated.into_iter().collect(),
        copies_in_one_zone: forecast.copies_in_one_zone.map(|copies| copies as u32),
        lost_share: risks.iter().map(|risk| risk.shares.lost).fold(0.0, f64::max),
        lost: directory.names(&lost),
        risks: risks.into_iter().map(risk).collect(),
        running_change: running_change.into(),
        dropped,
        behind,
        keyspaces: keyspaces.into_iter().map(keyspace).collect(),
    }
}

pub(super) fn members(layout: &Layout, remedy: Option<&Remedy>) -> v1::Members {
    let names = |is_so: &dyn Fn(NodeId) -> bool| {
        let members = layout.members.iter().filter(|member| is_so(member.ring.id));
        members.map(|member| member.name.clone()).collect()
    };
    let moving = layout.moving.as_ref().map(|moving| v1::Move {
        phase: match moving.phase {
            Phase::Copy => v1::Phase::Copy,
            Phase::Join => v1::Phase::Join,
            Phase::Switch => v1::Phase::Switch,
            Phase::Back => v1::Phase::Back,
            Phase::Settled => v1::Phase::Settled,
        }
        .into(),
        paused: moving.is_paused,
        arrived_share: moving.arrived().share(),
        arc_share: moving.joint().map_or(0.0, |arc| arc.share()),
        ..ended(&moving.record)
    });
    let involved = layout.involved();
    v1::Members {
        invited: names(&|node| layout.is_invited(node)),
        candidates: names(&|node| layout.admission(node) == Admission::Candidate),
        lost: names(&|node| layout.is_absent(node)),
        involved: names(&|node| involved.contains(&node)),
        removal_edits: match remedy {
            Some(Remedy::Commit(edits)) => edits.iter().map(Edit::to_string).collect(),
            Some(Remedy::Abort) | None => Vec::new(),
        },
        blocked_by_lost: moving.is_some() && remedy.is_some(),
        moving,
        ended: layout
            .ended
            .iter()
            .map(|record| v1::Move {
                refusal: layout.refusal_of(record).unwrap_or_default(),
                ..ended(record)
            })
            .collect(),
        queued: layout
            .queued
            .iter()
            .map(|queued| v1::Move { phase: v1::Phase::Queued.into(), ..ended(&queued.record) })
            .collect(),
    }
}

fn ended(record: &MoveRecord) -> v1::Move {
    v1::Move {
        plan: record.digest.to_string(),
        summary: record.summary.clone(),
        phase: v1::Phase::Ended.into(),
        aborted: record.is_aborted,
        began_ms: record.began.0,
        since_ms: record.since.0,
        ..v1::Move::default()
    }
}

pub(super) fn transfer(snapshot: &Snapshot, directory: &Directory, mb_per_s: u64) -> v1::Transfer {
    let view = &snapshot.transfer;
    v1::Transfer {
        done: view.is_done,
        progress: view.progress,
        keys_sent: view.keys_sent,
        bytes_sent: view.bytes_sent,
        idle_ms: view.idle_ms,
        waits_for: directory.names(&view.waits_for),
        unreported: directory.names(&snapshot.unreported),
        stored_bytes: snapshot.stored_bytes,
        bytes_per_s_max: mb_per_s << 20,
        bytes_per_s: view.bytes_per_s,
        left_ms: view.left_ms,
        last_error: view
            .last_error
            .iter()
            .map(|(to, why)| format!("to {}: {why}", directory.name(*to)))
            .collect(),
    }
}
