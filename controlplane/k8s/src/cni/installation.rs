//! The plugin's files on a node. A runtime that cannot run a plugin can neither create nor delete pods. So the plugin is a
//! script that needs no other file, and is never removed. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use weft_ordered::CollectOrdered as _;

use super::network_config::NetworkConfig;
use super::{Agent, VERSIONS};

impl Agent {
    /// The directory with the binary, its libraries and the agent's socket.
    pub(super) fn own_dir(&self) -> PathBuf {
        self.bin_dir.join(format!("{}.d", self.name))
    }

    /// The directory with a file for each pod that must not start without the agent, by its UID.
    pub(super) fn required_dir(&self) -> PathBuf {
        self.bin_dir.join(format!("{}.pods", self.name))
    }

    /// Writes the script, and then copies this binary with its loader and its libraries, which the node may lack.
    pub(super) fn copy_files(&self) -> io::Result<()> {
        let (dir, maps) = (self.own_dir(), fs::read_to_string("/proc/self/maps")?);
        let mapped: BTreeSet<_> = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).collect_ordered();
        let named = mapped.into_iter().filter_map(|path| Some((path, path.rsplit_once('/')?.1)));
        let libraries: Vec<_> = named.filter(|(_, name)| name.contains(".so")).collect();
        let loader = libraries.iter().find(|(_, name)| name.starts_with("ld-"));
        let command =
            loader.map_or_else(|| "./weft".to_owned(), |(_, name)| format!("./{name} --library-path . ./weft"));
        replace(&self.bin_dir.join(&self.name), &script(&command), Permissions::from_mode(0o755))?;
        // After a power failure, no configuration may name a script that is lost.
        File::open(&self.bin_dir)?.sync_all()?;
        DirBuilder::new().mode(0o700).create(&dir)?;
        for (path, name) in libraries.into_iter().chain([("/proc/self/exe", "weft")]) {
            fs::copy(path, dir.join(name)).and_then(|_| File::open(dir.join(name))?.sync_all())?;
        }
        let words: Vec<_> = command.split(' ').collect();
        let tried = Command::new(dir.join(words[0])).args(&words[1..]).arg("--help").current_dir(&dir).output()?;
        if !tried.status.success() {
            return Err(io::Error::other(format!("the copy does not run: {}", String::from_utf8_lossy(&tried.stderr))));
        }
        Ok(())
    }

    /// Removes all files but the script.
    pub(super) fn remove_files(&self) -> io::Result<()> {
        fs::remove_dir_all(self.own_dir())
            .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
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

    /// Removes the plugin from all configurations.
    pub(super) fn remove_from_configs(&self) -> io::Result<()> {
        for path in self.config_files()? {
            let content = fs::read_to_string(&path).unwrap_or_default();
            if let Some(content) = NetworkConfig::parse(&content).ok().and_then(|config| config.without(&self.name)) {
                rewrite(&path, &content)?;
            }
        }
        Ok(())
    }

    /// Runtimes use the first of these files.
    fn config_files(&self) -> io::Result<BTreeSet<PathBuf>> {
        let is_config =
            |path: &PathBuf| path.extension().is_some_and(|it| it == "conflist" || it == "conf" || it == "json");
        Ok(fs::read_dir(&self.net_dir)?.flatten().map(|entry| entry.path()).filter(is_config).collect_ordered())
    }
}

/// The plugin. `command` runs weft in the directory of the copied files.
fn script(command: &str) -> String {
    include_str!("plugin.sh").replace("@VERSIONS@", &json!(VERSIONS).to_string()).replace("@COMMAND@", command)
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
