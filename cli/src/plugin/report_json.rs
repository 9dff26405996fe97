//! The JSON form of a law report. A counterexample in it is complete, so `plugin check --replay` can read it
//! back and evaluate it again.
//!
//! Actors are hexadecimal strings, because JavaScript and jq round 64-bit numbers.

use crate::{failure::Failure, output::bytes_json};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use merganser_plugin_host::{
    Base, Sibling,
    laws::{Case, Counterexample, Finding, Law, Report, Step, Verdict},
};
use serde_json::{Value, json};
use std::path::Path;

/// The largest report that is read back.
const REPORT_BYTES_MAX: u64 = 256 << 20;

pub(super) fn of(report: &Report) -> Value {
    let finding = |Finding { law, cases, verdict }: &Finding| {
        let (name, example) = match verdict {
            Verdict::Holds => ("holds", None),
            Verdict::NotTried => ("not_tried", None),
            Verdict::Warned(example) => ("warned", Some(example)),
            Verdict::Refused(example) => ("refused", Some(example)),
        };
        json!({
            "law": law.number(),
            "meaning": report.world.map(|world| law.meaning(world)),
            "cases": cases,
            "verdict": name,
            "counterexample": example.map(|example| of_example(example)),
        })
    };
    let rejected = report.rejected_samples.iter();
    json!({
        "refused": report.refused(),
        "denied": report.denied(),
        "settings": report.settings,
        "complete": report.is_complete(),
        "deadline_passed": report.deadline_passed,
        "timed_out": report.timed_out,
        "values": report.values,
        "results": {
            "merged": report.results.merged,
            "deleted": report.results.deleted,
            "unresolved": report.results.unresolved,
        },
        "notes": report.notes(),
        "seed": report.seed,
        "cases": report.cases(),
        "findings": report.findings.iter().map(finding).collect::<Vec<_>>(),
        "rejected_samples": rejected
            .map(|(index, message)| json!({ "sample": index, "message": message }))
            .collect::<Vec<_>>(),
        "most": {
            "fuel": report.most.fuel,
            "memory_bytes": report.most.memory_bytes,
            "micros": report.most.micros,
        },
        "budget": report.budget,
        "budget_needed": report.budget_needed,
    })
}

pub(super) fn of_example(example: &Counterexample) -> Value {
    let Case { key, items, base, steps, generator_seed } = &example.case;
    let actor = |actor: &u64| format!("{actor:016x}");
    let items = example.labels.iter().zip(items).map(|(label, item)| {
        let dots = item.dots.iter().map(|dot| json!({ "actor": actor(&dot.0), "counter": dot.1 }));
        json!({
            "label": label,
            "content": item.content.as_deref().map(bytes_json),
            "content_type": item.content_type,
            "dots": dots.collect::<Vec<_>>(),
            "millis": item.millis,
            "logical": item.logical,
        })
    });
    let steps = steps.iter().map(|step| match step {
        Step::Apply { actor: by, operation, with_context } => {
            json!({ "actor": actor(by), "operation": bytes_json(operation), "with_context": with_context })
        }
        Step::Sync { from, to } => json!({ "from": actor(from), "to": actor(to) }),
    });
    let base = base.as_ref().map(|base| match base {
        Base::Value { value, content_type } => {
            json!({ "kind": "value", "content": bytes_json(value), "content_type": content_type })
        }
        Base::None => json!({ "kind": "none" }),
        Base::Lost => json!({ "kind": "lost" }),
    });
    json!({
        "found_under": example.found_under.number(),
        "key": bytes_json(key),
        "items": items.collect::<Vec<_>>(),
        "base": base,
        "steps": steps.collect::<Vec<_>>(),
        "generator_seed": generator_seed.as_deref().map(bytes_json),
        "reason": example.reason,
        "left": example.left,
        "right": example.right,
        "difference": example.difference,
        "consequence": example.advice.consequence,
        "remedy": example.advice.remedy,
    })
}

