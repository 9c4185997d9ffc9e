//! A small ext4 file system on a loop device, for the data of one server. A simulated power failure loses everything
//! that was not synced.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::shell;

/// The directory for a server's data, and the file system below it.
#[derive(Clone, Debug)]
pub enum Disk {
    /// A directory on the machine's file system, without simulated power failures.
    Folder(PathBuf),
    /// A separate file system in the file `image`.
    Image { image: PathBuf, mount: PathBuf, tool: PathBuf },
}

impl Disk {
    /// Creates and mounts a new file system. Its image file is beside the mount point.
    ///
    /// # Errors
    /// When the file system cannot be created or mounted.
    pub fn image(dir: &Path, name: &str, mib: u64, tool: &Path) -> Result<Self> {
        let image = dir.join(format!("{name}.img"));
        let mount = dir.join(name);
        std::fs::create_dir_all(&mount)?;
        std::fs::File::create(&image)?.set_len(mib << 20)?;
        shell::run("mkfs.ext4", &["-q".as_ref(), "-m".as_ref(), "0".as_ref(), image.as_os_str()])?;
        let disk = Self::Image { image, mount, tool: tool.to_owned() };
        disk.mount()?;
        Ok(disk)
    }

    /// Creates a plain directory for a server's data.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn folder(dir: &Path, name: &str) -> Result<Self> {
        let path = dir.join(name);
        std::fs::create_dir_all(&path)?;
        Ok(Self::Folder(path))
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Folder(path) => path,
            Self::Image { mount, .. } => mount,
        }
    }

    /// Whether a power failure of this disk can be simulated.
    #[must_use]
    pub fn has_power(&self) -> bool {
        matches!(self, Self::Image { .. })
    }

    /// Simulates a power failure: from now on nothing is written to the disk, not even the file system's journal.
    ///
    /// # Errors
    /// When the file system cannot be shut down, or the disk is a plain directory.
    pub fn cut_power(&self) -> Result<()> {
        match self {
            Self::Folder(path) => anyhow::bail!(
                "cannot simulate a power failure for {}: it is a plain directory, not a separate file system",
                path.display()
            ),
            Self::Image { mount, tool, .. } => {
                shell::run(&tool.to_string_lossy(), &["goingdown".as_ref(), mount.as_os_str()]).map(drop)
            }
        }
    }

    /// Mounts the file system again after a power failure, in the state that was on the disk. The server must have
    /// exited. This call blocks.
    ///
    /// # Errors
    /// When a process still uses the file system, or it cannot be mounted.
    #[expect(clippy::disallowed_methods, reason = "callers are on a thread that may block")]
    pub fn power_on(&self) -> Result<()> {
        let Self::Image { mount, .. } = self else { return Ok(()) };
        // Unmounting fails until the kernel has closed the files of the killed server, which may take a moment.
        let mut last = Ok(String::new());
        for _ in 0..50 {
            last = shell::run("umount", &[mount]);
            if last.is_ok() {
                return self.mount();
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        last.map(drop).context("unmount the disk after a power failure")
    }

    fn mount(&self) -> Result<()> {
        let Self::Image { image, mount, .. } = self else { return Ok(()) };
        shell::run("mount", &["-o".as_ref(), "loop,noatime".as_ref(), image.as_os_str(), mount.as_os_str()]).map(drop)
    }
}
