//! Validates TLS settings. Checks that read the host's files are separate from those that do not.

use crate::{
    handshake::NO_TUNNELS,
    load::{self, ErrorContext},
    settings::{LoadError, Part, Settings},
    suites,
};
use std::collections::BTreeSet;

/// Checks that a `tls` section has the CA and certificate that its `verify_*` settings need.
pub(crate) fn verification(part: &Part, has_ca: bool, has_certificate: bool) -> Result<(), LoadError> {
    let problem = if part.verify_incoming && !has_ca {
        "VerifyIncoming set but no CA certificates were provided"
    } else if part.verify_incoming && !has_certificate {
        "VerifyIncoming requires either a Cert and Key pair in the configuration file, or auto_encrypt/auto_config be enabled"
    } else if part.verify_outgoing && !has_ca {
        "VerifyOutgoing set but no CA certificates were provided"
    } else {
        return Ok(());
    };
    Err(ErrorContext(part.name).plain(problem))
}

impl Part {
    fn names_ca(&self) -> bool {
        self.ca_file.is_some() || self.ca_path.is_some()
    }

    fn names_certificate(&self) -> bool {
        self.cert_file.is_some() && self.key_file.is_some()
    }
}

impl Settings {
    fn parts(&self) -> [&Part; 3] {
        [&self.internal_rpc, &self.https, &self.grpc]
    }

    /// Checks the settings without opening a file.
    ///
    /// # Errors
    /// The settings are invalid regardless of the files' contents.
    pub fn check(&self) -> Result<(), LoadError> {
        for part in self.parts() {
            suites::provider(part)?;
            verification(part, part.names_ca(), part.names_certificate() || self.learns)?;
        }
        Ok(())
    }

    /// Checks that the settings name the CA and certificate that [`crate::Tls::can_tunnel`] requires, without loading the files.
    ///
    /// # Errors
    /// The settings that are missing.
    pub fn can_tunnel(&self) -> Result<(), &'static str> {
        let part = &self.internal_rpc;
        if part.names_ca() && part.names_certificate() { Ok(()) } else { Err(NO_TUNNELS) }
    }

    /// An error message for each configured TLS file or directory that this process cannot read.
    pub fn unreadable_files(&self) -> BTreeSet<String> {
        let mut problems = BTreeSet::new();
        for part in self.parts() {
            problems.extend(load::files(part).iter().filter_map(|file| load::read(file).err()));
            if let (None, Some(dir)) = (&part.ca_file, &part.ca_path) {
                problems.extend(load::walk(dir, &mut Vec::new()).err());
            }
        }
        problems
    }
}
