//! Closed-loop and open-loop load generation.
//!
//! ```text
//!   closed: C workers, each sends its next request when the previous one completes
//!   open:   a pacer thread ──▶ scheduled start times ──▶ one task each, timed from that start
//! ```
//!
//! A closed loop measures the servers' maximum throughput. An open loop measures the latency that users see,
//! because a slow reply does not delay the next request. Latencies are recorded only between
//! `start_recording` and `stop_recording`. `measurement` measures resource usage.

use crate::{
    caller::Caller,
    metrics::Latency,
    point::{Mix, Point, Policy},
    workload::{Records, Sampler},
};
use bytes::Bytes;
use futures::{StreamExt as _, future::ready, stream};
use hdrhistogram::Histogram;
use merganser_proto::v1::{self, pipeline_reply::Outcome, pipeline_request::Request};
use rand::{Rng, RngExt, rngs::SmallRng};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinHandle};

/// Request timeout, long enough that requests in flight at the end of a run do not time out.
const TIMEOUT_MS: u32 = 10_000;
/// The operations in flight with which [`drive`] saturates a cluster.
const CLOSED_IN_FLIGHT: usize = 64;
/// Beyond this many operations in flight, [`drive`] starts the next ones late.
const OPEN_IN_FLIGHT_MAX: usize = 1_024;

/// State shared by all load tasks.
pub struct Load {
    point: Point,
    /// Connections, indexed by node.
    callers: Vec<Vec<Caller>>,
    records: Rc<Records>,
    draw: Sampler,
    random: RefCell<SmallRng>,
    next_connection: Cell<usize>,
    outstanding: Cell<u32>,
    stats: RefCell<LoadStats>,
    stop: Arc<AtomicBool>,
}

/// Latencies and errors recorded during a measurement.
pub struct LoadStats {
    recording: bool,
    /// Latencies of successful gets, in nanoseconds.
    pub gets: Histogram<u64>,
    /// Latencies of successful puts, in nanoseconds.
    pub puts: Histogram<u64>,
    /// The number of failed requests.
    pub errors: u64,
    /// The first error, if any.
    pub error: Option<String>,
    /// Whether an open loop exceeded its limit on requests in flight.
    pub overrun: bool,
}

impl LoadStats {
    fn new() -> LoadStats {
        LoadStats {
            recording: false,
            gets: Latency::histogram(),
            puts: Latency::histogram(),
            errors: 0,
            error: None,
            overrun: false,
        }
    }
}

impl Load {
    /// Creates a load without starting it. `callers` holds the connections to each node.
    pub fn new(
        point: Point,
        callers: Vec<Vec<Caller>>,
        records: Rc<Records>,
        mut random: SmallRng,
    ) -> Rc<Load> {
        let draw = Sampler::new(point.mix, point.keys, records.count(), &mut random);
        Rc::new(Load {
            point,
            callers,
            records,
            draw,
            random: RefCell::new(random),
            next_connection: Cell::new(0),
            outstanding: Cell::new(0),
            stats: RefCell::new(LoadStats::new()),
            stop: Arc::default(),
        })
    }

    pub(crate) fn point(&self) -> &Point {
        &self.point
    }

    /// Starts the load tasks, which end some time after [`Load::stop`]. Must run on a `LocalSet`.
    pub fn start(self: &Rc<Load>) -> Vec<JoinHandle<()>> {
        match self.point.rate {
            Some(rate) => vec![tokio::task::spawn_local(open_loop(Rc::clone(self), rate))],
            None => {
                let worker = |_| tokio::task::spawn_local(closed_loop(Rc::clone(self)));
                (0..self.point.in_flight).map(worker).collect()
            }
        }
    }

    /// Resets the statistics and starts recording.
    pub fn start_recording(&self) {
        *self.stats.borrow_mut() = LoadStats { recording: true, ..LoadStats::new() };
    }

    /// Stops recording and returns the statistics.
    pub fn stop_recording(&self) -> LoadStats {
        self.stats.replace(LoadStats::new())
    }

