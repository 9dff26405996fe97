//! Merges three versions of a value, with absence as a value of its own.
//!
//! If the sides agree, or only one changed the value, the result is that side's. If both changed it and both are
//! objects or arrays, their items are merged in the same way. Otherwise the path's rule decides.

use std::borrow::Cow;
use std::cmp::Ordering;

use merganser_json::{DEPTH_MAX, Kind, Value, parse, same_bytes};
use merganser_plugin_sdk::Report;

use crate::items::{Identity, align};
use crate::rows::{Aligned, EARLIER, LATER, Mark, Order, Row, Versions, same_text};
use crate::rules::{Arrays, Edits, Removals, Rules, Scope};
use crate::sequence::{self, Layout, TooMuchWork, Work};
use crate::transfers::{Changes, Transfers};

/// The host keeps no more paths of a list, and no more bytes of a path.
const PATHS_MAX: usize = 64;
const PATH_BYTES_MAX: usize = 256;

const TOO_DEEP: &str = "together, the moves of both sides nest the document too deeply";
const TOO_MANY_MOVES: &str = "the document is too large and too deeply nested to follow its moved objects";

/// A step from a container to one of its items.
enum Segment<'a> {
    Name(Cow<'a, [u8]>),
    /// The position in the result.
    Index(usize),
}

/// What became of two changes to one value.
#[derive(Clone, Copy)]
enum Overlap {
    Discarded,
    Coincided,
}

/// How a value is merged.
enum Plan<'a> {
    Whole(Option<Value<'a>>),
    /// A version of the container, and its items.
    Items(Value<'a>, Vec<Row<'a>>),
}

/// Returns the merged document, or why it is left to the client. `bytes` is the size of all versions.
pub(crate) fn document(
    versions: Versions<'_>,
    rules: &Rules,
    is_lost: bool,
    bytes: usize,
    report: &mut Report,
) -> Result<Option<Vec<u8>>, String> {
    let scope = &rules.root();
    let (work, transfers) = (Work::for_input(bytes), Transfers::default());
    let mut merger = Merger {
        out: Vec::new(),
        report,
        work,
        is_lost,
        path: Vec::new(),
        transfers,
        changes: Changes::default(),
        objects_overlap: false,
    };
    // A move to another array merges correctly as a removal and an insertion, unless one of those overlaps with a
    // change of the other side, or both sides insert one id. So most merges need not look for such moves.
    let merged = merger.run(versions, scope);
    let Versions { base: Some(base), earlier: Some(earlier), later: Some(later) } = versions else {
        return merged;
    };
    if !merger.objects_overlap && !merger.changes.add_same_id(&rules.id_fields()) {
        return merged;
    }
    merger.work = Work::for_input(bytes);
    merger.transfers = Transfers::find([base, earlier, later], scope, &merger.changes, &mut merger.work)
        .map_err(|TooMuchWork| TOO_MANY_MOVES)?;
    if merger.transfers.is_empty() {
        return merged;
    }
    loop {
        let merged = merger.run(versions, scope)?;
        if !merger.transfers.undo_unreached()? {
            merged.as_deref().map(parse).transpose().map_err(|_| TOO_DEEP)?;
            return Ok(merged);
        }
        // This bounds the number of runs.
        for root in [base, earlier, later] {
            merger.work.read(root).map_err(|TooMuchWork| TOO_MANY_MOVES)?;
        }
    }
}

struct Merger<'a> {
    out: Vec<u8>,
    report: &'a mut Report,
    work: Work,
    /// The base is unknown, so either of two differing values may be the outdated one.
    is_lost: bool,
    /// The path of the value that is being merged.
    path: Vec<Segment<'a>>,
    transfers: Transfers<'a>,
    changes: Changes<'a>,
    /// Both sides acted on an object as a whole, or on something that contains one.
    objects_overlap: bool,
}

