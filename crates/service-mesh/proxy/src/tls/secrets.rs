//! Certificates and keys, from the agent and from files that may change.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use proxy_plan::{Certificate, KeyPair, Secret, SecretValue, Source, Str};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::{
    collections::{BTreeMap, HashMap},
    io::Read as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

/// Reads a variable of the environment.
pub(crate) type Environment = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Largest file with certificates or keys that the built-in proxy reads.
const FILE_BYTES_MAX: u64 = 16 << 20;

pub(crate) struct Secrets {
    named: Mutex<BTreeMap<Str, SecretValue>>,
    /// The last contents of each referenced file.
    files: Mutex<BTreeMap<Str, Result<Str, String>>>,
    /// The last valid certificate of each secret or file.
    /// It stays in use during a rotation, while the certificate and its key do not match yet.
    usable: Mutex<HashMap<Str, Arc<CertifiedKey>>>,
    generation: AtomicU64,
    environment: Arc<Environment>,
}

fn read_file(path: &str) -> Result<Str, String> {
    let mut text = String::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    match read.map_err(|e| format!("{path}: {e}"))? as u64 {
        ..=FILE_BYTES_MAX => Ok(text.trim_start_matches('\u{feff}').into()),
        _ => Err(format!("{path} is larger than {FILE_BYTES_MAX} bytes")),
    }
}

impl Secrets {
    pub(crate) fn new(environment: Arc<Environment>) -> Self {
        let (named, files, usable) = Default::default();
        Self { named, files, usable, generation: AtomicU64::new(0), environment }
    }

    /// Returns a number that changes whenever any secret or file changes.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(SeqCst)
    }

    pub(crate) fn set(&self, Secret { name, value }: Secret) {
        if self.named.lock().insert(name, value.clone()) != Some(value) {
            self.generation.fetch_add(1, SeqCst);
        }
    }

    pub(crate) fn remove(&self, name: &str) {
        self.usable.lock().remove(name);
        if self.named.lock().remove(name).is_some() {
            self.generation.fetch_add(1, SeqCst);
        }
    }

    pub(crate) fn all(&self) -> Vec<Secret> {
        self.named
            .lock()
            .iter()
            .map(|(name, value)| Secret { name: name.clone(), value: value.clone() })
            .collect()
    }

    /// Rereads the files. A file that has become unreadable keeps its previous contents.
    pub(crate) fn reload(&self) {
        let paths: Vec<Str> = self.files.lock().keys().cloned().collect();
        for (content, path) in paths.into_iter().filter_map(|path| Some((read_file(&path).ok()?, path))) {
            if self.files.lock().insert(path.clone(), Ok(content.clone())) != Some(Ok(content)) {
                tracing::info!(%path, "reloaded a file");
                self.generation.fetch_add(1, SeqCst);
            }
        }
    }

    pub(crate) fn read(&self, source: &Source) -> Result<Str, String> {
        match source {
            Source::Inline(text) => Ok(text.clone()),
            Source::Base64(text) => {
                let decoded =
                    STANDARD.decode(text.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
                decoded.map(Str::from).ok_or_else(|| "an inline value is not text in base64".to_owned())
            }
            Source::File(path) => {
                self.files.lock().entry(path.clone()).or_insert_with(|| read_file(path)).clone()
            }
            Source::Environment(name) => {
                (self.environment)(name).map(Str::from).ok_or_else(|| format!("{name} is not set"))
            }
        }
    }

    pub(super) fn roots(&self, name: &str) -> Result<Str, String> {
        match self.named.lock().get(name) {
            Some(SecretValue::Roots(pem)) => Ok(pem.clone()),
            _ => Err(format!("there are no roots named {name:?}")),
        }
    }

    pub(super) fn certificate(&self, wanted: &Certificate) -> Result<Arc<CertifiedKey>, String> {
        let (name, pair) = match wanted {
            Certificate::Secret(name) => match self.named.lock().get(name) {
                Some(SecretValue::Certificate(pair)) => (name.clone(), pair.clone()),
                _ => return Err(format!("there is no certificate named {name:?}")),
            },
            Certificate::Pair(pair @ KeyPair { chain: Source::File(path), .. }) => {
                (path.clone(), pair.clone())
            }
            Certificate::Pair(pair) => return self.parse(pair),
            Certificate::Sds(..) => return Err("a certificate from SDS needs Envoy".to_owned()),
        };
        match (self.parse(&pair), self.usable.lock()) {
            (Ok(new), mut usable) => Ok(usable.entry(name).insert_entry(new).get().clone()),
            (Err(why), usable) => {
                let previous = usable.get(&name).ok_or_else(|| format!("{name}: {why}"))?;
                tracing::warn!(%name, "the previous certificate stays in use: {why}");
                Ok(previous.clone())
            }
        }
    }

    /// Loads the valid certificates. Fails only if none is valid, so that one host's bad certificate cannot break the other hosts.
    pub(super) fn usable_certificates(
        &self,
        wanted: &[Certificate],
    ) -> Result<Vec<Arc<CertifiedKey>>, String> {
        let (mut usable, mut errors) = (Vec::new(), Vec::new());
        for certificate in wanted {
            match self.certificate(certificate) {
                Ok(key) => usable.push(key),
                Err(why) => errors.push(why),
            }
        }
        if usable.is_empty() && !errors.is_empty() {
            return Err(errors.join("; "));
        }
        for why in errors {
            tracing::error!("a certificate is not served: {why}");
        }
        Ok(usable)
    }

    fn parse(&self, pair: &KeyPair) -> Result<Arc<CertifiedKey>, String> {
        let chain = certificates(&self.read(&pair.chain)?)?;
        // Discard the parser's error, which could quote the key.
        let key = PrivateKeyDer::from_pem_slice(self.read(&pair.key)?.as_bytes())
            .ok()
            .ok_or("the key is not in PEM")?;
        tls::key_pair(chain, key).map(Arc::new).map_err(|e| e.to_string())
    }
}

pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::ok).collect();
    all.filter(|all| !all.is_empty()).ok_or_else(|| "there is no certificate in PEM".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_in_files_changes_only_together_with_its_key() {
        let (directory, secrets) = (tempfile::tempdir().unwrap(), Secrets::new(Arc::new(|_| None)));
        let [chain, key] =
            ["chain", "key"].map(|name| directory.path().join(name).to_str().unwrap().to_owned());
        let wanted = Certificate::Pair(KeyPair {
            chain: Source::File((&chain).into()),
            key: Source::File((&key).into()),
        });
        let [old, new] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap());
        let write = |path: &str, pem: String| {
            std::fs::write(path, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
            secrets.reload();
            secrets.certificate(&wanted).ok().map(|own| own.cert[0].clone())
        };
        assert_eq!(write(&chain, old.cert.pem()), None);
        assert_eq!(write(&key, old.signing_key.serialize_pem()).as_ref(), Some(old.cert.der()));
        assert_eq!(write(&chain, new.cert.pem()).as_ref(), Some(old.cert.der()));
        assert_eq!(write(&key, new.signing_key.serialize_pem()).as_ref(), Some(new.cert.der()));

        let both = [Certificate::Secret("missing".into()), wanted];
        assert_eq!(secrets.usable_certificates(&both).unwrap().len(), 1);
        assert!(secrets.usable_certificates(&both[..1]).unwrap_err().contains("missing"));
    }
}
