//! Boots the Debian package under an old kernel in QEMU. Containers cannot replace this, because they share the host's.
//!
//! The guest needs neither KVM nor a network. At each boot, it runs the phase of `guest.sh` that its kernel command line
//! names, and reports on the serial console. The host then cuts the power.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, create_empty_dir, execute, write};

pub(crate) const TOOLS: &[Tool] = &[
    install::MMDEBSTRAP,
    Tool::debian("mkfs.ext4", "e2fsprogs"),
    Tool::debian("qemu-system-x86_64", "qemu-system-x86"),
];

/// Debian 11 has Linux 5.10 and systemd 247. Older releases are no longer on Debian's mirrors.
const RELEASE: &str = "bullseye";
const PACKAGES: &str = "curl,dbus,linux-image-cloud-amd64,systemd-sysv,udev";

const PHASES: [&str; 4] = ["first_boot", "fill_disk", "free_disk", "last_boot"];
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);

const UNIT: &str = "\
[Service]
ExecStart=/bin/sh /root/guest.sh
PassEnvironment=PHASE ACKNOWLEDGED
StandardOutput=file:/dev/ttyS0
";

/// Runs all phases with a package for x86-64. Requires root.
pub(crate) fn run(repo: &Workspace, package: &Path) -> Result<()> {
    let dir = repo.target("kernel");
    create_disk(repo, &dir, package)?;

    let mut acknowledged = 0;
    for phase in PHASES {
        let log = dir.join(format!("{phase}.log"));
        acknowledged = boot(&dir, phase, acknowledged, File::create(&log)?)
            .with_context(|| format!("the phase {phase} failed; see {}", log.display()))?;
        eprintln!("kernel: {phase} passed; cut the power after {acknowledged} writes");
    }

    fs::remove_file(dir.join("disk.img")).context("failed to remove the guest's disk")
}

fn create_disk(repo: &Workspace, dir: &Path, package: &Path) -> Result<()> {
    let root = dir.join("root");
    install::debian_root(repo, &root, RELEASE, PACKAGES)?;

    fs::copy(package, root.join("root/kvorum.deb")).context("failed to copy the package")?;
    write(&root.join("root/guest.sh"), include_str!("guest.sh"))?;
    write(&root.join("etc/systemd/system/guest.service"), UNIT)?;
    write(&root.join("etc/hostname"), "guest\n")?;

    // The network card never gets an address, and a hardened host has no user namespaces.
    create_empty_dir(&root.join("etc/systemd/network"))?;
    write(
        &root.join("etc/systemd/network/lan.network"),
        "[Match]\nName=e*\n[Network]\nDHCP=yes\n",
    )?;
    write(
        &root.join("etc/sysctl.d/hardened.conf"),
        "user.max_user_namespaces = 0\n",
    )?;

    let mut mkfs = repo.command("mkfs.ext4");
    execute(
        mkfs.args(["-qF", "-d", "root", "disk.img", "3G"])
            .current_dir(dir),
    )
}

/// Runs one phase, and returns the number of writes that the guest had acknowledged when it lost power.
fn boot(dir: &Path, phase: &str, mut acknowledged: u64, mut log: File) -> Result<u64> {
    let parameters = format!(
        "root=/dev/vda rw console=ttyS0 quiet mitigations=off no_timer_check systemd.show_status=no \
         systemd.mask=serial-getty@ttyS0.service systemd.wants=guest.service PHASE={phase} ACKNOWLEDGED={acknowledged}"
    );
    let mut qemu = Command::new("qemu-system-x86_64")
        .current_dir(dir)
        .args([
            "-nodefaults",
            "-display",
            "none",
            "-serial",
            "stdio",
            "-m",
            "1G",
        ])
        .args([
            "-kernel",
            "root/vmlinuz",
            "-initrd",
            "root/initrd.img",
            "-append",
            &parameters,
        ])
        .args([
            "-drive",
            "file=disk.img,format=raw,if=virtio",
            "-device",
            "virtio-net-pci,romfile=",
        ])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .context("failed to start QEMU")?;
    let console = BufReader::new(qemu.stdout.take().expect("is piped"));

    // Killing QEMU loses the guest's page cache. The console is read to its end, so that the last writes count too.
    let (cut_power, requested) = mpsc::channel();
    let switch = thread::spawn(move || {
        let _ = requested.recv_timeout(PHASE_TIMEOUT);
        qemu.kill().and_then(|()| qemu.wait())
    });

    let mut status = None;
    for line in console.split(b'\n') {
        let line = String::from_utf8_lossy(&line?).trim().to_owned();
        writeln!(log, "{line}")?;

        match line.split_once(' ') {
            // The last line may be truncated.
            Some(("acknowledged", number)) => {
                acknowledged = acknowledged.max(number.parse().unwrap_or(0))
            }
            Some(("finished", code)) => {
                status = Some(code.to_owned());
                cut_power.send(())?;
            }
            _ => {}
        }
    }

    drop(cut_power);
    switch.join().expect("killing a process does not panic")?;
    match status.as_deref() {
        Some("0") => Ok(acknowledged),
        Some(code) => bail!("the guest's script exited with {code}"),
        None => bail!("the guest did not finish"),
    }
}
