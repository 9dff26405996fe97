//! What is wrong with a node and its machine, and what to do about it.
//!
//! ```text
//!   before a start   directory · ports · peers that can be reached ─┐
//!   at any time      room · open files · memory · certificates ─────┼─▶ findings, each with its advice
//!   while it runs    clock · peers · chain · disk · plugins ────────┘
//! ```
//!
//! In: a configuration, what the system says, a look at the node. Out: a finding for each thing that was looked at, sound ones too.
//! Absent: what only several nodes together can tell, which is the command line's.

mod memory;

use crate::addresses::AddressBook;
use crate::config::{Config, Origin};
use crate::descriptors;
use crate::driver::Snapshot;
use crate::grpc::Directory;
use crate::metrics::machine::Machine;
use crate::owner;
use crate::tls::{Role, Tls};
use merganser_core::admin::ChainView;
use merganser_core::membership::MemberState;
use rustix::fs::{Access, access};
use rustix::process::{Resource, getrlimit};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

/// How bad it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// As it should be.
    Sound,
    /// It works, and will not always.
    Warning,
    /// Something does not work.
    Broken,
}

/// One thing that was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// `disk`, `files`, `memory`, `ports`, `certificates`, `clock`, `peers`, `chain`, `plugins`.
    pub area: &'static str,
    /// How bad it is.
    pub verdict: Verdict,
    /// What was found.
    pub what: String,
    /// What to do; empty where nothing is.
    pub advice: String,
}

/// Free room below this part of the disk is a warning, as merges need some; below the second, puts will soon be refused.
const FREE_PERCENT: (f64, f64) = (15.0, 5.0);
/// What a node may take of its machine's memory by its configuration.
const MEMORY_PERCENT: u64 = 80;
/// Memtables that may be in memory at once: the active one, and those that wait for their flush.
const MEMTABLES: u64 = 5;
/// A certificate that ends so soon is a warning.
const EXPIRES_S: u64 = 30 * 86_400;
/// Clocks that differ by more are a warning; by more than the second, writes are refused.
const CLOCK_MS: (i64, i64) = (100, 500);
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

fn finding(area: &'static str, verdict: Verdict, what: impl Into<String>, advice: &str) -> Finding {
    Finding { area, verdict, what: what.into(), advice: advice.into() }
}

fn sound(area: &'static str, what: impl Into<String>) -> Finding {
    finding(area, Verdict::Sound, what, "")
}

/// Of a node that does not run: whether it could. Changes nothing.
pub fn examine(config: &Config) -> Vec<Finding> {
    let mut findings = vec![directory(config)];
    findings.extend(of_machine(config));
    findings.extend(match Tls::open(config) {
        Ok(tls) => certificates(tls.as_deref()),
        Err(error) => vec![finding("certificates", Verdict::Broken, error.to_string(), "")],
    });
    findings.extend(ports(config));
    findings.extend(neighbours(config));
    findings
}

/// Of a node that runs.
pub(crate) fn examine_running(config: &Config, snapshot: &Snapshot, directory: &Directory) -> Vec<Finding> {
    let mut findings = of_machine(config);
    findings.extend(certificates(directory.tls.as_deref()));
    findings.push(disk(snapshot));
    findings.push(clock(snapshot, directory));
    findings.extend(peers(snapshot, directory));
    findings.push(chain(&snapshot.chain, directory));
    findings.push(plugins(snapshot));
    findings
}

fn chain(ChainView { voters, unlisted, forked, .. }: &ChainView, directory: &Directory) -> Finding {
    if !forked.is_empty() {
        let what = format!("other settings hold at {}", directory.names(forked).join(", "));
        let advice = "run `merganser cluster recover` through a node of the side that is to hold";
        return finding("chain", Verdict::Broken, what, advice);
    }
    let what = format!(
        "{} of {} voters have the disk whose votes count",
        voters.len() - unlisted.len(),
        voters.len()
    );
    match unlisted.len() {
        0 => sound("chain", what),
        few if 2 * few < voters.len() => {
            finding("chain", Verdict::Warning, what, "start all voters: they list a new disk by themselves")
        }
        _ => finding(
            "chain",
            Verdict::Broken,
            what,
            "no setting can change; see `merganser cluster recover --help`",
        ),
    }
}

