//! Administrative commands that run beside all faults and membership changes.
//!
//! During faults a command may fail, but it must not panic. Once the faults have ended, each must succeed (C47).
//! The keyspaces that these commands change are not under load, so the clients' histories stay checkable.

use super::inflict::Nemesis;
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{sync::atomic::Ordering, time::Duration};

/// The commands, in an order in which all succeed. `NAME` stands for a keyspace.
const COMMANDS: [&str; 12] = [
    "keyspace create NAME --if-absent",
    "put NAME key value --read-first",
    "keyspace set NAME --siblings-max 50",
    // The faults may have replaced every disk since the last backup.
    "backup create backups --take-over",
    "keyspace truncate NAME --yes NAME",
    "keyspace drop NAME --yes NAME --keep 1h",
    "keyspace restore NAME",
    "backup restore backups --keyspace NAME --as NAME-restored",
    "keyspace drop NAME-restored --yes NAME-restored --keep 0",
    "backup prune backups --keep 2",
    "backup verify backups --all",
    "node compact",
];
/// The pause between two commands.
const PAUSE: Duration = Duration::from_secs(1);
/// The exit code of a Rust program that panics.
const PANICKED: i32 = 101;

impl Nemesis {
    /// Runs random commands through random members until `stop` is set.
    pub(crate) async fn administer(&self, seed: u64) {
        let mut rng = StdRng::seed_from_u64(!seed);
        let (mut succeeded, mut failed) = (0, 0);
        while !self.stop.load(Ordering::Relaxed) {
            let members = self.cluster.members();
            let Some((member, words)) = members.choose(&mut rng).zip(COMMANDS.choose(&mut rng)) else {
                break;
            };
            let words = words.replace("NAME", "scratch");
            match self.cluster.attempt(*member, &words).await {
                Ok(output) if output.status.success() => succeeded += 1,
                Ok(output) if output.status.code() == Some(PANICKED) => {
                    self.log.violate("C14", &words, String::from_utf8_lossy(&output.stderr).into_owned());
                }
                Ok(_) | Err(_) => failed += 1,
            }
            self.quiet(PAUSE).await;
        }
        eprintln!("administrative commands beside the faults: {succeeded} succeeded, {failed} failed");
    }

    /// Checks that every command succeeds in the healed cluster.
    pub(crate) async fn check_administration(&self) {
        let member = self.cluster.members()[0];
        for words in COMMANDS {
            if let Err(error) = self.cluster.command(member, &words.replace("NAME", "last")).await {
                return self.log.violate("C47", "the end", format!("{error:#}"));
            }
        }
    }
}
