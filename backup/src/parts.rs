//! What the parts of a job share: the division of the segments, a plan, and a report from each part.
//!
//! No part waits for another. Each writes its report and then lists the reports, so at least the last one sees
//! them all, and finishes the job.

use crate::error::Error;
use crate::interfaces::Store;
use crate::repository::{Repository, with_checksum};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::Range;

/// The parent of the following directories. No committed backup needs them to be restored.
pub(crate) const META: &str = "meta";
pub(crate) const JOBS: &str = "meta/jobs";
pub(crate) const PARTS: &str = "meta/parts";
pub(crate) const LAYOUTS: &str = "meta/layouts";
pub(crate) const RESTORES: &str = "meta/restores";
pub(crate) const PINS: &str = "meta/pins";

/// One of several equal shares of each keyspace's segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// Counted from 0, and less than `count`.
    pub index: u32,
    /// The number of parts, from 1 to [`Part::COUNT_MAX`].
    pub count: u32,
}

impl Part {
    /// The most parts of a job.
    pub const COUNT_MAX: u32 = 256;
    /// All segments.
    pub const WHOLE: Part = Part { index: 0, count: 1 };

    /// Returns this part's share of so many segments.
    pub(crate) fn of(self, segments: usize) -> Range<usize> {
        let edge = |index: u32| segments * index as usize / self.count as usize;
        edge(self.index)..edge(self.index + 1)
    }
}

/// A backup or restore in parts, as one process sees it.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    /// The name that all its parts were given.
    pub name: &'a str,
    /// This process's part.
    pub part: Part,
}

/// Where a job stands after a part has succeeded.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// These parts have not reported yet.
    Awaits(Vec<u32>),
    /// This process finished the job.
    Finished(T),
    /// Another process, or an earlier run of this part, finished the job.
    FinishedEarlier,
}

/// Where the parts of one job report.
pub(crate) struct Reports {
    pub(crate) directory: String,
    pub(crate) prefix: String,
    pub(crate) count: u32,
}

impl Reports {
    pub(crate) fn path(&self, index: u32) -> String {
        format!("{}/{}-{index}", self.directory, self.prefix)
    }
}

pub(crate) fn encode(record: &impl Serialize) -> Bytes {
    with_checksum(&serde_json::to_vec(record).expect("a record has only strings and numbers"))
}

/// Returns a short name for a record that is safe in any path.
pub(crate) fn fingerprint(record: &impl Serialize) -> String {
    format!("{:.16}", blake3::hash(&encode(record)).to_hex().as_str())
}

impl<S: Store> Repository<S> {
    pub(crate) async fn read_record<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        serde_json::from_slice(&self.get_checked(path).await?)
            .map_err(|_| Error::Damaged(path.into(), "it is not a plan or report of this release"))
    }

    /// Returns the plan that was proposed first. Some stores let each of several simultaneous proposals win.
    pub(crate) async fn agree<T: Serialize + DeserializeOwned>(
        &self,
        path: &str,
        plan: T,
    ) -> Result<T, Error> {
        self.check_conditional_writes().await?;
        if self.put_new(path, encode(&plan)).await? { Ok(plan) } else { self.read_record(path).await }
    }

    /// Returns the parts that have not reported.
    pub(crate) async fn awaited(&self, reports: &Reports) -> Result<Vec<u32>, Error> {
        let listed = self.list(&reports.directory).await?;
        Ok((0..reports.count).filter(|index| !listed.contains_key(&reports.path(*index))).collect())
    }
}
