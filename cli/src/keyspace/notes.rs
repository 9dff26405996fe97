//! Tells the operator about consequences of a keyspace's new settings.

use crate::{args::Global, conflicts, failure, output::Output};
use anyhow::Result;
use merganser_client::proto::{self, dry_run_request::Candidate};

/// How many pages of a dry run are awaited. Each takes up to two seconds.
const PAGES_MAX: usize = 5;

/// Says what a newly attached resolver does with the open conflicts.
pub(super) async fn existing_conflicts(keyspace: &proto::Keyspace, global: &Global, output: Output) {
    let Some(settings) =
        keyspace.settings.as_ref().filter(|settings| settings.policy.starts_with("resolver:"))
    else {
        return;
    };
    let storage = if settings.write_back_never {
        ". Write-back is off, so the siblings stay stored"
    } else {
        ", and the nodes store the results in the background"
    };
    output.note(format!("Reads now resolve existing conflicts{storage}."));
    // The change was made, so a failure to count does not fail the command.
    if settings.ancestors() > 0
        && let Err(error) = count_lost_bases(keyspace, global, output).await
    {
        let why = failure::describe(&error).message;
        output.warn(format!("warning: conflicts without a common ancestor could not be counted: {why}"));
    }
}

async fn count_lost_bases(keyspace: &proto::Keyspace, global: &Global, output: Output) -> Result<()> {
    let (name, conflicts) = (&keyspace.name, conflicts::connect(global).await?);
    let first = proto::ListConflictsRequest { keyspace: name.clone(), limit: 1, ..Default::default() };
    // Without conflicts, there is no need to wait for the plugin to be compiled.
    if conflicts.list(first).await? == proto::ListConflictsReply::default() {
        return Ok(());
    }
    let candidate = Some(Candidate::Plugin(hex::encode(&keyspace.plugin_hash)));
    let mut request = proto::DryRunRequest { keyspace: name.clone(), candidate, ..Default::default() };
    let (mut open, mut without_base, mut is_complete) = (0, 0, false);
    for _ in 0..PAGES_MAX {
        let page = conflicts.dry_run(request.clone()).await?;
        open += page.open;
        without_base += page.without_base;
        // The logged conflicts come after all open ones.
        is_complete = page.next.is_empty() || page.logged > 0;
        if is_complete {
            break;
        }
        request.page = page.next;
    }
    if without_base > 0 {
        output.warn(format!(
            "warning: {without_base} of {open} open conflicts lack a common ancestor, so the plugin may leave them \
             unresolved; see `merganser conflicts list {name}`"
        ));
    }
    if !is_complete {
        output.note(format!("{open} conflicts were examined; `merganser plugin dry-run` examines all."));
    }
    Ok(())
}
