//! Fills the disks of several members at once, because replicas fill up together (C47).
//!
//! The cluster must say that it is full, take the commands that it advises, and accept puts again by itself once
//! there is space. No node may exit meanwhile, which `guard` checks.

use super::{Fault, inflict::Nemesis, operator::Operator};
use crate::cluster::{MachineRole, network};
use anyhow::{Context as _, ensure};
use merganser_client::Quorum;

/// A quarter of a log file.
const LARGE_BYTES: usize = 256 << 10;
const CREATE: &str = "keyspace create full --policy lww --if-absent";
/// The commands that must succeed on full disks.
const WHILE_FULL: [&str; 4] = [
    CREATE,
    "del full key --blind",
    "keyspace truncate full --yes full",
    "keyspace drop full --yes full --keep 0",
];
/// The commands that must succeed afterwards.
const AFTERWARDS: [&str; 2] = [CREATE, "put full key value --blind --write all"];

impl Nemesis {
    /// Fills the disks of all members, or of all but the fault's node.
    pub(super) async fn fill_disks(&self, fault: &Fault, spares_one: bool) -> anyhow::Result<()> {
        let mut victims = self.cluster.members();
        victims.retain(|node| !spares_one || *node != fault.node);
        for node in &victims {
            self.cluster.node(*node).lock().await.disk.fill()?;
        }
        let (while_full, ()) = tokio::join!(self.check_disks(&victims, true), self.quiet(fault.length));
        for node in &victims {
            self.cluster.node(*node).lock().await.disk.empty()?;
        }
        if let Err(error) = while_full.and(self.check_disks(&victims, false).await) {
            self.log.violate("C47", "full disks", format!("{error:#}"));
        }
        Ok(())
    }

    /// Waits until `cluster status` shows whether the disks are full, and the commands for that state succeed.
    async fn check_disks(&self, victims: &[usize], are_full: bool) -> anyhow::Result<()> {
        let operator = Operator::new(&self.cluster, self.rebuild.timeout);
        let commands = if are_full { WHILE_FULL.as_slice() } else { AFTERWARDS.as_slice() };
        let check = |member| async move {
            let status = self.cluster.status(member).await?;
            let nodes = status["nodes"].as_array().with_context(|| format!("no status: {status}"))?;
            for victim in victims.iter().filter(|node| self.cluster.role(**node) == MachineRole::Inside) {
                let name = network::name(*victim);
                let node =
                    nodes.iter().find(|node| node["name"] == name).context("a member is not listed")?;
                let storage = &node["answer"]["storage"];
                if are_full && storage["full"] == false {
                    self.use_up_log(*victim).await?;
                }
                ensure!(storage["full"] == are_full, "{name} reports {storage}");
            }
            for words in commands {
                self.cluster.command(member, words).await?;
            }
            Ok(())
        };
        operator
            .retry(if are_full { "service on full disks" } else { "recovery from full disks" }, check)
            .await
    }

    /// Puts a large value through a node, which is not full until it has used up the files that it allocated earlier.
    async fn use_up_log(&self, node: usize) -> anyhow::Result<()> {
        self.cluster.command(node, CREATE).await?;
        let client = self.cluster.direct(&self.cluster.network.client_address(node)).await?;
        let keys = client.keyspace("full").with_write(Quorum::One);
        // Bytes that compress would fit into a table, and the log would be recycled.
        let mut value = vec![0u8; LARGE_BYTES];
        rand::fill(&mut value[..]);
        keys.put_blind(self.clock.now().to_string(), value).await?;
        Ok(())
    }
}
