//! Fuzz target `gossip_packet`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("gossip_packet");