impl<'a> Merger<'a> {
    fn run(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Vec<u8>>, String> {
        let length = |side: Option<Value<'_>>| side.map_or(0, |side| side.text().len());
        self.out = Vec::with_capacity(length(versions.earlier).max(length(versions.later)) * 9 / 8);
        self.path.clear();
        self.changes = Changes::default();
        *self.report = Report::empty();
        let is_present = self.write(&versions.into(), scope)?;
        Ok(is_present.then(|| std::mem::take(&mut self.out)))
    }

    /// Writes the merged value, after its name if it is a member. Returns false if the result is absent.
    fn write(&mut self, row: &Row<'a>, scope: &Scope<'_>) -> Result<bool, String> {
        let (container, rows) = match self.plan(row, scope)? {
            Plan::Whole(value) => return Ok(self.write_whole(value)),
            Plan::Items(container, rows) => (container, rows),
        };
        let is_object = container.kind() == Kind::Object;
        container.write_name(&mut self.out);
        self.out.push(if is_object { b'{' } else { b'[' });
        let mut written = 0;
        for row in &rows {
            let Versions { base, earlier, later } = row.versions;
            let is_plain = !self.is_lost && row.mark == Mark::None && !self.transfers.affect(row.versions);
            // For most items, the bytes alone show that at most one side changed them.
            let is_present = if is_plain && same_text(earlier, base) {
                self.changes.record(LATER, base, later);
                self.write_whole(later)
            } else if is_plain && same_text(later, base) {
                self.changes.record(EARLIER, base, earlier);
                self.write_whole(earlier)
            } else {
                let name = later.or(earlier).or(base).filter(|_| is_object).map(Value::name);
                let scope = scope.below(name.as_deref());
                self.path.push(name.map_or(Segment::Index(written), Segment::Name));
                let is_present = self.write(row, &scope)?;
                self.path.pop();
                is_present
            };
            if is_present {
                self.out.push(b',');
                written += 1;
            }
        }
        self.out.pop_if(|last| *last == b',');
        self.out.push(if is_object { b'}' } else { b']' });
        Ok(true)
    }

    fn write_whole(&mut self, value: Option<Value<'_>>) -> bool {
        value.inspect(|value| value.write(&mut self.out)).is_some()
    }

    /// Not inlined, so that the recursion above takes little stack.
    #[inline(never)]
    fn plan(&mut self, row: &Row<'a>, scope: &Scope<'_>) -> Result<Plan<'a>, String> {
        let plan = self.plan_marked(row, scope);
        if !self.objects_overlap && (row.mark != Mark::None || !matches!(plan, Ok(Plan::Items(..)))) {
            let Versions { base, earlier, later } = row.versions;
            self.objects_overlap = [base, earlier, later].into_iter().flatten().any(has_object);
        }
        match row.versions {
            Versions { base, earlier, later: None } => self.changes.record(EARLIER, base, earlier),
            Versions { base, earlier: None, later } => self.changes.record(LATER, base, later),
            _ => {}
        }
        let alone = |value| Versions { later: Some(value), ..Versions::default() };
        let (container, rows) = match plan? {
            Plan::Items(container, rows) => (container, rows),
            Plan::Whole(Some(value)) if self.transfers.affect(alone(value)) => {
                (value, value.children().map(|child| alone(child).into()).collect())
            }
            whole => return Ok(whole),
        };
        if self.path.len() >= DEPTH_MAX {
            return Err(TOO_DEEP.into());
        }
        Ok(Plan::Items(container, self.transfers.apply(rows)))
    }

