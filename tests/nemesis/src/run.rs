//! Drives a run: starts the cluster, applies load and faults, heals it, waits for convergence and checks the
//! history.
//!
//! The cluster is torn down however the run ends.

use crate::{
    audit,
    check::{self, CheckParams, Findings, Violation},
    cluster::{Cluster, tool},
    faults::{self, CLOCK_SKEW_US_MAX, Kind, Plan, inflict, partitions, rebuild::Rebuild},
    history::{Clock, History, Micros, Write, locked},
    ledger::Ledger,
    load::{
        self, application, keyspaces,
        watchers::{self, Watchers},
    },
    measure::{Measures, Sample},
    options::{Load, Options},
    report::{Report, Run, Verdict, client_impact},
    settle,
};
use anyhow::{Context as _, bail};
use indicatif::{ProgressBar, ProgressStyle};
use merganser_client::Client;
use std::{
    collections::BTreeMap,
    future::pending,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{task::JoinSet, time::sleep};

/// The number of concurrent clients.
const CLIENTS: u64 = 24;
/// How often the nodes are sampled.
const SAMPLE: Duration = Duration::from_secs(5);
/// How long the clients may take to finish their last requests.
const LAST_REQUESTS: Duration = Duration::from_secs(30);

/// The maximum number of key histories that are saved.
const HISTORIES_MAX: usize = 20;

/// Metrics that indicate a violated guarantee under any fault.
const ALERTS: [&str; 1] = ["notices_dot_reused"];

/// Executes a run with this seed, unless it is interrupted by a signal.
pub(crate) async fn run(options: &Options, seed: u64) -> anyhow::Result<Report> {
    let cluster = Arc::new(Cluster::prepare(options)?);
    tokio::select! {
        report = execute(options, seed, &cluster) => report,
        // Dropping the cluster removes its processes, disks and network.
        signal = interrupted() => bail!("{signal}"),
    }
}

async fn interrupted() -> &'static str {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return pending().await;
    };
    tokio::select! {
        _ = interrupt.recv() => "interrupted",
        _ = terminate.recv() => "terminated",
    }
}

