//! L11: a merge loses no data that it could have kept.
//!
//! The other laws compare a plugin's results with each other, so a merge satisfies them if it loses data
//! consistently. This one reads the values, and compares the result with the edits. That needs assumptions about
//! what a value means, so everything that its cases show is only a warning, even if it violates another law.

mod cases;
mod compare;
mod edit;
mod unions;

use bytes::Bytes;
use serde_json::Value;

use crate::call::{Answer, Base};
use crate::laws::advice;
use crate::laws::case::Case;
use crate::laws::checker::{Checker, Outcome, Stop, Violation};
use crate::laws::difference::shown;
use crate::laws::document::Format;
use crate::laws::law::Law;
use crate::laws::possible::Rule;
use crate::laws::{lattice, resolver, three_way};
use crate::plugin::World;
use crate::report::Report;
use crate::text::printable;
pub(super) use cases::Cases;
use compare::{Kind, Loss, Segment, losses};
use unions::Union;

/// The reason of a violation in a binary value. One case shows little, because both bytes may belong to one field.
pub(super) const NEVER_COMBINES: &str =
    "the sides changed different bytes, and no result ever had both changes";
/// The most bytes of a path that are shown.
const PATH_BYTES_MAX: usize = 160;

pub(super) fn evaluate(checker: &Checker<'_>, case: &Case) -> Outcome {
    let evaluate = || match checker.world {
        World::ThreeWay => {
            keeps_data(checker, case)?;
            under(Law::Order, three_way::evaluate(checker, Law::Order, case))
        }
        World::Resolver => {
            keeps_data(checker, case)?;
            under(Law::Order, resolver::evaluate(checker, Law::Order, &case.items))
        }
        World::Lattice => {
            under(Law::Canonical, lattice::tells_states_apart(checker, &case.values()))?;
            keeps_data(checker, case)?;
            under(Law::Order, lattice::evaluate(checker, Law::Order, &case.values()))
        }
        World::ReplicatedType => under(Law::Canonical, lattice::tells_states_apart(checker, &case.values())),
    };
    evaluate().map_err(Stop::warning)
}

/// Attributes a violation to `law`, unless it names one.
fn under(law: Law, outcome: Outcome) -> Outcome {
    match outcome {
        Err(Stop::Violated(violation)) => {
            Err(Violation { law: violation.law.or(Some(law)), ..*violation }.into())
        }
        _ => Ok(()),
    }
}

/// Returns the result of a case with two values, which is empty for a delete, unless they stay unresolved.
fn merged(checker: &Checker<'_>, case: &Case) -> Outcome<(Option<Bytes>, Option<Report>)> {
    let (answer, report) = match (checker.world, &case.base, &case.items[..]) {
        (World::ThreeWay, Some(base), [left, right]) => checker.reported_three_way(base, left, right)?,
        (World::Resolver, _, [_, _]) => (checker.resolve(&case.items)?, None),
        (World::Lattice, _, [_, _]) => {
            let merged = checker.merge(&case.values().iter().collect::<Vec<_>>());
            (Answer::Value(merged?), None)
        }
        _ => return Err(Stop::Inapplicable),
    };
    let result = match answer {
        Answer::Keep { value, .. } | Answer::Value(value) => {
            checker.require_valid(&value)?;
            Some(value)
        }
        Answer::Delete => Some(Bytes::new()),
        _ => None,
    };
    Ok((result, report))
}

fn keeps_data(checker: &Checker<'_>, case: &Case) -> Outcome {
    let (Some(result), report) = merged(checker, case)? else { return Ok(()) };
    let ([left, right], base) =
        (<[Bytes; 2]>::try_from(case.values()).map_err(|_| Stop::Inapplicable)?, &case.base);
    let admits_a_loss = report.as_ref().is_some_and(|report| !report.discarded.is_empty());
    let Some(format) = Format::of(&case.inputs()) else {
        let is_whole = checker.edits.rule(&[] as &[&str]) == Some(Rule::Whole);
        if base.is_none() || admits_a_loss || is_whole {
            return Err(Stop::Inapplicable);
        }
        return match case.inputs().contains(&result) {
            true => {
                Err(violation(NEVER_COMBINES, &result, "both changes".into(), advice::lost_edit(Some("")))
                    .into())
            }
            false => Ok(()),
        };
    };
    // Nothing shows who changed what if the base is lost, and edits of neighboring lines may be one conflict.
    if admits_a_loss && (*base == Some(Base::Lost) || format != Format::Json) {
        return Ok(());
    }
    let parse = |value: &Bytes| format.parse(value).ok_or(Stop::Inapplicable);
    let sides = [&parse(&left)?, &parse(&right)?];
    let old = match base {
        Some(Base::Value { value, .. }) => Some(parse(value)?),
        _ => None,
    };
    let tree = match sides[0] {
        Value::Object(_) if result.is_empty() => Value::Object(Default::default()),
        Value::Array(_) if result.is_empty() => Value::Array(Vec::new()),
        _ => parse(&result)?,
    };
    for loss in losses(&checker.edits, format, old.as_ref(), sides, &tree) {
        let is_fault = match loss.kind {
            Kind::Discarded => report.is_some() && !admits_a_loss,
            Kind::Coincided => report == Some(Report::default()) && *base != Some(Base::Lost),
            Kind::Deduplicated => keeps_repetitions(checker, case, format)?,
            _ if base.is_some() => true,
            _ => Union { checker, case, format, sides, result: &tree }.is_fault(&loss)?,
        };
        if is_fault {
            return Err(explain(&loss, base.as_ref(), format, &result).into());
        }
    }
    Ok(())
}

