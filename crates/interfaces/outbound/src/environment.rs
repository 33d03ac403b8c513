//! Environment variables that affect outbound connections.

use crate::proxy::Proxies;
use tls::HostAuthorities;

/// Proxies, trusted CAs and the Docker address. Read once, at startup.
#[derive(Clone, Default, Debug)]
pub struct Environment {
    pub(crate) proxies: Proxies,
    pub(crate) authorities: HostAuthorities,
    docker_host: Option<String>,
}

/// The error for a PEM bundle of CAs that contains no certificate.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the CA bundle holds no PEM certificate")]
pub struct NoCertificate;

impl Environment {
    /// A copy that trusts only the CAs in `pem`.
    ///
    /// # Errors
    /// `pem` contains no certificate.
    pub fn trusting(&self, pem: &str) -> Result<Self, NoCertificate> {
        let authorities = HostAuthorities::only(pem).ok_or(NoCertificate)?;
        Ok(Self { authorities, ..self.clone() })
    }

    /// A copy that reads the host's CA files again on first use.
    #[must_use]
    pub fn with_reloaded_cas(&self) -> Self {
        Self { authorities: self.authorities.again(), ..self.clone() }
    }

    /// The value of `DOCKER_HOST`.
    pub fn docker_host(&self) -> Option<&str> {
        self.docker_host.as_deref()
    }

    /// Reads these variables through `get`: `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` (upper case first, then lower case),
    /// `SSL_CERT_FILE`, `SSL_CERT_DIR` and `DOCKER_HOST`.
    pub fn read(get: impl Fn(&str) -> Option<String>) -> Self {
        let given = |name: &str| get(name).filter(|value| !value.is_empty());
        let file = given("SSL_CERT_FILE");
        if let Some(path) = &file
            && let Err(error) = std::fs::metadata(path)
        {
            tracing::warn!(path, %error, "cannot read SSL_CERT_FILE; TLS checks will not use it");
        }
        Self {
            proxies: Proxies::read(given),
            authorities: HostAuthorities::at(file.as_deref(), given("SSL_CERT_DIR").as_deref()),
            docker_host: given("DOCKER_HOST"),
        }
    }
}
