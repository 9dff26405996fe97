//! Injects the planned faults one after another, undoing each before the next.
//!
//! It logs the start and end of each fault, and reports nodes that exit on their own, survive a failed sync
//! or do not restart. The replies to clients are checked in `check`.

use super::{Action, Fault, Kind, members::MEMBERS_MIN, rebuild::Rebuild};
use crate::{
    check::Violation,
    cluster::{Cluster, MachineRole, describe_exit, network},
    history::{Clock, Micros, locked},
};
use rustix::process::Signal;
use serde::Serialize;
use std::{
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{process::Command, time::sleep};

/// How long a process may keep running under write load while its syncs fail.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// For how long after its repair a rolled-back disk may still be detected as old.
const SET_ASIDE_US_MAX: Micros = 10_000_000;

/// A log entry for an injected fault.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Entry {
    pub(crate) number: u32,
    pub(crate) kind: &'static str,
    pub(crate) node: String,
    pub(crate) what: String,
    pub(crate) begin_us: Micros,
    /// When the fault ended, or `None` while it lasts.
    pub(crate) end_us: Option<Micros>,
    /// Events during the fault.
    pub(crate) notes: Vec<String>,
    /// When the affected disk was fully rebuilt.
    pub(crate) refilled_us: Option<Micros>,
}

/// The faults injected so far, and the violations found while injecting them.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) entries: Mutex<Vec<Entry>>,
    pub(crate) violations: Mutex<Vec<Violation>>,
    /// The periods in which a node had no process or was paused.
    pub(crate) down: Mutex<Vec<Down>>,
}

/// A period in which a node was not running.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Down {
    pub(crate) node: usize,
    pub(crate) begin_us: Micros,
    pub(crate) end_us: Option<Micros>,
}

impl Log {
    pub(super) fn begin(&self, kind: Kind, node: usize, what: String, now: Micros) -> usize {
        let mut entries = locked(&self.entries);
        let number = entries.len() as u32 + 1;
        let node = network::name(node);
        let entry = Entry {
            number,
            kind: kind.name(),
            node,
            what,
            begin_us: now,
            end_us: None,
            notes: Vec::new(),
            refilled_us: None,
        };
        entries.push(entry);
        entries.len() - 1
    }

    pub(super) fn describe(&self, entry: usize, what: String) {
        locked(&self.entries)[entry].what = what;
    }

    pub(super) fn end(&self, entry: usize, now: Micros) {
        locked(&self.entries)[entry].end_us = Some(now);
    }

    /// Returns the number of faults that have ended.
    pub(crate) fn ended(&self) -> usize {
        locked(&self.entries).iter().filter(|entry| entry.end_us.is_some()).count()
    }

    pub(super) fn note(&self, entry: usize, note: String) {
        locked(&self.entries)[entry].notes.push(note);
    }

    pub(crate) fn rebuilt(&self, entry: usize, now: Micros) {
        locked(&self.entries)[entry].refilled_us = Some(now);
    }

    pub(crate) fn violate(&self, property: &str, at: &str, what: String) {
        let violation = Violation { property: property.into(), at: at.into(), what };
        locked(&self.violations).push(violation);
    }

    /// Records that a node is down, unless it already is.
    pub(crate) fn goes_down(&self, node: usize, now: Micros) {
        let mut down = locked(&self.down);
        if !down.iter().any(|down| down.node == node && down.end_us.is_none()) {
            down.push(Down { node, begin_us: now, end_us: None });
        }
    }

    /// Records that a node answers again.
    pub(crate) fn comes_up(&self, node: usize, now: Micros) {
        let mut down = locked(&self.down);
        for down in down.iter_mut().filter(|down| down.node == node && down.end_us.is_none()) {
            down.end_us = Some(now);
        }
    }
}

/// The fault injector.
pub(crate) struct Nemesis {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) log: Arc<Log>,
    pub(crate) clock: Clock,
    pub(crate) rebuild: Arc<Rebuild>,
    pub(crate) stop: Arc<AtomicBool>,
}

