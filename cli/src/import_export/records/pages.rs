//! Notices when the object around the records says that some are missing.

use super::json::Object;
use crate::import_export::load::{Place, Severity::Warning, Sink};
use anyhow::Result;

const MORE: &str = "the export says that its source has more records than it holds";
const BOOKMARK: &str =
    "the export ends with a bookmark, so its source may have more records; only an empty page shows the end";
const ERROR: &str = "the export reports an error, so it may lack records";

/// The fields that lead to a further page, in DynamoDB, etcd and common web APIs.
const CURSORS: [&str; 9] = [
    "LastEvaluatedKey",
    "NextToken",
    "more",
    "has_more",
    "next",
    "next_cursor",
    "next_page_token",
    "nextPageToken",
    "@odata.nextLink",
];
/// The fields that count the records of all pages.
const TOTALS: [&str; 4] = ["total_rows", "count", "total", "total_count"];
/// The objects in which web APIs group such fields.
const GROUPS: [&str; 4] = ["meta", "links", "paging", "pagination"];

/// The pages of one listing. Only the last tells whether further ones are missing.
#[derive(Default)]
pub(super) struct Pages {
    records: u64,
    unfinished: Option<(Place, &'static str)>,
}

impl Pages {
    /// Adds an envelope that had this many records, in the array at `path`.
    pub(super) fn add(
        &mut self,
        envelope: &Object,
        path: &str,
        records: u64,
        place: Place,
        sink: &mut Sink,
    ) -> Result<()> {
        let mut fields = envelope.fields.clone();
        for group in path.match_indices('.').map(|(dot, _)| &path[..dot]).chain(GROUPS) {
            if let Some(inner) = envelope.find(group).ok().flatten().filter(|inner| inner.starts_with('{')) {
                fields.extend(Object::parse(inner)?.fields);
            }
        }
        let get = |name: &str| fields.iter().find(|(other, _)| other == name).map(|(_, value)| *value);
        let has =
            |name: &str| !matches!(get(name), None | Some("null" | "false" | "0" | r#""""# | "{}" | "[]"));
        let number = |name: &str| get(name).and_then(|digits| digits.parse::<u64>().ok()).unwrap_or(0);
        self.records += records;
        if has("error") {
            sink.note(place, Warning, ERROR);
        }
        // DynamoDB counts the items of each page, before and after a filter.
        if records < number("Count").max(number("ScannedCount")) {
            sink.note(place, Warning, MORE);
        }
        let has_more = CURSORS.into_iter().any(has)
            || TOTALS.into_iter().any(|name| self.records < number(name))
            || (has("offset") && number("offset").saturating_add(records) < number("total_rows"));
        self.unfinished = if has_more {
            Some((place, MORE))
        } else if records > 0 && has("bookmark") {
            Some((place, BOOKMARK))
        } else {
            None
        };
        Ok(())
    }

    pub(super) fn finish(self, sink: &mut Sink) {
        if let Some((place, message)) = self.unfinished {
            let hint = if sink.file.is_some() {
                "; several files count as one listing only with --pages"
            } else {
                ""
            };
            sink.note(place, Warning, &format!("{message}{hint}"));
        }
    }
}
