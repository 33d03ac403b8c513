//! Reads the files named in the Vault settings, with blocking I/O.

use crate::Error;
use connect_ca::VaultServer;
use rustls::ClientConfig;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::{fs, io::Read as _, path::Path};
use tls::HostAuthorities;
use types::SecretToken;

const FILE_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of an AppRole ID. Vault generates IDs of 36 bytes, but operators may choose longer IDs.
const ID_BYTES_MAX: usize = 1024;

/// The required format of a credential file.
///
/// The file's content is sent to Vault, and both the path and Vault's address can be set through the API. Checking the format stops an API
/// caller from exfiltrating configuration files or private keys.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    Id,
    Jwt,
}

pub(crate) fn credential(path: &str, form: Form) -> Result<SecretToken, Error> {
    let text = read(Path::new(path)).map_err(Error::Unusable)?;
    let text = text.trim();
    let is_word = |word: &str, more: &str| {
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c))
    };
    let (fits, expected) = match form {
        Form::Id => (text.len() <= ID_BYTES_MAX && is_word(text, "-_.:+/=@"), "one role ID or secret ID"),
        Form::Jwt => (text.split('.').count() == 3 && text.split('.').all(|p| is_word(p, "-_=")), "a JWT"),
    };
    fits.then(|| SecretToken::new(text))
        .ok_or_else(|| Error::Unusable(format!("{path} does not hold {expected}")))
}

pub(crate) fn tls_config(server: &VaultServer, host: &HostAuthorities) -> Result<ClientConfig, Error> {
    let in_key = |key: &'static str| move |why: String| Error::Unusable(format!("{key}: {why}"));
    let only = |path: &str, pem: String| {
        HostAuthorities::only(&pem).ok_or_else(|| format!("{path} holds no PEM certificate"))
    };
    let trusted = match server {
        VaultServer { tls_skip_verify: true, .. } => None,
        VaultServer { ca_file, .. } if !ca_file.is_empty() => {
            Some(read(Path::new(ca_file)).and_then(|pem| only(ca_file, pem)).map_err(in_key("CAFile"))?)
        }
        VaultServer { ca_path, .. } if !ca_path.is_empty() => {
            Some(read_directory(ca_path).and_then(|pem| only(ca_path, pem)).map_err(in_key("CAPath"))?)
        }
        _ => Some(host.again()),
    };
    let own = if server.cert_file.is_empty() {
        None
    } else {
        let chain = read(Path::new(&server.cert_file)).map_err(in_key("CertFile"))?;
        let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map_while(Result::ok).collect();
        let key = read(Path::new(&server.key_file)).map_err(in_key("KeyFile"))?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_pem| in_key("KeyFile")(format!("{} holds no PEM private key", server.key_file)))?;
        Some((chain, key))
    };
    tls::plain_client(trusted.map(|trusted| trusted.roots()), own)
        .map_err(|e| in_key("CertFile and KeyFile")(e.to_string()))
}

fn read_directory(path: &str) -> Result<String, String> {
    let entries = fs::read_dir(path).map_err(|e| format!("cannot read {path}: {e}"))?;
    let files = entries.flatten().map(|entry| entry.path()).filter(|file| file.is_file());
    files.map(|file| read(&file).map(|pem| pem + "\n")).collect()
}

fn read(path: &Path) -> Result<String, String> {
    let failed = |e: std::io::Error| format!("cannot read {}: {e}", path.display());
    // Check the file type first, because opening a FIFO would block.
    let metadata = fs::metadata(path).map_err(failed)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(format!("{} is not a regular file of at most {FILE_BYTES_MAX} bytes", path.display()));
    }
    let mut bytes = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(failed)?;
    Ok(types::text::pem(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_credential_is_read_from_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let read = |content: &str, form| {
            fs::write(&path, content).unwrap();
            credential(path.to_str().unwrap(), form).map(|found| found.expose().to_owned())
        };
        assert_eq!(read("\u{feff}a-1\r\n", Form::Id).unwrap(), "a-1");
        assert_eq!(read("a.b.c\n", Form::Jwt).unwrap(), "a.b.c");
        for (content, form) in [("", Form::Id), ("key = \"SECRET\"", Form::Id), ("SECRET", Form::Jwt)] {
            let error = read(content, form).unwrap_err().to_string();
            assert!(error.contains("does not hold") && !error.contains("SECRET"), "{error}");
        }
        assert!(credential(dir.path().to_str().unwrap(), Form::Id).is_err());
    }

    #[test]
    fn a_ca_file_without_certificates_trusts_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let server = VaultServer { ca_path: dir.path().to_str().unwrap().into(), ..VaultServer::default() };
        let error = tls_config(&server, &HostAuthorities::default()).unwrap_err().to_string();
        assert!(error.starts_with("CAPath: ") && error.ends_with("no PEM certificate"), "{error}");
    }
}