impl Nemesis {
    /// Injects the plan's faults until `stop` is set. The current fault is undone before returning.
    pub(crate) async fn run(&self, plan: impl Iterator<Item = Fault>) {
        self.quiet(Duration::from_secs(3)).await;
        // After a failed membership change the members are not known for certain, so no further change is
        // started.
        let mut knows_members = true;
        for fault in plan {
            let needs_all_copies = fault.kind.loses_data() || fault.kind == Kind::LostVoters;
            if needs_all_copies && !self.may_lose_data().await {
                // An earlier loss is not repaired or there are too few members, so another loss could
                // legitimately lose data.
                self.quiet(fault.pause).await;
                if self.stop.load(Ordering::Relaxed) {
                    break;
                }
                continue;
            }
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            let fault = fault.among(&self.cluster.members());
            if let Action::Members(change) = &fault.action {
                if knows_members && let Err(error) = self.change_members(change, fault.length).await {
                    knows_members = false;
                    self.log.violate("C32", "a membership change", format!("{error:#}"));
                }
            } else if let Action::LostDatacenter { phase, beside } = &fault.action {
                if knows_members && let Err(error) = self.lose_datacenter(*phase, beside.as_deref()).await {
                    knows_members = false;
                    self.log.violate("C47", "a lost datacenter", format!("{error:#}"));
                }
            } else if let Err(error) = self.inject(&fault).await {
                // The nemesis failed to inject or undo the fault. The rest of the run is still useful.
                self.log.violate("nemesis", &network::name(fault.node), format!("{error:#}"));
            }
            self.quiet(fault.pause).await;
        }
    }

    /// Waits until all disks are rebuilt, and returns whether the cluster can then tolerate losing one.
    pub(super) async fn may_lose_data(&self) -> bool {
        self.cluster.members().len() >= MEMBERS_MIN && self.rebuild.wait(&self.stop).await
    }

