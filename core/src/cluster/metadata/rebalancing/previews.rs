//! Previews: what edits or a recovery would move and put at risk. They change nothing.

use super::copies::{PendingCopies, in_each};
use super::members::ValidatedEdits;
use crate::base::id::{Millis, NodeId};
use crate::base::ring::{DATACENTERS_MAX, Factors};
use crate::cluster::membership::Membership;
use crate::cluster::metadata::MetadataService;
use crate::model::catalog::KeyspaceEntry;
use crate::model::config::Config;
use crate::model::layout::{Edit, Forecast, Layout, LostShares};
use crate::protocol::admin::{AdminProblem, ChangeEffect, KeyspaceRisk, Preview, When};
use std::collections::BTreeSet;

/// The copies in each datacenter that a preview assumes if the cluster has no keyspaces.
const COPIES_DEFAULT: u32 = 3;

/// Returns what becomes of the change in progress when the layout `before` is edited to `after`.
fn effect_on_change(before: &Layout, after: &Layout) -> Option<ChangeEffect> {
    let (before, after) = (&before.moving.as_ref()?.record, &after.moving.as_ref()?.record);
    Some(match (before.is_aborted, after.is_aborted) {
        _ if before.digest != after.digest => ChangeEffect::Replaced,
        (false, true) => ChangeEffect::Aborted,
        (true, false) => ChangeEffect::Resumed,
        _ => ChangeEffect::Continued,
    })
}

/// Returns the summaries of the changes that are queued in `before`, and would never begin in `after`: because the
/// queue is cleared, or because they are refused when they are due.
fn dropped_changes(before: &Layout, after: &Layout) -> Vec<String> {
    if before.queued.is_empty() {
        return Vec::new();
    }
    let (ended, mut dropped) = (after.projected().ended, Vec::new());
    for record in before.queued.iter().map(|queued| &queued.record) {
        // The two steps of a change have the same digest.
        let outcome = ended.iter().find(|it| it.digest == record.digest && it.summary == record.summary);
        if outcome.is_some_and(|it| it.refusal.is_some()) {
            dropped.push(record.summary.clone());
        }
    }
    dropped
}

impl MetadataService {
    /// Returns what these edits would do, without changing anything.
    pub(in crate::cluster::metadata) fn preview(
        &self,
        membership: &Membership,
        edits: Vec<Edit>,
        when: When,
    ) -> Result<Preview, AdminProblem> {
        self.describe(membership, self.validate_edits(membership, &edits, when, Millis(0))?)
    }

    /// Returns what a recovery without these members would lose, or why it would be refused.
    pub(in crate::cluster::metadata) fn preview_recovery(
        &self,
        config: &Config,
        membership: &Membership,
        lost: Vec<String>,
    ) -> Result<Preview, AdminProblem> {
        let begun = self.recovered_layout(config, membership, &lost, Millis(0))?.0;
        let edits: Vec<Edit> = lost.into_iter().map(Edit::Lose).collect();
        let digest = self.layout().digest_of(&edits);
        let (pending, keyspaces) = (PendingCopies::new(), Vec::new());
        self.describe(membership, ValidatedEdits { edits, digest, begun, queued: None, pending, keyspaces })
    }

    fn describe(&self, membership: &Membership, validated: ValidatedEdits) -> Result<Preview, AdminProblem> {
        let ValidatedEdits { edits, digest, begun: layout, queued, pending, keyspaces } = validated;
        let behind = self.layout().pending().filter(|_| queued.is_some());
        let factors_of = |entry: &KeyspaceEntry| -> Factors {
            let (stored, next) = layout.factors_of(entry);
            (pending.get(&entry.name).cloned().unwrap_or(stored), next)
        };
        let holders = layout.holders_after();
        let under_replicated = self.catalog().keyspaces.values().filter_map(|entry| {
            let (factor, next) = factors_of(entry);
            let factor = next.unwrap_or(factor);
            let is_short = factor.iter().any(|(datacenter, n)| holders.get(&datacenter) < Some(&n));
            (is_short && !KeyspaceEntry::is_log_name(&entry.name))
                .then(|| (entry.name.clone(), factor.total()))
        });
        let distinct: BTreeSet<Factors> = self.editable_keyspaces().map(factors_of).collect();
        let lost: BTreeSet<NodeId> = self.losses(&edits).collect();
        let (shares, mut risks) = (layout.lost_shares(&distinct), Vec::new());
        for entry in self.editable_keyspaces() {
            let shares = shares.get(&factors_of(entry)).copied().unwrap_or_default();
            let has_unsent_writes = self.could_acknowledge_alone(&lost, entry);
            if has_unsent_writes || shares != LostShares::default() {
                risks.push(KeyspaceRisk { keyspace: entry.name.clone(), shares, has_unsent_writes });
            }
        }
        let forecasts: Vec<_> =
            distinct.into_iter().map(|(factor, next)| layout.forecast(factor, next)).collect();
        let changes_shares = |it: &Forecast| it.shares.values().any(|(before, after)| before != after);
        let forecast = match forecasts.into_iter().max_by_key(|it| (changes_shares(it), it.copies)) {
            Some(forecast) => forecast,
            None => {
                let factor = in_each(holders.keys().copied().take(DATACENTERS_MAX), COPIES_DEFAULT)?;
                layout.forecast(factor, None)
            }
        };
        Ok(Preview {
            digest,
            behind: behind.map(|record| record.summary.clone()).collect(),
            under_replicated: under_replicated.collect(),
            lost: lost.into_iter().collect(),
            risks,
            running_change: if queued.is_none() { effect_on_change(self.layout(), &layout) } else { None },
            dropped: if queued.is_none() { dropped_changes(self.layout(), &layout) } else { Vec::new() },
            away: layout.involved().into_iter().filter(|node| !membership.is_in_contact(*node)).collect(),
            edits,
            keyspaces,
            forecast,
            layout,
        })
    }
}
