//! Fuzz target `rpc_frame`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("rpc_frame");
