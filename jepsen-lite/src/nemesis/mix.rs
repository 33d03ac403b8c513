//! The nemeses that act in one run.

use super::Nemesis;
use anyhow::Result;
use std::{collections::BTreeSet, fmt};

/// The name of the mix of all nemeses.
const COMBINED: &str = "combined";

/// A set of nemeses whose faults overlap. [`Nemesis::None`] is the empty set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mix(BTreeSet<Nemesis>);

impl FromIterator<Nemesis> for Mix {
    fn from_iter<T: IntoIterator<Item = Nemesis>>(kinds: T) -> Self {
        Self(kinds.into_iter().filter(|kind| *kind != Nemesis::None).collect())
    }
}

impl From<Nemesis> for Mix {
    fn from(kind: Nemesis) -> Self {
        Self::from_iter([kind])
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            0 => f.pad(Nemesis::None.name()),
            _ if *self == Self::from_iter(Nemesis::ALL) => f.pad(COMBINED),
            _ => f.pad(&self.kinds().map(Nemesis::name).collect::<Vec<_>>().join("+")),
        }
    }
}

impl Mix {
    /// Parses names joined by `+`, or `combined`.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn of(names: &str) -> Result<Self> {
        if names == COMBINED {
            return Ok(Self::from_iter(Nemesis::ALL));
        }
        names.split('+').map(Nemesis::of).collect()
    }

    /// Parses mixes separated by commas, or `all` for each nemesis alone.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn list(names: &str) -> Result<Vec<Self>> {
        if names == "all" {
            return Ok(Nemesis::ALL.map(Self::from).to_vec());
        }
        names.split(',').map(Self::of).collect()
    }

    /// The nemeses in the mix.
    pub fn kinds(&self) -> impl ExactSizeIterator<Item = Nemesis> + '_ {
        self.0.iter().copied()
    }

    /// Whether the mix includes `kind`.
    pub fn has(&self, kind: Nemesis) -> bool {
        self.0.contains(&kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_separate_runs_and_plus_signs_combine_nemeses() -> Result<()> {
        let names = |text| Mix::list(text).map(|all| all.iter().map(Mix::to_string).collect::<Vec<_>>());
        assert_eq!(names("slow-disk+kill+kill,none,pause+none")?, ["kill+slow-disk", "none", "pause"]);
        assert_eq!(names("combined")?, ["combined"]);
        assert_eq!(Mix::of("combined")?.kinds().len(), Nemesis::ALL.len() - 1);
        assert_eq!(names("all")?, Nemesis::ALL.map(Nemesis::name));
        assert!(names("kill+").is_err() && names("kill+all").is_err());
        Ok(())
    }
}
