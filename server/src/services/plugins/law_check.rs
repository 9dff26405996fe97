//! Checks an upload against the plugin laws, before core stores it.
//!
//! The check runs on a low-priority thread. The cases depend only on the module, and are the
//! first of those that `merganser plugin check` tries. A busy node tries fewer of them, so load can make the
//! outcome incomplete but never failed.
//!
//! A plugin that fails is still stored, so that its report can be read and an operator can attach it anyway.

use super::RETRY_AFTER_MS;
use crate::base::niceness;
use crate::services::messages::problem;
use bytes::Bytes;
use merganser_core::model::plugin::{LAW_REPORT_BYTES_MAX, LawCheck, LawOutcome};
use merganser_core::protocol::admin::AdminProblem;
use merganser_plugin_host::laws::{self, Corpus, Options, Report, Verdict};
use merganser_plugin_host::{Error, Host, Staged};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;

/// The default seed of `merganser plugin check`.
const SEED: u64 = 1;
/// The number of cases for each law.
const CASES: u32 = 100;
/// With fewer cases for each law before the deadline, the check is incomplete.
const CASES_MIN: u32 = 10;
/// The time for all cases, and the further time for [`CASES_MIN`] of them if the node is busy. Together with
/// compiling, the first must fit into the 30 s that earlier clients wait for an upload.
const DEADLINES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(15)];

/// The result of a check.
pub(super) struct Checked {
    pub(super) law_check: LawCheck,
    /// Keep this until core has loaded the module, so that it is compiled only once.
    pub(super) staged: Staged,
}

/// Compiles and checks a module. Fails as core would if the module is not admitted.
pub(super) async fn check(host: Arc<Host>, module: Bytes) -> Result<Checked, Status> {
    let (done, outcome) = oneshot::channel();
    // If the thread does not start or panics, `done` is dropped.
    let _ = std::thread::Builder::new().name("plugin-check".into()).spawn(move || {
        niceness::lower_thread_priority();
        let checked = |staged| Checked { law_check: law_check(report(&staged, DEADLINES)), staged };
        let _ = done.send(host.stage(&module).map(checked));
    });
    match outcome.await.unwrap_or_else(|_| Err(Error::Host("the thread of the law check failed".into()))) {
        Ok(checked) => Ok(checked),
        // Storing the module now would let it be attached unchecked.
        Err(error) if error.is_transient() => {
            Err(problem::overloaded(&format!("the plugin could not be checked: {error}"), RETRY_AFTER_MS))
        }
        Err(error) => {
            let reason = error.to_string();
            Err(problem::admin_status(AdminProblem::InvalidArgument { field: "module", reason }))
        }
    }
}

fn report(staged: &Staged, [first, further]: [Duration; 2]) -> Report {
    let run = |cases, deadline| {
        let options = Options { deadline: Some(deadline), ..Options::new(SEED, cases) };
        laws::check_staged(staged, &Corpus::default(), options)
    };
    match run(CASES, first) {
        cut if cut.deadline_passed && cut.rounds < CASES_MIN && !cut.refused() && cut.denied().is_empty() => {
            run(CASES_MIN, further)
        }
        report => report,
    }
}

fn law_check(mut report: Report) -> LawCheck {
    let numbers = |has: fn(&Verdict) -> bool| {
        let findings = report.findings.iter().filter(|finding| has(&finding.verdict));
        findings.map(|finding| finding.law.number()).collect::<Vec<_>>().join(", ")
    };
    let (outcome, summary) = if report.refused() {
        (LawOutcome::Failed, format!("failed: it violates {}", numbers(|v| matches!(v, Verdict::Refused(_)))))
    } else if !report.denied().is_empty() {
        (LawOutcome::Lossy, "failed: it loses data (L11), and does not declare that".into())
    } else if report.timed_out || report.rounds < CASES_MIN {
        (LawOutcome::Incomplete, "incomplete: the node or the plugin was too slow".into())
    } else if !report.is_complete() {
        let untried = numbers(|verdict| *verdict == Verdict::NotTried);
        (LawOutcome::Incomplete, format!("incomplete: there was no valid input for {untried}"))
    } else if report.warnings().next().is_some() {
        let warned = numbers(|verdict| matches!(verdict, Verdict::Warned(_)));
        (LawOutcome::Passed, format!("passed {} cases, with warnings for {warned}", report.cases()))
    } else {
        (LawOutcome::Passed, format!("passed {} cases", report.cases()))
    };
    // The end of a long report is cut off, so the violations that fail the check come first.
    let denied = report.denied();
    report.findings.sort_by_key(|it| !matches!(it.verdict, Verdict::Refused(_)) && !denied.contains(&it.law));
    bounded(outcome, format!("{summary}\n{report}"))
}

fn bounded(outcome: LawOutcome, mut report: String) -> LawCheck {
    const CUT: &str = "\n  … run `merganser plugin check` for the whole report";
    if report.len() > LAW_REPORT_BYTES_MAX {
        let fits = (0..=LAW_REPORT_BYTES_MAX - CUT.len()).rfind(|at| report.is_char_boundary(*at));
        report.truncate(fits.unwrap_or(0));
        report += CUT;
    }
    LawCheck { outcome, report }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_report_is_cut_between_characters() {
        for start in ["", "a", "ab"] {
            let report = bounded(LawOutcome::Failed, format!("{start}{}", "漢".repeat(2_000))).report;
            assert!(report.len() <= LAW_REPORT_BYTES_MAX && report.ends_with("the whole report"));
        }
    }

    #[test]
    fn a_busy_node_gets_further_time_and_never_fails_a_lawful_plugin() {
        let host = Arc::new(Host::new(merganser_plugin_host::Limits::default()).unwrap());
        let lww = merganser_plugin_host::built_in().iter().find(|plugin| plugin.name == "lww").unwrap();
        let staged = host.stage(lww.wasm).unwrap();
        for (further, outcome) in
            [(Duration::ZERO, LawOutcome::Incomplete), (Duration::MAX, LawOutcome::Passed)]
        {
            let checked = law_check(report(&staged, [Duration::ZERO, further]));
            assert_eq!(checked.outcome, outcome, "{}", checked.report);
        }
    }
}
