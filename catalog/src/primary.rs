//! The cluster that a secondary datacenter expects as its primary.
//!
//! It is stored only while it differs from the local trust domain, so that a federation in good order needs no format 6.

use crate::store::Store;
use types::{Str, primary::PrimaryCommand, validate::limits};

const TRUST_DOMAIN_BYTES_MAX: usize = 255;

impl Store {
    /// The trust domain of the primary whose deletions are replicated; empty if it is unknown.
    pub fn expected_primary(&self) -> Str {
        self.expected_primary.clone().unwrap_or_else(|| self.trust_domain())
    }

    pub(crate) fn admit_primary(command: &PrimaryCommand) -> Result<(), Str> {
        let PrimaryCommand::Accept(domain) = command else { return Ok(()) };
        limits::length("The trust domain", domain, TRUST_DOMAIN_BYTES_MAX)
            .map_err(|violation| Str::from(violation.to_string()))?;
        if domain.strip_suffix(".consul").is_none_or(str::is_empty) {
            return Err(
                format!("{:?} is not a trust domain: expected <cluster ID>.consul", domain.as_str()).into()
            );
        }
        Ok(())
    }

    pub(crate) fn apply_primary(&mut self, command: &PrimaryCommand) {
        match command {
            PrimaryCommand::Keep => self.expected_primary = Some(self.expected_primary()),
            PrimaryCommand::Accept(domain) => {
                self.expected_primary = Some(domain.clone());
                self.forget_implied_primary();
            }
        }
    }

    pub(crate) fn forget_implied_primary(&mut self) {
        let own = self.trust_domain();
        self.expected_primary.take_if(|expected| expected.eq_ignore_ascii_case(&own));
    }
}
