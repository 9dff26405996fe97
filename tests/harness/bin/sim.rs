//! The `sim` command: runs many seeds, one seed with its trace, the mutants, or a determinism check.
//!
//! It prints what ran, how fast, what was covered, and the command that reproduces each violation. The exit
//! code is 1 if any check failed. See `--help` for the arguments.

use anyhow::{Context, bail};
use merganser_tests::anti_entropy_cost;
use merganser_tests::scenarios::SCENARIOS;
use merganser_tests::sim::bug::Bug;
use merganser_tests::sim::profiles::Profile;
use merganser_tests::sim::seeds::{self, Summary};
use merganser_tests::sim::trace::LEGEND;
use merganser_tests::sim::{Options, Report, run};
use merganser_tests::small_model::{self, Bounds, Variant};
use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::time::Instant;

const HELP: &str = "sim: deterministic simulation of a cluster in one thread

  --seeds N        run seeds 1..=N (default 3000); without --from and --profile, the regression seeds come first
  --from S         begin at seed S instead of 1
  --ops N          client requests per run (default 200)
  --profile NAME   with --seeds or --seed: use one workload profile: windows (fallback replicas coordinate many operations on built-in types),
                   pipelines (clients send several requests at a time), repeats (clients resend acknowledged requests),
                   crashes (lattice replicas crash repeatedly), operators (many metadata changes during long faults),
                   moves (members join, leave and change weight), scopes (tombstone GC involves only some members),
                   stubs (clients without `until` or request ids, and long pauses),
                   calm (members change, and nothing fails), ancestors (resolver keyspaces keep ancestors),
                   watches (clients watch many keys), conflicts (resolutions are logged, and conflicts listed),
                   backups (backups are created, pruned and restored, in one to three datacenters),
                   datacenters (one to three, with network partitions between them and changes of copies),
                   documents (clients edit documents in a keyspace that merges at write),
                   losses (machines are destroyed during a change, and the operator follows the advice),
                   administration (all operators at once, with two datacenters, full disks and losses),
                   atomic (clients use atomic keys, whose histories must be linearizable),
                   checked (the same for the checked writes of siblings, lww and document keyspaces),
                   mixed (checked and merged writes share keys, while rounds stop halfway),
                   expiry (the values of built-in types expire, on nodes whose clocks differ),
                   lattices (lattice writes are retried across network partitions, and then folded, removed or deleted),
                   feed (consumers follow change feeds, in every policy and with all faults),
                   isolations (coordinators are cut off while they store writes, and clients retry elsewhere),
                   json (clients edit, delete and recreate json-merge documents, through isolations and partitions)
  --each-profile   with --seeds: consecutive seeds take turns among all profiles and ordinary runs
  --seed S         run only this seed
  --options LINE   run only this line of expanded options
  --trace          with --seed or --options: print its expanded options and every step
  --mutants        run the mutants (injected bugs): each must be detected within --budget seeds (default 500);
                   without --from, its recorded seed is tried first
  --bug NAME       with --seed: run with this mutant; with --mutants: only this one
  --scenarios      run the scenario tests: each must pass, and fail with its mutant; with
                   --trace, print the traces of undetected mutants
  --all            seeds, scenarios, small model, and all mutants over the whole budget, as tables
  --model BOUNDS   search the small model exhaustively: puts,deletes,crashes,losses,late (4,1,0,0,0)
  --anti-entropy-cost N  measure repair over N keys (docs/reference/performance.md uses 10000000)
  --replay N       run the first N seeds twice, once more in another process, compare their traces
  --hash           with --seed: print only the hash of the trace
  --threads N      default: one for each processor
  --failures N     stop after N violations (default 1)
";

#[derive(Default)]
struct Arguments {
    seeds: Option<u64>,
    from: Option<u64>,
    ops: Option<u64>,
    profile: Option<Profile>,
    each_profile: bool,
    seed: Option<u64>,
    options: Option<String>,
    trace: bool,
    mutants: bool,
    bug: Option<Bug>,
    budget: Option<u64>,
    scenarios: bool,
    all: bool,
    model: Option<Bounds>,
    anti_entropy_cost: Option<u32>,
    replay: Option<u64>,
    hash: bool,
    threads: Option<usize>,
    failures: Option<usize>,
}

