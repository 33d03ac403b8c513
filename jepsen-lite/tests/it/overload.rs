//! The floods that have found faults, without the bounds on latency. `.ci/soak overload` tries new seeds with those bounds.
#![allow(clippy::print_stdout, reason = "a run prints its report")]

use anyhow::{Result, bail, ensure};
use harness::process::binary;
use jepsen_lite::{
    cluster::Setup,
    overload::{self, Plan, Route, Times},
    report,
};
use std::time::Duration;

/// An unoptimised build needs longer to finish the work that it has accepted.
const TIMES: Times = Times { flood: Duration::from_secs(5), aftermath: Duration::from_secs(30) };

fn is_harmless(seed: u64, expected_plan: &str) -> Result<()> {
    let plan = Plan::new(seed, &Route::all()?, None)?;
    ensure!(
        plan.to_string() == expected_plan,
        "seed {seed} now means {plan}; find another with `overload --list`"
    );
    let dir = harness::scratch("test-")?;
    let outcome = overload::run(&Setup::new(binary()?, dir.path().join("data")), &plan, TIMES, &|| false)?;
    println!("{}", report::overload(&plan, &outcome));
    ensure!(outcome.violations.is_empty(), "the flood did harm, see above");
    if let Some(why) = outcome.shortfall {
        bail!(why);
    }
    outcome.delays.iter().try_for_each(|delay| harness::check_latency(&delay.what, delay.took, delay.bound))
}

#[test]
fn costly_filters_cause_no_election() -> Result<()> {
    is_harmless(
        22,
        "GET /v1/health/state/{state} (health_state), Comparisons filter, stale, pretty, 40 connections, Fast readers, \
         from many addresses to the leader",
    )
}

#[test]
fn stalled_readers_hold_bounded_memory() -> Result<()> {
    is_harmless(
        16,
        "GET /v1/kv/{key} (kv_get), Blocking watches, 100 connections, Stalled readers, from many addresses to the leader, one core",
    )
}

#[test]
fn services_resolve_beside_a_silent_recursor() -> Result<()> {
    is_harmless(466, "DNS SilentRecursor, 3000 datagrams per second, from one address to the client")
}

#[test]
fn a_loop_of_recursors_ends() -> Result<()> {
    is_harmless(15, "DNS LoopingRecursors, 10 datagrams per second, from one address to the leader, ACLs")
}

#[test]
fn sessions_are_renewed_above_the_write_limit() -> Result<()> {
    is_harmless(
        868,
        "PUT /v1/kv/{key} (kv_put), Small body, Https, 100 connections, Fast readers, from many addresses to the leader, request_limits",
    )
}

#[test]
fn excess_streams_are_told_when_to_return() -> Result<()> {
    is_harmless(
        124_594,
        "GET /v1/catalog/services (catalog_services), stale, Blocking watches, Http2, 250 connections, Slow readers, from one address to the client",
    )
}

#[test]
fn leaked_watches_leave_room_for_checks_and_renewals() -> Result<()> {
    is_harmless(
        31,
        "GET /v1/kv/{key} (kv_get), Leaked watches, 250 connections, Fast readers, from the callers' address to the client",
    )
}