/// What holds whether the node runs or not.
fn of_machine(config: &Config) -> Vec<Finding> {
    let machine = Machine::look(existing(&config.storage.dir));
    let findings = [room(config, &machine), Some(files(config)), memory(config)];
    findings.into_iter().flatten().collect()
}

fn directory(config: &Config) -> Finding {
    let dir = &config.storage.dir;
    match (access(existing(dir), Access::WRITE_OK), owner::check(config)) {
        (Err(error), _) => {
            let advice = "let the user that runs the node read and write `storage.dir`, or name another";
            finding("disk", Verdict::Broken, format!("{} cannot be written: {error}", dir.display()), advice)
        }
        (_, Err(error)) => finding("disk", Verdict::Broken, error.to_string(), error.advice()),
        _ => sound("disk", format!("{} can be written", dir.display())),
    }
}

/// What there is of a path: a start makes the rest.
fn existing(path: &Path) -> &Path {
    path.ancestors().find(|part| part.exists()).unwrap_or(Path::new("."))
}

fn room(config: &Config, machine: &Machine) -> Option<Finding> {
    let (free, size) = (machine.disk_free_bytes?, machine.disk_size_bytes?);
    let percent = 100.0 * free / size.max(1.0);
    let needed_mb = config.storage.ballast_mb + 2 * config.storage.memtable_mb;
    let what = format!("{:.0} % of the disk are free ({:.1} GiB)", percent, free / f64::from(1 << 30));
    let advice = "make room, or move `storage.dir` to a larger disk: merges need some, too";
    let verdict = match percent {
        _ if free < (needed_mb << 20) as f64 => Verdict::Broken,
        percent if percent < FREE_PERCENT.1 => Verdict::Broken,
        percent if percent < FREE_PERCENT.0 => Verdict::Warning,
        _ => return Some(sound("disk", what)),
    };
    Some(finding("disk", verdict, what, advice))
}

fn files(config: &Config) -> Finding {
    let most = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let room = descriptors::clients(most, config.cluster.members.len() as u64);
    let asked = u64::from(config.limits.connections);
    let is_limited = config.origins.of("limits.connections") == Some(&Origin::System);
    if is_limited || room < asked {
        let what =
            format!("the system lets {} clients connect, and fewer than were asked for", room.min(asked));
        let advice =
            "raise the hard limit of open files (LimitNOFILE, `ulimit -Hn`), or lower `limits.connections`";
        return finding("files", Verdict::Warning, what, advice);
    }
    sound("files", format!("the limit of open files leaves room for all {asked} clients"))
}

fn memory(config: &Config) -> Option<Finding> {
    let total_mb = memory::available_mb()?;
    let Config { storage, limits, cluster, .. } = config;
    let wanted_mb = MEMTABLES * storage.memtable_mb
        + storage.cache_mb
        + limits.in_flight_mb
        + limits.view_cache_mb
        + limits.plugin_queue_mb
        + limits.peer_queue_mb * cluster.members.len().saturating_sub(1) as u64;
    let what = format!("the node may take {wanted_mb} MiB of {total_mb} MiB");
    if wanted_mb * 100 > total_mb * MEMORY_PERCENT {
        let advice = "lower `storage.memtable_mb`, `storage.cache_mb` and `limits.in_flight_mb`, or the system may kill it";
        return Some(finding("memory", Verdict::Warning, what, advice));
    }
    Some(sound("memory", what))
}

