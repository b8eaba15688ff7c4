//! Processor architectures of the packages, and the tools to cross-compile and emulate them.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use object::elf::{PT_INTERP, ProgramHeader64};
use object::read::elf::{ElfFile64, ProgramHeader as _};
use object::{Architecture as Processor, Endianness, Object as _};

use crate::install::{self, Tool};
use crate::workspace::{Workspace, read};

/// C compiler for the host's own architecture.
pub(crate) const MUSL_GCC: Tool = Tool::debian("musl-gcc", "musl-tools");

/// Processor architecture that packages are built for.
#[derive(Debug)]
pub(crate) struct Architecture {
    /// Name in Rust, in RPM packages and in file names.
    pub(crate) name: &'static str,
    /// Name in container images and in Debian.
    pub(super) image_name: &'static str,
    /// Always musl: even a statically linked glibc loads the host's NSS modules to resolve a name, and crashes on them.
    pub(super) target: &'static str,
    /// Must have musl's headers: with those of glibc, mimalloc calls functions that musl lacks.
    cross_compiler: Tool,
    emulator: Tool,
}

const X86_64: Architecture = Architecture {
    name: "x86_64",
    image_name: "amd64",
    target: "x86_64-unknown-linux-musl",
    cross_compiler: Tool::debian("x86_64-linux-musl-gcc", "musl-dev:amd64"),
    emulator: Tool::debian("qemu-x86_64-static", "qemu-user-static"),
};

const AARCH64: Architecture = Architecture {
    name: "aarch64",
    image_name: "arm64",
    target: "aarch64-unknown-linux-musl",
    cross_compiler: Tool::debian("aarch64-linux-musl-gcc", "musl-dev:arm64"),
    emulator: Tool::debian("qemu-aarch64-static", "qemu-user-static"),
};

impl Architecture {
    /// All architectures that have packages.
    pub(crate) const ALL: [Self; 2] = [X86_64, AARCH64];

    /// Returns the architecture with this name in Rust.
    pub(super) fn named(name: &str) -> Result<Self> {
        Self::ALL
            .into_iter()
            .find(|known| known.name == name)
            .with_context(|| format!("no packages for {name:?}: use x86_64 or aarch64"))
    }

    pub(crate) fn of_host() -> Result<Self> {
        Self::named(std::env::consts::ARCH)
    }

    /// Returns the architecture that a static binary was built for.
    pub(super) fn of(binary: &Path) -> Result<Self> {
        match require_static(binary)? {
            Processor::X86_64 => Ok(X86_64),
            Processor::Aarch64 => Ok(AARCH64),
            other => bail!("no packages for {other:?}"),
        }
    }

    fn is_native(&self) -> bool {
        self.name == std::env::consts::ARCH
    }

    /// Creates a command that runs a binary of this architecture, in an emulator if the host needs one.
    pub(crate) fn command(&self, repo: &Workspace, binary: &Path) -> Result<Command> {
        if self.is_native() {
            return Ok(Command::new(binary));
        }

        install::check(repo, &[self.emulator])?;
        let mut command = Command::new(self.emulator.program);
        command.arg(binary);
        Ok(command)
    }

    /// Returns the tools that the host needs to build for this architecture.
    pub(crate) fn tools(&self) -> Vec<Tool> {
        if self.is_native() {
            vec![MUSL_GCC]
        } else {
            // The emulator is needed only after the build, which is too late to learn that it is missing.
            vec![self.cross_compiler, self.emulator]
        }
    }

    /// Installs the Rust target. Fails with the names of the other [`tools`](Self::tools) if any are missing.
    pub(crate) fn check_toolchain(&self, repo: &Workspace) -> Result<()> {
        match install::check(repo, &self.tools()) {
            Ok(()) => Ok(console_build::add_rust_target(self.target)?),
            Err(missing) if self.is_native() => Err(missing),
            Err(missing) => bail!(
                "{missing}\nDebian has the compiler only after `dpkg --add-architecture {}`.",
                self.image_name
            ),
        }
    }

    /// Makes a cargo command build for this architecture.
    pub(super) fn configure(&self, cargo: &mut Command) {
        let target = self.target;
        cargo.args(["--target", target]);

        if self.is_native() {
            cargo.env(format!("CC_{target}"), MUSL_GCC.program);
        } else {
            cargo.env(format!("CC_{target}"), self.cross_compiler.program);
            cargo.args(["--config", &format!("target.{target}.linker='rust-lld'")]);
        }
    }
}

/// Returns the processor architecture of a binary. Fails if the binary is linked dynamically.
pub(super) fn require_static(binary: &Path) -> Result<Processor> {
    let bytes = read(binary)?;
    let file = ElfFile64::<Endianness>::parse(bytes.as_slice())
        .with_context(|| format!("{} is not a 64-bit Linux binary", binary.display()))?;

    let is_interpreter = |header: &ProgramHeader64<_>| header.p_type(file.endian()) == PT_INTERP;
    let is_dynamic = file.elf_program_headers().iter().any(is_interpreter);
    ensure!(!is_dynamic, "{} is linked dynamically", binary.display());

    Ok(file.architecture())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use object::elf::{EM_AARCH64, EM_X86_64, Machine, PT_INTERP, PT_LOAD, ProgramType};

    use super::*;
    use crate::dist::container_image::{self, Image};

    /// Returns an ELF file that consists only of headers, with one segment.
    fn elf_file(machine: Machine, segment: ProgramType) -> Vec<u8> {
        const HEADER: u8 = 64;
        const SEGMENT: u8 = 56;

        let mut bytes = vec![0; usize::from(HEADER + SEGMENT)];
        // 64 bits, little endian, version 1.
        bytes[..7].copy_from_slice(b"\x7fELF\x02\x01\x01");
        bytes[18..20].copy_from_slice(&machine.0.to_le_bytes());

        // Offset, size and number of the program headers.
        bytes[32] = HEADER;
        bytes[54] = SEGMENT;
        bytes[56] = 1;
        bytes[64..68].copy_from_slice(&segment.0.to_le_bytes());
        bytes
    }

    #[test]
    fn image_architecture_matches_binary() {
        let dir = std::env::temp_dir().join(format!("kvorum-dist-{}", std::process::id()));
        fs::create_dir_all(dir.join("licenses")).expect("a directory");
        let server = dir.join("kvorum");
        let image = dir.join("image");
        for (machine, name) in [(EM_X86_64, "amd64"), (EM_AARCH64, "arm64")] {
            fs::write(&server, elf_file(machine, PT_LOAD)).expect("a server");
            container_image::write(Image::Kvorum, &dir, "1", 0, &image).expect("an image");
            let image = fs::read(&image).expect("the image");
            let entry = format!(r#""architecture":"{name}""#);
            assert!(String::from_utf8_lossy(&image).contains(&entry), "{name}");
        }

        // `ldd` would report any binary for another architecture as not dynamic.
        fs::write(&server, elf_file(EM_AARCH64, PT_INTERP)).expect("a server");
        Architecture::of(&server).expect_err("a server that needs shared libraries");
        fs::remove_dir_all(&dir).expect("remove the directory");
    }
}
