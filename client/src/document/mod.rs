//! Reads and updates JSON documents.

mod spelling;

use crate::{
    entry::{Entry, Written},
    error::Error,
    keyspace::Keyspace,
    update::Round,
};
use bytes::Bytes;
use serde_json::Value;
use std::{fmt, sync::Arc};

const BYTE_ORDER_MARK: char = '\u{feff}';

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
        match self.keyspace.get(&self.key).await?.value()? {
            Some(value) => Ok(Some(parse(value)?.1)),
            None => Ok(None),
        }
    }

    /// Reads the document (`{}` if it is missing), lets `edit` change it, and writes it back. Untouched numbers
    /// keep all their digits. See [`Keyspace::update`] for when `edit` runs again.
    pub async fn update<E: From<Error>>(
        &self,
        mut edit: impl FnMut(&mut Value) -> Result<(), E>,
    ) -> Result<Written, E> {
        let decide = |entry: &Entry| -> Result<Round, E> {
            let (stored, before) = match (entry.value(), &self.on_conflict) {
                (Ok(Some(value)), _) => parse(value)?,
                (Ok(None), _) => parse(b"{}")?,
                (Err(_), Some(resolve)) => return Ok(Round::Resolution(resolution(entry, resolve)?.into())),
                (Err(unresolved), None) => return Err(unresolved.into()),
            };
            let mut after = before.clone();
            edit(&mut after)?;
            Ok(Round::Edit(spelling::write(&after, &[(stored, before)]).into()))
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

fn resolution(entry: &Entry, resolve: &OnConflict) -> Result<String, Error> {
    let values = entry.values();
    let siblings = values.iter().map(|value| parse(value)).collect::<Result<Vec<_>, _>>()?;
    let resolved = resolve(siblings.iter().map(|(_, document)| document.clone()).collect())?;
    Ok(spelling::write(&resolved, &siblings))
}

fn parse(value: &[u8]) -> Result<spelling::Stored<'_>, Error> {
    let malformed = |error: &dyn fmt::Display| Error::InvalidValue {
        kind: "malformed".into(),
        reason: format!("the value is not JSON: {error}"),
    };
    let text = std::str::from_utf8(value).map_err(|error| malformed(&error))?;
    let text = text.trim_start_matches(BYTE_ORDER_MARK).trim_ascii();
    Ok((text, serde_json::from_str(text).map_err(|error| malformed(&error))?))
}
