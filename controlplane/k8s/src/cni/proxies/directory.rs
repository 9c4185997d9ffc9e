//! The node's directory for one pod: the proxy's credentials, state and log, and the record for a later agent.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, chown};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use weft_base::secret_file::{self, Durability};

use crate::pod::NodeProxy;
use crate::webhook::login::{CA_FILE, Credentials, TOKEN_FILE};

const RECORD_FILE: &str = "record.json";
const LOG_FILE: &str = "log";
/// The only directory in which the proxy can create files.
const STATE_DIR: &str = "state";

const LOG_BYTES_MAX: u64 = 64 << 10;
const ROOT_USER: u32 = 0;

/// What a later agent needs to know about a pod.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The newest process of the proxy.
    pub(super) pid: i32,
    /// The revision of the agent that has fetched `proxy`.
    pub(super) revision: String,
    /// The inode of the network namespace in which the process was started.
    pub(super) network: u64,
    /// The settings of the proxy, from the controller.
    pub(super) proxy: Option<NodeProxy>,
    /// The addresses that the kubelet probes.
    pub(super) probed: Vec<SocketAddr>,
    /// The socket inodes of the open connections that predate the first rules, and so bypass the proxy. `None` until these
    /// rules are written.
    pub(super) older: Option<BTreeSet<String>>,
}

/// The working directory of a pod's proxy. It need not exist.
pub(super) struct PodDirectory {
    path: PathBuf,
}

impl PodDirectory {
    pub(super) const fn at(path: PathBuf) -> Self {
        Self { path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn create(&self, proxy_user: u32) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o711).create(&self.path)?;

        let state = self.path.join(STATE_DIR);
        DirBuilder::new().recursive(true).mode(0o700).create(&state)?;
        chown(state, Some(proxy_user), Some(proxy_user))
    }

    pub(super) fn has_credentials(&self) -> bool {
        self.path.join(TOKEN_FILE).exists()
    }

    pub(super) fn save_credentials(&self, credentials: &Credentials, proxy_user: u32) -> io::Result<()> {
        // The token comes last, because its file marks the credentials as complete.
        self.save(CA_FILE, credentials.ca.as_bytes(), proxy_user)?;
        self.save(TOKEN_FILE, credentials.token.reveal().as_bytes(), proxy_user)
    }

    pub(super) fn read_record(&self) -> Option<Record> {
        let json = fs::read(self.path.join(RECORD_FILE)).ok()?;
        weft_codec::json::from_slice(&json).ok()
    }

    pub(super) fn save_record(&self, record: &Record) -> io::Result<()> {
        self.save(RECORD_FILE, &weft_codec::json::to_vec(record)?, ROOT_USER)
    }

    /// Opens the file for the proxy's output. The proxy cannot share the agent's pipe, because it outlives the agent.
    pub(super) fn open_log(&self) -> io::Result<File> {
        File::options().append(true).create(true).mode(0o600).open(self.path.join(LOG_FILE))
    }

    /// Empties the log, and returns its first [`LOG_BYTES_MAX`] bytes.
    pub(super) fn take_log(&self) -> io::Result<String> {
        let file = File::options().read(true).write(true).open(self.path.join(LOG_FILE))?;
        let mut bytes = Vec::new();
        (&file).take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;

        if !bytes.is_empty() {
            file.set_len(0)?;
        }
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Atomically replaces a file that only `owner` can read.
    fn save(&self, name: &str, content: &[u8], owner: u32) -> io::Result<()> {
        let temporary = self.path.join("new");
        secret_file::replace(&temporary, content, Durability::Replaceable)?;
        chown(&temporary, Some(owner), Some(owner))?;
        fs::rename(temporary, self.path.join(name))
    }
}
