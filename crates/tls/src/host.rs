//! The authorities that the host trusts, found where other programs find them.

use crate::load;
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

/// Bundles of distributions; the first that can be read counts.
const FILES: [&str; 6] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// Directories of single files, which count beside a bundle.
const DIRECTORIES: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];
/// Certificates that are taken from one file, and files from one directory.
const COUNT_MAX: usize = 4096;

/// Authorities that the host trusts. They are read when they are first asked for, and then kept.
#[derive(Clone, Debug)]
pub struct HostAuthorities(Arc<Places>);

#[derive(Debug)]
struct Places {
    files: Vec<PathBuf>,
    directories: Vec<PathBuf>,
    read: OnceLock<Arc<RootCertStore>>,
}

impl Default for HostAuthorities {
    /// At the usual places.
    fn default() -> Self {
        Self::at(None, None)
    }
}

impl HostAuthorities {
    /// `file` and `directories` (divided by colons) are what `SSL_CERT_FILE` and `SSL_CERT_DIR` say; each replaces the usual places
    /// of its kind alone.
    pub fn at(file: Option<&str>, directories: Option<&str>) -> Self {
        let given = |text: Option<&str>| text.filter(|t| !t.is_empty()).map(str::to_owned);
        let usual = |all: &[&str]| all.iter().map(PathBuf::from).collect();
        Self(Arc::new(Places {
            files: given(file).map_or_else(|| usual(&FILES), |f| vec![f.into()]),
            directories: given(directories)
                .map_or_else(|| usual(&DIRECTORIES), |d| d.split(':').map(PathBuf::from).collect()),
            read: OnceLock::new(),
        }))
    }

    /// Those of a PEM text and no others; `None` if it has none.
    pub fn only(pem: &str) -> Option<Self> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates(pem.as_bytes()).into_iter().map(CertificateDer::from));
        let read = OnceLock::from(Arc::new(store));
        let is_empty = read.get().is_none_or(|store| store.is_empty());
        (!is_empty).then(|| Self(Arc::new(Places { files: Vec::new(), directories: Vec::new(), read })))
    }

    /// The same places, whose files are read anew; what came as a text stays.
    #[must_use]
    pub fn again(&self) -> Self {
        let Places { files, directories, .. } = &*self.0;
        if files.is_empty() {
            return self.clone();
        }
        let (files, directories) = (files.clone(), directories.clone());
        Self(Arc::new(Places { files, directories, read: OnceLock::new() }))
    }

    /// What was read already.
    pub fn known(&self) -> Option<Arc<RootCertStore>> {
        self.0.read.get().cloned()
    }

    /// All of them; those of Mozilla, which are part of the program, on a host that has none. The first call reads files.
    pub fn roots(&self) -> Arc<RootCertStore> {
        Arc::clone(self.0.read.get_or_init(|| Arc::new(self.0.load())))
    }

    /// Reads the host's CA files into one PEM bundle for another program. Empty if the host has none.
    pub fn pem(&self) -> String {
        let parses = |der: &&Vec<u8>| RootCertStore::empty().add(der.as_slice().into()).is_ok();
        self.0.read_files().iter().filter(parses).map(|der| connect_ca::pem("CERTIFICATE", der)).collect()
    }
}

impl Places {
    fn read_files(&self) -> BTreeSet<Vec<u8>> {
        let mut found = BTreeSet::new();
        if let Some(pem) = self.files.iter().find_map(|file| load::read(file).ok()) {
            found.extend(certificates(&pem));
        }
        for file in self.directories.iter().flat_map(|dir| files_of(dir)) {
            // What cannot be read is trusted by nobody else either.
            found.extend(load::read(&file).ok().iter().flat_map(|pem| certificates(pem)));
        }
        found
    }

    fn load(&self) -> RootCertStore {
        let mut store = RootCertStore::empty();
        // Bundles hold certificates that only other software can use; those are left out.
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

/// The files of a directory. Most are there twice, as links that are named by a hash of what they lead to: each is read once.
fn files_of(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().take(COUNT_MAX).flatten();
    entries.filter_map(|entry| entry.path().canonicalize().ok()).filter(|path| path.is_file()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use connect_ca::{AgentCa, KeyPair, agent_ca};

    fn authority(serial: u128) -> String {
        let wanted = AgentCa {
            domain: "consul",
            common_name: "ours",
            cluster_id: "",
            name_constraints: None,
            days: 1,
            serial,
            now: 1_760_000_000,
        };
        agent_ca(&KeyPair::generate().unwrap(), &wanted).unwrap().cert_pem
    }

    #[test]
    fn a_bundle_and_the_files_of_directories_count_once() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two, three) = (authority(1), authority(2), authority(3));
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
        fs::write(b.join("four.crt"), authority(4)).unwrap();
        assert_eq!(found.roots().len(), 3, "they are kept");
        assert_eq!(found.again().roots().len(), 4);
    }

    #[test]
    fn a_host_without_any_trusts_those_of_mozilla() {
        let none = HostAuthorities::at(Some("/nowhere/x"), Some("/nowhere"));
        assert_eq!(none.roots().len(), webpki_roots::TLS_SERVER_ROOTS.len());
    }

    #[test]
    fn those_of_a_text_stand_alone() {
        assert!(HostAuthorities::only("no certificate").is_none());
        let only = HostAuthorities::only(&authority(1)).unwrap();
        assert_eq!((only.roots().len(), only.again().roots().len()), (1, 1));
    }
}
