//! The plugin's files on a node. A runtime that cannot run a plugin can neither create nor delete pods. So the plugin is a
//! script that needs no other file, and is never removed. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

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
        let dir = self.own_dir();
        let maps = fs::read_to_string("/proc/self/maps")?;
        let libraries = mapped_libraries(&maps);
        let command = match libraries.iter().find(|library| library.name.starts_with("ld-")) {
            Some(loader) => format!("./{} --library-path . ./weft", loader.name),
            // A statically linked binary has no loader.
            None => "./weft".to_owned(),
        };

        replace(&self.bin_dir.join(&self.name), &script(&command), Permissions::from_mode(0o755))?;
        // After a power failure, no configuration may name a script that is lost.
        File::open(&self.bin_dir)?.sync_all()?;

        DirBuilder::new().mode(0o700).create(&dir)?;
        for library in libraries {
            copy_and_sync(library.path, &dir.join(library.name))?;
        }
        copy_and_sync("/proc/self/exe", &dir.join("weft"))?;

        check_copy_runs(&dir, &command)
    }

    /// Removes all files but the script.
    pub(super) fn remove_files(&self) -> io::Result<()> {
        absent(fs::remove_dir_all(self.own_dir()))
    }

    /// Whether a pod of the node has only the plugin to keep it from starting unprotected.
    pub(super) fn is_required(&self) -> bool {
        fs::read_dir(self.required_dir()).is_ok_and(|mut files| files.next().is_some())
    }

    /// The copy of the network configuration, whose name makes the runtime prefer it to the original.
    pub(super) fn own_config(&self) -> PathBuf {
        self.net_dir.join(format!("00-{}.conflist", self.name))
    }

    /// Adds the plugin to the configuration of the cluster's network, unless it is there. While the plugin is required, the
    /// runtime gets a copy: the owner of the original may write it again at a boot, before this agent runs.
    ///
    /// The plugin is required while some pod of the node has nothing else to keep it from starting unprotected.
    pub(super) fn add_to_config(&self) -> io::Result<()> {
        if !self.is_required() {
            absent(fs::remove_file(self.own_config()))?;
        }

        let missing = || io::Error::other("there is no network configuration: check connectInject.cni.cniNetDir");
        let path = self.config_files()?.pop_first().ok_or_else(missing)?;
        let content = fs::read_to_string(&path)?;
        let config =
            NetworkConfig::parse(&content).map_err(|why| io::Error::other(format!("{}: {why}", path.display())))?;

        // If the network's main plugin is not in this directory, the runtime would not find weft's plugin there either.
        if self.bin_dir.join(config.first()).symlink_metadata().is_err() {
            let why = format!("the directory of plugins lacks {:?}: check connectInject.cni.cniBinDir", config.first());
            return Err(io::Error::other(why));
        }

        let changed = config.with(&self.name);
        if let Some(changed) = &changed {
            rewrite(&path, changed)?;
        }
        if self.is_required() {
            self.write_config_copy(&path, changed.as_ref().unwrap_or(&content))?;
        }
        Ok(())
    }

    /// Writes the copy of the configuration at `path`. It works only if its name sorts before that of the original.
    fn write_config_copy(&self, path: &Path, content: &str) -> io::Result<()> {
        let copy = self.own_config();
        if copy.as_path() > path {
            let why = format!(
                "running pods cannot join, because {} sorts before {}: recreate them",
                path.display(),
                copy.display()
            );
            return absent(fs::remove_file(copy)).and(Err(io::Error::other(why)));
        }

        if fs::read_to_string(&copy).is_ok_and(|stored| stored == *content) {
            return Ok(());
        }
        replace(&copy, content, path.metadata()?.permissions())?;
        File::open(&self.net_dir)?.sync_all()
    }

    /// Removes the plugin from all configurations.
    pub(super) fn remove_from_configs(&self) -> io::Result<()> {
        for path in self.config_files()? {
            let content = fs::read_to_string(&path).unwrap_or_default();
            if let Some(content) = NetworkConfig::parse(&content).ok().and_then(|config| config.without(&self.name)) {
                rewrite(&path, &content)?;
            }
        }
        absent(fs::remove_file(self.own_config()))
    }

    /// The files of other products. Runtimes use the first file of the directory.
    fn config_files(&self) -> io::Result<BTreeSet<PathBuf>> {
        let is_config = |path: &PathBuf| {
            path.extension()
                .is_some_and(|extension| extension == "conflist" || extension == "conf" || extension == "json")
        };
        let paths = fs::read_dir(&self.net_dir)?.flatten().map(|entry| entry.path());
        Ok(paths.filter(|path| is_config(path) && *path != self.own_config()).collect())
    }
}

/// A shared library that this process has loaded.
struct Library<'a> {
    path: &'a str,
    name: &'a str,
}

/// Lists the shared libraries in the text of `/proc/self/maps`, whose sixth column has their paths.
fn mapped_libraries(maps: &str) -> Vec<Library<'_>> {
    let paths: BTreeSet<_> = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).collect();

    let mut libraries = Vec::new();
    for path in paths {
        if let Some((_, name)) = path.rsplit_once('/')
            && name.contains(".so")
        {
            libraries.push(Library { path, name });
        }
    }
    libraries
}

fn copy_and_sync(from: &str, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Checks that `command` starts the copy of weft in `dir`.
fn check_copy_runs(dir: &Path, command: &str) -> io::Result<()> {
    let words: Vec<_> = command.split(' ').collect();
    let output = Command::new(dir.join(words[0])).args(&words[1..]).arg("--help").current_dir(dir).output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("the copy does not run: {}", String::from_utf8_lossy(&output.stderr))));
    }
    Ok(())
}

/// Treats the removal of a missing file as a success.
pub(super) fn absent(removal: io::Result<()>) -> io::Result<()> {
    removal.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_required_plugin_stays_in_the_first_configuration_when_the_original_is_written_again() {
        let dir = tempfile::tempdir().unwrap();
        let [bin_dir, net_dir, netns_dir] = [(); 3].map(|()| dir.path().to_owned());
        let name = "weft-cni".to_owned();
        let node = String::new();
        let agent = Agent { name, node, bin_dir, net_dir, netns_dir, redirect: |_| Ok(()), proxies: None };
        let original = |mtu: u16| {
            let content = json!({"cniVersion": "1.0.0", "plugins": [{"type": "bridge", "mtu": mtu}]}).to_string();
            fs::write(dir.path().join("10-pods.conflist"), content).unwrap();
        };
        let copy = || fs::read_to_string(agent.own_config()).unwrap_or_default();
        fs::write(dir.path().join("bridge"), "").unwrap();
        original(1500);
        agent.add_to_config().unwrap();
        assert_eq!(copy(), "");

        fs::create_dir_all(agent.required_dir().join("uid")).unwrap();
        agent.add_to_config().unwrap();
        original(1400);
        assert!(copy().contains("1500") && copy().contains("weft-cni"), "{}", copy());
        agent.add_to_config().unwrap();
        assert!(copy().contains("1400") && copy().contains("weft-cni"), "{}", copy());

        fs::remove_dir_all(agent.required_dir()).unwrap();
        agent.add_to_config().unwrap();
        assert_eq!(copy(), "");
    }
}
