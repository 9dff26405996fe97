//! Measures one edit of a small and of a large value: the bytes on links, in logs and to a watcher, and CPU time.
//!
//! Proxies count the TCP payload in both directions. Each edit waits until the watcher has it, because a watch that
//! skipped states would look cheap. CPU time is measured afterwards, while the watcher does not poll.

use super::editor::{Editor, Kind};
use super::{ELEMENTS_PER_OPERATION, Subject, TIMEOUT, random_uuid};
use crate::cluster::NODES;
use crate::{runner::wait_until_idle, wan::Wan};
use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, TryStreamExt as _, future::try_join, stream::BoxStream};
use merganser_client::{Client, Error, WatchEvent};
use merganser_load::metrics::{or_dash, sum};
use merganser_load::process;
use serde::Serialize;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

pub(super) const HEADER: &str = "| Case | Row | Value, B | Links, B | Of that, background | Of that, WAN | Logs, B \
    | Watch, B | Server µs |\n|---|---|--:|--:|--:|--:|--:|--:|--:|";
const MAP: &[u8] = include_bytes!("../../../plugins/artifacts/lww-map.wasm");
/// An empty custom section, which gives the module a hash that is not built in.
const CUSTOM_SECTION: &[u8] = b"\x00\x06\x05bench";
/// More edits would multiply the size of this value.
const SMALL: Plan = Plan { value_bytes: 1_000, warm_up: 2, edits: 8 };
const LARGE_BYTES: usize = 1_000_000;
/// Enough edits for each link to have carried the whole value once.
const LARGE_WARM_UP: u32 = 20;
/// More edits would take a JSON document beyond the largest value.
const UNWATCHED_EDITS_MAX: u32 = 200;
/// A value is filled to this share of its size, which leaves room for the edits.
const FILL_PERCENT: usize = 95;
const FILL_REQUESTS_MAX: usize = 100;
/// No type needs more for a UUID.
const WORD_BYTES_MAX: usize = 100;
const IDLE_SAMPLE: Duration = Duration::from_secs(1);
/// How long the slowest replica gets for the last edit.
const SETTLING: Duration = Duration::from_millis(50);

type Events = BoxStream<'static, Result<WatchEvent, Error>>;

#[derive(Clone, Copy)]
struct Plan {
    value_bytes: usize,
    warm_up: u32,
    edits: u32,
}

/// What one edit costs all nodes together.
#[derive(Serialize)]
struct Cost {
    /// The mean size of the value while bytes were counted.
    value_bytes: f64,
    link_bytes: f64,
    /// What the idle cluster sends in the time of an edit.
    background_bytes: f64,
    wan_bytes: f64,
    log_bytes: f64,
    watch_bytes: f64,
    server_us: f64,
}

impl Cost {
    fn columns(&self) -> [f64; 7] {
        [
            self.value_bytes,
            self.link_bytes,
            self.background_bytes,
            self.wan_bytes,
            self.log_bytes,
            self.watch_bytes,
            self.server_us,
        ]
    }

    fn cells(&self) -> String {
        self.columns().map(|figure| format!("{figure:.0}")).join(" | ")
    }

    fn against(&self, other: &Cost) -> String {
        let mut cells = Vec::new();
        for (own, other) in self.columns().into_iter().zip(other.columns()) {
            cells.push(or_dash((other > 0.0).then_some(own / other), 2));
        }
        cells.join(" | ")
    }
}

#[derive(Serialize)]
struct Costs {
    small: Cost,
    large: Cost,
}

/// The results for one type.
#[derive(Serialize)]
pub(super) struct Comparison {
    case: &'static str,
    before: Option<Costs>,
    after: Costs,
}

impl Comparison {
    /// Returns the rows of a table with [`HEADER`].
    pub(super) fn rows(&self) -> String {
        let Costs { small, large } = &self.after;
        let mut rows =
            vec![("Small", small.cells()), ("Large", large.cells()), ("Large / small", large.against(small))];
        if let Some(before) = &self.before {
            rows.push(("Small before", before.small.cells()));
            rows.push(("Large before", before.large.cells()));
            rows.push(("Large / large before", large.against(&before.large)));
        }
        let mut text = String::new();
        for (name, cells) in rows {
            text += &format!("| {} | {name} | {cells} |\n", self.case);
        }
        text
    }
}

pub(super) async fn compare(
    kind: Kind,
    before: Option<&Subject>,
    after: &Subject,
    edits: u32,
) -> Result<Comparison> {
    let plugin = kind.plugin();
    let policy = if kind == Kind::Json { plugin.to_owned() } else { format!("lattice:{plugin}") };
    // Both compile first, so that their measurements are close in time.
    for subject in before.into_iter().chain([after]) {
        if kind == Kind::Uploaded {
            let client = Client::builder().timeout(TIMEOUT).connect(subject.cluster.addresses()).await?;
            client.admin().upload_plugin(plugin, [MAP, CUSTOM_SECTION].concat(), |_| {}).await?;
        }
        subject.create(plugin, &policy).await?;
    }
    let before = match before {
        Some(before) => Some(both_sizes(before, kind, edits).await.context("the earlier program")?),
        None => None,
    };
    Ok(Comparison { case: kind.name(), before, after: both_sizes(after, kind, edits).await? })
}

async fn both_sizes(subject: &Subject, kind: Kind, edits: u32) -> Result<Costs> {
    wait_until_idle(&subject.cluster.pids()).await?;
    let before = link_bytes(subject);
    sleep(IDLE_SAMPLE).await;
    let idle_per_s = (link_bytes(subject) - before) as f64 / IDLE_SAMPLE.as_secs_f64();
    let large = Plan { value_bytes: LARGE_BYTES, warm_up: LARGE_WARM_UP, edits };
    Ok(Costs {
        small: Box::pin(measure(subject, kind, SMALL, idle_per_s)).await?,
        large: Box::pin(measure(subject, kind, large, idle_per_s)).await?,
    })
}

