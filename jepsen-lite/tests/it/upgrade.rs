//! Upgrades the workspace's binary to itself in one order, which tests rolling restarts and the `upgrade` command.

use anyhow::{Result, ensure};
use jepsen_lite::{
    attack::Capabilities,
    upgrade::{HEAD, ORDERS, Plan, Release, text, upgrade},
};

#[test]
fn agents_are_replaced_one_after_the_other() -> Result<()> {
    let release = Release::of(&harness::process::binary()?)?;
    ensure!(
        release.format == 3 && release.has_format_4 && release.has_log_clock,
        "taken for an earlier release: {release:?}"
    );
    let dir = harness::scratch("test-")?;
    let spaces = Capabilities::probe(dir.path()).net.is_none();
    let (from, to, dir) = (release.clone(), release, dir.path().join("data"));
    let plan = Plan { from, to, dir, spaces, seed: harness::seed(), verbose: false, write_format_4: true };
    // The leader is replaced second.
    let rows = upgrade(&plan, ORDERS[2], &|| false)?;
    println!("{HEAD}");
    rows.iter().for_each(|row| println!("{}", text(row)));
    ensure!(
        rows.len() == 3 && rows.iter().all(|r| r.passed() && r.writes > 100 && r.calls > 10),
        "see above"
    );
    Ok(())
}
