//! The systemd service installed by the packages: reads its settings, prepares its data directory and starts it.

use std::fs::{self, DirBuilder, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, lchown};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use kvorum_admin_api::{StatusReport, endpoints};
use kvorum_backup::check_empty;
use kvorum_daemon::config::service::{CONFIG_FILE, ENVIRONMENT_FILE};
use kvorum_daemon::config::{DATA_DIR, Flags, HostSettings, SingleAddress};
use kvorum_daemon::host::file_owner::{ids, user};
use kvorum_daemon::startup::{bind, decide};
use kvorum_daemon::{config, listeners};
use kvorum_pki::safe_path;
use kvorum_settings::{
    CONFIG, LISTEN_CONSOLE_URL, SettingDefinition, VARIABLE_PREFIX, host_settings,
};
use kvorum_types::shell_quote;

use crate::client::AdminClient;
use crate::output::progress::Progress;
use crate::print;

const UNIT: &str = "kvorum.service";
const UNIT_DIRS: [&str; 3] = [
    "/etc/systemd/system",
    "/usr/lib/systemd/system",
    "/lib/systemd/system",
];
/// User that the unit runs as.
const USER: &str = "kvorum";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns `true` if the service is installed and this process runs as root.
pub(crate) fn can_manage() -> bool {
    rustix::process::geteuid().is_root() && is_installed()
}

pub(crate) fn is_installed() -> bool {
    sd_notify::booted().unwrap_or_default()
        && UNIT_DIRS
            .iter()
            .any(|dir| Path::new(dir).join(UNIT).exists())
}

/// Returns `true` if the flags and environment refer to the service's member rather than a separately configured one.
pub(crate) fn is_targeted_by(flags: &Flags) -> bool {
    let is_in_env = |option: &SettingDefinition| std::env::var_os(option.variable()).is_some();
    let differs = |name, own: &Path| {
        flags
            .iter()
            .any(|(flag, value)| *flag == name && Path::new(value) != own)
    };

    !differs(CONFIG.name, Path::new(CONFIG_FILE))
        && !differs(DATA_DIR, &config::service::data_dir())
        && !is_in_env(&CONFIG)
        && !host_settings().any(is_in_env)
}

/// Reads the settings that the service will run with. Only the name, the address and the console's URL are saved
/// for its later starts, so other flags are rejected.
pub(crate) fn settings(flags: &Flags) -> Result<HostSettings> {
    let allowed = [
        CONFIG.name,
        DATA_DIR,
        config::NAME,
        config::ADVERTISE,
        LISTEN_CONSOLE_URL,
    ];
    if let Some((name, _)) = flags.iter().find(|(name, _)| !allowed.contains(name)) {
        bail!(
            "--{name}: the service does not take flags; set {name} in {CONFIG_FILE} and retry without --{name}"
        );
    }

    let environment = config::service::environment()?;
    config::read(with_config_file(flags), environment.into_iter())
        .map_err(|problems| anyhow!(config::describe(&problems)))
}

/// Adds the service's configuration file to the flags.
pub(crate) fn with_config_file(flags: &Flags) -> Flags {
    let mut flags = flags.clone();
    if !flags.iter().any(|(name, _)| *name == CONFIG.name) {
        flags.push((CONFIG.name, CONFIG_FILE.to_owned()));
    }
    flags
}

/// Gives this process the service's S3 credentials and proxies. Variables that it has already keep their values.
///
/// The libraries read them from the environment, which cannot be changed safely. If one is missing, the process therefore
/// executes itself again, so call this before anything else.
pub(crate) fn adopt_environment() -> Result<()> {
    let mut missing = config::service::environment()?;
    missing.retain(|(name, _)| {
        !name.to_string_lossy().starts_with(VARIABLE_PREFIX) && std::env::var_os(name).is_none()
    });
    if missing.is_empty() {
        return Ok(());
    }

    let mut command = Command::new("/proc/self/exe");
    let error = command
        .args(std::env::args_os().skip(1))
        .envs(missing)
        .exec();
    Err(error).with_context(|| format!("failed to apply the variables in {ENVIRONMENT_FILE}"))
}

