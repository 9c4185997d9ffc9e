//! The directory that the command shares with gRPC programs.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde_json::json;
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep};
use weft_base::secret_file::Durability;
use weft_ca::CaKey;
use weft_client::encode_segment;
use weft_model::ca::PrivateKeyPem;
use weft_proto::Decode as _;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::core::{DataSource, Node};
use weft_proto::envoy::extension::tls::{Secret, secret};
use weft_proxy_lite::StateDir;
use weft_xds::resources::proxyless::{CERTIFICATE_PROVIDER, server_name};
use weft_xds::set::{ResourceSet, ResourceType};

use super::certificates::Certificates;

const BOOTSTRAP: &str = "bootstrap.json";
const SOCKET: &str = "xds@localhost";
/// The certificate with its key, and the roots, for programs that have read the bootstrap file of version 0.2.
const LEAF: &str = "leaf.pem";
const ROOTS: &str = "roots.pem";
/// The number of the programs' xDS streams, for the next process.
const STREAMS: &str = "streams";
/// The index of the last cut that no longer waits for a server to end.
const SETTLED_CUT: &str = "cut";

/// How often gRPC reads the certificate files.
const REFRESH: Duration = Duration::from_secs(1);

pub(super) struct Files {
    dir: StateDir,
    /// When running programs have read the roots. gRPC does not report that, so it gets three intervals.
    pub(super) roots_read_at: Instant,
}

impl Files {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let dir = StateDir::open(std::path::absolute(path)?)?;
        // The former process may just have written new roots.
        let written = fs::metadata(dir.path().join(ROOTS)).and_then(|file| file.modified());
        let left = written.map(|at| (3 * REFRESH).saturating_sub(at.elapsed().unwrap_or_default()));
        Ok(Self { dir, roots_read_at: Instant::now() + left.unwrap_or_default() })
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn listen(&self) -> io::Result<UnixListener> {
        weft_base::secret_file::remove(&self.path(SOCKET))?;
        UnixListener::bind(self.path(SOCKET))
    }

    /// Writes gRPC's bootstrap file, and returns its path.
    pub(super) fn write_bootstrap(&self, node: &Node) -> io::Result<PathBuf> {
        let [chain, key, roots] = Certificates::paths(self.dir()).map(|path| path.display().to_string());
        let socket =
            self.path(SOCKET).display().to_string().split('/').map(encode_segment).collect::<Vec<_>>().join("/");
        let bootstrap = json!({
            "node": { "id": node.id, "cluster": node.cluster },
            "xds_servers": [{
                "server_uri": format!("unix://{socket}"),
                "channel_creds": [{ "type": "insecure" }],
                // A program must not keep a resource that was removed (gRFC A88).
                "server_features": ["xds_v3", "fail_on_data_errors"],
            }],
            "certificate_providers": { CERTIFICATE_PROVIDER: {
                "plugin_name": "file_watcher",
                "config": {
                    "certificate_file": chain,
                    "private_key_file": key,
                    "ca_certificate_file": roots,
                    "refresh_interval": format!("{}s", REFRESH.as_secs()),
                },
            }},
            "server_listener_resource_name_template": server_name("%s"),
        });
        self.update(BOOTSTRAP, &format!("{bootstrap:#}\n"))?;
        Ok(self.path(BOOTSTRAP))
    }

    /// Writes the leaf and the roots among the resources.
    pub(super) fn write_certificates(&mut self, set: &ResourceSet) -> io::Result<()> {
        let former = Certificates::read(self.dir());
        let mut new = former.clone();
        for resource in set.iter(ResourceType::Secret) {
            let secret = Secret::from_slice(resource.body())?.r#type;
            if let Some(secret::Type::TlsCertificate(leaf)) = secret {
                let chain = pem(leaf.certificate_chain)?;
                let key = pem(leaf.private_key)?;
                self.update(LEAF, &format!("{chain}{key}"))?;
                let key = CaKey::from_pem(&PrivateKeyPem(key)).and_then(|key| key.pkcs8_pem());
                (new.chain, new.key) = (chain, key.map_err(io::Error::other)?.0);
            } else if let Some(secret::Type::ValidationContext(roots)) = secret {
                new.roots = pem(roots.trusted_ca)?;
                if self.update(ROOTS, &new.roots)? {
                    self.roots_read_at = Instant::now() + 3 * REFRESH;
                }
            }
        }
        if new == former {
            return Ok(());
        }
        new.write(self.dir())?;
        if new.roots != former.roots && !former.roots.is_empty() {
            self.roots_read_at = Instant::now() + 3 * REFRESH;
        }
        weft_tasks::spawn(touch_after_one_read(self.dir().to_owned()));
        Ok(())
    }

    /// The number of xDS streams that programs had to the former process.
    pub(super) fn former_streams(&self) -> usize {
        fs::read_to_string(self.path(STREAMS)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    pub(super) fn settled_cut(&self) -> u64 {
        fs::read_to_string(self.path(SETTLED_CUT)).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Saves what the next process has to know.
    pub(super) fn write_progress(&self, count: usize, settled_cut: u64) -> io::Result<()> {
        self.update(SETTLED_CUT, &settled_cut.to_string())?;
        self.update(STREAMS, &count.to_string()).map(drop)
    }

    /// Gives a file this content, and returns whether it had another one.
    fn update(&self, name: &str, text: &str) -> io::Result<bool> {
        let former = fs::read_to_string(self.path(name)).ok();
        if former.as_deref() == Some(text) {
            return Ok(false);
        }
        weft_base::secret_file::replace(&self.path(name), text.as_bytes(), Durability::Replaceable)?;
        Ok(former.is_some())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

async fn touch_after_one_read(dir: PathBuf) {
    sleep(REFRESH * 5 / 4).await;
    if let Err(error) = Certificates::touch(&dir) {
        tracing::warn!("cannot write to the state directory: {error}");
    }
}

fn pem(source: Option<DataSource>) -> io::Result<String> {
    let Some(Specifier::InlineString(text)) = source.and_then(|source| source.specifier) else {
        return Err(io::Error::other("a secret of the agent has no PEM text"));
    };
    Ok(format!("{}\n", text.trim_end()))
}
