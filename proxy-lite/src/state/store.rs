//! Saves the state of a proxy to the state directory, and restores it at the next start.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};
use weft_proto::envoy::core::Node;
use weft_proto::envoy::discovery::DeltaDiscoveryResponse;
use weft_proto::{Decode as _, Message as _};

use super::StateDir;
use crate::certificate::Credentials;
use crate::config::{Kind, LeafSource};
use crate::control_plane::node_name;
use crate::tls::Leaf;
use crate::xds::Session;

/// How long a change waits for others, so that they are written together.
const WRITE_EVERY: Duration = Duration::from_secs(1);

/// The pause before a failed write is repeated, unless the state changes earlier.
const WRITE_AGAIN: Duration = Duration::from_secs(5);

/// How long the proxy waits for a write to the state directory.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The pause between two attempts to lock the state directory.
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// The file with the certificate for this proxy's own private key, and with the key. It is empty if the control plane
/// makes the key: then both are in the file of the SDS secrets.
const CERTIFICATE: &str = "certificate";
/// The file with the names of the secrets whose files a gateway could not use, as JSON.
const UNREAD: &str = "unread-secrets";

/// Saves the state of a proxy to the state directory, and restores it.
pub(crate) struct StateStore {
    dir: Option<Arc<StateDir>>,
    /// Identifies the proxy that the files of the state directory belong to: `NODE/PROXY_ID`.
    owner: String,
    /// When the next write to the state directory is due. `None`: nothing has changed.
    due: Option<Instant>,
    writing: Option<JoinHandle<()>>,
    /// The last write to the state directory failed, which is logged once. The next write includes all files.
    has_failed: Arc<AtomicBool>,
}

/// The saved state with which a proxy starts.
pub(crate) struct Restored {
    pub(crate) session: Session,
    pub(crate) credentials: Option<Credentials>,
}

impl StateStore {
    pub(crate) fn new(dir: Option<StateDir>, node: &Node) -> Self {
        let owner = format!("{}/{}", node_name(node), node.id);
        Self { dir: dir.map(Arc::new), owner, due: None, writing: None, has_failed: Arc::default() }
    }

    /// Releases the state directory for another process, and returns its path.
    pub(crate) fn release(&mut self) -> Option<PathBuf> {
        self.due = None;
        self.dir.take().map(|dir| dir.path().to_owned())
    }

    /// Locks the state directory again, after the process that it was released for has failed.
    pub(crate) async fn reacquire(&mut self, path: PathBuf) {
        // The new process that failed may still hold the lock.
        let opened = timeout(FLUSH_MAX, async {
            loop {
                match StateDir::open(path.clone()) {
                    Ok(dir) => return dir,
                    Err(_) => tokio::time::sleep(TRY_AGAIN).await,
                }
            }
        });
        match opened.await {
            Ok(dir) => self.dir = Some(Arc::new(dir)),
            Err(_) => tracing::warn!("cannot lock {}, so a restart needs the control plane", path.display()),
        }
        // The new process that failed may have changed the files: write all of them again.
        self.has_failed.store(true, Ordering::Relaxed);
        self.changed();
    }

    /// Restores the configuration and the certificate that the last process has saved. `None`: there is no state
    /// directory. Parts that cannot be used are skipped with a warning. Blocks while the files are read.
    pub(crate) fn restore(&self) -> Option<Restored> {
        let dir = self.dir.as_ref()?;
        let mut reader = Reader { dir, owner: &self.owner, newest: None };
        let mut session = Session::with_messages();
        let credentials = reader.credentials(&mut session);
        for kind in Kind::ALL {
            // Subscribe first, because the session ignores resources that no other resource refers to.
            drop(session.update_subscriptions());
            reader.resources(kind, &mut session);
            session.resources.join_destinations();
        }

        let leaves = session.resources.leaves.iter();
        let expired: Vec<_> = leaves.filter_map(|(name, leaf)| Some((name.clone(), expired(leaf)?))).collect();
        for (name, why) in expired {
            reader.leave_out(file(Kind::Secret), &why);
            session.forget(Kind::Secret, &name);
        }

        // Secret files that the previous process could not use either do not block a hot restart.
        if let Ok(Some(saved)) = dir.read(UNREAD, &self.owner) {
            session.resources.formerly_unread = serde_json::from_slice(&saved.content).unwrap_or_default();
        }
        // What was just read need not be saved again.
        drop(session.take_changed());

        if let Some(newest) = reader.newest {
            let age = SignedDuration::from_secs(Timestamp::now().duration_since(newest).as_secs().max(0));
            let path = dir.path().display();
            tracing::info!("starting with the configuration of {newest:.0}, {age:#} old, from {path}");
        }
        Some(Restored { session, credentials })
    }

