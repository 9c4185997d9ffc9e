//! The servers' CA, which every server derives from the join secret, and the leaf certificate that a server issues to
//! itself.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use parking_lot::Mutex;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, date_time_ymd,
};
use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use sha2::{Digest, Sha256};
use weft_net::pem_files::{self, Changed};
use weft_settings::join_secret::JoinSecret;

use super::credentials::Credentials;
use super::role::Role;

/// The lifetime of an agent's leaf certificate. It begins a day early, so that the handshake succeeds despite different
/// clocks. The servers then compare their clocks and report the difference.
const EARLY: Duration = Duration::from_secs(24 * 3600);
const LIFE: Duration = Duration::from_secs(48 * 3600);
const RENEW: Duration = Duration::from_secs(12 * 3600);

/// The PKCS#8 header before the 32 bytes of an Ed25519 key.
const PKCS8: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

pub(super) struct Issuer {
    ca: rcgen::Issuer<'static, KeyPair>,
    /// The root certificates of all join secrets.
    roots: Vec<CertificateDer<'static>>,
    role: Role,
    /// The file with the CAs of servers whose certificates do not come from the join secret.
    servers_of: Option<PathBuf>,
    /// The CAs of the servers of a machine, whose own CA makes no servers.
    pinned: Mutex<Option<RootCertStore>>,
    issued: Mutex<SystemTime>,
    /// The modification times of the loaded CA files.
    read: Mutex<Changed>,
}

impl Issuer {
    /// Issues this agent's certificate with the CA of the first join secret, and trusts the CAs of all join secrets.
    pub(super) fn new(secrets: &[JoinSecret], role: Role) -> anyhow::Result<Self> {
        let authorities = secrets.iter().map(authority).collect::<anyhow::Result<Vec<_>>>()?;
        let roots = authorities.iter().map(|(_, root)| root.clone()).collect();
        let (ca, _) = authorities.into_iter().next().context("there is no join secret")?;
        Ok(Self {
            ca,
            roots,
            role,
            servers_of: None,
            pinned: Mutex::default(),
            issued: Mutex::new(UNIX_EPOCH),
            read: Mutex::default(),
        })
    }

    /// For a client agent: trusts only servers with certificates of these CAs.
    pub(super) fn with_server_cas(self, servers_of: Option<PathBuf>) -> Self {
        Self { servers_of, ..self }
    }

    /// For a machine: later credentials trust only servers with certificates of these CAs.
    pub(super) fn pin(&self, roots: RootCertStore) {
        *self.pinned.lock() = Some(roots);
    }

    /// Issues a new leaf for this agent, and returns it with the trusted CAs.
    pub(super) fn credentials(&self) -> anyhow::Result<Credentials> {
        let now = SystemTime::now();
        let changed = self.changed();
        let leaf = self.leaf(now).context("this agent's certificate")?;
        let mut roots = RootCertStore::empty();
        for root in &self.roots {
            roots.add(root.clone())?;
        }
        if let Some(ca) = &self.servers_of {
            roots = pem_files::authorities(ca)?;
        }
        *self.issued.lock() = now;
        *self.read.lock() = changed;
        Credentials::new(leaf, self.pinned.lock().clone().unwrap_or(roots))
    }

    /// The root certificates of all join secrets.
    pub(super) fn roots(&self) -> &[CertificateDer<'static>] {
        &self.roots
    }

    /// Whether this agent's leaf certificate needs renewal or the CA files have changed. A clock that was set back also
    /// causes a renewal.
    pub(super) fn is_due(&self) -> bool {
        let is_old = SystemTime::now().duration_since(*self.issued.lock()).map_or(true, |age| age > RENEW);
        is_old || self.changed() != *self.read.lock()
    }

    fn changed(&self) -> Changed {
        pem_files::changed(self.servers_of.as_deref())
    }

    /// Issues a certificate with a new key for this agent's role, for both ends of a TLS connection.
    pub(super) fn leaf(&self, now: SystemTime) -> anyhow::Result<Arc<CertifiedKey>> {
        let key = KeyPair::generate_for(&PKCS_ED25519)?;
        let mut params = CertificateParams::default();

        let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
        let date = |since_epoch: Duration| date_time_ymd(1970, 1, 1) + Duration::from_secs(since_epoch.as_secs());
        params.not_before = date(since_epoch.saturating_sub(EARLY));
        params.not_after = date(since_epoch + LIFE);

        params.distinguished_name = common_name(self.role.name());
        params.subject_alt_names = vec![SanType::DnsName(Ia5String::try_from(self.role.name())?)];
        if let Some(uri) = self.role.uri() {
            params.subject_alt_names.push(SanType::URI(Ia5String::try_from(uri)?));
        }

        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;

        let certificate = params.signed_by(&key, &self.ca)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(&key.into())?;
        Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
    }
}

/// The CA of a join secret, and its certificate.
fn authority(secret: &JoinSecret) -> anyhow::Result<(rcgen::Issuer<'static, KeyPair>, CertificateDer<'static>)> {
    let pkcs8 = [PKCS8.as_slice(), &secret.ca_seed()?].concat();
    let key = KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(pkcs8), &PKCS_ED25519)?;
    let mut params = CertificateParams::default();
    // The key of each join secret has its own CA name, so that the leaf of another secret fails as "unknown CA" and not
    // as "bad signature".
    let digest = Sha256::digest(key.subject_public_key_info());
    let tag: String = digest.iter().take(8).map(|byte| format!("{byte:02x}")).collect();
    params.distinguished_name = common_name(&format!("weft servers {tag}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let root = params.self_signed(&key)?.der().clone();
    Ok((rcgen::Issuer::new(params, key), root))
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}
