//! Queries, which read a part of a document without fetching all of it.

use automerge::{Automerge, ChangeHash, ObjType, ROOT, ReadDoc, Value};
use merganser_plugin_sdk::Rejection;

use crate::document::Loaded;
use crate::{json, unloadable};

/// Answers a query. The crate documentation lists the paths.
pub(crate) fn answer(loaded: &Loaded, path: &str) -> Result<Vec<u8>, Rejection> {
    let document = &loaded.document;
    match (path, path.strip_prefix("?since=")) {
        ("?heads", _) => {
            let heads: Vec<String> = document.get_heads().iter().map(ChangeHash::to_string).collect();
            Ok(serde_json::Value::from(heads).to_string().into())
        }
        (_, Some(hashes)) => {
            let hashes = hashes.split(',').filter(|hash| !hash.is_empty());
            let heads: Vec<ChangeHash> =
                hashes.map(|hash| hash.parse().map_err(unloadable)).collect::<Result<_, _>>()?;
            Ok(document.save_after(&heads))
        }
        ("?problems", _) => {
            let aside = loaded.aside.values().map(|(change, reason)| {
                serde_json::json!({
                    "actor": change.actor_id().to_string(),
                    "sequence": change.seq(),
                    "hash": change.hash().to_string(),
                    "reason": reason,
                })
            });
            let aside: Vec<serde_json::Value> = aside.collect();
            let waiting: Vec<String> = loaded.waiting.keys().map(ChangeHash::to_string).collect();
            Ok(serde_json::json!({ "aside": aside, "waiting": waiting }).to_string().into())
        }
        _ if path.starts_with('?') => {
            Err(Rejection::malformed("the questions are ?heads, ?since=HASH,HASH and ?problems"))
        }
        _ => value(document, path),
    }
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
