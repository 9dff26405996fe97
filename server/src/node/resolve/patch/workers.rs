//! The threads that apply patches. They are separate from the plugins' workers, so that a patch does not wait
//! for a module that is slow or is still being compiled.

use crate::node::inbox::{DriverHandle, Input};
use crate::node::resolve::Lane;
use crate::node::resolve::lanes::{Lanes, Queued, Taken};
use crate::node::resolve::worker::{self, Next};
use bytes::Bytes;
use merganser_core::base::id::Ticket;
use merganser_core::model::plugin::{CurrentValue, PatchFormat};
use std::sync::Arc;
use std::time::Instant;

pub(crate) struct Job {
    pub(crate) ticket: Ticket,
    pub(crate) format: PatchFormat,
    pub(crate) document: Option<Bytes>,
    pub(crate) current: CurrentValue,
    pub(crate) patch: Bytes,
}

impl Queued for Job {
    fn bytes(&self) -> usize {
        let current = match &self.current {
            CurrentValue::Known(Some(value)) => value.len(),
            _ => 0,
        };
        size_of::<Job>() + current + self.patch.len() + self.document.as_ref().map_or(0, Bytes::len)
    }
}

/// The threads end when this is dropped.
pub(crate) struct Workers(Arc<Lanes<Job>>);

impl Workers {
    pub(crate) fn start(
        threads: u32,
        queue_bytes_max: usize,
        driver: &DriverHandle,
    ) -> std::io::Result<Workers> {
        let workers = Workers(Arc::new(Lanes::new(threads as usize, queue_bytes_max)));
        for number in 0..threads {
            let (lanes, driver) = (Arc::clone(&workers.0), driver.clone());
            worker::start(format!("patch-{number}"), move || work(&lanes, &driver))?;
        }
        Ok(workers)
    }

    /// Returns `false` if the queue is full.
    pub(crate) fn try_push(&self, lane: Lane, job: Job) -> bool {
        let fits = self.0.has_capacity(&lane, job.bytes());
        if fits {
            self.0.push(lane, job);
        }
        fits
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.0.close();
    }
}

fn work(lanes: &Lanes<Job>, driver: &DriverHandle) -> Next {
    let Some(Taken { lane, job, slow }) = lanes.take() else { return Next::End };
    let began = Instant::now();
    let answer = super::answer(job.format, job.document.as_ref(), &job.current, &job.patch);
    lanes.done(&lane, slow, began.elapsed().as_micros() as u64);
    driver.send(Input::PluginDone { ticket: job.ticket, answer });
    Next::Continue
}
