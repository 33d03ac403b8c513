//! Certificates for talking to an agent over HTTPS.

use crate::{
    settings::Settings,
    setup_error::{PemError, SetupError},
};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{path::Path, sync::Arc};

pub(crate) fn client_config(settings: &Settings) -> Result<ClientConfig, SetupError> {
    // CONSUL_HTTP_SSL_VERIFY=false: the user asked not to check who answers.
    let roots = settings.verify.then(|| roots(settings)).transpose()?;
    match (&settings.client_cert, &settings.client_key) {
        (Some(cert), Some(key)) => {
            let chain = certificates(cert).map_err(SetupError::ClientCertificate)?;
            let key = private_key(key).map_err(SetupError::ClientKey)?;
            ::tls::plain_client(roots, Some((chain, key)))
                .map_err(|e| SetupError::ClientCertificate(PemError::Rejected(e)))
        }
        (None, None) => ::tls::plain_client(roots, None).map_err(SetupError::Tls),
        _ => Err(SetupError::IncompleteKeyPair),
    }
}

fn roots(settings: &Settings) -> Result<Arc<RootCertStore>, SetupError> {
    match (&settings.ca_file, &settings.ca_path) {
        (Some(file), _) => roots_of_file(file).map(Arc::new).map_err(SetupError::CaFile),
        (None, Some(dir)) => roots_of_directory(dir).map(Arc::new).map_err(SetupError::CaPath),
        (None, None) => Ok(settings.host_authorities.roots()),
    }
}

fn roots_of_file(path: &Path) -> Result<RootCertStore, PemError> {
    let mut store = RootCertStore::empty();
    for cert in certificates(path)? {
        store.add(cert).map_err(|error| PemError::RejectedFile { path: path.to_owned(), error })?;
    }
    Ok(store)
}

fn roots_of_directory(dir: &Path) -> Result<RootCertStore, PemError> {
    let mut store = RootCertStore::empty();
    for entry in std::fs::read_dir(dir).map_err(|error| PemError::Open { path: dir.to_owned(), error })? {
        let path = entry.map_err(PemError::List)?.path();
        if path.is_file() {
            for cert in certificates(&path)? {
                store.add(cert).map_err(PemError::Rejected)?;
            }
        }
    }
    Ok(store)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let text = read(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    match all {
        Ok(list) if list.is_empty() => Err(PemError::Empty(path.to_owned())),
        Ok(list) => Ok(list),
        Err(error) => Err(PemError::Malformed { path: path.to_owned(), error }),
    }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(&read(path)?)
        .map_err(|error| PemError::Malformed { path: path.to_owned(), error })
}

fn read(path: &Path) -> Result<Vec<u8>, PemError> {
    let bytes = std::fs::read(path).map_err(|error| PemError::Open { path: path.to_owned(), error })?;
    Ok(types::text::pem(&bytes).into_owned().into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_setting_and_the_file() {
        let error = |flags: &[(&str, &'static str)]| {
            let flag = |name: &str| flags.iter().find(|(flag, _)| *flag == name).map(|(_, value)| *value);
            let config = Settings::read(&flag, &|_| None, drop).and_then(|settings| client_config(&settings));
            config.unwrap_err().to_string()
        };
        let missing = "open missing: no such file or directory";
        assert_eq!(
            error(&[("token-file", "missing")]),
            format!("Error loading token file missing : {missing}")
        );
        assert_eq!(error(&[("ca-file", "missing")]), format!("Error loading CA File: {missing}"));
        assert_eq!(error(&[("ca-path", "missing")]), format!("Error loading CA Path: {missing}"));
        assert_eq!(
            error(&[("ca-file", "/dev/null")]),
            "Error loading CA File: /dev/null holds no PEM certificate"
        );
        assert_eq!(error(&[("client-key", "key")]), "Both client cert and client key must be provided");
        assert_eq!(
            error(&[("client-cert", "missing"), ("client-key", "key")]),
            format!("Error loading client certificate: {missing}")
        );
    }
}
