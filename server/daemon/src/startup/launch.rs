//! Describes how this process was started, so that the recovery plan can print the commands that stop and start it.

use std::env;
use std::path::{Path, PathBuf};

use kvorum_admin::{ClientTls, HostInfo, Launch, Supervisor};
use kvorum_types::shell_quote;

use crate::config::{self, HostSettings};
use crate::host::file_owner;

const PROGRAM: &str = "kvorum";
/// Directory that is in every search path, including that of `sudo`.
const PACKAGE_DIR: &str = "/usr/bin";

/// Returns the facts about this process that the console's instructions depend on.
pub(crate) fn host_info(settings: &HostSettings) -> HostInfo {
    let has_tls = settings.listen.clients.iter().any(|client| client.tls)
        || settings.listen.unix_clients.iter().any(|url| url.tls);

    HostInfo {
        client_tls: ClientTls {
            uses_cluster_ca: settings.trust.clients,
            requires_certificate: settings.trust.client_cert_auth,
            allows_plaintext: settings.listen.clients.iter().any(|client| client.plain)
                || settings.listen.unix_clients.iter().any(|url| !url.tls),
        },
        has_external_users: has_tls && settings.certificate_users && !settings.trust.clients,
        launch: launch(settings),
    }
}

/// Returns a command line that runs a subcommand with the settings of this process.
pub(super) fn command_line(settings: &HostSettings, arguments: &str) -> String {
    let flag_words = words(settings.explicit_flags(), &mut Vec::new());
    let flags: String = flag_words
        .iter()
        .map(|flag| format!(" {}", shell_quote(flag)))
        .collect();
    let is_service = matches!(
        supervisor(""),
        Supervisor::Systemd {
            is_user_unit: false,
            ..
        }
    );
    format!(
        "{}{} {arguments}{flags}",
        if is_service { "sudo " } else { "" },
        shell_quote(&program())
    )
}

fn launch(settings: &HostSettings) -> Launch {
    let data_dir = absolute(&settings.data_dir);
    let mut launch = Launch {
        supervisor: supervisor(&data_dir),
        program: program(),
        user: file_owner::user(rustix::process::geteuid().as_raw()),
        working_dir: absolute(Path::new(".")),
        data_dir,
        ..Launch::default()
    };

    if settings.etcd.is_some() {
        launch.start_command = etcd_command(&mut launch.omitted_settings);
    } else {
        let start = [launch.program.as_str(), "serve", "--existing"].map(str::to_owned);
        let start_flags = words(settings.explicit_flags(), &mut launch.omitted_settings);
        launch.start_command = start.into_iter().chain(start_flags).collect();
        launch.setting_flags = Some(words(settings.flags_for_new_data_dir(), &mut Vec::new()));
    }

    // A restarted service gets the `AWS_` variables from its unit, but a new shell may lack them. List them as omitted,
    // so that the administrator sets them again.
    let has_s3_credentials = env::var_os("AWS_ACCESS_KEY_ID").is_some();
    if has_s3_credentials && matches!(launch.supervisor, Supervisor::Shell { .. }) {
        let names = variables().map(|(name, _)| name);
        let s3_variables = names.filter(|name| name.starts_with("AWS_"));
        launch.omitted_settings.extend(s3_variables);
    }

    launch
}

fn absolute(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    // Collecting the components removes a trailing slash.
    let path: PathBuf = path.components().collect();
    path.display().to_string()
}

fn variables() -> impl Iterator<Item = (String, String)> {
    env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Returns `true` for a credential, or a URL that contains one.
fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let setting = name.trim_start_matches("kvorum_").replace('_', "-");
    kvorum_settings::host_setting(&setting).is_some_and(|setting| setting.is_secret)
        || name.contains("secret")
        || name.contains("password")
        || (value.contains("://") && value.contains('@'))
}

/// Formats flags as words, and adds the names of secret ones to `omitted` instead.
fn words(flags: config::Flags, omitted: &mut Vec<String>) -> Vec<String> {
    let mut words = Vec::new();
    for (name, value) in flags {
        if is_secret(name, &value) {
            omitted.push(name.to_owned());
        } else {
            words.push(format!("--{name}={value}"));
        }
    }
    words
}