fn arguments() -> anyhow::Result<Option<Arguments>> {
    let mut parsed = Arguments::default();
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut value = || words.next().with_context(|| format!("{word} needs a value"));
        match word.as_str() {
            "--seeds" => parsed.seeds = Some(value()?.parse()?),
            "--from" => parsed.from = Some(value()?.parse()?),
            "--ops" => parsed.ops = Some(value()?.parse()?),
            "--profile" => parsed.profile = Some(Profile::of_name(&value()?)?),
            "--each-profile" => parsed.each_profile = true,
            "--seed" => parsed.seed = Some(value()?.parse()?),
            "--options" => parsed.options = Some(value()?),
            "--trace" => parsed.trace = true,
            "--mutants" => parsed.mutants = true,
            "--bug" => parsed.bug = Some(Bug::of_name(&value()?)?),
            "--budget" => parsed.budget = Some(value()?.parse()?),
            "--scenarios" => parsed.scenarios = true,
            "--all" => parsed.all = true,
            "--model" => parsed.model = Some(bounds(&value()?)?),
            "--anti-entropy-cost" => parsed.anti_entropy_cost = Some(value()?.parse()?),
            "--replay" => parsed.replay = Some(value()?.parse()?),
            "--hash" => parsed.hash = true,
            "--threads" => parsed.threads = Some(value()?.parse()?),
            "--failures" => parsed.failures = Some(value()?.parse()?),
            "--help" | "-h" => return Ok(None),
            _ => bail!("unknown argument {word:?}\n{HELP}"),
        }
    }
    Ok(Some(parsed))
}

