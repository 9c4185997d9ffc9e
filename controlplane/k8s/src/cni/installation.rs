//! The plugin's files on a node. The network configuration names the plugin only while all of them exist, because a
//! missing plugin stops every new pod. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Agent;
use super::network_config::NetworkConfig;

impl Agent {
    /// The directory with the binary, its libraries and the agent's socket.
    pub(super) fn own_dir(&self) -> PathBuf {
        self.bin_dir.join(format!("{}.d", self.name))
    }

    /// Copies this binary with its loader and its libraries, which the node may lack, and writes the script that runs it.
    pub(super) fn copy_files(&self) -> io::Result<()> {
        let (dir, maps) = (self.own_dir(), fs::read_to_string("/proc/self/maps")?);
        DirBuilder::new().mode(0o700).create(&dir)?;
        let copy = |from: &str, name: &str| {
            fs::copy(from, dir.join(name)).and_then(|_| File::open(dir.join(name))?.sync_all())
        };
        copy("/proc/self/exe", "weft")?;
        let mut command = vec!["./weft".to_owned()];
        let mapped: BTreeSet<_> = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).collect();
        for path in mapped {
            let Some((_, name)) = path.rsplit_once('/').filter(|(_, name)| name.contains(".so")) else { continue };
            copy(path, name)?;
            if name.starts_with("ld-") {
                command.splice(..0, [format!("./{name}"), "--library-path".to_owned(), ".".to_owned()]);
            }
        }
        let tried = Command::new(dir.join(&command[0])).args(&command[1..]).arg("--help").current_dir(&dir).output()?;
        if !tried.status.success() {
            return Err(io::Error::other(format!("the copy does not run: {}", String::from_utf8_lossy(&tried.stderr))));
        }
        let script = format!("#!/bin/sh\ncd \"$0.d\" && exec {} k8s cni plugin\n", command.join(" "));
        replace(&self.bin_dir.join(&self.name), &script, Permissions::from_mode(0o755))
    }

    pub(super) fn remove_files(&self) -> io::Result<()> {
        let removed = [fs::remove_file(self.bin_dir.join(&self.name)), fs::remove_dir_all(self.own_dir())];
        removed.into_iter().filter_map(Result::err).find(|it| it.kind() != ErrorKind::NotFound).map_or(Ok(()), Err)
    }

    /// Adds the plugin to the configuration that the runtime uses, unless it is there.
    pub(super) fn add_to_config(&self) -> io::Result<()> {
        let missing = || io::Error::other("there is no network configuration: check connectInject.cni.cniNetDir");
        let path = self.config_files()?.pop_first().ok_or_else(missing)?;
        let content = fs::read_to_string(&path)?;
        let config =
            NetworkConfig::parse(&content).map_err(|why| io::Error::other(format!("{}: {why}", path.display())))?;
        if self.bin_dir.join(config.first()).symlink_metadata().is_err() {
            let why = format!("the directory of plugins lacks {:?}: check connectInject.cni.cniBinDir", config.first());
            return Err(io::Error::other(why));
        }
        config.with(&self.name).map_or(Ok(()), |content| rewrite(&path, &content))
    }

    /// Removes the plugin from all configurations. Returns whether one had it.
    pub(super) fn remove_from_configs(&self) -> io::Result<bool> {
        let mut was_there = false;
        for path in self.config_files()? {
            let content = fs::read_to_string(&path).unwrap_or_default();
            if let Some(content) = NetworkConfig::parse(&content).ok().and_then(|config| config.without(&self.name)) {
                rewrite(&path, &content)?;
                was_there = true;
            }
        }
        Ok(was_there)
    }

    /// Runtimes use the first of these files.
    fn config_files(&self) -> io::Result<BTreeSet<PathBuf>> {
        let is_config =
            |path: &PathBuf| path.extension().is_some_and(|it| it == "conflist" || it == "conf" || it == "json");
        Ok(fs::read_dir(&self.net_dir)?.flatten().map(|entry| entry.path()).filter(is_config).collect())
    }
}

fn rewrite(path: &Path, content: &str) -> io::Result<()> {
    replace(&path.canonicalize()?, content, path.metadata()?.permissions())
}

/// Replaces a file atomically.
fn replace(path: &Path, content: &str, permissions: Permissions) -> io::Result<()> {
    let temporary = path.with_added_extension("weft-tmp");
    let write = |mut file: File| {
        file.set_permissions(permissions)?;
        file.write_all(content.as_bytes())?;
        file.sync_all()
    };
    write(File::create(&temporary)?)
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
}
