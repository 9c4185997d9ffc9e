//! Writes the files of `weft init` into the configuration directory: all of them or none.

use std::fs::{self, DirBuilder, Metadata, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use weft_client::failure::{Context, Failure};
use weft_model::intention::DefaultPolicy;
use weft_settings::Flags;

use super::files::{File, Installation};

pub(super) fn write(installation: &Installation, files: &[File]) -> Result<(), Failure> {
    let Installation { config_dir, data_dir, .. } = installation;
    if let Some(file) = files.iter().map(|file| config_dir.join(file.name)).find(|file| file.exists()) {
        return Err(Failure::new(format!(
            "{} exists already, and new secrets would lock out a running datacenter: choose another --config-dir",
            file.display()
        )));
    }
    if data_dir.join("node-id").exists() || data_dir.join("raft").exists() {
        return Err(Failure::new(format!(
            "{} has the data of an agent: choose another --data-dir",
            data_dir.display()
        )));
    }
    if config_dir.starts_with(data_dir) {
        return Err(Failure::new("--config-dir: the sealing key must be outside --data-dir: choose another directory"));
    }

    let mut written = Vec::new();
    let outcome = create_all(config_dir, files, &mut written)
        .context(format!("cannot write to --config-dir {}", config_dir.display()))
        .and_then(|()| check(installation, files));
    if outcome.is_err() {
        // The first error is the one to report.
        for file in &written {
            drop(fs::remove_file(file));
        }
    }
    outcome
}

fn create_all(dir: &Path, files: &[File], written: &mut Vec<PathBuf>) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let of_dir = fs::metadata(dir)?;
    for File { name, text, .. } in files {
        let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(dir.join(name))?;
        written.push(dir.join(name));
        admit_agent(&file, &of_dir)?;
        writeln!(file, "{text}")?;
        file.sync_all()?;
    }
    fs::File::open(dir)?.sync_all()
}

/// Lets an agent that does not run as root read a file that root has written: the agent's user owns the directory, or is
/// in the group of a directory that is closed to others, as that of the Debian package is.
fn admit_agent(file: &fs::File, dir: &Metadata) -> std::io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    fchown(file, Some(dir.uid()), Some(dir.gid()))?;
    if dir.mode() & 0o047 == 0o040 { file.set_permissions(Permissions::from_mode(0o640)) } else { Ok(()) }
}

/// Loads the directory as an agent does: its other files must not override the new ones.
fn check(installation: &Installation, files: &[File]) -> Result<(), Failure> {
    let dir = &installation.config_dir;
    // The directory may be meant for another machine, and this one may have no address.
    let flags = Flags { config: vec![dir.clone()], advertise: Some("127.0.0.1".to_owned()), ..Flags::default() };
    let config = weft_settings::load(&flags).map_err(|faults| faults.to_string().trim_end().to_owned());
    let config = config.context("the configuration would be invalid, so nothing was written")?;

    let is_new = |secret: &weft_model::secret::Secret| files.iter().any(|file| file.text == secret.reveal().trim());
    let kept = [
        ("datacenter", config.node.datacenter == installation.datacenter),
        ("data_dir", config.data_dir.as_ref() == Some(&installation.data_dir)),
        ("encrypt", config.security.encrypt.as_ref().is_some_and(is_new)),
        ("acl", config.acl.enabled && config.acl.default_policy == DefaultPolicy::Deny),
        ("acl.tokens.initial_management", config.acl.initial_management.as_ref().is_none_or(is_new)),
        ("default_intention_policy", config.default_policy == DefaultPolicy::Deny),
    ];

    match kept.into_iter().find(|(_, is_kept)| !is_kept) {
        Some((key, _)) => Err(Failure::new(format!(
            "another file in {} sets {key} differently, so nothing was written: remove that setting",
            dir.display()
        ))),
        None => Ok(()),
    }
}
