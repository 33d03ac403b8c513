//! Tests how the catalog applies the reports of the agents that health-check external nodes.

use crate::support::*;
use types::{
    command::Command,
    external::{CheckResult, ExternalCommand, ExternalOp, FORMAT},
    record::Partition,
};

fn report(status: &str, output_bytes: usize) -> Command {
    let result = CheckResult {
        namespace: "default".into(),
        node: "db".into(),
        check_id: "tcp".into(),
        index: 1,
        status: status.into(),
        output: "x".repeat(output_bytes).into(),
        deregisters: false,
    };
    let op = ExternalOp::Report { checker: "checker".into(), results: vec![result] };
    Command::External(Box::new(ExternalCommand { partition: "team".into(), op }))
}

#[test]
fn a_report_needs_a_status_and_a_bounded_output() {
    let store = World::default().store;
    assert_eq!(store.admit(&report("warning", 9000)), Ok(()));
    assert!(store.admit(&report("up", 0)).unwrap_err().contains("invalid status"));
    assert!(store.admit(&report("passing", 20_000)).unwrap_err().contains("Output"));
}

#[test]
fn a_deleted_partition_no_longer_prevents_a_rollback() {
    let mut w = World::default();
    w.apply(Command::PartitionSet(Box::new(Partition { name: "team".into(), ..Partition::default() })));
    w.apply(report("passing", 0));
    assert_eq!((w.store.format_in_use(), w.store.requirements()[0].format), (FORMAT, FORMAT));
    w.apply(Command::PartitionDelete { name: "team".into() });
    assert_eq!((w.store.format_in_use(), w.store.requirements()), (1, Vec::new()));
}