fn main() -> anyhow::Result<ExitCode> {
    let Some(arguments) = arguments()? else {
        print!("{HELP}");
        return Ok(ExitCode::SUCCESS);
    };
    let ops = arguments.ops.unwrap_or(200);
    let threads =
        arguments.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let good = if arguments.all {
        let seeds = many(&arguments, ops, threads)?;
        let scenarios_passed = scenarios(false);
        let spaces = small_model::SPACES.into_iter().map(model).fold(true, |good, one| good & one);
        seeds & scenarios_passed & spaces & table(&arguments, ops, threads)
    } else if let Some(count) = arguments.anti_entropy_cost {
        cost(count)?
    } else if arguments.scenarios {
        scenarios(arguments.trace)
    } else if let Some(bounds) = arguments.model {
        model(bounds)
    } else if let Some(options) = single(&arguments, ops)? {
        one(options, arguments.trace, arguments.hash)
    } else if arguments.mutants {
        mutants(&arguments, ops, threads)
    } else if let Some(count) = arguments.replay {
        replay(count, ops)?
    } else {
        many(&arguments, ops, threads)?
    };
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the cost of repair as a table.
fn cost(count: u32) -> anyhow::Result<bool> {
    let row = |what: &str, cells: [String; 6]| {
        println!("{what:<60} {}", cells.map(|c| format!("{c:>12}")).concat())
    };
    row("", ["messages", "bytes", "heads read", "states read", "cpu ms", "virtual ms"].map(String::from));
    for (what, cost) in anti_entropy_cost::table(count, 10)? {
        let cpu_ms = format!("{:.3}", cost.cpu.as_secs_f64() * 1e3);
        let counts = [cost.messages, cost.bytes, cost.heads, cost.states].map(|count| count.to_string());
        let [messages, bytes, heads, states] = counts;
        row(&what, [messages, bytes, heads, states, cpu_ms, cost.virtual_ms.to_string()]);
    }
    Ok(true)
}

fn draw(arguments: &Arguments, seed: u64, ops: u64) -> Options {
    let mut profile = arguments.profile;
    if arguments.each_profile {
        // The turn after the last profile is an ordinary run.
        let turn = seed % (Profile::ALL.len() as u64 + 1);
        profile = Profile::ALL.get(turn as usize).copied();
    }
    profile.map_or_else(|| Options::from_seed(seed, ops), |profile| profile.options(seed, ops))
}

fn single(arguments: &Arguments, ops: u64) -> anyhow::Result<Option<Options>> {
    let options = match (&arguments.options, arguments.seed) {
        (Some(line), _) => Options::parse(line)?,
        (None, Some(seed)) => draw(arguments, seed, ops),
        (None, None) => return Ok(None),
    };
    Ok(Some(Options { bug: arguments.bug.or(options.bug), ..options }))
}

fn one(options: Options, trace: bool, hash_only: bool) -> bool {
    let report = run(options, trace);
    if hash_only {
        println!("{:016x}", report.trace_hash);
        return report.violation.is_none();
    }
    if trace {
        println!("{LEGEND}\n\n{}\n", report.options);
        report.lines.iter().for_each(|line| println!("{line}"));
        println!();
    }
    for (what, times) in &report.coverage {
        println!("{times:>8}  {what}");
    }
    println!(
        "seed {}: {} events, {} ms of virtual time, trace {:016x}",
        report.options.seed,
        report.events,
        report.virtual_us / 1000,
        report.trace_hash
    );
    print_violation(&report);
    report.violation.is_none()
}

/// Prints the violation, if any, and the command that reproduces it.
fn print_violation(report: &Report) {
    if let Some(violation) = &report.violation {
        println!("\n{} violated by seed {}: {}", violation.property, report.options.seed, violation.text);
        println!("  to reproduce: target/debug/sim --trace --options '{}'", report.options);
    }
}

fn many(arguments: &Arguments, ops: u64, threads: usize) -> anyhow::Result<bool> {
    let failures = arguments.failures.unwrap_or(1);
    let is_default = arguments.profile.is_none() && arguments.from.is_none();
    let kept = if is_default { seeds::regressions()? } else { Vec::new() };
    let begun = Instant::now();
    let old =
        seeds::sweep(kept.len() as u64, threads, failures, |index| kept[index as usize].clone(), |_, _| {});
    println!("{} regression runs, {} violations", old.runs, old.failed.len());
    old.failed.iter().for_each(print_violation);
    let (from, count) = (arguments.from.unwrap_or(1), arguments.seeds.unwrap_or(3_000));
    let show = |runs: u64, report: &Report| {
        print_violation(report);
        if runs.is_multiple_of(100) {
            print!("\r{runs} of {count} seeds");
            // A failure to print progress must not fail the run.
            let _flushed = std::io::stdout().flush();
        }
    };
    let make = |index| Options { bug: arguments.bug, ..draw(arguments, from + index, ops) };
    let new = seeds::sweep(count, threads, failures, make, show);
    println!();
    print_summary(&new, begun, ops, threads);
    Ok(old.failed.is_empty() && new.failed.is_empty())
}

fn print_summary(sum: &Summary, begun: Instant, ops: u64, threads: usize) {
    for (what, times) in &sum.coverage {
        println!("{times:>10}  {what}");
    }
    let seconds = begun.elapsed().as_secs_f64();
    println!(
        "{} seeds x {ops} ops in {seconds:.1} s on {threads} threads: {:.0} seeds/s, {} events, {} s of virtual time, {} violations",
        sum.runs,
        sum.runs as f64 / seconds,
        sum.events,
        sum.virtual_us / 1_000_000,
        sum.failed.len()
    );
}

fn mutants(arguments: &Arguments, ops: u64, threads: usize) -> bool {
    let budget = arguments.budget.unwrap_or(500);
    let bugs = arguments.bug.map_or_else(Bug::all, |bug| vec![bug]);
    let mut good = true;
    for bug in bugs {
        let begun = Instant::now();
        let found = match arguments.from {
            Some(from) => seeds::hunt(bug, from, budget, ops, threads),
            None => seeds::hunt_from_recorded_seed(bug, budget, ops, threads),
        };
        match found {
            Some(report) => {
                let violation = report.violation.map(|violation| violation.property).unwrap_or_default();
                let seconds = begun.elapsed().as_secs_f64();
                let name = format!("{bug:?}");
                println!(
                    "{name:<24} detected by {violation:<5} in seed {:>4}  ({seconds:.1} s)",
                    report.options.seed
                );
                // The violation must be the mutant's doing.
                let control = run(Options { bug: None, ..report.options }, false);
                print_violation(&control);
                good &= control.violation.is_none();
            }
            None => {
                println!("{:<24} NOT DETECTED in {budget} seeds", format!("{bug:?}"));
                good = false;
            }
        }
    }
    good
}

fn bounds(text: &str) -> anyhow::Result<Bounds> {
    let numbers: Vec<u8> = text.split(',').map(str::parse).collect::<Result<_, _>>()?;
    let [puts, deletes, crashes, losses, late] = numbers[..] else {
        bail!("{text:?} is not five numbers");
    };
    anyhow::ensure!(
        puts + deletes <= 5 && crashes + losses <= 2,
        "bounds {text:?} are too large for the small model"
    );
    Ok(Bounds { puts, deletes, crashes, losses, late })
}

fn model(bounds: Bounds) -> bool {
    let begun = Instant::now();
    let found = small_model::search(bounds, Variant::Production);
    println!(
        "{bounds:?}: {} states, {} steps, {} with the delete collected, {:.1} s: {}",
        found.states,
        found.steps,
        found.collected,
        begun.elapsed().as_secs_f64(),
        if found.violation.is_none() { "0 violations" } else { "BROKEN" }
    );
    if let Some((property, text, way)) = &found.violation {
        println!("{property}: {text}");
        way.iter().for_each(|step| println!("  {step:?}"));
    }
    found.violation.is_none()
}

/// Runs every mutant over the whole budget, and prints which properties detected it in how many seeds.
fn table(arguments: &Arguments, ops: u64, threads: usize) -> bool {
    let budget = arguments.budget.unwrap_or(500);
    let mut good = true;
    println!("\n| bug | first seed | detected by, of {budget} seeds |\n|---|---|---|");
    for bug in Bug::all() {
        let make = |index| Options { bug: Some(bug), ..Options::from_seed(1 + index, ops) };
        let found = seeds::sweep(budget, threads, usize::MAX, make, |_, _| {}).failed;
        let mut by: BTreeMap<&str, usize> = BTreeMap::new();
        for violation in found.iter().filter_map(|report| report.violation.as_ref()) {
            *by.entry(violation.property).or_default() += 1;
        }
        let mut by: Vec<(&str, usize)> = by.into_iter().collect();
        by.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let by: Vec<String> = by.iter().map(|(property, count)| format!("{property} {count}")).collect();
        let first = found.first().map_or("never".into(), |report| report.options.seed.to_string());
        println!("| `{bug:?}` | {first} | {} |", by.join(", "));
        good &= !found.is_empty();
    }
    good
}

fn scenarios(show_trace: bool) -> bool {
    let mut good = true;
    println!("\n| report | reported symptom | result | with mutant |\n|---|---|---|---|");
    for scenario in &SCENARIOS {
        let ((holds, trace), (bites, with_bug)) = (scenario.run(None), scenario.run(Some(scenario.bug)));
        let here = if holds.is_ok() { "holds" } else { "BROKEN" };
        let with =
            bites.as_ref().err().map_or("NOT DETECTED".into(), |violation| violation.property.to_string());
        println!("| {} | {} | {here} | `{:?}`: {with} |", scenario.report, scenario.seen, scenario.bug);
        if let Err(violation) = &holds {
            println!("{trace}\n{}: {}", violation.property, violation.text);
        }
        if bites.is_ok() && show_trace {
            println!("{with_bug}");
        }
        good &= holds.is_ok() && bites.is_err();
    }
    good
}

fn replay(count: u64, ops: u64) -> anyhow::Result<bool> {
    let own = std::env::current_exe().context("find the path of this program")?;
    let mut good = true;
    for seed in 1..=count {
        let here = [0; 2].map(|_| run(Options::from_seed(seed, ops), false).trace_hash);
        let elsewhere = std::process::Command::new(&own)
            .args(["--hash", "--seed", &seed.to_string(), "--ops", &ops.to_string()])
            .output()
            .context("run this program again")?;
        let elsewhere = String::from_utf8_lossy(&elsewhere.stdout).trim().to_string();
        if here[0] != here[1] || format!("{:016x}", here[0]) != elsewhere {
            println!("seed {seed}: {here:016x?} here, {elsewhere} in another process");
            good = false;
        }
    }
    println!(
        "{count} seeds twice here and once in another process: {}",
        if good { "equal" } else { "NOT equal" }
    );
    Ok(good)
}
