//! Pins the cgroups of the systemd slices that own services.
//!
//! A rule refers to a cgroup by its inode, and systemd would create a new cgroup when a slice is restarted. An idle process
//! in each slice keeps the cgroup from being removed.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};

use weft_nftables::Cgroup;

use super::rules::Processes;
use super::settings::{Settings, cgroup_path};
use super::unit_owners;

pub(super) const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The cgroup of the idle process within a slice.
pub(super) const IDLE_CGROUP: &str = "weft-transparent";

/// A shell script that joins the cgroup `$0`, and leaves a process there that runs until its input is closed.
const IDLE_SCRIPT: &str = r#"exec 3<&0; echo 0 >"$0/cgroup.procs" && { cat <&3 & }"#;

/// The idle process of each slice, by the slice's name.
#[derive(Default)]
pub(super) struct Slices(BTreeMap<String, IdleProcess>);

struct IdleProcess {
    slice_inode: u64,
    /// Dropping this ends the process.
    _input: ChildStdin,
}

impl Slices {
    /// Pins the slices of the owners, and releases the others. Returns the processes of each slice and unit, by its name.
    pub(super) fn sync(&mut self, settings: &Settings, faults: &mut Vec<String>) -> BTreeMap<String, Vec<Processes>> {
        let mut processes = BTreeMap::<String, Vec<Processes>>::new();
        let mut wanted = Vec::new();
        for owner in settings.service.values() {
            wanted.extend(owner.slice.iter().map(|slice| (slice, slice.clone())));

            let Some(unit) = &owner.unit else { continue };
            let own_slice = unit_owners::slice_of(unit);
            processes.insert(unit.clone(), Vec::from_iter(unit_outside(unit, own_slice.as_deref())));
            match own_slice {
                Some(slice) => wanted.push((unit, slice)),
                None => faults.push(format!("{unit} would start without its identity: run `weft transparent enable`")),
            }
        }

        self.0.retain(|pinned, _| wanted.iter().any(|(_, slice)| slice == pinned));
        for (owner, slice) in wanted {
            match self.pin(&slice) {
                Ok(pinned) => processes.entry(owner.clone()).or_default().push(pinned),
                Err(error) => faults.push(format!("{owner}: {error}")),
            }
        }
        processes
    }

    /// Pins the cgroup of a slice, creating it if the slice has not started yet. Returns how rules recognize its processes.
    fn pin(&mut self, name: &str) -> io::Result<Processes> {
        let path_in_hierarchy = cgroup_path(name).ok_or(io::ErrorKind::InvalidInput)?;
        let path = format!("{}{path_in_hierarchy}", hierarchy_prefix()?);

        let slice_dir = Path::new(CGROUP_ROOT).join(&path);
        let idle_dir = slice_dir.join(IDLE_CGROUP);
        std::fs::create_dir_all(&idle_dir)?;

        let inode = slice_dir.metadata()?.ino();
        if self.0.get(name).is_none_or(|idle| idle.slice_inode != inode) {
            self.start_idle_process(name, inode, &idle_dir)?;
        }

        let level = path_in_hierarchy.split('/').count();
        let cgroup = Cgroup::new(level, path).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Processes::Cgroup { cgroup, inode })
    }

    fn start_idle_process(&mut self, name: &str, slice_inode: u64, cgroup_dir: &Path) -> io::Result<()> {
        let mut shell = Command::new("sh")
            .args(["-c", IDLE_SCRIPT])
            .arg(cgroup_dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        if let Some(input) = shell.stdin.take() {
            self.0.insert(name.to_owned(), IdleProcess { slice_inode, _input: input });
        }

        // This is no error: without the process, the rules follow a new cgroup within a second.
        if !shell.wait()?.success() {
            tracing::warn!("{name}: cannot keep its cgroup: after a restart, it has no identity for a second");
        }
        Ok(())
    }
}

/// The processes of a unit that has not started in its own slice. The search enters only slices, because users and
/// containers can give any name to the cgroups below their own unit.
fn unit_outside(unit: &str, own_slice: Option<&str>) -> Option<Processes> {
    let mut slices = vec![(1, hierarchy_prefix().ok()?.to_owned())];
    while let Some((level, prefix)) = slices.pop() {
        let dir = Path::new(CGROUP_ROOT).join(&prefix);
        if let Ok(found) = dir.join(unit).metadata() {
            return Some(Processes::Cgroup { cgroup: Cgroup::new(level, prefix + unit)?, inode: found.ino() });
        }

        for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".slice") && Some(name.as_str()) != own_slice {
                slices.push((level + 1, format!("{prefix}{name}/")));
            }
        }
    }
    None
}

/// Where cgroup v2 is mounted below [`CGROUP_ROOT`]. On a machine that has both versions, it is in `unified/`.
fn hierarchy_prefix() -> io::Result<&'static str> {
    ["", "unified/"]
        .into_iter()
        .find(|prefix| Path::new(CGROUP_ROOT).join(prefix).join("cgroup.controllers").exists())
        .ok_or_else(|| io::Error::other("the machine has no cgroups of version 2"))
}
