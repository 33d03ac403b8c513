//! Fuzz target `gossip_stream`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("gossip_stream");