    fn plan_marked(&mut self, row: &Row<'a>, scope: &Scope<'_>) -> Result<Plan<'a>, String> {
        let value = row.versions.later.or(row.versions.earlier);
        match row.mark {
            Mark::None | Mark::AddedApart => {}
            Mark::Guessed => {
                self.discard(value, scope, "both sides changed an element that nothing identifies")?
            }
            Mark::Rivals => return self.choose(row.versions, scope).map(Plan::Whole),
            Mark::MoveDiscarded => {
                self.discard(value, scope, "the moves of both sides exclude each other")?
            }
            Mark::MovesCoincided => self.note(Overlap::Coincided, value),
            // Like any guess, this must reach the conflict log, because a join has no writer to tell.
            Mark::Namesake => self.note(Overlap::Discarded, value),
            Mark::MovedAndRemoved => {
                // A new order alone brings nothing back. It may come from sorting, from moves of the element's
                // neighbors, or from a join that ordered concurrent insertions differently.
                let [old, new] = [row.versions.base, value].map(|value| Some(self.transfers.meaning(value?)));
                let rule = match scope.removals {
                    Removals::Lose if old == new => Removals::Win,
                    rule => rule,
                };
                return self.against_removal(value, rule, "moved").map(Plan::Whole);
            }
            Mark::TransferredAndRemoved(rule) => {
                return self.against_removal(value, rule, "moved").map(Plan::Whole);
            }
        }
        self.plan_versions(row.versions, scope)
    }

    fn plan_versions(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Plan<'a>, String> {
        if !self.transfers.is_empty() {
            for (one, other) in [(versions.earlier, versions.later), (versions.later, versions.earlier)] {
                if same_text(one, versions.base) && !self.transfers.has_target_in(one) {
                    return Ok(Plan::Whole(other));
                }
            }
        }
        let aligned = match self.align(versions, scope) {
            Ok(Some(aligned)) => aligned,
            Ok(None) => match self.agreed(versions) {
                Some(value) => return Ok(Plan::Whole(value)),
                None => return self.choose(versions, scope).map(Plan::Whole),
            },
            Err(reason) => {
                return self.agreed(versions).map(Plan::Whole).ok_or_else(|| self.conflict(&reason));
            }
        };
        match aligned.order {
            Order::Competing => self.discard(versions.later, scope, "both sides reordered the array")?,
            Order::Coinciding => self.note(Overlap::Coincided, versions.later),
            Order::Unchanged | Order::Independent => {}
        }
        if aligned.is_guessed {
            self.discard(versions.later, scope, "the changes to the array can be read in several ways")?;
        }
        if aligned.has_namesakes {
            self.note(Overlap::Coincided, versions.later);
        }
        Ok(versions.later.map_or(Plan::Whole(None), |later| Plan::Items(later, aligned.rows)))
    }

    /// Matches the items of two containers. Returns `None` for values that are merged as a whole.
    fn align(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Aligned<'a>>, String> {
        let has_transfers = self.transfers.affect(versions);
        match (versions.earlier.map(Value::kind), versions.later.map(Value::kind)) {
            _ if !has_transfers && same_text(versions.earlier, versions.later) => Ok(None),
            (Some(Kind::Object), Some(Kind::Object)) => Ok(align(versions, Identity::Name)),
            (Some(Kind::Array), Some(Kind::Array)) => match scope.arrays {
                Arrays::Set => Ok(align(versions, Identity::Element)),
                Arrays::ByKey(field) => match align(versions, Identity::Field(field)) {
                    None => {
                        Err(format!("the rule by-key:{field} needs a different \"{field}\" in every element"))
                    }
                    Some(aligned) if aligned.order == Order::Unchanged && !has_transfers => Ok(Some(aligned)),
                    Some(_) => self.align_sequence(versions, Layout::List(Some(field))).map(Some),
                },
                Arrays::Value => Ok(None),
                // Without the base, an edited element would appear in both of its versions.
                _ if self.is_lost => Ok(None),
                Arrays::Inferred if !has_transfers && sequence::is_tuple(versions) => Ok(None),
                Arrays::Inferred => {
                    self.align_sequence(versions, Layout::Unknown { has_transfers }).map(Some)
                }
                Arrays::Sequence => self.align_sequence(versions, Layout::List(None)).map(Some),
            },
            _ => Ok(None),
        }
    }

    fn align_sequence(&mut self, versions: Versions<'a>, layout: Layout<'_>) -> Result<Aligned<'a>, String> {
        sequence::align(versions, layout, &mut self.work).map_err(|TooMuchWork| {
            "the versions of the array are too long and too different to match their elements; \
             elements with a unique \"id\" need less work"
                .into()
        })
    }

    /// Returns the result if the sides agree, or only one changed the value.
    fn agreed(&mut self, Versions { base, earlier, later }: Versions<'a>) -> Option<Option<Value<'a>>> {
        let [old, first, second] = [base, earlier, later].map(|value| Some(self.transfers.meaning(value?)));
        if first == second {
            if first != old {
                self.note(Overlap::Coincided, later);
            }
            return Some(later);
        }
        if first != old && second != old {
            return None;
        }
        let changed = if first == old { later } else { earlier };
        if self.is_lost {
            // The side that lacks the value may have removed it.
            self.note(Overlap::Discarded, changed);
        }
        Some(changed)
    }

    /// Chooses between two different changes by the path's rules.
    fn choose(&mut self, versions: Versions<'a>, scope: &Scope<'_>) -> Result<Option<Value<'a>>, String> {
        if self.is_lost {
            return Err(self.conflict("the values differ, and the common ancestor is lost"));
        }
        let Versions { earlier, later, .. } = versions;
        let chosen = match earlier.zip(later) {
            None => return self.against_removal(earlier.or(later), scope.removals, "changed"),
            Some((one, other)) => match scope.edits {
                Edits::Max if compare(one, other) == Some(Ordering::Greater) => earlier,
                Edits::Min if compare(one, other) == Some(Ordering::Less) => earlier,
                Edits::Max | Edits::Min | Edits::Latest => later,
                Edits::Unresolved => return Err(self.conflict("both sides changed the value")),
            },
        };
        self.note(Overlap::Discarded, chosen);
        Ok(chosen)
    }

    /// Decides about a value that one side changed or moved, and the other removed.
    fn against_removal(
        &mut self,
        value: Option<Value<'a>>,
        rule: Removals,
        verb: &str,
    ) -> Result<Option<Value<'a>>, String> {
        let chosen = match rule {
            Removals::Lose => value,
            Removals::Win => value.filter(|_| self.transfers.need(value)),
            Removals::Unresolved => {
                return Err(self.conflict(&format!("one side {verb} the value, and the other removed it")));
            }
        };
        self.note(Overlap::Discarded, chosen);
        Ok(chosen)
    }

    /// Reports a discarded change, or fails with the reason if the path's rule allows none.
    fn discard(&mut self, result: Option<Value<'_>>, scope: &Scope<'_>, reason: &str) -> Result<(), String> {
        if let Edits::Unresolved = scope.edits {
            return Err(self.conflict(reason));
        }
        self.note(Overlap::Discarded, result);
        Ok(())
    }

    /// Reports the current path. An element that is not in the result has no index, so its array is named.
    fn note(&mut self, overlap: Overlap, result: Option<Value<'_>>) {
        let paths = match overlap {
            Overlap::Discarded => &mut self.report.discarded,
            Overlap::Coincided => &mut self.report.coincided,
        };
        if paths.len() == PATHS_MAX {
            return;
        }
        let path = match &self.path[..] {
            [array @ .., Segment::Index(_)] if result.is_none() => pointer(array),
            path => pointer(path),
        };
        if !paths.iter().rev().any(|known| same_bytes(known.as_bytes(), path.as_bytes())) {
            paths.push(path);
        }
    }

    fn conflict(&self, reason: &str) -> String {
        format!("conflict at \"{}\": {reason}", pointer(&self.path))
    }
}

/// Returns the JSON Pointer of a path. If that is too long, it points to a value further up.
fn pointer(path: &[Segment<'_>]) -> String {
    let mut pointer = String::new();
    for segment in path {
        let segment = match segment {
            Segment::Name(name) if name.len() >= PATH_BYTES_MAX => break,
            Segment::Name(name) => String::from_utf8_lossy(name).replace('~', "~0").replace('/', "~1"),
            Segment::Index(index) => index.to_string(),
        };
        if pointer.len() + segment.len() >= PATH_BYTES_MAX {
            break;
        }
        pointer.push('/');
        pointer.push_str(&segment);
    }
    pointer
}

fn has_object(value: Value<'_>) -> bool {
    value.kind() == Kind::Object || value.descendants().any(|inner| inner.kind() == Kind::Object)
}

/// Compares two numbers, or two strings by their code points. Other values have no order.
fn compare(one: Value<'_>, other: Value<'_>) -> Option<Ordering> {
    match one.kind() {
        Kind::String => Some(one.string()?.cmp(&other.string()?)),
        _ => Some(one.number()?.compare(&other.number()?)),
    }
}