/// Checks that the service's ports are available and creates its data directory.
pub(crate) fn prepare(settings: &HostSettings) -> Result<()> {
    if unit_state()?.is("active") && !decide::must_wait(settings) {
        bail!("the service is already running; see `kvorum status`");
    }

    // Stop a service that is in a restart loop, or waits for its cluster.
    systemctl(&["stop", UNIT])?;
    match bind::forwarded_address(settings) {
        None => check_ports(settings)?,
        Some(address) => {
            eprintln!(
                "note: this host does not have the address {address}. The member advertises it and listens on all \
                 addresses, so ports 2379 and 2380 must be forwarded from there (NAT)."
            );

            // With `auto`, the listeners are the same as those of the service.
            let mut flags = settings.explicit_flags();
            flags.retain(|(name, _)| *name == LISTEN_CONSOLE_URL);
            flags.push((config::ADVERTISE, SingleAddress::auto(address).to_string()));
            check_ports(&self::settings(&flags)?)?;
        }
    }
    create_data_dir(&settings.data_dir)
}

/// Checks that the listen addresses of a stopped member are available.
pub(crate) fn check_ports(settings: &HostSettings) -> Result<()> {
    let bound = listeners::bind(settings);
    let complete = bound.and_then(|mut listeners| listeners.skipped.pop().map_or(Ok(()), Err));
    complete.map_err(|error| {
        let remedy = format!("change {} in {CONFIG_FILE}", error.key);
        anyhow!(bind::describe(&error, &remedy))
    })
}

/// Creates the data directory for the service user, or changes the owner of an empty one.
fn create_data_dir(dir: &Path) -> Result<()> {
    let path = dir.display();
    let context = || format!("failed to create {path}");
    let (uid, gid) = service_user()?;

    match safe_path::metadata(dir) {
        Ok(metadata) if metadata.uid() == uid => return Ok(()),
        Ok(metadata) if check_empty(dir).is_err() => {
            bail!(
                "{path} belongs to user {}, but the service runs as user {USER}; run chown -R {USER}: {}",
                user(metadata.uid()),
                shell_quote(&dir.to_string_lossy())
            );
        }
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut builder = DirBuilder::new();
            builder
                .recursive(true)
                .mode(0o700)
                .create(dir)
                .with_context(context)?;
        }
        Err(error) => return Err(error).with_context(context),
    }

    safe_path::chown(dir, uid, Some(gid)).with_context(context)
}

/// Returns the user and group ID that the service runs with.
pub(crate) fn service_user() -> Result<(u32, u32)> {
    ids(USER).context("user kvorum does not exist; reinstall the package")
}

/// Calls `create` to write the first member's data, prints its report, and then starts the service.
///
/// `create` runs as root, because backups, keys and etcd's data may be readable only by root. The directory is owned by
/// root meanwhile, so that no other user can write to it.
pub(crate) fn start_with(
    settings: &HostSettings,
    create: impl FnOnce(&HostSettings) -> Result<String>,
) -> Result<()> {
    let dir = &settings.data_dir;
    if check_empty(dir).is_err() {
        bail!(
            "{} is not empty. To replace its data, set it aside first:\n  systemctl stop kvorum\n  kvorum recover set-aside",
            dir.display()
        );
    }

    prepare(settings)?;
    let owner = service_user()?;
    let context = || format!("failed to change the owner of {}", dir.display());
    take_over(dir).with_context(context)?;

    let output = create(settings);
    chown_recursive(dir, owner).with_context(context)?;

    // The data is written even if the service fails, and the report may have warnings that are shown nowhere else.
    print(&output?);
    start(settings, |_| true).map(drop)
}

/// Makes root the only user who can change a tree, parents first, and removes the links that its owner has left in it.
fn take_over(dir: &Path) -> std::io::Result<()> {
    safe_path::chown(dir, 0, Some(0))?;
    fs::set_permissions(dir, Permissions::from_mode(0o700))?;

    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            take_over(&entry.path())?;
        } else if kind.is_symlink() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Changes the owner of a tree, children first.