async fn execute(options: &Options, seed: u64, cluster: &Arc<Cluster>) -> anyhow::Result<Report> {
    let began_at = tool::run_words("date", "-u +%Y-%m-%dT%H:%M:%SZ")?.trim().to_owned();
    let kinds = faults::possible(&options.faults, &cluster.capabilities);
    if kinds.is_empty() {
        bail!("none of these faults is possible here: {}", cluster.capabilities.skipped().join("; "));
    }
    if options.faults.iter().any(|named| !kinds.contains(named)) && !options.smoke {
        bail!("not all of these faults are possible here: {}", cluster.capabilities.skipped().join("; "));
    }
    for skipped in cluster.capabilities.skipped() {
        eprintln!("skipped: {skipped}");
    }
    let bar = bar(options.duration);
    bar.set_message("starting");
    cluster.start().await?;
    let client = cluster.client().await.context("the new cluster does not answer")?;
    keyspaces::create(&client, options.load).await?;
    cluster.add_first_user().await?;

    let clock = Clock::start();
    let stop = Arc::new(AtomicBool::new(false));
    let faults_stop = Arc::new(AtomicBool::new(false));
    let history = Arc::new(History::default());
    let measures = Arc::new(Measures::new(options.duration.as_micros() as Micros));
    let log = Arc::new(inflict::Log::default());
    (options.founders()..cluster.len()).for_each(|spare| log.goes_down(spare, 0));
    let shared = Arc::new(load::Shared {
        history: Arc::clone(&history),
        ledger: Ledger::default(),
        measures: Arc::clone(&measures),
        clock,
        stop: Arc::clone(&stop),
        ids: AtomicU64::new(1),
        load: options.load,
    });
    let rebuild = Arc::new(Rebuild::new(
        client.clone(),
        Arc::clone(cluster),
        Arc::clone(&history),
        Arc::clone(&log),
        clock,
        options.refill,
    ));
    let nemesis = Arc::new(inflict::Nemesis {
        cluster: Arc::clone(cluster),
        log: Arc::clone(&log),
        clock,
        rebuild: Arc::clone(&rebuild),
        stop: Arc::clone(&faults_stop),
    });

    // Dropping the set aborts all its tasks.
    let mut background = JoinSet::new();
    background.spawn({
        let nemesis = Arc::clone(&nemesis);
        async move { nemesis.guard().await }
    });
    background.spawn({
        let rebuild = Arc::clone(&rebuild);
        async move { rebuild.run().await }
    });
    background.spawn(sample(Arc::clone(cluster), Arc::clone(&measures), clock));
    let mut clients = JoinSet::new();
    let mut canaries = JoinSet::new();
    let mut watchers = None;
    if options.load == Load::Application {
        application::start(&mut clients, &shared, cluster, options.rate).await?;
    } else {
        let every = Duration::from_secs_f64(CLIENTS as f64 / f64::from(options.rate));
        for i in 0..CLIENTS {
            clients.spawn(load::run(Arc::clone(&shared), client.clone(), seed.wrapping_add(i), every));
        }
        clients.spawn(watchers::write(Arc::clone(&shared), client.clone(), seed));
        watchers = Some(Watchers::start(&client));
        canaries.spawn(load::canary::run(Arc::clone(&shared), client.clone(), Arc::clone(cluster)));
    }

    let short_run = options.duration < Duration::from_secs(60);
    let nodes = usize::from(options.nodes);
    let mut faults = JoinSet::new();
    let mut users = JoinSet::new();
    if options.partitions.is_some() {
        let nemesis = Arc::clone(&nemesis);
        faults.spawn(async move { nemesis.run(partitions::plan(seed, nodes)).await });
    } else {
        let plan = Plan::new(seed, kinds.clone(), nodes, short_run).through(&options.sizes);
        faults.spawn({
            let nemesis = Arc::clone(&nemesis);
            async move { nemesis.run(plan).await }
        });
        faults.spawn({
            let nemesis = Arc::clone(&nemesis);
            async move { nemesis.administer(seed).await }
        });
        users.spawn({
            let (nemesis, duration) = (Arc::clone(&nemesis), options.duration);
            async move { nemesis.change_users(seed, duration).await }
        });
    }
    let end = options.duration.as_micros() as Micros;
    let has_enough = |partitions| log.ended() >= partitions && shared.ledger.acked() >= options.edits;
    let mut printed = Printed::default();
    while clock.now() < end && !options.partitions.is_some_and(has_enough) {
        if let Some(done) = faults.try_join_next() {
            done.context("the nemesis panicked")?;
            bail!("the nemesis ended early");
        }
        printed = print_progress(&bar, clock, &measures, &log, printed);
        sleep(Duration::from_millis(250)).await;
    }
    if !options.partitions.is_none_or(has_enough) {
        log.violate(
            "nemesis",
            "the end",
            "--duration ended before --partitions and --edits were reached".into(),
        );
    }
    faults_stop.store(true, Ordering::Relaxed);
    bar.set_message("undoing the last fault");
    while let Some(done) = faults.join_next().await {
        done.context("the nemesis panicked")?;
    }
    let issued = users.join_all().await.pop().unwrap_or_default();
    if let Err(error) = cluster.heal().await {
        log.violate("C14", "the end", format!("{error:#}"));
    }
    cluster.members().into_iter().for_each(|node| log.comes_up(node, clock.now()));
    // Keep the load running briefly without faults, so that the end of the plots shows the recovery.
    sleep(Duration::from_secs(if short_run { 1 } else { 5 })).await;
    stop.store(true, Ordering::Relaxed);
    bar.set_message("waiting for the last requests");
    let last = tokio::time::timeout(LAST_REQUESTS, async {
        while let Some(done) = clients.join_next().await {
            done.context("a client panicked")?;
        }
        anyhow::Ok(())
    });
    match last.await {
        Ok(done) => done?,
        Err(_) => log.violate("C14", "the end", "clients never finish their last requests".into()),
    }
    clients.shutdown().await;
    let load_end = clock.now();
    let ledger = shared.ledger.edits();
    let keys = history.keys().into_iter().map(|(name, key, _)| (name, key)).chain(ledger.keys().cloned());
    // The canary watchers keep running while the cluster converges.
    let settled =
        settle::settle(cluster, &client, keys, clock, options.settle, &|message| bar.set_message(message))
            .await?;
    canaries.shutdown().await;

    bar.set_message("checking");
    if options.partitions.is_none() {
        nemesis.check_administration().await;
        nemesis.check_users(&issued).await;
    }
    let mut findings = Findings::default();
    if let Some(watchers) = watchers {
        watchers.check(&mut findings, options.settle).await;
    }
    let evidence = audit::check(&mut findings, cluster, &client, &ledger).await;
    check_conflict_log(&mut findings, &client, &history, &settled).await;
    let mut violations = locked(&log.violations).clone();
    violations.extend(settled.violations.clone());
    alerts(cluster, &measures, &mut violations).await;
    for name in cluster.stop().await? {
        let what = "it did not stop when asked to".to_owned();
        violations.push(Violation { property: "C14".into(), at: name, what });
    }
    background.shutdown().await;
    let clock_skew_max = if kinds.contains(&Kind::Clock) { CLOCK_SKEW_US_MAX } else { 1_000_000 };
    let rules = CheckParams { stale: rebuild.stale(), clock_skew_max, end: load_end };
    check_histories(&mut findings, &history, &settled, &rules, &locked(&log.entries));
    violations.extend(findings.violations.clone());
    bar.finish_and_clear();

    if options.keep_logs || !violations.is_empty() {
        let directory = options.report.with_extension("logs");
        std::fs::create_dir_all(&directory)?;
        for node in 0..cluster.len() {
            cluster.node(node).lock().await.keep_log(&directory)?;
        }
        keep_histories(&directory, &violations, &history, &settled)?;
        for (file, text) in evidence {
            std::fs::write(directory.join(file), text)?;
        }
        eprintln!("the nodes' logs and the histories of violated keys are in {}", directory.display());
    }
    let faults = locked(&log.entries).clone();
    Ok(Report {
        run: Run::new(options, seed, cluster, &kinds, began_at, load_end, measures.slot_us()),
        verdict: Verdict {
            violations,
            looked: findings.counts,
            edits: audit::count_edits(&ledger),
            equal_after_s: settled.equal_after.map(|time| time.as_secs_f64()),
            hints_drained_after_s: settled.hints_drained_after.map(|time| time.as_secs_f64()),
        },
        beside: client_impact(&locked(&measures.requests), &faults),
        faults,
        down: locked(&log.down).clone(),
        points: measures.points(),
        stale: measures.stale(),
        samples: measures.samples(),
    })
}