/// Reads the counterexamples of a report, each with the law under which it was found.
pub(super) fn counterexamples(file: &Path) -> Result<Vec<(Law, Case)>> {
    let text = merganser_server::text::read(file, REPORT_BYTES_MAX)
        .with_context(|| format!("failed to read {}", file.display()))?;
    let invalid = |what: &str| {
        let hint = "pass the output of a `merganser plugin check --json` that found a counterexample";
        Failure::new("invalid_argument", format!("{} {what}", file.display()), hint)
    };
    let report: Value =
        serde_json::from_str(&text).map_err(|error| invalid(&format!("is not JSON: {error}")))?;
    let examples =
        report["findings"].as_array().into_iter().flatten().map(|finding| &finding["counterexample"]);
    let cases: Option<Vec<_>> = examples.filter(|example| !example.is_null()).map(read_example).collect();
    match cases {
        Some(cases) if !cases.is_empty() => Ok(cases),
        Some(_) => Err(invalid("has no counterexample").into()),
        None => Err(invalid("has an incomplete counterexample").into()),
    }
}

fn read_example(example: &Value) -> Option<(Law, Case)> {
    let law = Law::ALL.into_iter().find(|law| example["found_under"] == law.number())?;
    let case = Case {
        key: read_bytes(&example["key"])?,
        items: read_list(&example["items"], read_item)?,
        base: read_optional(&example["base"], read_base)?,
        steps: read_list(&example["steps"], read_step)?,
        generator_seed: read_optional(&example["generator_seed"], read_bytes)?,
    };
    Some((law, case))
}

fn read_item(item: &Value) -> Option<Sibling> {
    Some(Sibling {
        dots: read_list(&item["dots"], |dot| Some((read_actor(&dot["actor"])?, dot["counter"].as_u64()?)))?,
        millis: item["millis"].as_u64()?,
        logical: item["logical"].as_u64()?.try_into().ok()?,
        content: read_optional(&item["content"], read_bytes)?,
        content_type: read_content_type(item)?,
    })
}

fn read_base(base: &Value) -> Option<Base> {
    match base["kind"].as_str()? {
        "value" => {
            Some(Base::Value { value: read_bytes(&base["content"])?, content_type: read_content_type(base)? })
        }
        "none" => Some(Base::None),
        "lost" => Some(Base::Lost),
        _ => None,
    }
}

fn read_content_type(of: &Value) -> Option<Option<String>> {
    read_optional(&of["content_type"], |named| named.as_str().map(String::from))
}

fn read_step(step: &Value) -> Option<Step> {
    Some(match read_actor(&step["actor"]) {
        Some(actor) => Step::Apply {
            actor,
            operation: read_bytes(&step["operation"])?,
            with_context: step["with_context"].as_bool()?,
        },
        None => Step::Sync { from: read_actor(&step["from"])?, to: read_actor(&step["to"])? },
    })
}

fn read_list<T>(list: &Value, read: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    list.as_array()?.iter().map(read).collect()
}

fn read_optional<T>(value: &Value, read: fn(&Value) -> Option<T>) -> Option<Option<T>> {
    if value.is_null() { Some(None) } else { read(value).map(Some) }
}

fn read_actor(actor: &Value) -> Option<u64> {
    u64::from_str_radix(actor.as_str()?, 16).ok()
}

fn read_bytes(bytes: &Value) -> Option<Bytes> {
    match (bytes["encoding"].as_str()?, bytes["data"].as_str()?) {
        ("utf-8", text) => Some(text.to_owned().into()),
        ("hex", digits) => hex::decode(digits).ok().map(Bytes::from),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counterexample_reads_back_whole() {
        let sibling = |content, content_type| Sibling {
            dots: vec![(u64::MAX, 7), (1, 2)],
            millis: 9,
            logical: 1,
            content,
            content_type,
        };
        let case = Case {
            key: Bytes::from_static(b"\xff"),
            items: vec![sibling(Some("a".into()), Some("text/plain".into())), sibling(None, None)],
            base: Some(Base::Value { value: "b".into(), content_type: Some("text/csv".into()) }),
            steps: vec![
                Step::Apply { actor: 3, operation: "+1".into(), with_context: true },
                Step::Sync { from: 3, to: 4 },
            ],
            generator_seed: Some(Bytes::new()),
        };
        let (labels, left, right, difference) =
            (vec![String::new(); 2], String::new(), String::new(), Vec::new());
        let example = Counterexample {
            found_under: Law::Order,
            case,
            labels,
            reason: "",
            left,
            right,
            captions: [""; 2],
            difference,
            advice: Default::default(),
        };
        let mut value = of_example(&example);
        assert_eq!(read_example(&value), Some((Law::Order, example.case)));
        value["items"][0]["dots"] = Value::Null;
        assert_eq!(read_example(&value), None);
    }
}
