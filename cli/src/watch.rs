//! `--watch`: a view again and again.
//!
//! In: a view. Out: the same view as it is now, in place of the last one on a terminal, one after the other elsewhere; with
//! `--json` a document a line. A view that fails is told and tried again. It ends with Ctrl-C, or its reader. Absent: views.

use crate::{args::duration, failure::Exit, output::Output};
use anyhow::Result;
use clap::Args;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Watch {
    /// Show it again and again, as often as is said [default: 2s].
    #[arg(
        long = "watch",
        value_name = "TIME",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "2s",
        value_parser = duration,
        global = true
    )]
    pub(crate) every: Option<Duration>,
}

impl Watch {
    pub(crate) async fn show(
        self,
        output: Output,
        view: impl AsyncFn(Output) -> Result<Exit>,
    ) -> Result<Exit> {
        let Some(every) = self.every else { return view(output).await };
        let output = Output { again: true, ..output };
        loop {
            let exit = view(output).await.unwrap_or_else(|error| output.error(&error));
            if output.is_stdout_lost() {
                return Ok(exit);
            }
            tokio::time::sleep(every).await;
        }
    }
}
