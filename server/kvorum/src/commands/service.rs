//! Service of this machine, as the packages install it: its settings, its files, and its start.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown, lchown};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use kvorum_console::admin_socket::{self, StatusReport};
use kvorum_member::offline::check_empty;
use kvorum_pki::shell_quote;

use crate::commands::output::progress::Progress;
use crate::config::{self, CONFIG, Config, DATA_DIR};
use crate::host::file_owner::{ids, user};
use crate::host::own_address;
use crate::listeners;

const UNIT: &str = "kvorum.service";
const UNIT_DIRS: [&str; 3] = [
    "/etc/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// Configuration file in the unit.
pub(super) const CONFIG_FILE: &str = "/etc/kvorum/kvorum.toml";
/// User of the unit.
const USER: &str = "kvorum";
/// Interval at which a starting service is looked at.
const LOOK: Duration = Duration::from_millis(200);

/// Flags with their values.
pub(super) type Flags = Vec<(&'static str, String)>;

/// Returns `true` if root runs this command on a machine with the service.
pub(super) fn is_ours() -> bool {
    rustix::process::geteuid().is_root() && is_installed()
}

/// Returns `true` on a machine with the service.
pub(super) fn is_installed() -> bool {
    sd_notify::booted().unwrap_or_default()
        && UNIT_DIRS
            .iter()
            .any(|dir| Path::new(dir).join(UNIT).exists())
}

/// Returns `true` if the flags and variables of a command mean the member of the service, and not one of their own.
pub(super) fn is_meant(flags: &Flags) -> bool {
    let own = |key: &config::ConfigOption| std::env::var_os(key.variable()).is_some();
    let has = |name, value| {
        flags
            .iter()
            .any(|(key, given)| *key == name && given != value)
    };
    !has(CONFIG.name, CONFIG_FILE)
        && !has(DATA_DIR, config::DATA_DIR_DEFAULT)
        && !own(&CONFIG)
        && !config::KEYS.iter().any(own)
}

/// Reads the settings that the service will have. It remembers an address and a name, and no other flags.
///
/// # Errors
/// Returns an error with all problems of the settings.
pub(super) fn settings(flags: &Flags) -> Result<Config, String> {
    let kept = [CONFIG.name, DATA_DIR, config::NAME, config::ADVERTISE];
    if let Some((name, _)) = flags.iter().find(|(name, _)| !kept.contains(name)) {
        return Err(format!(
            "--{name}: the service starts without flags: set {name} in {CONFIG_FILE}, and repeat this without --{name}"
        ));
    }

    let mut flags = flags.clone();
    if !flags.iter().any(|(name, _)| *name == CONFIG.name) {
        flags.push((CONFIG.name, CONFIG_FILE.to_owned()));
    }

    let none = std::iter::empty::<(OsString, OsString)>();
    config::read(flags, none).map_err(|problems| config::describe(&problems))
}

/// Checks that the service can use its ports, and creates its data directory.
///
/// # Errors
/// Returns an error with the remedy if something is in the way.
pub(super) fn prepare(settings: &Config) -> Result<(), String> {
    if show()?.is("active") {
        return Err("the service runs already: `kvorum status` shows its cluster".to_owned());
    }
    // Ends a service that fails and starts again and again.
    systemctl(&["stop", UNIT])?;
    check_ports(settings)?;
    create_data_dir(&settings.data_dir)
}

/// Checks that no other program uses the addresses of a member that does not run.
///
/// # Errors
/// Returns an error with the remedy if something is in the way.
pub(super) fn check_ports(settings: &Config) -> Result<(), String> {
    listeners::bind(settings).map(drop).map_err(|failed| {
        let remedy = format!("set another {} in {CONFIG_FILE}", failed.key);
        own_address::describe(&failed, &remedy)
    })
}

/// Creates the data directory for the user of the service, or hands over an empty one.
fn create_data_dir(dir: &Path) -> Result<(), String> {
    let shown = dir.display();
    let failed = |error| format!("{shown}: {error}");
    let (uid, gid) = ids(USER).ok_or("there is no user kvorum: install the package again")?;
    match dir.metadata() {
        Ok(found) if found.uid() == uid => return Ok(()),
        Ok(found) if check_empty(dir).is_err() => {
            return Err(format!(
                "{shown} belongs to user {}, and the service runs as user {USER}: chown -R {USER}: {}",
                user(found.uid()),
                shell_quote(&dir.to_string_lossy())
            ));
        }
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut builder = DirBuilder::new();
            builder
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .map_err(failed)?;
        }
        Err(error) => return Err(failed(error)),
    }

    chown(dir, Some(uid), Some(gid)).map_err(failed)
}

/// Creates the data of the first member of a cluster with `make`, then starts the service.
///
/// Root runs `make`, as backups, keys and an etcd's data may be readable for root only. No other user can write to the
/// directory in that time.
///
/// # Errors
/// Returns the error of `make`, or one with the remedy if something is in the way.
pub(super) fn start_with(
    settings: &Config,
    make: impl FnOnce(&Config) -> Result<String, String>,
) -> Result<String, String> {
    let dir = &settings.data_dir;
    if check_empty(dir).is_err() {
        let free = |name: &String| !Path::new(name).exists();
        let mut names = (1..).map(|number| format!("{}.old{number}", dir.display()));
        return Err(format!(
            "{} has data, which nothing here deletes. To replace it, move it away:\n  systemctl stop kvorum\n  mv {} {}",
            dir.display(),
            shell_quote(&dir.to_string_lossy()),
            shell_quote(&names.find(free).unwrap_or_default())
        ));
    }

    prepare(settings)?;
    let owner = ids(USER).ok_or("there is no user kvorum: install the package again")?;
    let failed = |error| format!("{}: {error}", dir.display());
    hand_over(dir, (0, 0)).map_err(failed)?;

    let made = make(settings);
    hand_over(dir, owner).map_err(failed)?;
    let made = made?;
    start(settings, |_| true)?;
    Ok(made)
}

/// Gives a directory to a user with everything in it, itself last.
fn hand_over(path: &Path, (uid, gid): (u32, u32)) -> std::io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            hand_over(&entry?.path(), (uid, gid))?;
        }
    }
    lchown(path, Some(uid), Some(gid))
}