    /// Tells the load tasks to start no more requests.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Stores every record once, `in_flight` at a time.
    pub async fn store_all(self: &Rc<Load>) -> Result<(), String> {
        let next = Rc::new(Cell::new(0));
        let workers: Vec<_> = (0..self.point.in_flight)
            .map(|_| {
                let (load, next) = (Rc::clone(self), Rc::clone(&next));
                tokio::task::spawn_local(async move {
                    while next.get() < load.records.count() {
                        let record = next.replace(next.get() + 1);
                        load.put(record).await?;
                    }
                    Ok::<(), String>(())
                })
            })
            .collect();
        for worker in workers {
            worker.await.map_err(|error| error.to_string())??;
        }
        Ok(())
    }

    /// Runs one request, and measures its latency from `began`.
    async fn operation(&self, began: Instant) {
        let (record, writes) = self.choose();
        let outcome = match (writes, self.point.mix) {
            (true, _) => self.put(record).await,
            (false, Mix::Echo) => self.echo(record).await,
            (false, _) => self.get(record).await.map(drop),
        };
        if writes {
            if outcome.is_err() && self.records.policy == Policy::Siblings {
                // The put's outcome is unknown. Read the current context, or siblings would pile up from now
                // on.
                if let Ok(context) = self.get(record).await {
                    self.records.set_context(record, context);
                }
            }
            self.records.release(record);
        }
        let mut stats = self.stats.borrow_mut();
        if stats.recording {
            let elapsed_ns = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
            match outcome {
                Ok(()) if writes => stats.puts.saturating_record(elapsed_ns),
                Ok(()) => stats.gets.saturating_record(elapsed_ns),
                Err(error) => {
                    stats.errors += 1;
                    stats.error.get_or_insert(error);
                }
            }
        }
    }

    fn choose(&self) -> (usize, bool) {
        let mut random = self.random.borrow_mut();
        let writes = self.draw.writes(&mut random);
        loop {
            let record = self.draw.record(&mut random);
            // This loop terminates: there are at least twice as many records as requests in flight.
            if !writes || self.records.try_reserve(record) {
                return (record, writes);
            }
        }
    }

    async fn put(&self, record: usize) -> Result<(), String> {
        let (value, request_id) = {
            let mut random = self.random.borrow_mut();
            let mut request_id = [0; 16];
            random.fill_bytes(&mut request_id);
            (self.records.value(&mut random), Bytes::copy_from_slice(&request_id))
        };
        let context = self.records.context(record);
        let put = v1::PutRequest {
            keyspace: self.records.policy.keyspace().into(),
            key: self.records.key(record),
            value,
            blind: context.is_empty(),
            context,
            write: quorum(&self.point, self.point.write),
            request_id,
            timeout_ms: TIMEOUT_MS,
            ..v1::PutRequest::default()
        };
        match self.caller(record).call(Request::Put(put)).await? {
            Outcome::Write(reply) => {
                if self.records.policy == Policy::Siblings {
                    self.records.set_context(record, reply.context);
                }
                Ok(())
            }
            _ => Err("unexpected reply type for a put".into()),
        }
    }

    /// Reads a record and returns its causal context.
    async fn get(&self, record: usize) -> Result<Bytes, String> {
        let get = v1::GetRequest {
            keyspace: self.records.policy.keyspace().into(),
            key: self.records.key(record),
            read: quorum(&self.point, self.point.read),
            want: v1::Want::Resolved as i32,
            timeout_ms: TIMEOUT_MS,
            ..v1::GetRequest::default()
        };
        match self.caller(record).call(Request::Get(get)).await? {
            Outcome::Get(reply) if is_value(&reply, self.point.value_bytes) => Ok(reply.context),
            Outcome::Get(reply) => Err(format!(
                "a get found {} siblings, not one value of {} bytes",
                reply.siblings.len(),
                self.point.value_bytes
            )),
            _ => Err("unexpected reply type for a get".into()),
        }
    }

    async fn echo(&self, record: usize) -> Result<(), String> {
        let query = v1::QueryRequest {
            keyspace: self.records.policy.keyspace().into(),
            key: self.records.key(record),
            path: self.records.value(&mut self.random.borrow_mut()),
            read: quorum(&self.point, self.point.read),
            timeout_ms: TIMEOUT_MS,
            ..v1::QueryRequest::default()
        };
        match self.caller(record).call(Request::Query(query)).await? {
            Outcome::Query(reply) if reply.result.len() == self.point.value_bytes => Ok(()),
            _ => Err("echo reply does not match the request".into()),
        }
    }

