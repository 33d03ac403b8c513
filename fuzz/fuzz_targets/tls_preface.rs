//! Fuzz target `tls_preface`; see `praetor_fuzz::hostile`.
#![cfg_attr(fuzzing, no_main)]
praetor_fuzz::target!("tls_preface");