fn certificates(tls: Option<&Tls>) -> Vec<Finding> {
    let Some(tls) = tls else {
        let what = "plaintext: whoever reaches the ports reads and writes everything";
        let advice = "make certificates with `merganser cert`, and name them in `tls.dir`";
        return vec![finding("certificates", Verdict::Warning, what, advice)];
    };
    let expiry = tls.expiry();
    let (certificate, left_s) = (&expiry.certificate, expiry.remaining_s());
    let what = format!(
        "the certificate holds for {} more days; the first to expire is {certificate}",
        left_s / 86_400
    );
    let advice = match expiry.role {
        Role::Node => RENEW,
        Role::Intermediate => {
            "renew the intermediate certificate and replace it in every tls.crt; nodes need no restart"
        }
        Role::Authority => {
            "make a new authority and append it to ca.crt on all nodes and clients, then replace their certificates; nodes need no restart"
        }
    };
    let mut findings = vec![match left_s {
        0 => finding("certificates", Verdict::Broken, format!("{certificate} has expired"), advice),
        1..EXPIRES_S => finding("certificates", Verdict::Warning, what, advice),
        _ => sound("certificates", what),
    }];
    if let Err(error) = tls.check_files() {
        let what =
            format!("the files in `tls.dir` cannot be used, and the former ones are in force: {error}");
        findings.push(finding("certificates", Verdict::Broken, what, RENEW));
    }
    findings
}

const RENEW: &str =
    "run `merganser cert node NAME` again and bring the files to the node; it needs no restart";

fn ports(config: &Config) -> Vec<Finding> {
    let admin = config.admin_address().ok().flatten();
    let addresses = [
        ("listen.client", config.client_address().ok()),
        ("listen.peer", config.peer_address().ok()),
        ("listen.admin", admin),
    ];
    let check = |(key, address): (&str, Option<SocketAddr>)| {
        let address = address?;
        Some(match TcpListener::bind(address) {
            Ok(_) => sound("ports", format!("{address} is free for `{key}`")),
            Err(error) => {
                let advice = match error.kind() {
                    ErrorKind::AddrInUse => {
                        "the node runs already, or another process has the port: `ss -ltnp`"
                    }
                    ErrorKind::PermissionDenied => "choose a port above 1023",
                    _ => "give an address of this machine",
                };
                finding("ports", Verdict::Broken, format!("`{key}` {address}: {error}"), advice)
            }
        })
    };
    addresses.into_iter().filter_map(check).collect()
}

/// Whether the other members' ports for peers can be reached from here.
fn neighbours(config: &Config) -> Vec<Finding> {
    let announced = AddressBook::open(config, Some(&config.storage.dir)).all();
    let mut others = config.cluster.members.clone();
    others.retain(|member| member.name != config.node.name);
    for member in &mut others {
        if let Some(announcement) = announced.get(&merganser_core::id::NodeId::from_name(&member.name)) {
            announcement.apply(member);
        }
    }
    let reach = |name: &str| -> std::io::Result<()> {
        let mut reached = Err(ErrorKind::NotFound.into());
        for address in name.to_socket_addrs()? {
            reached = reached.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_WITHIN).map(drop));
        }
        reached
    };
    let check = |member: &crate::config::Member| match reach(&member.peer_address) {
        Ok(()) => sound("peers", format!("{} can be reached at {}", member.name, member.peer_address)),
        Err(error) => {
            let what = format!("{} cannot be reached at {}: {error}", member.name, member.peer_address);
            let advice = "start it, or see whether names, routes and firewalls let this machine through";
            finding("peers", Verdict::Warning, what, advice)
        }
    };
    others.iter().map(check).collect()
}

