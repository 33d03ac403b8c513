//! Fuzz target `consul_snapshot`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("consul_snapshot");
