//! Fuzz target `consul_snapshot`; see `tests::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("consul_snapshot");