    /// Sleeps for `time`, or until `stop` is set.
    pub(super) async fn quiet(&self, time: Duration) {
        let end = self.clock.now() + time.as_micros() as Micros;
        while self.clock.now() < end && !self.stop.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn inject(&self, fault: &Fault) -> anyhow::Result<()> {
        let entry = self.log.begin(fault.kind, fault.node, describe(fault), self.clock.now());
        let done = self.inflict(fault, entry).await;
        self.log.end(entry, self.clock.now());
        done
    }

    async fn inflict(&self, fault: &Fault, entry: usize) -> anyhow::Result<()> {
        let (node, begin) = (fault.node, self.clock.now());
        match &fault.action {
            Action::Kill => {
                self.kill(node).await?;
                self.quiet(fault.length).await;
                self.start(node, entry).await?;
            }
            Action::Pause => {
                self.cluster.node(node).lock().await.process.signal(Signal::STOP);
                self.log.goes_down(node, begin);
                self.quiet(fault.length).await;
                self.cluster.node(node).lock().await.process.signal(Signal::CONT);
                self.ready(node, entry).await?;
            }
            Action::Cut { peers, direction } => {
                self.cluster.network.block(node, peers, *direction)?;
                self.quiet(fault.length).await;
                self.cluster.network.heal(node)?;
            }
            Action::Part { minority } => {
                let others: Vec<usize> =
                    (0..self.cluster.len()).filter(|other| !minority.contains(other)).collect();
                for member in minority {
                    self.cluster.network.block(*member, &others, network::Direction::Both)?;
                }
                self.quiet(fault.length).await;
                for member in minority {
                    self.cluster.network.heal(*member)?;
                }
            }
            Action::LostDatacenter { .. } | Action::Members(_) => {
                anyhow::bail!("membership changes cannot be nested")
            }
            Action::FailedSync => self.fail_syncs(fault, entry).await?,
            Action::FullDisk => self.fill(fault, entry).await?,
            Action::FullDisks { spares_one } => self.fill_disks(fault, *spares_one).await?,
            Action::LostVoters { restarts_first } => {
                if let Err(error) = self.lose_voters(fault, *restarts_first, entry).await {
                    self.log.violate("C47", "lost voters", format!("{error:#}"));
                }
            }
            Action::LostDisk => {
                self.rebuild.lost(node, entry, begin);
                self.kill(node).await?;
                self.cluster.node(node).lock().await.disk.lose()?;
                self.quiet(fault.length).await;
                self.start(node, entry).await?;
                self.rebuild.back(self.clock.now());
            }
            Action::Rot { random } => {
                self.rebuild.lost(node, entry, begin);
                self.kill(node).await?;
                match self.cluster.node(node).lock().await.disk.rot(*random)? {
                    Some(rotten) => self.log.note(entry, rotten),
                    None => {
                        self.rebuild.nothing_lost();
                        self.log.note(entry, "it has no table yet".into());
                    }
                }
                self.quiet(fault.length).await;
                self.start(node, entry).await?;
                self.rebuild.back(self.clock.now());
            }
            Action::OldDisk { clean } => self.roll_back(fault, *clean, entry).await?,
            Action::Clock { offset_ms } => {
                let key = self.cluster.capabilities.clock.clone().unwrap_or_default();
                let setting = vec![format!("{key}={offset_ms}")];
                self.restart_with(node, entry, setting).await?;
                self.quiet(fault.length).await;
                self.restart_with(node, entry, Vec::new()).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn kill(&self, node: usize) -> anyhow::Result<()> {
        self.log.goes_down(node, self.clock.now());
        self.cluster.node(node).lock().await.kill().await
    }

    async fn stop_cleanly(&self, node: usize, entry: usize) -> anyhow::Result<()> {
        self.log.goes_down(node, self.clock.now());
        if !self.cluster.node(node).lock().await.stop().await? {
            self.log.note(entry, "it did not stop when asked to, and was killed".into());
        }
        Ok(())
    }

    pub(super) async fn start(&self, node: usize, entry: usize) -> anyhow::Result<()> {
        self.cluster.node(node).lock().await.start()?;
        self.ready(node, entry).await
    }

    async fn ready(&self, node: usize, entry: usize) -> anyhow::Result<()> {
        match self.cluster.ready(node).await {
            Ok(took) => {
                self.log.comes_up(node, self.clock.now());
                if took > Duration::from_secs(5) {
                    self.log.note(entry, format!("answered {:.1} s after its start", took.as_secs_f64()));
                }
            }
            Err(error) => {
                let mut what = format!("{error:#}");
                for line in self.cluster.node(node).lock().await.process.log_tail(5) {
                    what += &format!("\n{line}");
                }
                self.log.violate("C14", &network::name(node), what);
            }
        }
        Ok(())
    }

    async fn restart_with(&self, node: usize, entry: usize, settings: Vec<String>) -> anyhow::Result<()> {
        self.stop_cleanly(node, entry).await?;
        self.cluster.node(node).lock().await.extra = settings;
        self.start(node, entry).await
    }

    /// Makes a node's syncs fail until it exits. Holds the node's lock meanwhile, so that `guard` does not
    /// reap the process.
    async fn fail_syncs(&self, fault: &Fault, entry: usize) -> anyhow::Result<()> {
        let mut node = self.cluster.node(fault.node).lock().await;
        let Some(pid) = node.process.pid() else { return Ok(()) };
        let mut tracer = Command::new("strace")
            .args(["-f", "-q", "-e", "trace=fsync,fdatasync,sync_file_range,syncfs", "-e"])
            .arg("inject=fsync,fdatasync,sync_file_range,syncfs:error=EIO")
            .args(["-p", &pid.to_string()])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let began = self.clock.now();
        let ended = loop {
            if let Some(status) = node.ended() {
                break Some(status);
            }
            if self.clock.now() - began > EXIT_TIMEOUT.as_micros() as Micros {
                break None;
            }
            sleep(Duration::from_millis(20)).await;
        };
        tracer.kill().await.ok();
        let took = (self.clock.now() - began) as f64 / 1e6;
        match ended {
            Some(status) => {
                self.log.goes_down(fault.node, self.clock.now());
                self.log.note(entry, format!("exited after {took:.2} s, {}", describe_exit(status)));
            }
            None => {
                let what = format!("its syncs failed for {took:.0} s, but it is still running");
                self.log.violate("P1", &node.name, what);
                self.log.goes_down(fault.node, self.clock.now());
                node.kill().await?;
            }
        }
        drop(node);
        self.quiet(fault.length).await;
        self.start(fault.node, entry).await
    }

    async fn fill(&self, fault: &Fault, entry: usize) -> anyhow::Result<()> {
        let index = fault.node;
        self.cluster.node(index).lock().await.disk.fill()?;
        let end = self.clock.now() + fault.length.as_micros() as Micros;
        let mut died = None;
        while self.clock.now() < end && died.is_none() && !self.stop.load(Ordering::Relaxed) {
            sleep(Duration::from_millis(50)).await;
            died = self.cluster.node(index).lock().await.ended();
        }
        if let Some(status) = died {
            self.log.goes_down(index, self.clock.now());
            self.log.note(entry, format!("exited with {} when its disk was full", describe_exit(status)));
            self.quiet(Duration::from_micros(end.saturating_sub(self.clock.now()))).await;
        }
        let node = self.cluster.node(index).lock().await;
        node.disk.empty()?;
        let runs = node.runs();
        drop(node);
        match runs {
            true => Ok(()),
            false => self.start(index, entry).await,
        }
    }

    async fn roll_back(&self, fault: &Fault, clean: bool, entry: usize) -> anyhow::Result<()> {
        let node = fault.node;
        match clean {
            true => self.stop_cleanly(node, entry).await?,
            false => self.kill(node).await?,
        }
        self.cluster.node(node).lock().await.disk.save_copy()?;
        self.start(node, entry).await?;
        // The old copy lacks everything that is acknowledged from here on.
        self.rebuild.lost(node, entry, self.clock.now());
        self.quiet(fault.length).await;
        self.kill(node).await?;
        self.cluster.node(node).lock().await.disk.roll_back()?;
        self.start(node, entry).await?;
        self.rebuild.back(self.clock.now());
        Ok(())
    }

    /// Checks that a node that set its data aside had really been given an old disk.
    fn check_set_aside(&self, node: usize, name: &str) {
        let now = self.clock.now();
        let at = format!("at {:.1} s it set its data aside as {name} and restarted empty", now as f64 / 1e6);
        let mut entries = locked(&self.log.entries);
        let unusable = |entry: &&mut Entry| {
            entry.node == network::name(node)
                && entry.kind == Kind::OldDisk.name()
                && entry.refilled_us.is_none_or(|rebuilt| now < rebuilt + SET_ASIDE_US_MAX)
        };
        match entries.iter_mut().rev().find(unusable) {
            Some(entry) => entry.notes.push(at),
            None => {
                self.log.violate("C14", &network::name(node), format!("{at}, although its disk was not old"))
            }
        }
    }

    /// Detects nodes that exit on their own, and restarts them. Never returns.
    pub(crate) async fn guard(&self) {
        loop {
            sleep(Duration::from_millis(200)).await;
            for index in 0..self.cluster.len() {
                // Skip a node that a fault is acting on.
                let Ok(mut node) = self.cluster.node(index).try_lock() else { continue };
                // A member that was declared lost may set its data aside before it learns that it has left.
                let is_leaving = self.cluster.role(index) != MachineRole::Inside;
                node.disk
                    .remove_set_aside()
                    .iter()
                    .filter(|_| !is_leaving)
                    .for_each(|name| self.check_set_aside(index, name));
                let Some(status) = node.ended().filter(|_| !is_leaving || !node.has_exited_after_leaving())
                else {
                    continue;
                };
                let now = self.clock.now();
                self.log.goes_down(index, now);
                let mut what =
                    format!("exited on its own at {:.1} s with {}", now as f64 / 1e6, describe_exit(status));
                for line in node.process.log_tail(5) {
                    what += &format!("\n{line}");
                }
                let full = |entry: &Entry| {
                    entry.kind == Kind::FullDisk.name() && entry.node == node.name && entry.end_us.is_none()
                };
                if let Some(entry) = locked(&self.log.entries).iter_mut().find(|entry| full(entry)) {
                    entry.notes.push(what);
                    continue;
                }
                self.log.violate("C14", &node.name, what);
                if node.start().is_ok() {
                    drop(node);
                    if self.cluster.ready(index).await.is_ok() {
                        self.log.comes_up(index, self.clock.now());
                    }
                }
            }
        }
    }
}

fn describe(fault: &Fault) -> String {
    let length = format!("{:.1} s", fault.length.as_secs_f64());
    match &fault.action {
        Action::LostDatacenter { .. } | Action::Members(_) => "a membership change".into(),
        Action::Kill => format!("kill -9, started again after {length}"),
        Action::Pause => format!("SIGSTOP, SIGCONT after {length}"),
        Action::Cut { peers, direction } => {
            let peers: Vec<String> = peers.iter().map(|peer| network::name(*peer)).collect();
            let arrow = match direction {
                network::Direction::Inbound => "receives nothing from",
                network::Direction::Outbound => "cannot send to",
                network::Direction::Both => "is partitioned from",
            };
            format!("{arrow} {} for {length}", peers.join(" and "))
        }
        Action::Part { minority } => {
            let names: Vec<String> = minority.iter().map(|member| network::name(*member)).collect();
            format!("{} partitioned from all others for {length}", names.join(" and "))
        }
        Action::FailedSync => {
            format!("fsync and fdatasync fail with EIO; started again {length} after it exits")
        }
        Action::FullDisk => format!("disk full for {length}"),
        Action::FullDisks { spares_one } => {
            format!("all {}disks full for at least {length}", if *spares_one { "other " } else { "" })
        }
        Action::LostVoters { restarts_first } => {
            let when = if *restarts_first { "before" } else { "after" };
            format!("two voters lose their disks, and are started again {when} the recovery")
        }
        Action::LostDisk => format!("kill -9, data directory removed, started again after {length}"),
        Action::OldDisk { clean } => {
            let how = if *clean { "a clean stop" } else { "a kill -9" };
            format!("copy after {how}, put back after {length} of writes")
        }
        Action::Rot { .. } => format!("kill -9, bytes of a table changed, started again after {length}"),
        Action::Clock { offset_ms } => format!("clock {offset_ms:+} ms for {length}"),
    }
}
