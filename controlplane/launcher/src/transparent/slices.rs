//! The cgroups of the slices that own services. A rule refers to a cgroup by its number, and systemd would create one with
//! another number when a slice is restarted. An idle process in each slice prevents that the cgroup is removed.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};

use super::rules::Processes;
use super::settings;

/// Joins the cgroup `$0`, and leaves a process there that ends with its input.
const IDLE: &str = r#"exec 3<&0; echo 0 >"$0/cgroup.procs" && { cat <&3 & }"#;

/// The input of the idle process in each slice, with the number of the slice's cgroup.
#[derive(Default)]
pub(super) struct Slices(BTreeMap<String, (u64, ChildStdin)>);

impl Slices {
    /// The processes of a slice. Its cgroup is created if the slice has not started yet.
    pub(super) fn processes(&mut self, name: &str) -> io::Result<Processes> {
        let root = Path::new("/sys/fs/cgroup");
        let own = settings::cgroup(name).ok_or(io::ErrorKind::InvalidInput)?;
        let place = ["", "unified/"].into_iter().find(|place| root.join(place).join("cgroup.controllers").exists());
        let place = place.ok_or_else(|| io::Error::other("the machine has no cgroups of version 2"))?;
        let path = format!("{place}{own}");
        let inner = root.join(&path).join("weft-transparent");
        std::fs::create_dir_all(&inner)?;
        let number = root.join(&path).metadata()?.ino();
        if self.0.get(name).is_none_or(|(known, _)| *known != number) {
            let mut shell =
                Command::new("sh").args(["-c", IDLE]).arg(inner).stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
            self.0.extend(shell.stdin.take().map(|input| (name.to_owned(), (number, input))));
            // Without the process, the rules follow a new cgroup within a second.
            if !shell.wait()?.success() {
                tracing::warn!("{name}: cannot keep its cgroup: after a restart, it has no identity for a second");
            }
        }
        Ok(Processes::Cgroup { level: own.split('/').count(), number, path })
    }

    pub(super) fn retain(&mut self, is_wanted: impl Fn(&String) -> bool) {
        self.0.retain(|name, _| is_wanted(name));
    }
}
