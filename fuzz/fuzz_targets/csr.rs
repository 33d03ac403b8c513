//! Fuzz target `csr`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("csr");