fn chown_recursive(dir: &Path, (uid, gid): (u32, u32)) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            chown_recursive(&entry.path(), (uid, gid))?;
        } else if entry.file_type()?.is_file() {
            safe_path::chown(&entry.path(), uid, Some(gid))?;
        } else {
            lchown(entry.path(), Some(uid), Some(gid))?;
        }
    }
    safe_path::chown(dir, uid, Some(gid))
}

/// Enables and starts the service, and waits until `is_ready` holds, showing the unit's status as progress. If the
/// service fails, the error includes its last logged error.
pub(crate) fn start(
    settings: &HostSettings,
    is_ready: impl Fn(&StatusReport) -> bool,
) -> Result<StatusReport> {
    systemctl(&["--quiet", "enable", UNIT])?;
    systemctl(&["--no-block", "start", UNIT])?;
    let mut progress = Progress::new();
    progress.show("starting the service");
    loop {
        let unit = unit_state()?;
        if unit.has_failed() {
            drop(progress);
            let reason = last_error().unwrap_or_else(|| "no error was logged".to_owned());
            bail!(
                "the service failed to start: {reason}\nAfter fixing this, run `systemctl start kvorum`"
            );
        }
        if unit.is("active")
            && let Ok(report) = AdminClient::local(&settings.data_dir).get(endpoints::GetStatus)
            && is_ready(&report)
        {
            return Ok(report);
        }

        progress.show(&unit.status);
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Enables and starts the service of an existing member, without waiting for a quorum. Describes what has changed.
pub(crate) fn ensure_running() -> Result<&'static str> {
    let unit = unit_state()?;
    let is_running = !unit.has_failed() && (unit.is("active") || unit.is("activating"));
    systemctl(&["--quiet", "enable", UNIT])?;
    if is_running {
        return Ok("nothing changed");
    }

    systemctl(&["start", UNIT])
        .map_err(|error| failure().map_or(error, |failure| anyhow!(failure)))?;
    Ok("its service was started")
}

/// Describes the failure of the service, or returns `None` if it has not failed.
pub(crate) fn failure() -> Option<String> {
    let unit = can_manage().then(unit_state)?.ok()?;
    if unit.errno != 0 && (unit.is("active") || unit.is("activating")) {
        return Some(format!(
            "the kvorum service has not started: {}",
            unit.status
        ));
    }

    unit.has_failed().then(|| {
        let reason = last_error().unwrap_or_else(|| "see `journalctl -u kvorum`".to_owned());
        format!("the kvorum service has failed: {reason}")
    })
}

#[derive(Debug, Default)]
struct UnitState {
    active: String,
    sub: String,
    status: String,
    /// Nonzero while the member waits for disk space or the network.
    errno: u32,
}

impl UnitState {
    fn is(&self, state: &str) -> bool {
        self.active == state
    }

    fn has_failed(&self) -> bool {
        self.is("failed") || self.sub == "auto-restart"
    }
}

fn unit_state() -> Result<UnitState> {
    let names = "--property=ActiveState,SubState,StatusErrno,StatusText";
    let text = systemctl(&["show", names, UNIT])?;
    let mut state = UnitState::default();
    for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
        match name {
            "ActiveState" => value.clone_into(&mut state.active),
            "SubState" => value.clone_into(&mut state.sub),
            "StatusErrno" => state.errno = value.parse().unwrap_or_default(),
            _ => value.clone_into(&mut state.status),
        }
    }

    Ok(state)
}

pub(crate) fn systemctl(args: &[&str]) -> Result<String> {
    output(Command::new("systemctl").args(args))
}

fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let result = command
        .output()
        .with_context(|| format!("failed to run {program}"))?;
    if result.status.success() {
        Ok(String::from_utf8_lossy(&result.stdout).into_owned())
    } else {
        bail!(
            "{program}: {}",
            String::from_utf8_lossy(&result.stderr).trim()
        )
    }
}

/// Returns the last error that the service has logged.
fn last_error() -> Option<String> {
    let filter = format!("_SYSTEMD_UNIT={UNIT}");
    let args = [
        "--output=cat",
        "--priority=err",
        "--lines=1",
        "--no-pager",
        &filter,
    ];
    let log = output(Command::new("journalctl").args(args)).ok()?;
    log.lines().next_back().map(str::to_owned)
}