/// Returns this process's command line, with the variables that configure it in etcd mode.
fn etcd_command(omitted: &mut Vec<String>) -> Vec<String> {
    let mut command = vec!["env".to_owned()];
    for (name, value) in
        variables().filter(|(name, _)| name.starts_with("ETCD_") || name.starts_with("KVORUM_"))
    {
        if is_secret(&name, &value) {
            omitted.push(name);
        } else {
            command.push(format!("{name}={value}"));
        }
    }

    command.extend(env::args_os().map(|arg| arg.to_string_lossy().into_owned()));
    command
}

/// Returns the name or path under which an administrator can run this binary's subcommands.
fn program() -> String {
    // Under the name `etcd`, the binary has no subcommands.
    let is_usable =
        |path: &PathBuf| !path.ends_with("etcd") && *path != Path::new(PACKAGE_DIR).join(PROGRAM);
    let path = env::current_exe().ok().filter(is_usable);
    path.map_or_else(|| PROGRAM.to_owned(), |path| path.display().to_string())
}

fn supervisor(data_dir: &str) -> Supervisor {
    let pid = std::process::id();
    if pid == 1 {
        return Supervisor::Container;
    }

    // Children of other services, such as cron, inherit their variables and control group, but are not the main process.
    let is_main_process = match env::var("SYSTEMD_EXEC_PID") {
        Ok(main) => main == pid.to_string(),
        Err(_) => {
            env::var_os("INVOCATION_ID").is_some() && std::os::unix::process::parent_id() == 1
        }
    };
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    if let Some(service) = service_in(&cgroups).filter(|_| is_main_process) {
        return service;
    }

    let log_file = std::fs::read_link("/proc/self/fd/2")
        .ok()
        .filter(|path| path.is_file());
    Supervisor::Shell {
        pid,
        log_file: log_file.map_or_else(
            || format!("{data_dir}.log"),
            |path| path.display().to_string(),
        ),
    }
}

/// Returns the systemd service named in the text of `/proc/self/cgroup`.
fn service_in(cgroups: &str) -> Option<Supervisor> {
    // systemd manages either the cgroup v2 hierarchy (`0::`) or the v1 hierarchy `name=systemd`. A container also sees
    // the hierarchies of its host, so search both.
    let lines = cgroups.lines();
    let paths = lines.filter(|line| line.starts_with("0::") || line.contains(":name=systemd:"));
    let (parents, unit) = paths
        .filter_map(|path| path.rsplit_once('/'))
        .find(|(_, unit)| unit.ends_with(".service"))?;

    Some(Supervisor::Systemd {
        unit: unit.to_owned(),
        is_user_unit: parents.contains("/user@"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_service_in_control_groups() {
        let service = |unit: &str, is_user_unit| {
            let unit = unit.to_owned();
            Some(Supervisor::Systemd { unit, is_user_unit })
        };
        for (cgroups, expected) in [
            (
                "0::/system.slice/kvorum.service\n",
                service("kvorum.service", false),
            ),
            (
                "2:cpu:/\n1:name=systemd:/system.slice/a.service\n",
                service("a.service", false),
            ),
            (
                "0::/user.slice/user@7.service/app.slice/a.service\n",
                service("a.service", true),
            ),
            (
                "0::/user.slice/user@7.service/app.slice/shell.scope\n",
                None,
            ),
            (
                "9:name=systemd:/\n0::/system.slice/a.service\n",
                service("a.service", false),
            ),
            ("0::/\n", None),
        ] {
            assert_eq!(service_in(cgroups), expected, "{cgroups}");
        }
    }

    #[test]
    fn omits_credentials() {
        let flags = vec![
            ("name", "a".to_owned()),
            ("url", "https://u:p@host".to_owned()),
        ];
        let mut omitted = Vec::new();
        assert_eq!(words(flags, &mut omitted), ["--name=a"]);
        assert_eq!(omitted, ["url"]);
    }
}
