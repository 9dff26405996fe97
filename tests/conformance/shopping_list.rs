//! Runs the editors of `examples/shopping-list` while nodes are killed and partitioned, and compares their lists
//! with a ledger of their edits.

use crate::{
    cluster::await_health,
    driver::{TIMEOUT, file},
    eventually, say,
};
use anyhow::{Result, ensure};
use futures::future::{join, join_all, try_join_all};
use merganser_examples::local::LocalCluster;
use std::{collections::BTreeSet, path::PathBuf};
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) const LANGUAGES: [&str; 2] = ["typescript", "python"];
/// The commands that begin and end each fault. The first editor knows only node a, so it is offline while that
/// is down or cut off. The second starts at node b, and fails over.
const FAULTS: [(&str, &str); 3] = [("kill a", "restart a"), ("kill b", "restart b"), ("cut a", "heal")];

struct Editor {
    language: &'static str,
    nodes: String,
    certificates: PathBuf,
    directory: TempDir,
    /// The items that this editor has added and not removed.
    ledger: BTreeSet<String>,
    acknowledged_syncs: usize,
}

impl Editor {
    /// Returns the names of the items that the command prints.
    async fn run(&self, arguments: &[&str]) -> Result<BTreeSet<String>> {
        let mut command = Command::new(file(&format!("clients/{}/run", self.language)));
        command.arg("editor").arg(self.directory.path().join("list.json")).args(arguments).kill_on_drop(true);
        command.env("MERGANSER_NODE", &self.nodes).env("MERGANSER_TLS", &self.certificates);
        let output = tokio::time::timeout(TIMEOUT, command.output()).await??;
        ensure!(output.status.success(), "{} {arguments:?}: {output:?}", self.language);
        Ok(String::from_utf8(output.stdout)?.lines().map(|line| line.trim_end_matches(" 1").into()).collect())
    }

    async fn edit(&mut self, verb: &str, item: &str) -> Result<()> {
        let name = format!("{} {item}", self.language);
        self.run(&[verb, &name]).await?;
        if verb == "add" {
            self.ledger.insert(name);
        } else {
            self.ledger.remove(&name);
        }
        Ok(())
    }

    /// A sync may fail during a fault. One that succeeds has stored all of the editor's edits.
    async fn try_sync(&mut self) -> Result<()> {
        if let Ok(mut list) = self.run(&["sync"]).await {
            list.retain(|name| name.starts_with(self.language));
            same!(list, self.ledger);
            self.acknowledged_syncs += 1;
        }
        Ok(())
    }
}

pub(crate) async fn run(cluster: &mut LocalCluster) -> Result<()> {
    let addresses = cluster.addresses();
    let mut editors = Vec::new();
    for (language, nodes) in LANGUAGES.into_iter().zip([&addresses[..1], &addresses[1..]]) {
        let editor = Editor {
            language,
            nodes: nodes.join(","),
            certificates: cluster.certificates().into(),
            directory: tempfile::tempdir()?,
            ledger: BTreeSet::new(),
            acknowledged_syncs: 0,
        };
        editor.run(&["sync"]).await?;
        editors.push(editor);
    }
    for (begin, end) in FAULTS {
        // This item is sent as the fault begins, and removed whatever became of that sync.
        let passing = format!("before {begin}");
        try_join_all(editors.iter_mut().map(|editor| editor.edit("add", &passing))).await?;
        let work = editors.iter_mut().map(async |editor| {
            editor.try_sync().await?;
            editor.edit("remove", &passing).await?;
            editor.edit("add", &format!("during {begin}")).await?;
            editor.try_sync().await
        });
        let (results, fault) = join(join_all(work), cluster.console(begin)).await;
        fault?;
        cluster.console(end).await?;
        await_health(cluster).await?;
        results.into_iter().collect::<Result<()>>()?;
    }
    let syncs: usize = editors.iter().map(|editor| editor.acknowledged_syncs).sum();
    say(&format!("conformance: {syncs} syncs of the shopping list succeeded during faults"));
    ensure!(syncs >= FAULTS.len(), "two nodes were healthy, but only {syncs} syncs succeeded");

    let ledger: BTreeSet<String> = editors.iter().flat_map(|editor| editor.ledger.clone()).collect();
    for editor in &editors {
        eventually(async || editor.run(&["sync"]).await).await?;
    }
    for editor in &editors {
        same!(eventually(async || editor.run(&["sync"]).await).await?, ledger);
    }
    Ok(())
}