async fn check_conflict_log(
    findings: &mut Findings,
    client: &Client,
    history: &History,
    settled: &settle::Settled,
) {
    for (name, key, history) in history.keys() {
        let has_log = keyspaces::find(name).is_some_and(|space| space.kind == check::Kind::Resolved);
        let Some(end) = settled.end.get(&(name, key.clone())).filter(|_| has_log) else { continue };
        let at = format!("{name}/{key}");
        match load::read_log(client, name, &key).await {
            Ok(log) => findings.check_log(&at, &locked(&history), end, &log),
            Err(error) => findings.violate("C14", &at, format!("its log cannot be read: {}", error.what())),
        }
    }
}

fn check_histories(
    findings: &mut Findings,
    history: &History,
    settled: &settle::Settled,
    rules: &CheckParams,
    faults: &[inflict::Entry],
) {
    for (name, key, history) in history.keys() {
        let Some(space) = keyspaces::find(name) else { continue };
        // Keys that could not be read at the end are already reported.
        let Some(end) = settled.end.get(&(name, key.clone())) else { continue };
        let history = locked(&history);
        // Exemption: limitations.md, P9, "A majority of a key's replicas lose their disks". The earlier writes
        // had been repaired, and are checked.
        if space.is_atomic() && history.writes.iter().any(|write| meets_lost_voters(write, faults)) {
            continue;
        }
        findings.check(space.kind, &format!("{name}/{key}"), &history, end, rules);
    }
}

fn meets_lost_voters(write: &Write, faults: &[inflict::Entry]) -> bool {
    let mut losses = faults.iter().filter(|fault| fault.kind == Kind::LostVoters.name());
    losses.any(|fault| write.end >= fault.begin_us && fault.end_us.is_none_or(|end| write.begin <= end))
}

/// Adds violations for panics in the logs, and for metrics that must stay zero.
async fn alerts(cluster: &Cluster, measures: &Measures, violations: &mut Vec<Violation>) {
    for node in 0..cluster.len() {
        let node = cluster.node(node).lock().await;
        for line in node.panics() {
            violations.push(Violation { property: "P7".into(), at: node.name.clone(), what: line });
        }
    }
    for sample in measures.samples() {
        let metrics = sample.metrics.iter().flatten();
        for (name, value) in metrics.filter(|(name, value)| ALERTS.contains(&name.as_str()) && **value > 0.0)
        {
            let at = crate::cluster::network::name(sample.node);
            let what = format!("{name} = {value} at {:.0} s", sample.at_us as f64 / 1e6);
            if !violations.iter().any(|known| known.at == at && known.what.starts_with(name)) {
                violations.push(Violation { property: "C3".into(), at, what });
            }
        }
    }
}

