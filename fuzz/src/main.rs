//! Runs the fuzz target named by `PRAETOR_FUZZ_TARGET`. A build from `fuzz/run.py` runs it under libFuzzer. Any other build runs it once on
//! each file given on the command line.
#![cfg_attr(fuzzing, no_main)]

use std::sync::LazyLock;

static TARGET: LazyLock<praetor_fuzz::Target> = LazyLock::new(|| {
    let name = std::env::var("PRAETOR_FUZZ_TARGET").unwrap_or_default();
    praetor_fuzz::target(&name).expect("PRAETOR_FUZZ_TARGET names a directory of fuzz/corpus")
});

#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|input: &[u8]| TARGET(input));

#[cfg(not(fuzzing))]
fn main() -> std::io::Result<()> {
    for file in std::env::args_os().skip(1) {
        TARGET(&std::fs::read(file)?);
    }
    Ok(())
}
