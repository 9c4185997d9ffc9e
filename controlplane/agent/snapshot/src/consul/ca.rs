//! The certificate authority: its trust domain, its configuration, its roots, and the key of the active root.

use weft_ca::cert::CertificateInfo;
use weft_ca::{config, root, rotation, seal, vault};
use weft_model::ca::{CaConfig, CaRoot, CaState, PrivateKeyPem};
use weft_model::{Command, Timestamp};
use weft_names::TrustDomain;
use weft_state::StateView;

use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{LeftOut, Lost, Taken};

const CA: &str = "certificate authority";

impl Import<'_> {
    /// Imports Consul's CA. The cluster keeps its own if it is a secondary, or if the snapshot has no usable CA.
    pub(super) fn ca(&mut self) -> Result<(), String> {
        let roots: Vec<_> = self.records.take(records::CA_ROOT).collect();
        let keys: Vec<_> = self.records.take(records::CA_KEY).collect();
        let config = self.records.take(records::CA_CONFIG).last().unwrap_or(Packed::Nil);

        let mut ca_to_store = StateView::new(self.target.present).ca().map(|ca| (*ca.value).clone());
        if self.target.present.is_secondary() {
            let reason =
                "a secondary keeps the CA, the config entries, the intentions and the global ACLs of its primary";
            self.note(Lost, "data of the primary datacenter", "", reason);
        } else if roots.is_empty() {
            self.note(LeftOut, CA, "", "the snapshot has no root, and the cluster keeps its own CA");
        } else {
            match convert(&config, &roots, &keys, self.target.now) {
                Ok(ca) => {
                    self.note(Taken, CA, &ca.trust_domain, "");
                    if rotation::replaces_itself(&ca) && rotation::is_root_ageing(&ca, self.target.now).unwrap_or(false)
                    {
                        let reason =
                            "the root ends soon, so weft would replace it during the move: rotate it in Consul first";
                        self.note(Lost, "trust between the meshes", "", reason);
                    }
                    let sealed = seal::state::seal(self.target.keys, &CaState::default(), ca);
                    ca_to_store = Some(sealed.map_err(|error| error.to_string())?);
                }
                Err(why) => {
                    let reason = format!("{why}. The cluster keeps its own CA, which Consul's sidecars do not trust");
                    self.note(Lost, CA, &config.text("Provider"), &reason);
                }
            }
        }

        let Some(ca) = ca_to_store else { return Ok(()) };
        self.apply(Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) }).map(drop)
    }
}

/// Builds the CA state from Consul's records. Only the active root gets its private key, and none does with Vault.
fn convert(record: &Packed, roots: &[Packed], keys: &[Packed], now: Timestamp) -> Result<CaState, String> {
    let domain = TrustDomain::of_cluster(&record.text("ClusterID")).map_err(|why| format!("ClusterID: {why}"))?;
    let given = given_config(record)?;
    let config = config::check(&given).map_err(|error| error.to_string())?.config;

    let mut roots = roots.iter().map(|root| public_part(root, now)).collect::<Result<Vec<_>, _>>()?;
    let mut active_roots: Vec<_> = roots.iter_mut().filter(|root| root.active).collect();
    let [active] = active_roots.as_mut_slice() else {
        return Err("expected exactly one active root".to_owned());
    };

    if config.is_vault() {
        return vault::unsigned(domain.to_string(), &config, roots).map_err(|error| error.to_string());
    }
    **active = with_key(active, keys, &domain, now)?;
    Ok(CaState { trust_domain: domain.to_string(), config, roots, ..CaState::default() })
}

fn given_config(record: &Packed) -> Result<CaConfig, String> {
    let mut fields = document::of(record)?;
    fields.retain(|field, _| field != "ClusterID" && field != "State");
    let mut config: CaConfig = document::decode(fields)?;
    // An empty `PrivateKey` would mark a generated root as the operator's.
    config.config.retain(|_, value| !value.is_null() && value != "");
    Ok(config)
}

/// Converts a CA root of Consul, without its private key.
fn public_part(record: &Packed, now: Timestamp) -> Result<CaRoot, String> {
    let mut fields = document::of(record)?;
    let root_cert = first_certificate(&record.text("RootCert"));
    let info = CertificateInfo::from_pem(&root_cert).map_err(|why| format!("RootCert: {why}"))?;

    let mut intermediate_certs = Vec::new();
    for pem in fields.get("IntermediateCerts").and_then(|certificates| certificates.as_array()).into_iter().flatten() {
        let pem = first_certificate(pem.as_str().unwrap_or_default());
        CertificateInfo::from_pem(&pem).map_err(|why| format!("IntermediateCerts: {why}"))?;
        intermediate_certs.push(pem);
    }

    let active = !record.get("Active").is_zero();
    Ok(CaRoot {
        signing_key_id: info.signing_key_id(),
        id: info.id,
        name: record.text("Name"),
        serial_number: info.serial_number,
        external_trust_domain: record.text("ExternalTrustDomain"),
        not_before: info.not_before,
        not_after: info.not_after,
        root_cert,
        intermediate_certs,
        active,
        private_key_type: record.text("PrivateKeyType"),
        private_key_bits: info.key_spec.map_or(0, |spec| spec.bits()),
        // Without this time, a former root would count as staged.
        rotated_out_at: (!active).then(|| document::take_time(&mut fields, "RotatedOutAt").unwrap_or(now)),
        ..CaRoot::default()
    })
}

/// The active root of the built-in provider with its private key. The snapshot can also have keys of former roots.
fn with_key(active: &CaRoot, keys: &[Packed], domain: &TrustDomain, now: Timestamp) -> Result<CaRoot, String> {
    let is_of_root = |key: &&Packed| first_certificate(&key.text("RootCert")) == active.root_cert;
    let record = keys.iter().find(is_of_root).ok_or("the snapshot lacks the key of the active root")?;
    if !record.get("IntermediateCert").is_zero() {
        return Err("the snapshot is of a secondary datacenter, which lacks the key of the root".to_owned());
    }
    let key = PrivateKeyPem(record.text("PrivateKey"));
    let root = root::import(&key, &active.root_cert, domain, now).map_err(|error| error.to_string())?;
    Ok(CaRoot { active: true, intermediate_certs: active.intermediate_certs.clone(), ..root })
}

/// Consul appends the issuers of a certificate that is not self-signed. The result ends with a line break, because chains
/// and trust bundles are concatenations.
fn first_certificate(pem: &str) -> String {
    format!("{}\n", pem.split_inclusive("-----END CERTIFICATE-----").next().unwrap_or_default().trim())
}
