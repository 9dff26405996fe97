//! Binary encoding of the options and reports of merges.

use crate::base::wire::{Malformed, Reader, Writer};
use crate::model::plugin::{MergeReport, PatchFormat, REPORT_PATHS_MAX};
use crate::model::request::{MergeOptions, UpdateRun, WriteMerge};
use bytes::{BufMut, BytesMut};

pub(super) fn put_options(b: &mut BytesMut, options: MergeOptions) {
    let kind = match (options.patch, options.update) {
        (None, None) => 0,
        (Some(PatchFormat::MergePatch), _) => 1,
        (Some(PatchFormat::JsonPatch), _) if options.has_test => 5,
        (Some(PatchFormat::JsonPatch), _) => 2,
        (None, Some(UpdateRun::First)) => 3,
        (None, Some(UpdateRun::Rerun)) => 4,
    };
    b.put_slice(&[u8::from(options.can_send_base), u8::from(options.refuse_overlap), kind]);
}

pub(super) fn read_options(r: &mut Reader) -> Result<MergeOptions, Malformed> {
    let (can_send_base, refuse_overlap) = (r.flag("merge options")?, r.flag("merge options")?);
    let kind = r.u8("kind of put")?;
    let (patch, update) = match kind {
        0 => (None, None),
        1 => (Some(PatchFormat::MergePatch), None),
        2 | 5 => (Some(PatchFormat::JsonPatch), None),
        3 => (None, Some(UpdateRun::First)),
        4 => (None, Some(UpdateRun::Rerun)),
        _ => return Err(Malformed("kind of put")),
    };
    Ok(MergeOptions { can_send_base, refuse_overlap, patch, has_test: kind == 5, update })
}

pub(crate) fn put_report(b: &mut BytesMut, report: &MergeReport) {
    for paths in [&report.discarded, &report.coincided] {
        b.varint(paths.len() as u64);
        for path in paths {
            b.bytes(path.as_bytes());
        }
    }
    b.put_u8(u8::from(report.is_unknown));
}

pub(crate) fn read_report(r: &mut Reader) -> Result<MergeReport, Malformed> {
    Ok(MergeReport { discarded: read_paths(r)?, coincided: read_paths(r)?, is_unknown: r.flag("report")? })
}

fn read_paths(r: &mut Reader) -> Result<Vec<String>, Malformed> {
    let count = r.count(1, "paths")?;
    if count > REPORT_PATHS_MAX {
        return Err(Malformed("paths"));
    }
    (0..count).map(|_| r.string("path")).collect()
}

pub(super) fn put_write_merge(b: &mut BytesMut, merge: &WriteMerge) {
    put_report(b, &merge.report);
    b.put_slice(&[merge.is_unlogged, merge.is_duplicate, merge.log_entry.is_some()].map(u8::from));
    if let Some(id) = merge.log_entry {
        b.put_slice(&id);
    }
}

pub(super) fn read_write_merge(r: &mut Reader) -> Result<WriteMerge, Malformed> {
    Ok(WriteMerge {
        report: read_report(r)?,
        is_unlogged: r.flag("unlogged")?,
        is_duplicate: r.flag("duplicate")?,
        log_entry: if r.flag("log entry")? { Some(r.array("log entry")?) } else { None },
    })
}