/// Enables and starts the service, and waits until its member has reached a state. Shows what it waits for.
///
/// # Errors
/// Returns an error with the last words of the service if it does not start.
pub(super) fn start(
    settings: &Config,
    has_reached: impl Fn(&StatusReport) -> bool,
) -> Result<StatusReport, String> {
    systemctl(&["--quiet", "enable", UNIT])?;
    systemctl(&["--no-block", "start", UNIT])?;
    let mut progress = Progress::new();
    progress.show("starting the service");
    loop {
        let unit = show()?;
        if unit.has_failed() {
            drop(progress);
            let reason = last_error().unwrap_or_else(|| "it does not say why".to_owned());
            return Err(format!(
                "the service does not start: {reason}\nOnce this is repaired, run `systemctl start kvorum`"
            ));
        }
        if unit.is("active")
            && let Ok(report) = admin_socket::status(&settings.data_dir)
            && has_reached(&report)
        {
            return Ok(report);
        }

        progress.show(&unit.status);
        std::thread::sleep(LOOK);
    }
}

/// Returns the last words of the service if it has failed; `None` without one.
pub(super) fn failure() -> Option<String> {
    let has_failed = is_ours() && show().is_ok_and(|unit| unit.has_failed());
    has_failed.then(|| {
        let reason = last_error().unwrap_or_else(|| "see `journalctl -u kvorum`".to_owned());
        format!("the service kvorum has failed: {reason}")
    })
}

/// State of the service.
#[derive(Debug, Default)]
struct UnitState {
    active: String,
    sub: String,
    status: String,
}

impl UnitState {
    fn is(&self, state: &str) -> bool {
        self.active == state
    }

    fn has_failed(&self) -> bool {
        self.is("failed") || self.sub == "auto-restart"
    }
}

fn show() -> Result<UnitState, String> {
    let names = "--property=ActiveState,SubState,StatusText";
    let text = systemctl(&["show", names, UNIT])?;
    let mut state = UnitState::default();
    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        match name {
            "ActiveState" => value.clone_into(&mut state.active),
            "SubState" => value.clone_into(&mut state.sub),
            _ => value.clone_into(&mut state.status),
        }
    }

    Ok(state)
}

pub(super) fn systemctl(words: &[&str]) -> Result<String, String> {
    output(Command::new("systemctl").args(words))
}

fn output(command: &mut Command) -> Result<String, String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let done = command
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    if done.status.success() {
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    } else {
        Err(format!(
            "{program}: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        ))
    }
}

/// Returns the last error that the service has logged.
fn last_error() -> Option<String> {
    let own = format!("_SYSTEMD_UNIT={UNIT}");
    let words = ["--output=cat", "--lines=50", "--no-pager", &own];
    let log = output(Command::new("journalctl").args(words)).ok()?;
    log.lines().rev().find_map(error_in)
}

/// Returns the text of a log line if it is an error; other lines than the log's are errors.
fn error_in(line: &str) -> Option<String> {
    let Ok(fields) = serde_json::from_str::<serde_json::Value>(line) else {
        return Some(line.to_owned());
    };
    let text = |name: &str| fields.get(name)?.as_str();
    (text("level") == Some("error")).then(|| {
        let parts = ["msg", "reason", "error"].into_iter().filter_map(text);
        parts.collect::<Vec<_>>().join(": ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_found_in_the_log() {
        let line = r#"{"level":"error","ts":"T","caller":"a.rs:1","msg":"cannot start","error":"no space"}"#;
        assert_eq!(error_in(line).as_deref(), Some("cannot start: no space"));
        assert_eq!(error_in(r#"{"level":"info","msg":"starting"}"#), None);
        assert_eq!(
            error_in("kvorum: bad flag").as_deref(),
            Some("kvorum: bad flag")
        );
    }
}