/// Returns whether a three-way merge keeps repeated elements if only one side has changed. If not, it merges sets.
fn keeps_repetitions(checker: &Checker<'_>, case: &Case, format: Format) -> Outcome<bool> {
    let (Some(Base::Value { value: base, .. }), [_, _]) = (&case.base, &case.items[..]) else {
        return Ok(false);
    };
    let mut one_sided = case.clone();
    let unchanged = usize::from(case.items[1].content.as_ref() == Some(base));
    one_sided.items[unchanged].content = Some(base.clone());
    let result = merged(checker, &one_sided)?.0;
    let values = [Some(base), one_sided.items[1 - unchanged].content.as_ref(), result.as_ref()];
    let [Some(old), Some(new), Some(result)] = values.map(|value| format.parse(value?)) else {
        return Ok(false);
    };
    let found = losses(&checker.edits, format, Some(&old), [&old, &new], &result);
    Ok(found.iter().all(|loss| loss.kind != Kind::Deduplicated))
}

fn explain(loss: &Loss, base: Option<&Base>, format: Format, result: &Bytes) -> Violation {
    let (mut place, mut parent) = (String::new(), None);
    let mut pattern = String::new();
    for segment in &loss.path {
        parent = Some(printable(&pattern, PATH_BYTES_MAX));
        let name = segment.as_ref().replace('~', "~0").replace('/', "~1");
        pattern += &format!("/{name}");
        match segment {
            Segment::Member(_) => place += &format!("/{name}"),
            Segment::Labeled { label, value } => place += &format!("[{label}={value}]"),
            Segment::Element => {}
        }
    }
    let value = match (format, loss.value.as_str()) {
        (Format::List(_), Some(item)) => shown(item.as_bytes()),
        _ => shown(loss.value.to_string().as_bytes()),
    };
    let place = match loss.path.last() {
        _ if place.is_empty() => String::new(),
        Some(Segment::Element) => format!(" in {}", printable(&place, PATH_BYTES_MAX)),
        _ => format!(" at {}", printable(&place, PATH_BYTES_MAX)),
    };
    let parent = parent.as_deref();
    let (reason, advice) = match (loss.kind, base) {
        (Kind::Discarded, _) => {
            ("one side's change is discarded, but the report lists nothing", advice::hidden_loss())
        }
        (Kind::Coincided, _) => {
            ("both sides made the same change, but the report lists nothing", advice::hidden_coincidence())
        }
        (Kind::Altered, _) => ("the result has a value that nobody wrote", advice::altered()),
        (Kind::BothLost, Some(_)) => ("the sides conflict, and both changes are lost", advice::both_lost()),
        (Kind::Deduplicated, _) => ("a repeated element occurs less often", advice::lost_edit(parent)),
        (Kind::Restored, _) => ("a removal is undone", advice::undone_removal(parent)),
        (_, None) => ("data is dropped, although small and plain entries are kept", advice::dropped()),
        (_, Some(Base::None)) => ("data of a concurrent creation is lost", advice::lost_creation()),
        (_, Some(Base::Lost)) => {
            ("the base is lost, and data is dropped without a report", advice::lost_base())
        }
        (Kind::Missing, _) => ("data that nobody removed is lost", advice::lost_edit(parent)),
        (Kind::Reverted, _) => ("an edit that conflicts with no other is lost", advice::lost_edit(parent)),
    };
    let expected = match loss.kind {
        Kind::Discarded => format!("a report of the conflict{place}"),
        Kind::Coincided => format!("a report of the equal change{place}"),
        Kind::Deduplicated => format!("every {value}{place}"),
        Kind::Restored => format!("no {value}{place}"),
        Kind::BothLost => format!("either change, such as {value}{place}"),
        _ => format!("{value}{place}"),
    };
    violation(reason, result, expected, advice)
}

fn violation(reason: &'static str, result: &Bytes, expected: String, advice: advice::Advice) -> Violation {
    Violation {
        captions: ["result", "expected"],
        advice: Some(advice),
        ..Violation::new(reason, shown(result), &expected)
    }
}
