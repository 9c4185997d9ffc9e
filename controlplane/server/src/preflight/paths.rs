//! Checks the directories and files to which an agent writes, without writing to them.

use std::io;
use std::path::{Path, PathBuf, absolute};

use anyhow::Context as _;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use weft_membership::formation::{self, data_dir_check};
use weft_membership::node;
use weft_settings::{AuditSink, Config};

use super::{Cause, Findings};
use crate::{client_agent, joining, log, unix_socket};

/// Checks that the agent can use the files and directories that its configuration names.
pub(super) fn check(config: &Config, findings: &mut Findings) {
    if let Some(file) = &config.log.file {
        let checked = writable_directory(&log::directory(file));
        findings.record(Cause::Machine, checked.with_context(|| format!("log_file {}", file.path.display())));
    }

    for sink in &config.audit_sinks {
        findings.record(Cause::Machine, check_audit_sink(sink));
    }

    if let Some(file) = &config.pid_file {
        findings.record(Cause::Machine, writable_file(file).with_context(|| format!("pid_file {}", file.display())));
    }

    if let Some(socket) = &config.http.socket {
        let checked = writable_directory(socket.path.parent().unwrap_or(&socket.path));
        findings.record(Cause::Machine, checked.with_context(|| format!("the HTTP socket {}", socket.path.display())));
        findings.record(Cause::Machine, unix_socket::check(socket));
    }

    if let Some(machine) = &config.machine
        && !machine.service_token_dir.is_dir()
    {
        let dir = &machine.service_token_dir;
        let checked = creatable_directory(dir);
        findings.record(Cause::Machine, checked.with_context(|| format!("service_token_dir {}", dir.display())));
    }

    if let Some(dir) = &config.data_dir
        && let Err(error) = check_data_dir(config, dir)
    {
        // Another user may have access, but nobody can start with the data of another program, datacenter or role.
        let is_inaccessible = error.chain().any(<dyn std::error::Error>::is::<io::Error>);
        findings.record(if is_inaccessible { Cause::Machine } else { Cause::Incomplete }, Err(error));
    }
}

fn check_audit_sink(sink: &AuditSink) -> anyhow::Result<()> {
    let (path, checked) = match sink {
        AuditSink::File { file, .. } if file.path.is_file() && !file.path.is_symlink() => {
            // Rotation needs the directory.
            (&file.path, writable(&file.path).and(writable_directory(&log::directory(file))))
        }
        AuditSink::File { file, .. } if file.path.exists() => (&file.path, writable_file(&file.path)),
        AuditSink::File { file, .. } => (&file.path, creatable_directory(&log::directory(file))),
        AuditSink::Journal(socket) => (socket, writable(socket)),
        AuditSink::Stdout => return Ok(()),
    };
    checked.with_context(|| format!("audit.sink {}", path.display()))
}

fn check_data_dir(config: &Config, dir: &Path) -> anyhow::Result<()> {
    creatable_directory(dir).with_context(|| data_dir_check::unusable(dir))?;

    let datacenter = config.node.datacenter.as_str();
    if config.server {
        formation::inspect(dir, datacenter, joining::rejoin(config), &|entry| is_configured(config, entry))?;
    } else {
        client_agent::inspect_data_dir(dir, datacenter)?;
    }

    // A server that joins as a new one may give up its node ID.
    if !config.cluster.rejoin_as_new {
        node::known_id(&config.node, Some(dir))?;
    }
    Ok(())
}

/// Whether an entry of the data directory is, or contains, a file that the configuration names. Users of Consul often
/// keep certificates and logs there.
fn is_configured(config: &Config, entry: &Path) -> bool {
    let Ok(entry) = absolute(entry) else {
        return false;
    };
    configured_paths(config).iter().filter_map(|path| absolute(path).ok()).any(|path| path.starts_with(&entry))
}

fn configured_paths(config: &Config) -> Vec<PathBuf> {
    let mut paths = config.source.config.clone();
    paths.extend(config.written.paths());
    if let Some(socket) = &config.http.socket {
        paths.push(socket.path.clone());
    }
    if let Some(file) = &config.log.file {
        paths.extend(log::existing_files(file));
    }
    for sink in &config.audit_sinks {
        if let AuditSink::File { file, .. } = sink {
            paths.push(file.path.clone());
            paths.extend(log::existing_files(file));
        }
    }
    paths
}

/// Checks a directory that the agent creates with its parents if it does not exist.
fn creatable_directory(dir: &Path) -> io::Result<()> {
    let existing = dir.ancestors().find(|ancestor| ancestor.exists());
    writable_directory(existing.unwrap_or(Path::new(".")))
}

fn writable_file(file: &Path) -> io::Result<()> {
    if file.is_dir() {
        return Err(Errno::ISDIR.into());
    }
    if file.exists() {
        return writable(file);
    }
    writable_directory(file.parent().unwrap_or(file))
}

fn writable_directory(dir: &Path) -> io::Result<()> {
    // With the dot, the call fails for a regular file, and an empty path is the working directory.
    writable(&dir.join("."))
}

fn writable(path: &Path) -> io::Result<()> {
    match accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS) {
        Err(error @ (Errno::ACCESS | Errno::NOENT | Errno::NOTDIR | Errno::ROFS)) => Err(error.into()),
        // Other errors say nothing about the path: a container's filter of system calls may refuse the call itself.
        Ok(()) | Err(_) => Ok(()),
    }
}