/// Samples every member periodically. Never returns.
async fn sample(cluster: Arc<Cluster>, measures: Arc<Measures>, clock: Clock) {
    let mut nodes = Vec::new();
    for address in cluster.addresses() {
        // The client connects lazily, so this succeeds even if the node is down.
        nodes.push((cluster.direct(&address).await.ok(), address));
    }
    loop {
        for node in cluster.members() {
            let (client, address) = &nodes[node];
            let resident_bytes = match cluster.node(node).try_lock() {
                Ok(process) => process.resident_bytes(),
                Err(_) => None,
            };
            let status = match client {
                Some(client) => {
                    client.admin().with_timeout(Duration::from_secs(1)).status_of(address).await.ok()
                }
                None => None,
            };
            let metrics = status.map(|status| {
                let metrics = status.metrics.into_iter().map(|metric| (metric.name, metric.value));
                metrics.collect::<BTreeMap<_, _>>()
            });
            measures.sample(Sample { at_us: clock.now(), node, resident_bytes, metrics });
        }
        sleep(SAMPLE).await;
    }
}

/// Saves the histories of keys with violations, in order of time.
fn keep_histories(
    directory: &Path,
    violations: &[Violation],
    history: &History,
    settled: &settle::Settled,
) -> anyhow::Result<()> {
    let mut kept = 0;
    for (space, key, history) in history.keys() {
        let at = format!("{space}/{key}");
        if kept == HISTORIES_MAX || !violations.iter().any(|violation| violation.at == at) {
            continue;
        }
        kept += 1;
        let history = locked(&history);
        let writes = history.writes.iter().map(|write| (write.begin, format!("{write:?}")));
        let reads = history.reads.iter().map(|read| (read.begin, format!("{read:?}")));
        let mut lines: Vec<(Micros, String)> = writes.chain(reads).collect();
        lines.sort();
        let mut text: String = lines.into_iter().map(|(_, line)| line + "\n").collect();
        text += &format!("the end: {:?}\n", settled.end.get(&(space, key.clone())));
        std::fs::write(directory.join(format!("{space}-{key}.history")), text)?;
    }
    Ok(())
}

fn bar(duration: Duration) -> ProgressBar {
    let style = ProgressStyle::with_template("{elapsed_precise} {bar:30} {percent:>3} %  {msg}")
        .expect("a fixed template is right");
    // The bar draws nothing unless it has a terminal.
    ProgressBar::new(duration.as_secs()).with_style(style)
}

/// How many faults and violations were already printed.
#[derive(Clone, Copy, Default)]
struct Printed {
    faults: usize,
    violations: usize,
}

/// Prints a line for each newly finished fault and each new violation, and updates the progress bar.
fn print_progress(
    bar: &ProgressBar,
    clock: Clock,
    measures: &Measures,
    log: &inflict::Log,
    mut printed: Printed,
) -> Printed {
    let line = |line: String| if bar.is_hidden() { eprintln!("{line}") } else { bar.println(line) };
    let entries = locked(&log.entries);
    let over = |entry: &&inflict::Entry| entry.end_us.is_some();
    for entry in entries.iter().skip(printed.faults).take_while(over) {
        let (begin, end) = (entry.begin_us as f64 / 1e6, entry.end_us.unwrap_or_default() as f64 / 1e6);
        line(format!("{begin:>8.1} s to {end:>6.1} s  {} {}: {}", entry.node, entry.kind, entry.what));
        entry.notes.iter().for_each(|note| line(format!("{:24}{note}", "")));
        printed.faults += 1;
    }
    let violations = locked(&log.violations);
    for violation in violations.iter().skip(printed.violations) {
        line(format!("VIOLATED {} at {}: {}", violation.property, violation.at, violation.what));
    }
    printed.violations = violations.len();
    let (ok, errors) = measures.totals();
    let now = entries.last().filter(|entry| entry.end_us.is_none());
    let now = now.map(|entry| format!("{} {}: {}", entry.node, entry.kind, entry.what)).unwrap_or_default();
    let rebuilt = entries.iter().filter(|entry| entry.refilled_us.is_some()).count();
    bar.set_position(clock.now() / 1_000_000);
    bar.set_message(format!(
        "{ok} answered, {errors} failed; {} faults, {rebuilt} disks rebuilt, {} violations  {now}",
        entries.len(),
        printed.violations
    ));
    printed
}
