//! The conformance suite, which holds the clients of all languages, HTTP and the command line to the same behavior.
//! `clients/conformance/README.md` defines its settings and the protocol of the drivers.

/// Fails the scenario unless both values are equal.
macro_rules! same {
    ($actual:expr, $expected:expr) => {
        match (&$actual, &$expected) {
            (actual, expected) => anyhow::ensure!(
                actual == expected,
                "{}:{}: expected {:.500}, got {:.500}",
                file!(),
                line!(),
                format!("{expected:?}"),
                format!("{actual:?}")
            ),
        }
    };
}

/// Runs each scenario with the given arguments, and returns the failures.
macro_rules! scenarios {
    ($arguments:tt; $($scenario:path),+ $(,)?) => {
        [$((stringify!($scenario), $scenario $arguments.await)),+]
            .into_iter()
            .filter_map(|(name, result)| result.err().map(|error| format!("{name}: {error:#}")))
            .collect::<Vec<String>>()
    };
}

mod balancer;
mod behaviors;
mod cluster;
mod conflicts;
mod data;
mod datacenters;
mod driver;
mod examples;
mod failover;
mod faults;
mod feed;
mod hangs;
mod merges;
mod operations;
mod partitions;
mod pipelines;
mod proxies;
mod queues;
mod retries;
mod routes;
mod rust;
mod script;
mod shopping_list;
mod stateless;
mod tables;
mod topology;
mod updates;
mod watch;
mod wire;

use driver::Driver;
use futures::{FutureExt as _, future::join3};
use script::Script;
use std::{io::Write as _, time::Duration};
use tokio::time::MissedTickBehavior;

/// Prints a line that the test harness does not capture.
fn say(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Retries `attempt` until it succeeds, for at most 90 seconds.
async fn eventually<T>(mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(90);
    let mut ticks = tokio::time::interval(Duration::from_millis(50));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let result = attempt().await;
        if result.is_ok() || tokio::time::Instant::now() > deadline {
            return result;
        }
    }
}

/// Runs the scenarios that hold whether requests are unary calls or pipelined.
async fn check_either_way(mut driver: Driver, is_pipelined: bool) -> Vec<String> {
    let failures = scenarios!(
        (&mut driver, &Script::start(is_pipelined).await);
        retries::each_failure_has_its_code,
        retries::each_failure_has_its_next_node,
        retries::attempts_follow_the_steps,
        retries::uncertainty_lasts,
        retries::an_uncertain_write_can_be_retried_and_looked_up,
        retries::a_slow_plugin_gets_the_remaining_time,
        retries::a_silent_node_is_left,
        retries::an_abandoned_node_is_left,
        retries::a_drained_node_is_tried_last,
        retries::an_update_leaves_a_partitioned_node,
        retries::an_unsent_write_is_not_uncertain,
        retries::a_change_is_repeated_only_without_effect,
        retries::a_forgotten_write_ends_at_once,
        failover::a_hung_node_is_left_after_store_by,
        failover::a_slow_write_gets_the_whole_attempt,
        failover::a_write_stays_at_a_slow_node,
        failover::an_unacknowledged_write_moves_on,
        failover::an_old_node_gets_no_write,
        failover::explicit_limits_hold,
        failover::a_read_leaves_a_node_without_primaries,
        operations::marks_follow_an_unknown_effect,
        operations::a_chosen_id_may_be_a_retry,
        operations::earlier_dots_are_named,
        wire::writes_carry_ids_and_deadlines,
        wire::a_restarted_node_is_asked_for_its_clock,
        wire::requests_share_lookups,
        wire::an_update_sends_the_expiry,
        wire::options_reach_the_node,
        wire::an_entry_writes_with_its_newest_context,
        wire::a_partial_value_is_unresolved,
        wire::an_update_reads_again_after_a_change,
        wire::a_large_reply_is_streamed,
        wire::a_scan_follows_empty_pages,
        wire::batches_are_split_and_retried,
        wire::a_session_sends_what_it_has_seen,
        wire::a_client_sends_what_it_has_written,
        merges::an_accepted_base_is_sent,
        merges::the_base_is_sent_on_demand,
        merges::updates_choose_their_check,
        merges::a_condition_outlasts_missing_primaries,
        merges::an_uncertain_edit_runs_once,
        merges::a_rerun_continues_its_request,
        merges::a_failed_rerun_resends_the_put,
        merges::a_resent_put_keeps_its_check,
        merges::a_later_retry_keeps_its_check,
        merges::a_resolution_precedes_the_edit,
        merges::a_patch_is_retried,
        merges::batch_items_carry_bases_and_ids,
        watch::listings_become_differences,
        watch::a_resumed_caller_is_told_of_a_listing,
        watch::synced_follows_the_backlog,
        watch::deltas_are_restored,
        watch::failures_lose_nothing,
        watch::idle_watches_hold_up_no_call,
        feed::a_cursor_follows_its_items,
        feed::options_reach_the_node,
        feed::a_reset_must_be_allowed,
        feed::failures_lose_nothing,
        feed::no_cursor_passes_an_unread_item,
        datacenters::levels_reach_the_node,
        datacenters::copies_make_the_round_trip,
        datacenters::a_named_datacenter_is_found,
        datacenters::the_first_datacenter_is_kept,
        datacenters::seeds_serve_if_advertised_addresses_fail,
        datacenters::an_unreachable_datacenter_is_not_left,
        datacenters::an_unknown_datacenter_is_refused,
        datacenters::the_default_datacenter_can_be_named,
    );
    let way = if is_pipelined { "pipelined" } else { "by default" };
    failures.into_iter().map(|failure| format!("{way}, {failure}")).collect()
}

async fn check_pipelining(mut driver: Driver) -> Vec<String> {
    scenarios!(
        (&mut driver, &Script::start(false).await);
        pipelines::only_overlapping_requests_are_pipelined,
        pipelines::it_can_be_switched_off,
        pipelines::a_slow_request_holds_up_no_other,
        pipelines::a_path_without_streams_fails_no_write,
        pipelines::a_streams_status_is_not_a_writes,
        pipelines::a_large_value_is_unary,
        pipelines::a_stream_stays_below_a_mebibyte,
        pipelines::requests_go_to_a_primary,
        queues::an_entry_confirms_its_last_write,
        queues::a_burst_takes_turns,
    )
}

async fn check_on_scripted_nodes(client: &'static str) {
    let Some(driver) = Driver::start(client).await else { return };
    let (second, third) = (driver.another().unwrap(), driver.another().unwrap());
    let checks = join3(
        check_either_way(driver, false).boxed_local(),
        check_either_way(second, true).boxed_local(),
        check_pipelining(third).boxed_local(),
    );
    let failures = <[_; 3]>::from(checks.await).concat();
    assert!(failures.is_empty(), "{client}:\n{}", failures.join("\n"));
}

#[tokio::test]
async fn scripted_nodes_with_rust() {
    check_on_scripted_nodes("rust").await;
}

#[tokio::test]
#[ignore = "long: needs the Python client"]
async fn scripted_nodes_with_python() {
    check_on_scripted_nodes("python").await;
}

#[tokio::test]
#[ignore = "long: needs the Python client"]
async fn scripted_nodes_with_python_asyncio() {
    check_on_scripted_nodes("python-asyncio").await;
}

#[tokio::test]
#[ignore = "long: needs the TypeScript client"]
async fn scripted_nodes_with_typescript() {
    check_on_scripted_nodes("typescript").await;
}

#[tokio::test]
#[ignore = "long: needs the Go client"]
async fn scripted_nodes_with_go() {
    check_on_scripted_nodes("go").await;
}