    /// Schedules a write.
    pub(crate) fn changed(&mut self) {
        if self.dir.is_some() {
            let soon = Instant::now() + WRITE_EVERY;
            self.due = Some(self.due.map_or(soon, |due| due.min(soon)));
        }
    }

    /// Waits until a write to the state directory is due. Cancel safe.
    pub(crate) async fn due(&mut self) {
        if self.due.is_none() && self.dir.is_some() {
            self.written().await;
            self.due = self.has_failed.load(Ordering::Relaxed).then(|| Instant::now() + WRITE_AGAIN);
        }
        let Some(due) = self.due else { return std::future::pending().await };
        sleep_until(due).await;
        self.written().await;
    }

    /// Waits until the current write to the state directory has ended.
    async fn written(&mut self) {
        if let Some(writing) = &mut self.writing {
            // The write task itself logs whether it has failed.
            let _ = writing.await;
            self.writing = None;
        }
    }

    /// Starts a write to the state directory if one is due. While another write is in progress, the new one stays due.
    pub(crate) fn save(&mut self, session: &mut Session, credentials: Option<&Credentials>) {
        let is_writing = self.writing.as_ref().is_some_and(|writing| !writing.is_finished());
        let Some(dir) = &self.dir else { return };
        if self.due.is_none() || is_writing {
            return;
        }

        self.due = None;
        let changed = session.take_changed();
        // After a failed write, all files of the state directory are written again.
        let is_wanted = |kind: &Kind| changed.contains(kind) || self.has_failed.load(Ordering::Relaxed);
        let kinds = Kind::ALL.into_iter().filter(is_wanted);
        let mut files: Vec<_> = kinds.map(|kind| (file(kind), session.messages(kind).encode_to_vec())).collect();
        files.push((CERTIFICATE, credentials.map(Credentials::to_pem).unwrap_or_default()));
        if !session.resources.files.is_empty() {
            files.push((
                UNREAD,
                serde_json::Value::from_iter(session.resources.unread_files().cloned()).to_string().into_bytes(),
            ));
        }
        let dir = Arc::clone(dir);
        let owner = self.owner.clone();
        let has_failed = Arc::clone(&self.has_failed);
        self.writing = Some(tokio::task::spawn_blocking(move || {
            let written = files.into_iter().map(|(name, content)| dir.write(name, &owner, content));
            // Collecting into a vector first tries every file, even after an error.
            match written.collect::<Vec<_>>().into_iter().collect::<Result<(), _>>() {
                Ok(()) => has_failed.store(false, Ordering::Relaxed),
                Err(error) if !has_failed.swap(true, Ordering::Relaxed) => {
                    let path = dir.path().display();
                    tracing::warn!("cannot write to {path}, so a restart needs the control plane: {error}");
                }
                Err(_) => {}
            }
        }));
    }

    /// Writes the changes to the state directory now, and waits for the write.
    pub(crate) async fn flush(&mut self, session: &mut Session, credentials: Option<&Credentials>) {
        let finished = async {
            self.written().await;
            self.save(session, credentials);
            self.written().await;
        };
        // The time is limited, because the disk may hang, and the next start works without the last changes.
        let _ = timeout(FLUSH_MAX, finished).await;
    }
}

struct Reader<'a> {
    dir: &'a StateDir,
    owner: &'a str,
    /// When the newest file of the state directory was written.
    newest: Option<Timestamp>,
}

impl Reader<'_> {
    fn leave_out(&self, name: &str, why: &str) {
        let path = self.dir.path().join(name);
        tracing::warn!("ignoring {}: {why}; the control plane has to send its content again", path.display());
    }

    /// Restores the certificate for this proxy's own private key, if one was saved. If it cannot be used, the proxy
    /// starts without it.
    fn credentials(&self, session: &mut Session) -> Option<Credentials> {
        let saved = match self.dir.read(CERTIFICATE, self.owner) {
            Ok(saved) => saved.filter(|saved| !saved.content.is_empty())?,
            Err(why) => {
                self.leave_out(CERTIFICATE, &why.to_string());
                return None;
            }
        };
        session.resources.leaf_source = LeafSource::Requested(None);
        let usable = Credentials::from_pem(&saved.content).and_then(|restored| match expired(&restored.leaf) {
            Some(why) => Err(why),
            None => Ok(restored),
        });
        match usable {
            Ok(restored) => {
                session.resources.leaf_source = LeafSource::Requested(Some(Arc::clone(&restored.leaf)));
                Some(restored)
            }
            Err(why) => {
                self.leave_out(CERTIFICATE, &why);
                None
            }
        }
    }

    fn resources(&mut self, kind: Kind, session: &mut Session) {
        let name = file(kind);
        let read = self.dir.read(name, self.owner).map_err(|error| error.to_string()).and_then(|saved| {
            let Some(saved) = saved else { return Ok(None) };
            let response = DeltaDiscoveryResponse::from_slice(&saved.content).map_err(|error| error.to_string())?;
            Ok(Some((saved.at, response)))
        });
        match read {
            Ok(Some((at, response))) => {
                self.newest = self.newest.max(Some(at));
                for fault in session.receive(response).faults {
                    self.leave_out(name, &fault);
                }
            }
            Ok(None) => {}
            Err(why) => self.leave_out(name, &why),
        }
    }
}

