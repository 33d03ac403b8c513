//! Holds and reloads the agent's TLS material.

use crate::{
    auto_encrypt::{Enrollment, Learned},
    load,
    material::{Clock, Material, OwnCertificate},
    peering::PeeringCertificate,
    settings::{LoadError, Settings},
};
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use runtime::WallClock;
use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
};

/// An agent's TLS state; see the crate documentation.
#[derive(Debug)]
pub struct Tls {
    current: ArcSwap<Material>,
    pub(crate) clock: Arc<Clock>,
    learned: Mutex<Learned>,
    pub(crate) peering: OnceLock<Box<dyn PeeringCertificate>>,
}

/// The metadata of the TLS files, for change detection.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Fingerprint(Vec<(PathBuf, Option<[u64; 4]>)>);

impl Tls {
    /// Reads the files that `settings` name.
    ///
    /// # Errors
    /// [`LoadError`] names the setting and the file.
    pub fn load(settings: Settings, clock: Arc<dyn WallClock>) -> Result<Self, LoadError> {
        let clock = Arc::new(Clock(clock));
        let material = Material::load(settings, &clock, &Learned::default())?;
        Ok(Self {
            current: ArcSwap::from_pointee(material),
            clock,
            learned: Mutex::default(),
            peering: OnceLock::new(),
        })
    }

    /// Disables TLS for both incoming and outgoing connections.
    pub fn off(clock: Arc<dyn WallClock>) -> Self {
        Self {
            current: ArcSwap::from_pointee(Material::default()),
            clock: Arc::new(Clock(clock)),
            learned: Mutex::default(),
            peering: OnceLock::new(),
        }
    }

    /// Loads files for [`Self::install`] without changing the active configuration.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn prepare(&self, settings: Settings) -> Result<Material, LoadError> {
        Material::load(settings, &self.clock, &self.learned.lock().clone())
    }

    /// Replaces the material received through `auto_encrypt` or `auto_config`.
    ///
    /// # Errors
    /// [`LoadError`]; the active configuration is unchanged.
    pub fn learn(&self, learned: Learned) -> Result<(), LoadError> {
        let mut current = self.learned.lock();
        let material = Material::load(self.material().settings.clone(), &self.clock, &learned)?;
        *current = learned;
        self.install(material);
        Ok(())
    }

    /// Lets peered clusters connect to the gRPC port. Only the first call has an effect.
    pub fn accept_peers(&self, certificate: Box<dyn PeeringCertificate>) {
        self.peering.get_or_init(|| certificate);
    }

    /// The trust settings for clients that request a certificate; `None` unless `auto_encrypt.allow_tls` is set.
    pub fn enrollment(&self) -> Option<Enrollment> {
        let material = self.material();
        material.settings.enrolls.then(|| material.enrollment.clone())
    }

    /// The settings with which clients should verify servers.
    pub fn server_trust(&self) -> Enrollment {
        self.material().enrollment.clone()
    }

    /// Activates `material` for all new handshakes.
    pub fn install(&self, material: Material) {
        self.current.store(Arc::new(material));
    }

    /// Reloads and installs the configured files.
    ///
    /// # Errors
    /// [`LoadError`]; the old material stays in force.
    pub fn reload(&self) -> Result<(), LoadError> {
        self.install(self.prepare(self.material().settings.clone())?);
        Ok(())
    }

    pub(crate) fn material(&self) -> Arc<Material> {
        self.current.load_full()
    }

    /// Whether the HTTPS API has a certificate.
    pub fn has_https(&self) -> bool {
        self.material().https.is_some()
    }

    /// The agent's own certificates.
    pub fn own(&self) -> Vec<OwnCertificate> {
        self.material().own.clone()
    }

    /// Returns a fingerprint that changes when a TLS file is written or replaced.
    pub fn fingerprint(&self) -> Fingerprint {
        let material = self.material();
        let parts = [&material.settings.internal_rpc, &material.settings.https, &material.settings.grpc];
        let mut files: Vec<PathBuf> = parts.into_iter().flat_map(load::files).collect();
        files.sort();
        files.dedup();
        let stat = |path: PathBuf| {
            let file_version = std::fs::metadata(&path).ok().map(|file| platform::fs::version(&file));
            (path, file_version)
        };
        Fingerprint(files.into_iter().map(stat).collect())
    }
}

impl Fingerprint {
    /// Whether no TLS files are configured.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
