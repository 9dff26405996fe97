//! Describes the writes behind a version, for causal graphs and for inspection.

use super::values::Value;
use super::{EditLog, RunKind};
use crate::base::id::Dot;
use crate::model::version::{Ancestor, DotSet, Lineage, Past, Stamp, StoredEdit, Version};

/// Returns a version, followed by the earlier writes that it keeps. An edit log has the time only of the first edit of
/// each run, so the others have the default timestamp.
pub fn ancestors(entry @ (dot, version): &(Dot, Version)) -> Vec<Ancestor> {
    if version.log.is_none() {
        return Past::of(*dot, version).ancestors().to_vec();
    }
    let log = EditLog::of([entry].into_iter());
    let write = |dot, dots, stamp| Ancestor {
        lineage: Lineage { era: None, dots },
        dot: Some(dot),
        stamp,
        content_type: None,
        has_value: true,
        edit: None,
    };
    let writes = DotSet::union([&log.contained(), &log.deleted, &DotSet::only(*dot)].into_iter());
    let lacks_base = log.checkpoint.as_ref().is_some_and(|it| it.tips.contains(*dot))
        || log.runs.iter().any(|run| run.first == *dot && run.points[0].value == Value::Lost);
    let attempt = log.attempts.iter().find(|attempt| attempt.dot == *dot);
    let mut all = vec![Ancestor {
        has_value: version.content.value().is_some(),
        edit: attempt.map(|it| StoredEdit { id: it.id, previous: dot.counter - 1, lacks_base }),
        ..write(*dot, writes.clone(), version.stamp)
    }];
    for run in &log.runs {
        for point in
            run.points.iter().filter(|it| it.counter >= run.first.counter && run.dot(it.counter) != *dot)
        {
            let stamp = if point.counter == run.first.counter { run.stamp } else { Stamp::default() };
            // An unmerged put follows more writes than its value has.
            let dots = if run.kind == RunKind::AsSent {
                run.span(point.counter)
            } else {
                run.seen_at(point.counter)
            };
            all.push(write(run.dot(point.counter), dots.intersection(&writes), stamp));
        }
    }
    all
}