fn link_bytes(subject: &Subject) -> u64 {
    subject.lan.bytes() + subject.wan.bytes()
}

async fn measure(subject: &Subject, kind: Kind, plan: Plan, idle_per_s: f64) -> Result<Cost> {
    let (addresses, pids) = (subject.cluster.addresses(), subject.cluster.pids());
    let key = format!("value-{}", plan.value_bytes);
    let client = Client::connect(&addresses[..NODES]).await?;
    let mut editor = Editor::create(kind, client.keyspace(kind.plugin()).with_timeout(TIMEOUT), &key).await?;
    fill(&mut editor, plan.value_bytes).await?;
    let proxy = Wan::new(Duration::ZERO)?;
    let mut events = watch(&addresses[addresses.len() - NODES..], &proxy, kind.plugin(), &key).await?;
    let unwatched_edits = plan.edits.min(UNWATCHED_EDITS_MAX);
    let [warm_up, watched, unwatched] = [plan.warm_up, plan.edits, unwatched_edits].map(random_words);
    let first_bytes = edit_watched(&mut editor, &mut events, &warm_up).await?;

    let logged = sum(&subject.cluster.metrics().await?, "storage_log_bytes");
    let sockets = || [link_bytes(subject), subject.wan.bytes(), proxy.bytes()];
    let (before, began) = (sockets(), Instant::now());
    let last_bytes = edit_watched(&mut editor, &mut events, &watched).await?;
    let (after, seconds) = (sockets(), began.elapsed().as_secs_f64());
    let logged = sum(&subject.cluster.metrics().await?, "storage_log_bytes") - logged;
    let edits = f64::from(plan.edits);
    let [link_bytes, wan_bytes, watch_bytes] =
        [0_usize, 1, 2].map(|at| (after[at] - before[at]) as f64 / edits);
    ensure!(link_bytes > wan_bytes && watch_bytes > 0.0 && logged > 0.0, "some bytes were not counted");

    let cpu_us = process::exact_cpu_us(&pids)?;
    for word in unwatched.chunks(1) {
        editor.add(word).await?;
    }
    sleep(SETTLING).await;
    let server_us = (process::exact_cpu_us(&pids)? - cpu_us) / f64::from(unwatched_edits);

    let words = [warm_up, watched, unwatched].concat();
    ensure!(holds(&editor.value().await?, &words), "the final value lacks an edit");
    wait_for(&mut events, &words).await?;
    Ok(Cost {
        value_bytes: (first_bytes + last_bytes) as f64 / 2.0,
        link_bytes,
        background_bytes: idle_per_s * seconds / edits,
        wan_bytes,
        log_bytes: logged / edits,
        watch_bytes,
        server_us,
    })
}

fn random_words(count: u32) -> Vec<String> {
    (0..count).map(|_| format!("{:012x}", rand::random::<u64>() >> 16)).collect()
}

async fn fill(editor: &mut Editor, value_bytes: usize) -> Result<()> {
    let mut length: usize = 0;
    for _ in 0..FILL_REQUESTS_MAX {
        let count = ((value_bytes - length) / WORD_BYTES_MAX).clamp(1, ELEMENTS_PER_OPERATION);
        let words: Vec<String> = (0..count).map(|_| random_uuid()).collect();
        editor.add(&words).await?;
        length = editor.value().await?.len();
        if length >= value_bytes * FILL_PERCENT / 100 {
            return Ok(());
        }
    }
    bail!("the value stays at {length} bytes")
}

/// Watches a key at the node of a datacenter that a default client would choose, but through `proxy`.
async fn watch(addresses: &[String], proxy: &Wan, keyspace: &str, key: &str) -> Result<Events> {
    let topology = Client::connect(addresses).await?.topology();
    let primaries = topology.primaries(keyspace, key.as_bytes());
    let first = primaries.iter().find(|member| addresses.iter().any(|address| *address == *member.address));
    let mut address: SocketAddr = first.context("the datacenter has no replica")?.address.parse()?;
    address.set_port(proxy.forward(address.port())?);
    let client = Client::builder().follow_topology(false).connect([address.to_string()]).await?;
    Ok(client.keyspace(keyspace).watch(key).events().boxed())
}

/// Makes one edit for each word, and returns the size of the last value.
async fn edit_watched(editor: &mut Editor, events: &mut Events, words: &[String]) -> Result<usize> {
    let mut length = 0;
    for word in words.chunks(1) {
        length = try_join(wait_for(events, word), editor.add(word)).await?.0;
    }
    sleep(SETTLING).await;
    Ok(length)
}

/// Waits until the watcher gets a value with all these words, and returns its size.
async fn wait_for(events: &mut Events, words: &[String]) -> Result<usize> {
    let delivery = async {
        loop {
            let event = events.try_next().await?.context("the watch ended")?;
            let WatchEvent::Changed(entry) = event else { continue };
            if let Some(value) = entry.value()?.filter(|value| holds(value, words)) {
                return anyhow::Ok(value.len());
            }
        }
    };
    timeout(TIMEOUT, delivery).await.context("the watcher's last value lacks an edit")?
}

fn holds(value: &[u8], words: &[String]) -> bool {
    let text = String::from_utf8_lossy(value);
    words.iter().all(|word| text.contains(word.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_lost_edit_is_noticed() {
        let words = ["ab".to_owned(), "cd".to_owned()];
        assert!(holds(b"\xe2cd\xffab", &words));
        assert!(!holds(b"ab c\xffd", &words));
    }
}
