//! The CAs that the host trusts, loaded with `rustls-native-certs`.
//!
//! This module handles two things itself, rather than leaving them to that crate:
//! - Choosing the locations. As in Go, `SSL_CERT_FILE` replaces only the default bundle and `SSL_CERT_DIR` only the default
//!   directories; with the crate, either variable replaces both.
//! - Reading files saved with a byte-order mark or as UTF-16, whose certificates the crate skips.

use crate::load;
use platform::Os;
use rustls::RootCertStore;
use rustls_native_certs::load_certs_from_paths;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

/// Default CA bundles; the first readable one is used.
const FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// Default CA directories, read in addition to the bundle.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];
/// Maximum number of certificates read from inline or re-encoded PEM text.
const COUNT_MAX: usize = 4096;

/// The CAs that the host trusts, loaded on first use and then cached.
#[derive(Clone, Debug)]
pub struct HostAuthorities(Arc<Locations>);

#[derive(Default, Debug)]
struct Locations {
    /// Whether to read the Windows certificate store or the macOS keychain.
    uses_store: bool,
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    read: OnceLock<Arc<RootCertStore>>,
}

impl Default for HostAuthorities {
    fn default() -> Self {
        Self::at(None, None)
    }
}

impl HostAuthorities {
    /// Locates the host's CAs. `file` and `directories` are the values of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    pub fn at(file: Option<&str>, directories: Option<&str>) -> Self {
        let given = |text: Option<&str>| text.filter(|t| !t.is_empty()).map(str::to_owned);
        // Skip the default Unix paths on systems with a certificate store. On Windows, any user could create those paths and add a CA.
        let has_store = Os::CURRENT != Os::Linux;
        let defaults = |all: &[&str]| all.iter().filter(|_| !has_store).map(PathBuf::from).collect();
        Self(Arc::new(Locations {
            uses_store: has_store && given(file).is_none() && given(directories).is_none(),
            files: given(file).map_or_else(|| defaults(&FILES), |f| vec![f.into()]),
            directories: given(directories)
                .map_or_else(|| defaults(&DIRECTORIES), |d| std::env::split_paths(&d).collect()),
            read: OnceLock::new(),
        }))
    }

    /// Trusts only the CAs in `pem`; `None` if it contains none.
    pub fn only(pem: &str) -> Option<Self> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates(pem.as_bytes()).into_iter().map(CertificateDer::from));
        let read = OnceLock::from(Arc::new(store));
        let is_empty = read.get().is_none_or(|store| store.is_empty());
        (!is_empty).then(|| Self(Arc::new(Locations { read, ..Locations::default() })))
    }

    /// Returns a copy with an empty cache, so that the CA files are re-read. CAs given as inline PEM are kept.
    #[must_use]
    pub fn again(&self) -> Self {
        let Locations { uses_store, files, directories, .. } = &*self.0;
        if !uses_store && files.is_empty() && directories.is_empty() {
            return self.clone();
        }
        let (files, directories) = (files.clone(), directories.clone());
        Self(Arc::new(Locations { uses_store: *uses_store, files, directories, read: OnceLock::new() }))
    }

    /// The CAs, if already loaded.
    pub fn known(&self) -> Option<Arc<RootCertStore>> {
        self.0.read.get().cloned()
    }

    /// The CAs, or the built-in Mozilla roots if the host has none. The first call reads files.
    pub fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(self.0.read.get_or_init(|| Arc::new(self.0.load())))
    }

    /// Reads the host's CA files into one PEM bundle for another program. Empty if the host has none.
    pub fn pem(&self) -> String {
        let parses = |der: &&Vec<u8>| RootCertStore::empty().add(der.as_slice().into()).is_ok();
        self.0.read_files().iter().filter(parses).map(|der| connect_ca::pem("CERTIFICATE", der)).collect()
    }
}

