//! A document that several users edit at once: with puts that follow no read, with updates and with patches.
//!
//! Each user changes only its own parts, so no merge has a reason to discard anything. Nobody resolves siblings,
//! because the cluster must be able to join them.

use super::{
    document::{self, Document},
    user::{Key, User},
};
use crate::{
    ledger::{Change, Part},
    load::keyspaces::DOCUMENTS,
    measure::Op,
};
use futures::future::join_all;
use merganser_client::Error;

const USERS: u32 = 5;
/// This many of the users save without reading.
const EDITORS: u32 = 3;
const EDITS_PER_USER: u32 = 16;

/// Creates a document, and lets a group of users edit it.
pub(super) async fn share_document(owner: &User) -> Option<()> {
    let created = owner.new_document("shared");
    created.create(&[Change::add(owner.id())]).await?;
    let name = &created.name;
    let users = (0..USERS).map(|number| async move {
        let user = owner.colleague(USERS);
        let key = user.key(&DOCUMENTS, name.clone());
        if number < EDITORS { keep_saving(&key).await } else { update_and_patch(&key).await }
    });
    join_all(users).await;
    Some(())
}

/// Reads the document once, and saves its own copy again and again.
async fn keep_saving(key: &Key<'_>) -> Option<()> {
    let mut own = OwnParts::default();
    let (mut entry, _) = key.get_with(&[]).await?;
    for _ in 0..EDITS_PER_USER {
        key.user.pause().await?;
        let document = Document::of(&entry)?;
        let changes = own.next_edit(&document, key.user.id());
        let begin = key.user.now();
        let result = entry.put(document.edited(&changes)).await;
        let was_uncertain = matches!(result, Err(Error::Uncertain(_)));
        key.finish(Op::Put, &changes, begin, result).await;
        own.remember(&changes);
        if was_uncertain {
            // The entry knows nothing of the retries.
            (entry, _) = key.get_with(&[]).await?;
        }
    }
    Some(())
}

async fn update_and_patch(key: &Key<'_>) -> Option<()> {
    let mut own = OwnParts::default();
    for _ in 0..EDITS_PER_USER {
        key.user.pause().await?;
        let (id, begin) = (key.user.id(), key.user.now());
        let mut changes = Vec::new();
        let result = if rand::random() {
            // The coordinator may lack this user's last edit, so the patch sets a new field.
            let (patch, patched) = document::patch(id, id);
            changes.extend(patched);
            key.keys.patch(&key.name, patch).await
        } else {
            let update = key.keys.update(&key.name, |values| {
                let [value] = &values[..] else {
                    return Err(Error::Unresolved { reason: format!("read {} values", values.len()) });
                };
                let document = Document::parse(value)?;
                changes = own.next_edit(&document, id);
                Ok(document.edited(&changes))
            });
            update.await
        };
        key.finish(Op::Put, &changes, begin, result).await;
        own.remember(&changes);
    }
    Some(())
}

/// The parts that a user's last edit wrote. The next edit may change them. No later one does, because that could
/// hide a part that has returned or reverted.
#[derive(Default)]
struct OwnParts {
    item: Option<u64>,
    field_and_value: Option<(u64, u64)>,
}

impl OwnParts {
    /// Chooses an edit that appends an item and sets a field. It replaces only what `document` shows.
    fn next_edit(&self, document: &Document, id: u64) -> Vec<Change> {
        let field = match self.field_and_value {
            Some((field, value)) if document.field(field) == Some(value) && rand::random() => field,
            _ => id,
        };
        let mut changes = vec![Change::add(id), Change::Set(Part::Field(field), id)];
        if let Some(item) = self.item
            && document.has_item(item)
            && rand::random()
        {
            changes.push(Change::Remove(Part::Item(item)));
        }
        changes
    }

    fn remember(&mut self, changes: &[Change]) {
        for change in changes {
            match *change {
                Change::Set(Part::Item(item), _) => self.item = Some(item),
                Change::Set(Part::Field(field), value) => self.field_and_value = Some((field, value)),
                Change::Remove(_) | Change::Increment => {}
            }
        }
    }
}
