//! Resolves a conflict with a three-way plugin, which takes one call for each pair of values.

use super::convert;
use merganser_core::model::plugin::{Base, MergeReport, PluginAnswer, PluginCall, PluginSibling};
use merganser_core::model::three_way::fold;
use merganser_plugin_host::{self as host, Answer, Call, Failure, KeyInfo, Report};

/// Siblings and their common ancestors.
pub(super) struct Conflict {
    siblings: Vec<PluginSibling>,
    bases: Vec<Base>,
}

impl Conflict {
    /// Returns the conflict of a call, if it comes from a keyspace that keeps ancestors.
    pub(super) fn of(call: &PluginCall) -> Option<Conflict> {
        match call {
            PluginCall::Resolve { siblings, bases, .. } if !bases.is_empty() => {
                Some(Conflict { siblings: siblings.clone(), bases: bases.clone() })
            }
            _ => None,
        }
    }

    pub(super) fn base_bytes(&self) -> usize {
        self.bases.iter().map(Base::size_bytes).sum()
    }

    /// Merges all siblings.
    pub(super) fn merge(
        &self,
        key: &KeyInfo,
        mut call: impl FnMut(&Call) -> (Result<Answer, Failure>, Option<Report>),
    ) -> (Result<Answer, Failure>, Option<Box<MergeReport>>) {
        let mut merge = |base, left: &PluginSibling, right: &PluginSibling| {
            let base = match base {
                Base::Value { value, content_type } => {
                    host::Base::Value { value, content_type: convert::content_type(content_type) }
                }
                Base::None => host::Base::None,
                Base::Lost | Base::Merged { .. } | Base::Replay { .. } => host::Base::Lost,
            };
            let [left, right] = [left, right].map(|side| convert::sibling(side.clone()));
            let (answer, report) = call(&Call::ThreeWay { key: key.clone(), base, left, right });
            let report = report.map(|Report { discarded, coincided }| {
                Box::new(MergeReport { discarded, coincided, is_unknown: false })
            });
            answer.map(|answer| convert::answer(Ok(answer), report))
        };
        let mut total_report = None;
        let answer = fold(&self.siblings, &self.bases, &mut merge).and_then(|answer| match answer {
            PluginAnswer::Keep { value, content_type, report } => {
                total_report = report;
                Ok(Answer::Keep { value, content_type: convert::content_type(content_type) })
            }
            PluginAnswer::Delete => Ok(Answer::Delete),
            PluginAnswer::Unresolved(reason) => Ok(Answer::Unresolved(reason)),
            _ => Err(Failure::BadAnswer("not a verdict".into())),
        });
        (answer, total_report)
    }
}
