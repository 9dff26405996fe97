//! Explains one key from the copies of its replicas, without repairing them.

use super::answers::{self, Plugin};
use super::messages::{self, VERSIONS_MAX, Writers};
use super::{Keyspace, history, log};
use crate::cluster::directory::Directory;
use crate::services::messages::convert;
use bytes::Bytes;
use merganser_core::base::id::Dot;
use merganser_core::cluster::conflict::{self, Answer, Conflict};
use merganser_core::model::catalog::Policy;
use merganser_core::model::request::{Inspection, SiblingView};
use merganser_core::model::version::KeyState;
use merganser_plugin_host::Host;
use merganser_proto::v1::{self, policy_answer::Kind};
use prost::Message;
use std::sync::Arc;
use tonic::Status;

const ENTRIES_MAX: u32 = 10;

pub(super) async fn explain(
    keyspace: &Keyspace<'_>,
    request: v1::ExplainRequest,
) -> Result<v1::ExplainReply, Status> {
    let key = keyspace.key(request.key, &request.sort_key)?;
    let found = keyspace.inspect(key.clone()).await?;
    let logged = log::page(
        keyspace,
        v1::ConflictLogRequest { key: key.clone(), limit: ENTRIES_MAX, ..Default::default() },
        log::KeyCheck::Known(&found),
    )
    .await;
    let (entries, log_note) = match (logged, log::why_none(&keyspace.entry)) {
        (Ok(page), _) => (page.entries, String::new()),
        (_, Some(why)) => (Vec::new(), why.into()),
        (Err(status), None) => {
            (Vec::new(), format!("the conflict log could not be read: {}", status.message()))
        }
    };
    let (host, directory) = (Arc::clone(&keyspace.shared().host), Arc::clone(&keyspace.shared().directory));
    let explained = move || {
        let (entry, live) = (&found.entry, found.joined.live_at(found.viewed_at));
        let (versions, writers) = (conflict::versions(entry, &key, &live), Writers::of(&found, &directory));
        let conflict = Conflict::of(entry, key.clone(), &live);
        let answer = match &conflict {
            Some(conflict) => answers::of_policy(&host, entry, conflict),
            None => without_conflict(&host, &found, &key, &versions),
        };
        let listed = &versions[..versions.len().min(VERSIONS_MAX)];
        let mut reply = v1::ExplainReply {
            policy: convert::policy_text(&entry.settings.policy),
            policy_epoch: entry.epoch,
            versions: messages::versions(listed, &writers),
            ancestors: conflict.map(|conflict| messages::ancestors(&conflict.bases)).unwrap_or_default(),
            // The versions matter most when this node cannot run the plugin.
            answer: Some(
                answer.unwrap_or_else(|status| answers::without_value(Kind::Failed, status.message())),
            ),
            replicas: replicas(&found, listed, &directory),
            history: history::of(&live, listed, &writers),
            context: found.context.clone(),
            entries,
            log_note,
        };
        let whole = request.whole.and_then(|dot| messages::position(listed, dot));
        messages::fit(
            reply.encoded_len(),
            &mut reply.versions,
            &mut reply.ancestors,
            &mut reply.answer,
            whole,
        );
        Ok(reply)
    };
    keyspace.compute(explained).await
}

/// Returns the answer for a lattice, or for a key with at most one version.
fn without_conflict(
    host: &Arc<Host>,
    found: &Inspection,
    key: &Bytes,
    versions: &[SiblingView],
) -> Result<v1::PolicyAnswer, Status> {
    let valid: Vec<_> = versions
        .iter()
        .filter(|one| one.apart.is_none())
        .filter_map(|one| Some((one.content.clone()?, one)))
        .collect();
    if let Policy::Lattice(plugin) = &found.entry.settings.policy {
        for (state, _) in &valid {
            if let Some(failure) = Plugin::attached(host, plugin, &found.entry)?.unreadable(key, state)? {
                return Ok(failure);
            }
        }
    }
    Ok(match (&valid[..], &found.entry.settings.policy) {
        ([], _) if found.joined.is_unwritten() => {
            answers::without_value(Kind::NotFound, "no reachable replica has the key")
        }
        ([], Policy::Lattice(_)) if !versions.is_empty() => {
            answers::without_value(Kind::Siblings, "no operand is valid")
        }
        ([], _) => answers::of(&Answer::Deleted, "the key was deleted or has expired"),
        ([_, _, ..], Policy::Lattice(plugin)) => {
            let plugin = Plugin::attached(host, plugin, &found.entry)?;
            plugin.merge(key, valid.into_iter().map(|(value, _)| value).collect())?
        }
        ([(value, version), ..], policy) => {
            let reason = match policy {
                Policy::Lww => "the version with the highest timestamp wins, and no other is kept",
                Policy::Atomic => "this is the highest accepted version; a get confirms it with a majority",
                Policy::Lattice(_) => "all valid operands are merged into one state",
                _ if version.receipt.is_some() => "the only version is a stored resolution",
                _ => "there is only one version",
            };
            answers::of(
                &Answer::Value { value: value.clone(), content_type: version.content_type.clone() },
                reason,
            )
        }
    })
}

fn replicas(found: &Inspection, versions: &[SiblingView], directory: &Directory) -> Vec<v1::ReplicaCopy> {
    let current = dots(&found.joined);
    let describe = |state: &KeyState| {
        let own = dots(state);
        let holds = |version: &SiblingView| match state {
            // A merged state is held by whoever has all its operands.
            KeyState::Lattice(_) => version.dots.iter().all(|dot| state.covers(*dot, version.stamp)),
            _ => version.dots.iter().any(|dot| own.contains(dot)),
        };
        v1::ReplicaCopy {
            versions: (0..)
                .zip(versions)
                .filter(|(_, version)| holds(version))
                .map(|(index, _)| index)
                .collect(),
            outdated: own.iter().filter(|dot| !current.contains(dot)).count() as u32,
            current: state.digest_of_versions() == found.joined.digest_of_versions(),
            ..Default::default()
        }
    };
    let copies = found.copies.iter().map(|(node, copy)| match copy {
        Ok(state) => v1::ReplicaCopy { node: directory.name(*node), ..describe(state) },
        Err(error) => {
            v1::ReplicaCopy { node: directory.name(*node), error: error.clone(), ..Default::default() }
        }
    });
    copies.collect()
}

/// Returns the dots of the versions that a later write would replace. A lattice merges instead.
fn dots(state: &KeyState) -> Vec<Dot> {
    match state {
        KeyState::Causal(siblings) => siblings.iter().map(|(dot, _)| *dot).collect(),
        KeyState::Lww(register) => register.winner.iter().map(|(dot, _)| *dot).collect(),
        KeyState::Atomic(_) => state.live_dots(),
        KeyState::Lattice(_) => Vec::new(),
    }
}
