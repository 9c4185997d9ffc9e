//! Certificates for traffic between agents, from the operator's files.

use std::sync::Arc;

use anyhow::bail;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use weft_net::pem_files::{self, Changed};
use weft_settings::CertificateFiles;

use super::credentials::Credentials;
use super::role::Role;

pub(super) struct Files {
    paths: CertificateFiles,
    role: Role,
    /// Further CAs of client agents, besides `ca`.
    agents_of: Vec<CertificateDer<'static>>,
    /// The modification times of the loaded certificate files.
    read: Mutex<Changed>,
}

impl Files {
    pub(super) fn new(paths: CertificateFiles, role: Role) -> Self {
        Self { paths, role, agents_of: Vec::new(), read: Mutex::new(None) }
    }

    /// Also accepts client agents with certificates of these CAs.
    pub(super) fn with_agents_of(self, agents_of: Vec<CertificateDer<'static>>) -> Self {
        Self { agents_of, ..self }
    }

    /// Reads the files with the CA certificates, this agent's certificate and its key. Blocks.
    ///
    /// # Errors
    /// A file cannot be used, or other servers would refuse the certificate. The error names the file and the reason.
    pub(super) fn credentials(&self) -> anyhow::Result<Credentials> {
        let changed = self.changed();
        let CertificateFiles { ca, cert, key } = &self.paths;
        let roots = pem_files::authorities(ca)?;
        let leaf = pem_files::certified(cert, key)?;
        let mut agents_of = roots.clone();
        for root in &self.agents_of {
            agents_of.add(root.clone())?;
        }
        let credentials = Credentials::new(Arc::new(leaf), roots)?.with_agents(agents_of)?;
        if let Err(why) = credentials.check(&self.role) {
            bail!(
                "cert_file {}: the servers would refuse it: {why}. `{}` creates a certificate for this agent",
                cert.display(),
                self.role.command()
            );
        }
        *self.read.lock() = changed;
        Ok(credentials)
    }

    /// Whether the certificate files have changed since they were loaded. Files that are only partly replaced cannot be
    /// loaded and count as changed until they can.
    pub(super) fn have_changed(&self) -> bool {
        self.changed() != *self.read.lock()
    }

    fn changed(&self) -> Changed {
        let CertificateFiles { ca, cert, key } = &self.paths;
        pem_files::changed([ca.as_path(), cert, key])
    }
}