impl Locations {
    fn read_files(&self) -> BTreeSet<Vec<u8>> {
        let bundle = self.files.iter().find(|file| File::open(file).is_ok());
        // Unreadable files and directories are skipped.
        let mut loaded = load_certs_from_paths(bundle.map(PathBuf::as_path), None).certs;
        if self.uses_store {
            loaded.extend(rustls_native_certs::load_native_certs().certs);
        }
        for directory in &self.directories {
            loaded.extend(load_certs_from_paths(None, Some(directory)).certs);
        }
        let mut found: BTreeSet<_> = loaded.iter().map(|cert| cert.to_vec()).collect();
        let entries = self.directories.iter().flat_map(fs::read_dir).flatten().flatten();
        for file in
            entries.map(|entry| entry.path()).chain(bundle.cloned()).filter(|file| needs_decoding(file))
        {
            found.extend(load::read(&file).iter().flat_map(|pem| certificates(pem)));
        }
        found
    }

    fn load(&self) -> RootCertStore {
        let mut store = RootCertStore::empty();
        // Skip certificates that rustls cannot use.
        store.add_parsable_certificates(self.read_files().into_iter().map(CertificateDer::from));
        if store.is_empty() {
            store.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        store
    }
}

fn certificates(pem: &[u8]) -> Vec<Vec<u8>> {
    CertificateDer::pem_slice_iter(pem).take(COUNT_MAX).flatten().map(|cert| cert.to_vec()).collect()
}

/// Whether a file starts with a byte-order mark or a UTF-16 code unit.
fn needs_decoding(path: &Path) -> bool {
    let mut start = [0; 2];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && (!start.is_ascii() || start.contains(&0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect_ca::{AgentCa, agent_ca};

    fn ca(serial: u128) -> String {
        let wanted = AgentCa {
            domain: "consul",
            common_name: "ours",
            cluster_id: "",
            name_constraints: None,
            days: 1,
            serial,
            now: 1_760_000_000,
        };
        agent_ca(&connect_ca::generate_key().unwrap(), &wanted).unwrap().cert_pem
    }

    #[test]
    fn a_bundle_and_the_files_of_directories_count_once() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two, three) = (ca(1), ca(2), ca(3));
        let bundle = dir.path().join("bundle.pem");
        fs::write(&bundle, format!("some words\n{one}{two}")).unwrap();
        let (a, b) = (dir.path().join("a"), dir.path().join("b"));
        for d in [&a, &b] {
            fs::create_dir(d).unwrap();
        }
        fs::write(a.join("three.pem"), &three).unwrap();
        fs::write(a.join("README"), "no certificate").unwrap();
        std::os::unix::fs::symlink("three.pem", a.join("0123abcd.0")).unwrap();
        fs::write(b.join("one.crt"), &one).unwrap();
        let directories = format!("{}:{}:/nowhere", a.display(), b.display());
        let found = HostAuthorities::at(bundle.to_str(), Some(&directories));
        assert_eq!(found.roots().len(), 3);
        assert_eq!(certificates(found.pem().as_bytes()).len(), 3);
        fs::write(b.join("four.crt"), ca(4)).unwrap();
        assert_eq!(found.roots().len(), 3, "they are kept");
        assert_eq!(found.again().roots().len(), 4);
    }

    #[test]
    fn files_are_read_in_any_encoding() {
        let dir = tempfile::tempdir().unwrap();
        let utf16: Vec<u8> = ca(1).encode_utf16().flat_map(u16::to_le_bytes).collect();
        let bom = dir.path().join("bom.pem");
        fs::write(dir.path().join("utf16.pem"), utf16).unwrap();
        fs::write(dir.path().join("crlf.pem"), ca(2).replace('\n', "\r\n")).unwrap();
        fs::write(&bom, format!("\u{feff}{}", ca(3))).unwrap();
        assert_eq!(HostAuthorities::at(bom.to_str(), Some("/nowhere")).roots().len(), 1);
        assert_eq!(HostAuthorities::at(Some("/nowhere"), dir.path().to_str()).roots().len(), 3);
    }

    #[test]
    fn a_host_without_cas_falls_back_to_mozilla_roots() {
        let none = HostAuthorities::at(Some("/nowhere/x"), Some("/nowhere"));
        assert_eq!(none.roots().len(), webpki_roots::TLS_SERVER_ROOTS.len());
    }

    #[test]
    fn inline_cas_replace_those_of_the_host() {
        assert!(HostAuthorities::only("no certificate").is_none());
        let only = HostAuthorities::only(&ca(1)).unwrap();
        assert_eq!((only.roots().len(), only.again().roots().len()), (1, 1));
    }
}