    fn caller(&self, record: usize) -> &Caller {
        let callers = &self.callers[self.records.node(record)];
        &callers[self.next_connection.replace(self.next_connection.get().wrapping_add(1)) % callers.len()]
    }
}

/// Returns whether the reply holds exactly one value of the expected size. Every reply is checked, because a
/// store that loses values would look fast.
fn is_value(reply: &v1::GetReply, value_bytes: usize) -> bool {
    match &reply.siblings[..] {
        [sibling] => {
            matches!(&sibling.content, Some(v1::sibling::Content::Value(value)) if value.len() == value_bytes)
        }
        _ => false,
    }
}

fn quorum(point: &Point, replicas: u32) -> Option<v1::Quorum> {
    let kind = match point.level {
        Some(level) => v1::quorum::Kind::Level(level.into()),
        None => v1::quorum::Kind::Replicas(replicas),
    };
    Some(v1::Quorum { kind: Some(kind), ..v1::Quorum::default() })
}

async fn closed_loop(load: Rc<Load>) {
    while !load.stopped() {
        load.operation(Instant::now()).await;
    }
}

async fn open_loop(load: Rc<Load>, rate: u32) {
    let (starts, mut intended) = mpsc::unbounded_channel();
    let stop = Arc::clone(&load.stop);
    // Use a thread, because the runtime's timers have only millisecond resolution.
    let pacer = std::thread::spawn(move || pace(rate, &stop, &starts));
    let mut last = None;
    while let Some(began) = intended.recv().await {
        if load.outstanding.get() >= load.point.outstanding_max() {
            load.stats.borrow_mut().overrun = true;
            continue;
        }
        load.outstanding.set(load.outstanding.get() + 1);
        let load = Rc::clone(&load);
        last = Some(tokio::task::spawn_local(async move {
            load.operation(began).await;
            load.outstanding.set(load.outstanding.get() - 1);
        }));
    }
    if let Some(last) = last {
        let _ = last.await;
    }
    let _ = pacer.join();
}

/// Runs `rate` operations a second for `duration`, or a closed loop if `rate` is 0, and waits for the last one.
/// An operation gets its number and the time at which it was due.
pub async fn drive<F: Future<Output = ()>>(
    rate: u32,
    duration: Duration,
    operation: impl Fn(u64, Instant) -> F,
) {
    let began = Instant::now();
    let (due_times, in_flight) = if rate == 0 {
        (stream::repeat_with(Instant::now).boxed_local(), CLOSED_IN_FLIGHT)
    } else {
        // The channel holds at most the start times of one run. The thread ends when the receiver is dropped.
        let (starts, mut receiver) = mpsc::unbounded_channel::<Instant>();
        std::thread::spawn(move || pace(rate, &AtomicBool::new(false), &starts));
        (stream::poll_fn(move |context| receiver.poll_recv(context)).boxed_local(), OPEN_IN_FLIGHT_MAX)
    };
    let numbered = due_times.take_while(|_| ready(began.elapsed() < duration)).enumerate();
    numbered.for_each_concurrent(in_flight, |(number, due)| operation(number as u64, due)).await;
}

/// Sends each request's scheduled start time when that time arrives.
pub fn pace(rate: u32, stop: &AtomicBool, starts: &mpsc::UnboundedSender<Instant>) {
    let began = Instant::now();
    for number in 0_u64.. {
        let intended = began + Duration::from_nanos(number * 1_000_000_000 / u64::from(rate));
        let now = Instant::now();
        if intended > now {
            std::thread::sleep(intended - now);
        }
        if stop.load(Ordering::Relaxed) || starts.send(intended).is_err() {
            return;
        }
    }
}

/// Returns a random number generator with a fixed seed, so that runs are repeatable.
pub fn seeded() -> SmallRng {
    use rand::SeedableRng;
    let mut random = SmallRng::seed_from_u64(0x6d65_7267_616e_7365);
    let _: u64 = random.random();
    random
}
