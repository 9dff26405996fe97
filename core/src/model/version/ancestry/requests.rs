//! The requests behind the newest writes in a version's lineage. They show which writes are attempts of one request.
//!
//! ```text
//!   per write, newest first:  kind and actor, or 0 for an edit of the last actor │ counter │ length of its span │ mark, 16 B
//!   only in stored lists:  0, 0, 1 │ length │ bytes that are skipped
//!   if the client named requests of unreceived writes:  0, 0, 0 │ per request: its hash, 8 B
//! ```
//!
//! The list is in the record's head, because counts, scans and garbage collection read no more. Unlike the list of
//! edits, it therefore is short, and a delete has one too.
//!
//! The list starts afresh once the key has gone unwritten for a minute, if all primaries have been connected for an
//! hour.

use crate::base::id::{ActorId, Dot, RequestId};
use crate::base::wire::{Fields, VARINT_BYTES_MAX, take_array, take_varint};
use crate::model::version::{DotSet, RequestMark, SeenRequests, Siblings, Version};
use bytes::{BufMut, Bytes, BytesMut};

/// How many writes a version lists.
pub(crate) const REQUESTS_MAX: usize = 64;
/// The usual size of an encoded write.
const REQUEST_BYTES: usize = 24;
const REQUEST_BYTES_MAX: usize = 1 + size_of::<ActorId>() + 2 * VARINT_BYTES_MAX + size_of::<RequestMark>();
/// The tags of what can follow the writes. Each reads as an invalid write, so a node that expects nothing more stops
/// there.
const SKIPPED: [u8; 3] = [0, 0, 1];
const NAMED: [u8; 3] = [0, 0, 0];

/// A write, and the attempt that it stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoredRequest {
    pub(crate) dot: Dot,
    /// Where the write's span starts in a lineage.
    pub(crate) previous: u64,
    pub(crate) mark: RequestMark,
    pub(crate) kind: WriteKind,
}

/// What a write contributes to a version. A node reads a kind that it does not know as an edit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// A client's write, which must not be lost.
    Edit = 1,
    /// A delete that has been replaced, or a write that it had seen.
    Deleted = 2,
    /// A stored resolution, which only joins other writes.
    WriteBack = 3,
}

impl StoredRequest {
    /// Describes a write-back. It has no request, so it gets a mark that no other write has.
    pub(crate) fn write_back(dot: Dot, previous: u64) -> StoredRequest {
        let id = (u128::from(dot.actor.0) << u64::BITS) | u128::from(dot.counter);
        let mark = RequestMark::new(RequestId(id.to_be_bytes()), 0);
        StoredRequest { dot, previous, mark, kind: WriteKind::WriteBack }
    }

    /// Returns what the write adds to a lineage.
    pub(crate) fn span(&self) -> DotSet {
        DotSet::single(self.dot, self.previous)
    }
}

/// What a version knows of the requests in its lineage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// The newest writes. They stay encoded, because most reads do not need them.
    pub(crate) list: Bytes,
    /// The writes whose requests are unknown, because the coordinator had not received them.
    pub(crate) unreceived: DotSet,
    /// Whether the version is a document, whose lineage may stay long.
    pub(crate) defers_era: bool,
}

impl Requests {
    /// Returns up to `limit` writes, taking the newest of each list in turn.
    pub(crate) fn join(lists: &[Vec<StoredRequest>], limit: usize) -> Requests {
        let count = lists.iter().map(Vec::len).sum::<usize>().min(limit);
        let mut buffer = BytesMut::with_capacity(count * REQUEST_BYTES);
        let (mut listed, mut last_actor) = (Vec::<Dot>::with_capacity(count), None);
        let mut lowest_counter = u64::MAX;
        for index in 0..limit {
            for StoredRequest { dot, previous, mark, kind } in lists.iter().filter_map(|list| list.get(index))
            {
                // The counters of a sole coordinator descend, so its writes need no search.
                if listed.len() == limit || (dot.counter >= lowest_counter && listed.contains(dot)) {
                    continue;
                }
                listed.push(*dot);
                lowest_counter = lowest_counter.min(dot.counter);
                let is_other_actor = last_actor.replace(dot.actor) != Some(dot.actor);
                let mut fields = Fields::<REQUEST_BYTES_MAX>::new();
                if is_other_actor || *kind != WriteKind::Edit {
                    fields.slice(&[*kind as u8]);
                    fields.slice(&dot.actor.0.to_be_bytes());
                } else {
                    fields.slice(&[0]);
                }
                fields.varint(dot.counter);
                fields.varint(dot.counter - previous);
                fields.slice(&mark.0);
                buffer.extend_from_slice(fields.as_slice());
            }
        }
        Requests { list: buffer.freeze(), ..Requests::default() }
    }

