//! The values in an edit log. Each is stored as a delta against a later one, so a put computes one delta and copies
//! the others.

use crate::base::delta;
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::version::{Stamp, Version};
use bytes::{Bytes, BytesMut};

/// A document before or after an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    /// There was no document.
    Nothing,
    /// The base of a put that no node had, and that its client did not send.
    Lost,
    /// An index into [`Values`].
    At(usize),
}

#[derive(Clone, Debug, Default)]
struct Entry {
    /// The value itself, once it is known.
    restored: Option<Bytes>,
    /// The index of an earlier entry, and the delta against it.
    delta: Option<(usize, Bytes)>,
}

/// The values of one or more logs.
#[derive(Clone, Debug, Default)]
pub(super) struct Values {
    entries: Vec<Entry>,
    /// For each version, the index of its first entry, its timestamp and its content type.
    versions: Vec<(usize, Stamp, Option<Bytes>)>,
}

impl Values {
    /// Adds a version's own value, and returns its index.
    pub(super) fn add_version(&mut self, version: &Version) -> usize {
        self.versions.push((self.entries.len(), version.stamp, version.content_type.clone()));
        self.entries.push(Entry { restored: version.content.value().cloned(), delta: None });
        self.entries.len() - 1
    }

    /// Adds the `count` earlier values of the last version. Without a `body`, they cannot be restored.
    pub(super) fn read(&mut self, count: usize, body: Option<&mut Reader>) -> Result<(), Malformed> {
        let Some(body) = body else { return Ok(()) };
        self.entries.reserve(count.min(body.remaining()));
        for earlier in 1..=count {
            let distance = body.varint("base of a delta")? as usize;
            if !(1..=earlier).contains(&distance) {
                return Err(Malformed("base of a delta"));
            }
            let delta = Some((self.entries.len() - distance, body.bytes("delta")?));
            self.entries.push(Entry { restored: None, delta });
        }
        Ok(())
    }

    pub(super) fn add(&mut self, value: Option<Bytes>) -> Value {
        let Some(value) = value else { return Value::Nothing };
        self.entries.push(Entry { restored: Some(value), delta: None });
        Value::At(self.entries.len() - 1)
    }

    /// Has a value that was just restored encoded anew, against a newer one.
    pub(super) fn renew(&mut self, value: Value) {
        if let Value::At(index) = value
            && self.entries[index].restored.is_some()
        {
            self.entries[index].delta = None;
        }
    }

    /// Returns the timestamp and the content type of the version that has brought a value.
    pub(super) fn origin(&self, value: Value) -> (Stamp, Option<Bytes>) {
        let Value::At(index) = value else { return Default::default() };
        let version = self.versions.iter().rfind(|(first, ..)| *first <= index);
        version.map(|(_, stamp, content_type)| (*stamp, content_type.clone())).unwrap_or_default()
    }

    /// Returns how many bytes a value takes in the log.
    pub(super) fn stored_bytes(&self, value: Value) -> usize {
        let Value::At(index) = value else { return 0 };
        self.entries[index].delta.as_ref().map_or(0, |(_, delta)| delta.len())
    }

    /// Returns the bytes of a value, or `None` if it has none or a delta is malformed. Restoring several is quickest in
    /// ascending order, because each then starts from the one before.
    pub(super) fn restore(&mut self, value: Value) -> Option<Bytes> {
        let Value::At(index) = value else { return None };
        let (mut entry, mut deltas) = (&self.entries[index], Vec::new());
        while entry.restored.is_none() {
            let (base, delta) = entry.delta.as_ref()?;
            deltas.push(&delta[..]);
            entry = &self.entries[*base];
        }
        let restored = delta::apply_all(entry.restored.clone()?, deltas.into_iter().rev(), VALUE_BYTES_MAX);
        self.entries[index].restored.clone_from(&restored);
        restored
    }

    /// Encodes the `needed` values as deltas that lead back from `own`, the value of a new version. Returns their number,
    /// and for each index its value's distance from the end. That distance stays the same as the log grows.
    pub(super) fn write(
        &mut self,
        own: &Bytes,
        needed: impl Iterator<Item = Value>,
        body: &mut BytesMut,
    ) -> (usize, Vec<Option<usize>>) {
        let mut is_needed = vec![false; self.entries.len()];
        for value in needed {
            if let Value::At(index) = value {
                is_needed[index] = true;
            }
        }
        // Whole values are the newest, so they come first.
        let (mut order, deltas): (Vec<_>, Vec<_>) = (0..self.entries.len())
            .filter(|it| is_needed[*it])
            .partition(|it| self.entries[*it].delta.is_none());
        order.reverse();
        order.extend(deltas);

        let (mut count, mut slots) = (0, vec![None; self.entries.len()]);
        let mut last_whole = (0, own.clone());
        for index in order {
            let stored = self.entries[index].delta.as_ref();
            let (base, delta) = match stored.and_then(|(base, delta)| Some((slots[*base]?, delta.clone()))) {
                Some(reused) => reused,
                None => {
                    let near = self.nearest_written(index, &slots);
                    let Some(value) = self.restore(Value::At(index)) else { continue };
                    // The document and an editor's copy of it can be far apart.
                    let (first, second) = match near {
                        Some(near) => (near, None),
                        None => (last_whole.clone(), (last_whole.0 > 0).then(|| (0, own.clone()))),
                    };
                    let sources = || [&first].into_iter().chain(&second);
                    if let Some((slot, _)) = sources().find(|(_, source)| *source == value) {
                        slots[index] = Some(*slot);
                        continue;
                    }
                    let deltas = sources().map(|(slot, source)| (*slot, delta::between(source, &value)));
                    let (base, delta) =
                        deltas.min_by_key(|(_, delta)| delta.len()).expect("there is a source");
                    last_whole = (count + 1, value);
                    (base, delta)
                }
            };
            count += 1;
            slots[index] = Some(count);
            body.varint((count - base) as u64);
            body.bytes(&delta);
        }
        for slot in slots.iter_mut().flatten() {
            *slot = count - *slot;
        }
        (count, slots)
    }

    /// Returns the slot and the bytes of the closest value that has been written, and from which `index` derives.
    fn nearest_written(&mut self, mut index: usize, slots: &[Option<usize>]) -> Option<(usize, Bytes)> {
        loop {
            index = self.entries[index].delta.as_ref()?.0;
            if let Some(slot) = slots[index] {
                return Some((slot, self.restore(Value::At(index))?));
            }
        }
    }
}
