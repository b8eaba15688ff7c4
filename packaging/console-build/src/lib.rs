//! Build of the console: Rust to WebAssembly, and then `packaging/console-bundler`.
//!
//! `cargo xtask` and the build script of `kvorum-admin-http` both run these steps. Every build compiles this crate before
//! it can start, so it only runs commands, and has no dependencies.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, io};

/// Rust target of the console.
pub const TARGET: &str = "wasm32-unknown-unknown";

/// Names the directory of a bundle for an optimized server to embed. Without it, the server's build script builds one.
pub const BUNDLE_VARIABLE: &str = "KVORUM_CONSOLE_BUNDLE";

/// Makes Leptos erase the types of views. The console then compiles much faster, and is a tenth smaller.
const RUSTFLAGS: &str = "--cfg=erase_components";

/// How the console is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleProfile {
    /// Quick to build, and several times larger.
    Dev,
    /// Optimized for size, and compressed with brotli.
    Dist,
}

impl ConsoleProfile {
    /// Returns the name of the cargo profile.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Dev => "console",
            Self::Dist => "console-dist",
        }
    }
}

/// A build of the console from a checkout, into which it writes nothing.
pub struct ConsoleBuild<'a> {
    /// Root of the repository.
    pub sources: &'a Path,
    /// The target directory that the commands use.
    pub artifacts: &'a Path,
    pub profile: ConsoleProfile,
    /// Creates a command that runs cargo in `sources`.
    pub cargo: &'a dyn Fn() -> Command,
}

impl ConsoleBuild<'_> {
    /// Creates the command that compiles the console to WebAssembly, and installs the Rust target for it.
    ///
    /// # Errors
    /// Fails if the target is missing, and rustup cannot add it.
    pub fn compile(&self) -> io::Result<Command> {
        add_rust_target(TARGET)?;

        let mut cargo = (self.cargo)();
        cargo.args(["build", "--locked", "--package=kvorum-ui"]);
        cargo.args(["--target", TARGET, "--profile", self.profile.name()]);

        let mut flags = vec![RUSTFLAGS.to_owned()];
        if self.profile == ConsoleProfile::Dist {
            flags.extend(path_remapping(self.sources));
        }
        cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
        Ok(cargo)
    }

    /// Brings the directory `bundle` up to date.
    ///
    /// # Errors
    /// Fails with the command that has failed, which has printed the cause.
    pub fn bundle(&self, bundle: &Path) -> io::Result<()> {
        execute(&mut self.compile()?)?;

        let profile = self.profile.name();
        let module = format!("{TARGET}/{profile}/kvorum-ui.wasm");
        let purpose = match self.profile {
            ConsoleProfile::Dev => "--purpose=development",
            ConsoleProfile::Dist => "--purpose=package",
        };

        let mut bundler = (self.cargo)();
        bundler.args(["run", "--locked", "--bin=console-bundler"]);
        if self.profile == ConsoleProfile::Dist {
            bundler.arg("--features=console-bundler/package");

            // Unoptimized, brotli's best compression takes minutes. Its generic code is compiled as part of the bundler.
            for package in ["brotli", "console-bundler"] {
                bundler.arg(format!(
                    "--config=profile.dev.package.{package}.opt-level=1"
                ));
            }
        }
        bundler.args(["--", purpose]);
        bundler.arg("--module").arg(self.artifacts.join(module));
        bundler.arg("--assets").arg(self.sources.join("assets"));
        execute(bundler.arg("--out").arg(bundle))
    }
}

/// Returns the compiler flags that keep the paths of this host out of a shipped binary's panic messages.
#[must_use]
pub fn path_remapping(sources: &Path) -> Vec<String> {
    let cargo_home = cargo_home().map(|home| (home, "/cargo"));
    let prefixes = [(sources.to_owned(), "/kvorum")]
        .into_iter()
        .chain(cargo_home);
    prefixes
        .map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display()))
        .collect()
}

/// Returns the directory with cargo's downloads and configuration.
#[must_use]
pub fn cargo_home() -> Option<PathBuf> {
    let configured = env::var_os("CARGO_HOME").map(PathBuf::from);
    configured.or_else(|| Some(env::home_dir()?.join(".cargo")))
}

/// Installs Rust's standard library for a target with rustup, unless the compiler has it.
///
/// # Errors
/// Fails with the command that installs it, if it is still missing.
pub fn add_rust_target(target: &str) -> io::Result<()> {
    if has_rust_target(target)? {
        return Ok(());
    }

    eprintln!("installing the Rust target {target} with rustup");
    let added = execute(Command::new("rustup").args(["target", "add", target]));

    // rustup also succeeds if the compiler is not one of its own.
    if has_rust_target(target)? {
        return Ok(());
    }

    let cause = added.err().map(|error| format!(" ({error})"));
    Err(io::Error::other(format!(
        "the Rust standard library for {target} is missing{}; run `rustup target add {target}`, or install it from \
         where this toolchain came",
        cause.unwrap_or_default()
    )))
}

fn has_rust_target(target: &str) -> io::Result<bool> {
    let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| OsString::from("rustc")));
    rustc.args(["--print=target-libdir", "--target", target]);

    let printed = rustc
        .output()
        .map_err(|error| start_error(&rustc, &error))?;
    Ok(Path::new(String::from_utf8_lossy(&printed.stdout).trim()).is_dir())
}

/// Runs a command to completion.
///
/// # Errors
/// Fails unless it exits with status 0.
pub fn execute(command: &mut Command) -> io::Result<()> {
    let status = command
        .status()
        .map_err(|error| start_error(command, &error))?;
    if status.success() {
        return Ok(());
    }

    let line = command_line(command);
    Err(io::Error::other(format!("`{line}` failed ({status})")))
}

fn start_error(command: &Command, error: &io::Error) -> io::Error {
    let line = command_line(command);
    io::Error::new(error.kind(), format!("failed to start `{line}`: {error}"))
}

/// Returns a command as a message shows it.
#[must_use]
pub fn command_line(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name();
    let words: Vec<_> = program
        .into_iter()
        .chain(command.get_args())
        .map(|word| word.to_string_lossy())
        .collect();
    words.join(" ")
}
