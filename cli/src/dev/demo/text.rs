//! The demo's Automerge document and two concurrent edits of it.
//!
//! They are recorded, so that the program does not need the Automerge library. The test below makes them as an
//! application would, and rewrites the files with `MERGANSER_BLESS=1`.

/// A document with a title.
pub(super) const NOTE: &[u8] = include_bytes!("recorded/note.automerge");
/// Ada's changes to [`NOTE`], which append a line.
pub(super) const ADA: &[u8] = include_bytes!("recorded/ada.changes");
/// Ben's changes to [`NOTE`], which extend the title.
pub(super) const BEN: &[u8] = include_bytes!("recorded/ben.changes");

#[cfg(test)]
mod tests {
    use super::*;
    use automerge::{ActorId, AutoCommit, ObjType, ROOT, ReadDoc as _, transaction::Transactable as _};
    use std::{env, fs, path::Path};

    const TITLE: &str = "Our trip";

    /// Returns a fixed actor id. The default is random, and would change the bytes in every run.
    fn actor(number: u8) -> ActorId {
        ActorId::from(vec![number; 16])
    }

    #[test]
    fn recordings_are_current() {
        let mut document = AutoCommit::new().with_actor(actor(1));
        let text = document.put_object(ROOT, "text", ObjType::Text).unwrap();
        document.splice_text(&text, 0, 0, &format!("{TITLE}\n")).unwrap();
        let note = document.save();
        let insert = |author: ActorId, position: usize, words: &str| {
            let mut copy = AutoCommit::load(&note).unwrap().with_actor(author);
            let opened = copy.get_heads();
            copy.splice_text(&text, position, 0, words).unwrap();
            copy.save_after(&opened)
        };
        let ada = insert(actor(2), document.length(&text), "Ada: by train!\n");
        let ben = insert(actor(3), TITLE.len(), " to the lakes");

        let merged = AutoCommit::load(&[note.as_slice(), &ben, &ada].concat()).unwrap();
        assert_eq!(merged.text(&text).unwrap(), "Our trip to the lakes\nAda: by train!\n");

        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/dev/demo/recorded");
        for (name, recorded, expected) in
            [("note.automerge", NOTE, note), ("ada.changes", ADA, ada), ("ben.changes", BEN, ben)]
        {
            if env::var_os("MERGANSER_BLESS").is_some() {
                fs::write(directory.join(name), expected).unwrap();
            } else {
                assert!(recorded == expected, "{name} is out of date; run this test with MERGANSER_BLESS=1");
            }
        }
    }
}