fn disk(snapshot: &Snapshot) -> Finding {
    let figure = |name: &str| {
        let found = snapshot.metrics.iter().find(|metric| metric.name == name);
        found.map_or(0.0, |metric| metric.value)
    };
    if figure("storage_full") > 0.0 {
        let advice = "make room, or delete: the node takes values again by itself";
        return finding("disk", Verdict::Broken, "the disk is full: only deletes are taken", advice);
    }
    if snapshot.damaged_pieces > 0 {
        let what = format!("{} pieces of tables are damaged", snapshot.damaged_pieces);
        let advice = "other replicas refill them; if it happens again, replace the disk";
        return finding("disk", Verdict::Warning, what, advice);
    }
    let pressure = figure("storage_pressure");
    if pressure > 0.5 {
        let what = format!("the disk is behind: {:.0} % of what it may be", pressure * 100.0);
        return finding("disk", Verdict::Warning, what, "write less at once, or give the node a faster disk");
    }
    sound("disk", "tables are sound as far as they were read, and the disk keeps up")
}

fn clock(snapshot: &Snapshot, directory: &Directory) -> Finding {
    let own = snapshot.members.iter().find(|member| member.node == directory.this);
    let Some(offset) = own.and_then(|member| member.clock) else {
        return sound("clock", "there are no other clocks to compare it with");
    };
    let (ahead_ms, error_ms) = (offset.ahead_ms, offset.error_ms);
    let what = format!("{ahead_ms:+} ms beside most members' (±{error_ms})");
    let surely_off_ms = ahead_ms.abs() - i64::try_from(error_ms).unwrap_or(i64::MAX);
    let advice = "set it right: run chrony or systemd-timesyncd on every machine";
    match surely_off_ms {
        off if off > CLOCK_MS.1 => finding("clock", Verdict::Broken, what, advice),
        off if off > CLOCK_MS.0 => finding("clock", Verdict::Warning, what, advice),
        _ => sound("clock", what),
    }
}

fn peers(snapshot: &Snapshot, directory: &Directory) -> Vec<Finding> {
    let others = snapshot.members.iter().filter(|member| member.node != directory.this);
    let mut findings = Vec::new();
    let mut heard = 0;
    for member in others {
        let name = &member.name;
        let found = match (member.forgotten, member.linked, member.state) {
            (true, ..) => {
                let what = format!("{name} was away for so long that its disk is forgotten");
                finding(
                    "peers",
                    Verdict::Broken,
                    what,
                    "start it: it sets its old data aside and is refilled",
                )
            }
            (_, false, _) => {
                let refused = directory.refusals.of(member.node);
                let why =
                    refused.map_or_else(|| "nobody answers there".into(), |why| format!("refused: {why}"));
                let what = format!("no link with {name} at {}: {why}", address_of(directory, member.node));
                let advice = "see whether it runs, and whether this machine reaches its port for peers";
                finding("peers", Verdict::Broken, what, advice)
            }
            (_, true, MemberState::Up) => {
                heard += 1;
                continue;
            }
            _ => {
                let what = format!(
                    "{name} is late: its heart was heard {} ms ago",
                    member.last_heard_ms.unwrap_or(0)
                );
                finding(
                    "peers",
                    Verdict::Warning,
                    what,
                    "its machine, or the network between, has too much to do",
                )
            }
        };
        findings.push(found);
    }
    if findings.is_empty() {
        findings.push(sound("peers", format!("all {heard} other members are heard")));
    }
    findings
}

fn address_of(directory: &Directory, node: merganser_core::id::NodeId) -> String {
    directory.roster().entry(node).map_or_else(String::new, |entry| entry.member.peer_address.clone())
}

fn plugins(snapshot: &Snapshot) -> Finding {
    let open = snapshot.breakers.iter().filter(|(_, open)| *open);
    let open: Vec<&str> = open.map(|((keyspace, _), _)| keyspace.as_str()).collect();
    if open.is_empty() {
        return sound("plugins", "none is stopped");
    }
    let what = format!(
        "the plugin of {} failed for too many keys and is not asked: siblings are served",
        open.join(", ")
    );
    finding(
        "plugins",
        Verdict::Warning,
        what,
        "the log says why; once it is mended: `merganser plugin rearm KEYSPACE`",
    )
}
