//! Fuzz target `config_entry`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("config_entry");
