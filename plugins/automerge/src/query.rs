//! Queries, which read a part of a document without fetching all of it.

use automerge::{Automerge, ChangeHash, ObjType, ROOT, ReadDoc, Value};
use merganser_plugin_sdk::Rejection;

use crate::chunks::Chunks;
use crate::document::load;
use crate::limits::{GROWN_COST_MAX, Size};
use crate::verdicts::Problems;
use crate::{fold, json, sync, unloadable};

/// Answers a query. The crate documentation lists the paths.
pub(crate) fn answer(chunks: &Chunks<'_>, path: &str) -> Result<Vec<u8>, Rejection> {
    if let Some(hashes) = path.strip_prefix("?since=") {
        let hashes = hashes.split(',').filter(|hash| !hash.is_empty());
        let heads: Vec<ChangeHash> =
            hashes.map(|hash| hash.parse().map_err(unloadable)).collect::<Result<_, _>>()?;
        return sync::since(chunks, &heads);
    }
    let answer = match path {
        "?heads" => in_hex(&sync::summary(chunks)?.heads),
        "?problems" => problems(&sync::summary(chunks)?.problems),
        "?status" => status(chunks)?,
        "?fits" => Size::of(chunks)?.check_growth().map(|()| true)?.into(),
        _ if path.starts_with('?') => {
            return Err(Rejection::malformed(
                "the questions are ?heads, ?since=HASH,HASH, ?problems, ?status and ?fits",
            ));
        }
        _ => return value(&load(chunks)?.document, path),
    };
    Ok(answer.to_string().into())
}

fn in_hex<'h>(hashes: impl IntoIterator<Item = &'h ChangeHash>) -> serde_json::Value {
    hashes.into_iter().map(ChangeHash::to_string).collect()
}

fn problems(problems: &Problems) -> serde_json::Value {
    let aside = problems.aside.values().map(|(change, reason)| {
        serde_json::json!({
            "actor": change.actor_id().to_string(),
            "sequence": change.seq(),
            "hash": change.hash().to_string(),
            "reason": reason,
        })
    });
    let aside: Vec<serde_json::Value> = aside.collect();
    serde_json::json!({ "aside": aside, "waiting": in_hex(problems.waiting.keys()) })
}

fn status(chunks: &Chunks<'_>) -> Result<serde_json::Value, Rejection> {
    let (size, summary) = (Size::of(chunks)?, sync::summary(chunks)?);
    // A fold keeps the changes that are not in the document, so it might be due again at once.
    let would_help = summary.problems.changes().next().is_none() && fold::is_possible(&size);
    Ok(serde_json::json!({
        "heads": in_hex(&summary.heads),
        "cost": size.cost(),
        "cost_max": GROWN_COST_MAX,
        "fold": would_help && (summary.was_loaded || fold::is_due(chunks)),
    }))
}

fn value(document: &Automerge, path: &str) -> Result<Vec<u8>, Rejection> {
    let (mut object, mut kind) = (ROOT, ObjType::Map);
    let mut steps = path.split('/').filter(|step| !step.is_empty());
    while let Some(step) = steps.next() {
        let missing = || no_such(step, path);
        let found = match kind {
            ObjType::List => step.parse::<usize>().ok().map(|index| document.get(&object, index)),
            ObjType::Map | ObjType::Table => Some(document.get(&object, step)),
            ObjType::Text => None,
        };
        match found.ok_or_else(missing)?.map_err(unloadable)?.ok_or_else(missing)? {
            (Value::Object(inner), id) => (object, kind) = (id, inner),
            (Value::Scalar(value), _) => {
                return match steps.next() {
                    Some(step) => Err(no_such(step, path)),
                    None => serde_json::to_vec(&value).map_err(unloadable),
                };
            }
        }
    }
    match kind {
        ObjType::Text => Ok(document.text(&object).map_err(unloadable)?.into()),
        kind => json::of(document, &object, kind),
    }
}

fn no_such(step: &str, path: &str) -> Rejection {
    Rejection::malformed(format!("there is no {step:?} at {path:?}"))
}
