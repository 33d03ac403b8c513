//! Loads CAs, certificate chains and keys from files.

use crate::{
    lenient,
    settings::{LoadError, Part},
};
use connect_ca::CertFacts;
use rustls::{
    Error, InconsistentKeys, RootCertStore,
    crypto::CryptoProvider,
    sign::{CertifiedKey, SigningKey},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};
use types::{Str, text::os_words};

const FILE_BYTES_MAX: u64 = 8 << 20;
const CA_FILES_MAX: usize = 4096;
const NO_PEM: &str = "tls: failed to find any PEM data in certificate input";

/// Builds load errors for one section of the `tls` stanza.
pub(crate) struct ErrorContext(pub(crate) &'static str);

impl ErrorContext {
    pub(crate) fn plain(&self, what: impl Into<String>) -> LoadError {
        LoadError { what: what.into(), part: self.0, file: None }
    }
    fn of(&self, what: impl Into<String>, setting: &str, path: &Path) -> LoadError {
        LoadError { what: what.into(), part: self.0, file: Some(format!("{setting} {}", path.display())) }
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let fail = |e: &io::Error| format!("open {}: {}", path.display(), os_words(e));
    let facts = fs::metadata(path).map_err(|e| fail(&e))?;
    if facts.len() > FILE_BYTES_MAX {
        return Err(format!("{} is larger than {FILE_BYTES_MAX} bytes", path.display()));
    }
    let bytes = fs::read(path).map_err(|e| fail(&e))?;
    Ok(types::text::pem(&bytes).into_owned().into_bytes())
}

fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>().map_err(|e| e.to_string())
}

/// Loads the CAs of a `tls` section; `None` if none are configured.
pub(crate) fn authorities(part: &Part) -> Result<Option<RootCertStore>, LoadError> {
    let fault = ErrorContext(part.name);
    let mut store = RootCertStore::empty();
    if let Some(file) = &part.ca_file {
        read(file)
            .and_then(|pem| add(&mut store, file, &pem))
            .map_err(|e| fault.of(format!("Error loading from {}: {e}", file.display()), "ca_file", file))?;
        return Ok(Some(store));
    }
    let Some(dir) = &part.ca_path else { return Ok(None) };
    let fail = |e: String| fault.of(format!("Error loading from CAPath: {e}"), "ca_path", dir);
    let mut files = Vec::new();
    walk(dir, &mut files).map_err(fail)?;
    if files.is_empty() {
        return Err(fail("no CAs found".into()));
    }
    for file in files {
        add(&mut store, &file, &read(&file).map_err(fail)?).map_err(fail)?;
    }
    Ok(Some(store))
}

pub(crate) fn add(store: &mut RootCertStore, file: &Path, pem: &[u8]) -> Result<(), String> {
    let found = certificates(pem).map_err(|e| format!("failed to parse PEM {}: {e}", file.display()))?;
    // Like Consul, skip blocks that are not valid certificates. Skipping never adds trust.
    match store.add_parsable_certificates(found) {
        (0, _) => return Err(format!("failed to parse PEM {}", file.display())),
        (_, 0) => {}
        (_, skipped) => {
            tracing::warn!(file = %file.display(), skipped, "ignoring CA certificates that cannot be parsed");
        }
    }
    Ok(())
}

/// Returns the CAs of a `tls` section as PEM.
pub(crate) fn authority_texts(part: &Part) -> Vec<Str> {
    let files = match (&part.ca_file, &part.ca_path) {
        (Some(file), _) => vec![file.clone()],
        (None, Some(dir)) => {
            let mut files = Vec::new();
            // Ignore errors here, because `authorities` reads the same files and reports them.
            let _unreadable = walk(dir, &mut files);
            files
        }
        (None, None) => Vec::new(),
    };
    files.iter().filter_map(|f| String::from_utf8(read(f).ok()?).ok()).map(Str::from).collect()
}

/// All files below `dir`, sorted.
pub(crate) fn walk(dir: &Path, out: &mut Vec<PathBuf>) -> Result<(), String> {
    let fail = |e: &io::Error| format!("open {}: {}", dir.display(), os_words(e));
    let mut entries: Vec<_> = fs::read_dir(dir)
        .and_then(|entries| entries.map(|e| e.map(|e| e.path())).collect::<io::Result<_>>())
        .map_err(|e| fail(&e))?;
    entries.sort();
    for path in entries {
        if out.len() >= CA_FILES_MAX {
            return Err(format!("more than {CA_FILES_MAX} files below {}", dir.display()));
        }
        // Do not follow symlinks to directories, to avoid cycles.
        match fs::symlink_metadata(&path) {
            Ok(facts) if facts.is_dir() => walk(&path, out)?,
            _ => out.push(path),
        }
    }
    Ok(())
}

/// The agent's certificate and key for one `tls` section.
pub(crate) struct LocalIdentity {
    pub(crate) key: CertifiedKey,
    pub(crate) facts: CertFacts,
    /// The CA above it that expires first, if that is before the certificate itself.
    pub(crate) expiring_issuer: Option<CertFacts>,
    pub(crate) file: PathBuf,
}

/// Loads the certificate and key of a `tls` section; `None` unless both are configured.
pub(crate) fn own(part: &Part, provider: &CryptoProvider) -> Result<Option<LocalIdentity>, LoadError> {
    let (Some(cert_file), Some(key_file)) = (&part.cert_file, &part.key_file) else { return Ok(None) };
    let fault = ErrorContext(part.name);
    let fail = |e: &str, setting: &str, path: &Path| {
        fault.of(format!("Failed to load cert/key pair: {e}"), setting, path)
    };
    let in_cert = |e: &str| fail(e, "cert_file", cert_file);
    let in_key = |e: &str| fail(e, "key_file", key_file);
    let chain = certificates(&read(cert_file).map_err(|e| in_cert(&e))?).map_err(|e| in_cert(&e))?;
    let facts = match chain.first() {
        Some(first) => CertFacts::read(first).map_err(|e| in_cert(&e.to_string()))?,
        None => return Err(in_cert(NO_PEM)),
    };
    let key = PrivateKeyDer::from_pem_slice(&read(key_file).map_err(|e| in_key(&e))?)
        .map_err(|_e| in_key("tls: failed to find a private key in PEM form in key input"))?;
    let key = provider
        .key_provider
        .load_private_key(key)
        .map_err(|_e| in_key("tls: failed to parse private key"))?;
    let expiring_issuer = expiring_issuer(&facts, &chain[1..], part);
    let key = certified(chain, key).map_err(|_e| in_key("tls: private key does not match public key"))?;
    Ok(Some(LocalIdentity { key, facts, expiring_issuer, file: cert_file.clone() }))
}

/// Follows the issuers of `leaf` through its chain and the section's CAs. Of several with one name, as during a renewal, the newest counts.
fn expiring_issuer(leaf: &CertFacts, chain: &[CertificateDer<'static>], part: &Part) -> Option<CertFacts> {
    let trusted =
        authority_texts(part).into_iter().flat_map(|pem| certificates(pem.as_bytes()).unwrap_or_default());
    let mut known =
        Vec::from_iter(chain.iter().cloned().chain(trusted).filter_map(|der| CertFacts::read(&der).ok()));
    let mut name = leaf.issuer.clone();
    let issuers = std::iter::from_fn(|| {
        let issuer = known.extract_if(.., |ca| ca.subject == name).max_by_key(|ca| ca.not_after)?;
        name.clone_from(&issuer.issuer);
        Some(issuer)
    });
    issuers.min_by_key(|ca| ca.not_after).filter(|ca| ca.not_after < leaf.not_after)
}

/// Like `CertifiedKey::from_der`, but also supports X.509 v1 certificates and P-521 keys.
///
/// # Errors
/// The key is not supported, or does not match the first certificate.
pub fn key_pair(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<CertifiedKey, Error> {
    certified(chain, crate::suites::all().key_provider.load_private_key(key)?)
}

/// Pairs a chain with its private key.
///
/// # Errors
/// The key does not match the first certificate.
pub(crate) fn certified(
    chain: Vec<CertificateDer<'static>>,
    key: Arc<dyn SigningKey>,
) -> Result<CertifiedKey, Error> {
    let first = chain.first().ok_or(Error::NoCertificatesPresented)?;
    if key
        .public_key()
        .is_some_and(|own| lenient::public_key(first).is_ok_and(|certified_key| own != certified_key))
    {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Lists the configured files, including those under `ca_path`, for change detection.
pub(crate) fn files(part: &Part) -> Vec<PathBuf> {
    let mut out: Vec<PathBuf> =
        [&part.ca_file, &part.cert_file, &part.key_file].into_iter().flatten().cloned().collect();
    if let (None, Some(dir)) = (&part.ca_file, &part.ca_path) {
        // Ignore errors: the fingerprint changes once the directory becomes readable.
        let _unreadable = walk(dir, &mut out);
    }
    out
}
