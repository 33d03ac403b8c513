//! Fuzz targets, one program each: `cargo +nightly fuzz run <target>` from the repository's root looks for inputs that hurt.
//!
//! Built in the usual way, a target runs once on each file that it is given: `cargo run -p praetor-fuzz --bin <target> -- <file>`
//! shows what a finding does, without a nightly compiler. What the targets do is in [`hostile`]; an ordinary test runs
//! them over `fuzz/corpus`.

/// The program of the target of this name.
#[macro_export]
macro_rules! target {
    ($name:literal) => {
        #[cfg(fuzzing)]
        libfuzzer_sys::fuzz_target!(|input: &[u8]| $crate::run($name, input));

        #[cfg(not(fuzzing))]
        fn main() -> std::io::Result<()> {
            $crate::replay($name)
        }
    };
}

#[cfg(test)]
mod corpus;
pub mod hostile;

pub use hostile::run;

/// Runs the target `name` on each file of the command line.
///
/// # Errors
/// A file cannot be read.
///
/// # Panics
/// When the target found a bug.
pub fn replay(name: &str) -> std::io::Result<()> {
    for file in std::env::args_os().skip(1) {
        run(name, &std::fs::read(file)?);
    }
    Ok(())
}
