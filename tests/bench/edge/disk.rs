//! Members on their own block devices, whose writes can be counted and stalled.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kvorum_tests::cleanup::Cleanup;

use super::Trial;
use crate::server::{self, Server};

/// The image is sparse.
const IMAGE_BYTES: u64 = 2 << 30;
/// The unit of a block device's `stat` file, whatever its sector size.
const SECTOR_BYTES: u64 = 512;
/// Lazy initialization would write to the device during the measurement.
const EXT4_OPTIONS: &str = "-q -b 4096 -O has_journal -E lazy_itable_init=0,lazy_journal_init=0";
/// Unmounting also detaches the loop device. It is lazy, because a killed server may still be exiting.
const CLEANUP: &str = r#"if mountpoint -q "$1"; then fsfreeze --unfreeze "$1" 2>/dev/null; umount --lazy "$1"; fi; rm -f "$1.img""#;

#[derive(Clone, Copy, Debug)]
pub(super) enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
}

impl FileSystem {
    fn mkfs(self) -> Command {
        let (program, options) = match self {
            Self::Ext4 => ("mkfs.ext4", EXT4_OPTIONS),
            Self::Xfs => ("mkfs.xfs", "-q"),
            Self::Btrfs => ("mkfs.btrfs", "-q"),
        };
        let mut command = Command::new(program);
        command.args(options.split(' '));
        command
    }
}

/// A server with one disk per member. The servers' own log output is not on these disks.
pub(super) struct ServerOnDisks {
    /// Declared first, so that it stops before the disks are unmounted.
    pub(super) server: Server,
    pub(super) disks: Vec<Disk>,
}

impl ServerOnDisks {
    pub(super) fn start(trial: &Trial, members: usize) -> Result<Self> {
        let start = || Server::start(trial.binary.clone(), trial.dir, members, false);
        Self::start_with(trial, members, start)
    }

    /// Mounts disks with ext4, and then calls `start`.
    pub(super) fn start_with(
        trial: &Trial,
        members: usize,
        start: impl FnOnce() -> Result<Server>,
    ) -> Result<Self> {
        Self::start_on(FileSystem::Ext4, trial, members, start)
    }

    pub(super) fn start_on(
        file_system: FileSystem,
        trial: &Trial,
        members: usize,
        start: impl FnOnce() -> Result<Server>,
    ) -> Result<Self> {
        let disks = server::data_dirs(trial.dir, members)
            .map(|dir| Disk::mount(dir, file_system))
            .collect::<Result<_>>()?;
        let server = start()?;
        Ok(Self { server, disks })
    }

    /// Returns the bytes written to all disks so far.
    pub(super) fn written_bytes(&self) -> Result<u64> {
        self.disks.iter().map(Disk::written_bytes).sum()
    }
}

/// A file system on a loop device, removed on drop.
pub(super) struct Disk {
    mount_point: PathBuf,
    cleanup: Cleanup,
}

impl Disk {
    fn mount(mount_point: PathBuf, file_system: FileSystem) -> Result<Self> {
        fs::create_dir_all(&mount_point)
            .with_context(|| format!("failed to create {}", mount_point.display()))?;
        let cleanup = Cleanup::register(CLEANUP, &mount_point)?;
        let disk = Self {
            mount_point,
            cleanup,
        };

        let image = disk.mount_point.with_extension("img");
        File::create(&image)
            .and_then(|file| file.set_len(IMAGE_BYTES))
            .with_context(|| format!("failed to create {}", image.display()))?;
        disk.execute(file_system.mkfs().arg(&image))?;
        disk.execute(
            Command::new("mount")
                .args(["-o", "loop"])
                .args([&image, &disk.mount_point]),
        )?;

        if matches!(file_system, FileSystem::Ext4) {
            fs::remove_dir(disk.mount_point.join("lost+found"))?;
        }
        fs::set_permissions(&disk.mount_point, Permissions::from_mode(0o700))?;
        Ok(disk)
    }

    /// Returns the bytes written to the device, after flushing dirty pages so that they are included.
    fn written_bytes(&self) -> Result<u64> {
        let root = File::open(&self.mount_point)?;
        rustix::fs::syncfs(&root).context("failed to sync the file system")?;

        // Btrfs gives its files an anonymous device.
        let mut findmnt = Command::new("findmnt");
        findmnt.args(["--noheadings", "--output=SOURCE"]);
        let source = self.execute(findmnt.arg(&self.mount_point))?;
        let device = fs::metadata(source.trim())?.rdev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let path = Path::new("/sys/dev/block").join(format!("{major}:{minor}/stat"));
        let stat = fs::read_to_string(&path)
            .with_context(|| format!("failed to read {}", path.display()))?;
        parse_written_bytes(&stat).with_context(|| format!("invalid content of {}", path.display()))
    }

    /// Blocks all writes to the file system for `duration`.
    pub(super) fn stall(&self, duration: Duration) -> Result<()> {
        self.execute(
            Command::new("fsfreeze")
                .arg("--freeze")
                .arg(&self.mount_point),
        )?;
        thread::sleep(duration);
        self.execute(
            Command::new("fsfreeze")
                .arg("--unfreeze")
                .arg(&self.mount_point),
        )?;
        Ok(())
    }

    /// Runs a command, and returns its output. The cleanup waits for it, so that it cannot freeze or mount the disk afterward.
    fn execute(&self, command: &mut Command) -> Result<String> {
        let output = command
            .stdin(self.cleanup.postpone()?)
            .output()
            .with_context(|| {
                format!("failed to run {command:?}; install util-linux, e2fsprogs, xfsprogs and btrfs-progs")
            })?;
        ensure!(
            output.status.success(),
            "{command:?} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn parse_written_bytes(stat: &str) -> Option<u64> {
    let sectors: u64 = stat.split_ascii_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_written_sectors() {
        assert_eq!(
            parse_written_bytes("  1 2 3 4 5 6 70 8 0 10 11\n"),
            Some(70 * 512)
        );
        assert_eq!(parse_written_bytes("1 2 3"), None);
    }
}