    /// Returns the writes. It stops at a malformed one.
    fn iter(&self) -> impl Iterator<Item = StoredRequest> {
        let (mut rest, mut actor) = (&self.list[..], None);
        std::iter::from_fn(move || take_write(&mut rest, &mut actor)).take(REQUESTS_MAX)
    }

    /// Appends those of a context's requests that are not among the writes. It also keeps those of the `earlier` versions,
    /// because a write of such a request may be only its other attempt.
    pub(crate) fn add_named<'a>(
        &mut self,
        mut named: SeenRequests,
        earlier: impl Iterator<Item = &'a Version>,
    ) {
        for write in self.iter() {
            named.remove(write.mark);
        }
        for version in earlier {
            named.add_all(version.unreceived_requests().hashes().iter().copied());
        }
        if named.is_empty() {
            return;
        }
        let mut list = BytesMut::from(&self.list[..]);
        list.put_slice(&NAMED);
        for hash in named.hashes() {
            list.put_u64(*hash);
        }
        self.list = list.freeze();
    }

    /// Returns the requests that follow the writes.
    fn named(&self) -> SeenRequests {
        let mut named = SeenRequests::default();
        if let Some(mut hashes) = self.after_writes().and_then(|rest| rest.strip_prefix(&NAMED)) {
            named.add_all(std::iter::from_fn(|| take_array(&mut hashes).map(u64::from_be_bytes)));
        }
        named
    }

    /// Returns the part of the list that may name requests.
    fn after_writes(&self) -> Option<&[u8]> {
        let (mut rest, mut actor) = (&self.list[..], None);
        while !rest.starts_with(&NAMED) {
            if let Some(mut start) = rest.strip_prefix(&SKIPPED) {
                let length = usize::try_from(take_varint(&mut start)?).ok()?;
                return start.get(length..);
            }
            take_write(&mut rest, &mut actor)?;
        }
        Some(rest)
    }
}

/// Decodes the next write of a list. `actor` is that of the write before it.
#[inline]
fn take_write(rest: &mut &[u8], actor: &mut Option<ActorId>) -> Option<StoredRequest> {
    let [tag] = take_array(rest)?;
    let kind = match tag {
        _ if tag == WriteKind::Deleted as u8 => WriteKind::Deleted,
        _ if tag == WriteKind::WriteBack as u8 => WriteKind::WriteBack,
        _ => WriteKind::Edit,
    };
    if tag != 0 {
        *actor = Some(ActorId(u64::from_be_bytes(take_array(rest)?)));
    }
    let dot = Dot { actor: (*actor)?, counter: take_varint(rest)? };
    let length = take_varint(rest).filter(|length| (1..=dot.counter).contains(length))?;
    Some(StoredRequest { dot, previous: dot.counter - length, mark: RequestMark(take_array(rest)?), kind })
}

impl Version {
    /// Returns whether the version has a list of requests. Every new version with ancestors has one, and stored ones
    /// without it keep the meaning with which they were written.
    pub(crate) fn lists_requests(&self) -> bool {
        self.ancestry.as_ref().is_some_and(|ancestry| ancestry.requests.is_some())
    }

    pub(crate) fn defers_era(&self) -> bool {
        self.ancestry.iter().flat_map(|ancestry| &ancestry.requests).any(|requests| requests.defers_era)
    }

    /// Returns the writes that the version builds on and that its coordinator had not received, if there are any.
    pub fn unreceived(&self) -> Option<&DotSet> {
        Some(&self.ancestry.as_ref()?.requests.as_ref()?.unreceived).filter(|dots| !dots.is_empty())
    }

    /// Returns the requests of the [`Version::unreceived`] writes, as far as clients have named them.
    pub(crate) fn unreceived_requests(&self) -> SeenRequests {
        let requests = self.ancestry.as_ref().and_then(|ancestry| ancestry.requests.as_ref());
        requests.filter(|it| !it.unreceived.is_empty()).map(Requests::named).unwrap_or_default()
    }

    /// Returns the newest writes of clients in the version's lineage, beginning with its own.
    pub(crate) fn requests(&self) -> impl Iterator<Item = StoredRequest> {
        self.writes().filter(|write| write.kind != WriteKind::WriteBack)
    }

    /// Like [`Version::requests`], but with the write-backs.
    pub(crate) fn writes(&self) -> impl Iterator<Item = StoredRequest> {
        self.ancestry.iter().flat_map(|ancestry| &ancestry.requests).flat_map(Requests::iter)
    }
}

