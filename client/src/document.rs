//! Reads and updates JSON documents.

use crate::{
    entry::{Entry, Written},
    error::Error,
    keyspace::Keyspace,
    update::Round,
};
use bytes::Bytes;
use merganser_json::Kind;
use merganser_json_edit::{Omitted, Source, rewrite};
use serde_json::Value;
use std::{fmt, sync::Arc};

type OnConflict = Arc<dyn Fn(Vec<Value>) -> Result<Value, Error> + Send + Sync>;

/// A JSON document in a `json-merge` keyspace, created by [`Keyspace::document`].
#[derive(Clone)]
pub struct Document {
    keyspace: Keyspace,
    key: Bytes,
    on_conflict: Option<OnConflict>,
}

impl Keyspace {
    /// Returns a handle to the JSON document at `key`, with this handle's options.
    pub fn document(&self, key: impl AsRef<[u8]>) -> Document {
        Document { keyspace: self.clone(), key: Bytes::copy_from_slice(key.as_ref()), on_conflict: None }
    }
}

impl Document {
    /// Returns a handle whose updates pass siblings that the plugin could not merge to `resolve`. They store
    /// its result, and then edit that. Without it, they fail with [`Error::Unresolved`].
    #[must_use]
    pub fn on_conflict(
        self,
        resolve: impl Fn(Vec<Value>) -> Result<Value, Error> + Send + Sync + 'static,
    ) -> Document {
        Document { on_conflict: Some(Arc::new(resolve)), ..self }
    }

    /// Returns the document, or `None` for a missing key. Fails with [`Error::Unresolved`] if it has siblings.
    pub async fn get(&self) -> Result<Option<Value>, Error> {
        self.keyspace.get(&self.key).await?.value()?.map(|value| parse(value)).transpose()
    }

    /// Reads the document (`{}` if it is missing), lets `edit` change it, and writes it back. What it leaves
    /// alone keeps its bytes. See [`Keyspace::update`] for when `edit` runs again.
    pub async fn update<E: From<Error>>(
        &self,
        mut edit: impl FnMut(&mut Value) -> Result<(), E>,
    ) -> Result<Written, E> {
        let decide = |entry: &Entry| -> Result<Round, E> {
            let stored = match (entry.value(), &self.on_conflict) {
                (Ok(value), _) => value.cloned().unwrap_or(Bytes::from_static(b"{}")),
                (Err(_), Some(resolve)) => {
                    return Ok(Round::Resolution(rewritten(&entry.values(), &**resolve)?));
                }
                (Err(unresolved), None) => return Err(unresolved.into()),
            };
            let change =
                |mut documents: Vec<Value>| edit(&mut documents[0]).map(|()| documents.swap_remove(0));
            rewritten(&[stored], change).map(Round::Edit)
        };
        self.keyspace.update_in_rounds(&self.key, "application/json", decide).await
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document")
            .field("keyspace", &self.keyspace)
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

/// Returns the text of what `change` makes of stored values, in which all that it leaves alone keeps its bytes.
fn rewritten<E: From<Error>>(
    stored: &[Bytes],
    change: impl FnOnce(Vec<Value>) -> Result<Value, E>,
) -> Result<Bytes, E> {
    let documents = stored.iter().map(|value| parse_for_edit(value)).collect::<Result<Vec<_>, _>>()?;
    let encoded = Vec::from_iter(documents.iter().map(encode));
    let edited = encode(&change(documents)?);
    let sources =
        Vec::from_iter(stored.iter().zip(&encoded).map(|(stored, encoded)| Source { stored, encoded }));
    let text = rewrite(&sources, &edited, Omitted::default());
    Ok(text
        .map_err(|error| Error::InvalidValue { kind: error.kind().into(), reason: error.to_string() })?
        .into())
}

fn encode(document: &Value) -> Vec<u8> {
    serde_json::to_vec(document).expect("a `Value` has only strings as names")
}

fn parse(text: &[u8]) -> Result<Value, Error> {
    serde_json::from_slice(text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)).map_err(malformed)
}

/// Also accepts what a `Value` cannot hold, because the stored bytes stay unless the edit changes them.
fn parse_for_edit(text: &[u8]) -> Result<Value, Error> {
    let document = merganser_json::parse(text).map_err(|invalid| malformed(invalid.message))?;
    Ok(decode(document.root()))
}

fn malformed(why: impl fmt::Display) -> Error {
    Error::InvalidValue { kind: "malformed".into(), reason: format!("the value is invalid: {why}") }
}

/// Returns the nearest `Value`. serde_json's own parser refuses half a surrogate pair, and numbers such as `1e400`.
fn decode(value: merganser_json::Value<'_>) -> Value {
    let lossy = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    match value.kind() {
        Kind::Object => value.children().map(|member| (lossy(&member.name()), decode(member))).collect(),
        Kind::Array => value.children().map(decode).collect(),
        Kind::String => lossy(&value.string().unwrap_or_default()).into(),
        Kind::Number | Kind::Literal => serde_json::from_slice(value.text())
            .unwrap_or_else(|_| if value.text().starts_with(b"-") { f64::MIN } else { f64::MAX }.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_invents_no_value_and_accepts_a_name_twice() {
        assert!(parse(b"[1e400]").is_err());
        assert_eq!(parse("\u{feff}{\"a\":1,\"a\":2}".as_bytes()).unwrap(), serde_json::json!({"a": 2}));
    }
}