/// Why a certificate cannot be used any more; `None`: it is still valid.
fn expired(leaf: &Leaf) -> Option<String> {
    match leaf.valid_until() {
        Ok(until) if until >= Timestamp::now().as_second() => None,
        Ok(until) => Some(match Timestamp::from_second(until) {
            Ok(until) => format!("the certificate expired at {until}"),
            Err(_) => "the certificate has expired".to_owned(),
        }),
        Err(why) => Some(why),
    }
}

fn file(kind: Kind) -> &'static str {
    match kind {
        Kind::Cluster => "clusters",
        Kind::Endpoints => "endpoints",
        Kind::Listener => "listeners",
        Kind::Routes => "routes",
        Kind::Secret => "secrets",
        Kind::Filter => "filters",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use weft_proto::any;
    use weft_proto::envoy::cluster::Cluster;
    use weft_proto::envoy::cluster::cluster::{ClusterDiscoveryType, DiscoveryType};
    use weft_proto::envoy::discovery::Resource;
    use weft_proto::message;

    use super::*;

    fn node(id: &str) -> Node {
        message!(Node { id: id.to_owned() })
    }

    fn credentials(last_year: i32) -> Credentials {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let chain = params.self_signed(&key).unwrap().pem();
        Credentials::from_pem(&[key.serialize_pem(), chain].concat().into_bytes()).unwrap()
    }

    fn private_dir() -> tempfile::TempDir {
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        tempfile::Builder::new().permissions(mode).tempdir().unwrap()
    }

    /// Saves a state with one cluster and this certificate.
    async fn written(path: &std::path::Path, credentials: &Credentials) {
        let mut store = StateStore::new(Some(StateDir::open(path.to_owned()).unwrap()), &node("web"));
        let mut session = store.restore().unwrap().session;
        let discovery = ClusterDiscoveryType::Type(DiscoveryType::Eds.into());
        let cluster = message!(Cluster { name: "api".into(), cluster_discovery_type: Some(discovery) });
        let name = "api".to_owned();
        let version = "7".to_owned();
        let resource = Some(any(&cluster));
        session.receive(message!(DeltaDiscoveryResponse {
            type_url: Kind::Cluster.type_url(),
            resources: vec![message!(Resource { name, version, resource })],
        }));
        store.changed();
        store.flush(&mut session, Some(credentials)).await;
    }

    fn restored(path: &std::path::Path, id: &str) -> Restored {
        StateStore::new(Some(StateDir::open(path.to_owned()).unwrap()), &node(id)).restore().unwrap()
    }

    #[tokio::test]
    async fn a_restored_session_reports_the_versions_of_its_resources() {
        let dir = private_dir();
        let own = credentials(4000);
        written(dir.path(), &own).await;
        let Restored { mut session, credentials } = restored(dir.path(), "web");
        assert_eq!(credentials.unwrap().chain, own.chain);
        assert!(session.resources.leaf("leaf").is_some());
        let first = session.begin(&node("web"));
        assert_eq!(first[0].initial_resource_versions["api"], "7");
        assert_eq!(first[1].resource_names_subscribe, ["api"], "the endpoints of the cluster");
    }

    #[tokio::test]
    async fn damaged_expired_and_foreign_files_are_skipped_one_by_one() {
        let dir = private_dir();
        written(dir.path(), &credentials(2001)).await;
        let Restored { session, credentials: expired } = restored(dir.path(), "web");
        assert!(expired.is_none() && session.resources.leaf("leaf").is_none());
        assert!(session.resources.clusters.contains_key("api"));

        let foreign = restored(dir.path(), "other");
        assert!(foreign.credentials.is_none() && foreign.session.resources.clusters.is_empty());

        written(dir.path(), &credentials(4000)).await;
        std::fs::write(dir.path().join("clusters"), "torn").unwrap();
        let Restored { session, credentials } = restored(dir.path(), "web");
        assert!(credentials.is_some() && session.resources.clusters.is_empty());
    }
}