impl Siblings {
    /// Returns whether [`Version::lists_requests`] holds for any version.
    pub(crate) fn lists_requests(&self) -> bool {
        self.iter().any(|(_, version)| version.lists_requests())
    }

    /// Returns the writes that any version lists. A hidden one may be the only one that lists a write of the others.
    pub(crate) fn requests(&self) -> impl Iterator<Item = StoredRequest> {
        self.iter().chain(self.hidden()).flat_map(|(_, version)| version.requests())
    }

    /// Returns the writes that a version descends from, and whose own versions have yet to arrive.
    pub(crate) fn awaited(&self) -> DotSet {
        if self.iter().all(|(_, version)| version.unreceived().is_none()) {
            return DotSet::new();
        }
        self.seen_or_inherited().minus(&self.received())
    }

    /// Returns the writes that are not awaited. The context alone lacks those of retired actors.
    pub(crate) fn received(&self) -> DotSet {
        DotSet::union([self.seen(), &self.received_by_versions()].into_iter())
    }

    /// Returns the writes on which a version builds, and that the key's context shows to be deleted and collected.
    pub(in crate::model::version) fn collected_before(&self, version: &Version) -> DotSet {
        let unreceived = version.unreceived().map(|writes| writes.intersection(self.seen()));
        unreceived.map(|writes| writes.minus(&self.received_by_versions())).unwrap_or_default()
    }

    /// Returns the writes that some version descends from, and that its coordinator had.
    pub(crate) fn received_by_versions(&self) -> DotSet {
        let mut received = DotSet::new();
        for ancestry in self.iter().chain(self.hidden()).filter_map(|(_, version)| version.ancestry.as_ref())
        {
            match &ancestry.requests {
                Some(requests) => received.join(&ancestry.lineage.dots.minus(&requests.unreceived)),
                None => received.join(&ancestry.lineage.dots),
            }
        }
        received
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(actor: u64, counter: u64) -> StoredRequest {
        let dot = Dot { actor: ActorId(actor), counter };
        StoredRequest {
            dot,
            previous: counter / 2,
            mark: RequestMark([counter as u8; 16]),
            kind: WriteKind::Edit,
        }
    }

    #[test]
    fn join_keeps_the_newest_once() {
        let [left, right, shared, old, oldest] =
            [write(1, 9), write(2, 7), write(1, 5), write(1, 3), write(1, 1)];
        let joined = Requests::join(&[vec![left, shared, old, oldest], vec![right, shared, old]], 4);
        assert_eq!(Vec::from_iter(joined.iter()), [left, right, shared, old]);
    }

    #[test]
    fn damaged_list_keeps_its_start() {
        let lists = [vec![write(1, 9), write(2, 7)]];
        let (first, whole) = (Requests::join(&lists, 1).list, Requests::join(&lists, 2).list);
        let mut damaged = Vec::from_iter((first.len()..whole.len()).map(|length| whole.slice(..length)));
        for span_length in [0, 6] {
            damaged.push([&first[..], &[0, 5, span_length], &[0; 16]].concat().into());
        }
        for list in damaged {
            assert_eq!(Vec::from_iter(Requests { list, ..Requests::default() }.iter()), [write(1, 9)]);
        }
    }

    #[test]
    fn kinds_keep_their_bytes() {
        let writes = vec![
            write(1, 300),
            write(1, 9),
            StoredRequest { kind: WriteKind::Deleted, ..write(1, 4) },
            StoredRequest { kind: WriteKind::WriteBack, ..write(2, 7) },
            write(2, 3),
        ];
        let parts: &[&[u8]] = &[
            // An edit of actor 1, with the counter 300 and a span of 150. Each write is followed by its mark.
            &[1, 0, 0, 0, 0, 0, 0, 0, 1, 0xac, 0x02, 0x96, 0x01],
            &[44; 16],
            // An edit of the same actor.
            &[0, 9, 5],
            &[9; 16],
            // A deleted write repeats its actor.
            &[2, 0, 0, 0, 0, 0, 0, 0, 1, 4, 2],
            &[4; 16],
            // A write-back of actor 2.
            &[3, 0, 0, 0, 0, 0, 0, 0, 2, 7, 4],
            &[7; 16],
            // An edit takes over only the actor, not the kind.
            &[0, 3, 2],
            &[3; 16],
        ];
        assert_eq!(Requests::join(std::slice::from_ref(&writes), REQUESTS_MAX).list, parts.concat());

        let list = [&parts.concat()[..], &[0, 0, 1, 2, 8, 9], &NAMED].concat().into();
        let stored = Requests { list, ..Requests::default() };
        assert_eq!(Vec::from_iter(stored.iter()), writes);
        assert_eq!(stored.after_writes().unwrap(), NAMED);
    }
}
