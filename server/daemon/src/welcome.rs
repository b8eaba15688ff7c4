//! Getting-started instructions printed after an interactive start or `kvorum init`.

use std::env;
use std::io::{IsTerminal as _, stderr};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use kvorum_admin::setup_links;
use kvorum_admin_api::SetupLink;
use kvorum_member::MemberHandle;
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::PKI;
use kvorum_types::shell_quote;
use tracing::info;

use crate::config::{HostSettings, SHOW_LINK_VARIABLE, default_data_dir};
use crate::endpoints_file::own_endpoints;
use crate::host::sudo;
use crate::listeners::AdvertisedUrls;

const PROGRAM: &str = "kvorum";

/// Prints the next steps when a member has been started on a terminal.
pub(crate) async fn print(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    handle: &MemberHandle,
    setup_link: Option<(MemberHandle, String)>,
) {
    let link = match &setup_link {
        Some((handle, url)) if may_show_link() => {
            setup_links::first(handle, url).await.ok().flatten()
        }
        _ => None,
    };
    // Use standard error, like the log, because standard output may be piped elsewhere.
    eprintln!(
        "\nkvorum {} is running as member {:?}. Press Ctrl-C to stop.\nData directory: {}\n{}",
        env!("CARGO_PKG_VERSION"),
        handle.identity().name,
        absolute(&settings.data_dir),
        next_steps(settings, urls, setup_link.is_some(), link.as_ref(), "")
    );
}

/// Returns `true` if standard error may show a credential. Anywhere but on a terminal, it ends up in a log.
fn may_show_link() -> bool {
    stderr().is_terminal() || env::var_os(SHOW_LINK_VARIABLE).is_some()
}

/// Logs how to create the first administrator, unless one exists.
pub(crate) async fn log_setup_advice(handle: &MemberHandle, settings: &HostSettings) {
    // Logins then need no quorum.
    if let Err(error) = handle.create_session_key().await {
        info!(%error, "failed to create the console's session key; the first login creates it");
    }

    if !handle.auth().store().has_administrator() {
        info!(
            command = format!("{} admin login-link{}", program(), data_dir_flag(settings)),
            "the console has no administrator yet; this command prints a link that creates one"
        );
    }
}

/// Returns the flag that selects this member, with a leading space; empty for the default directory.
fn data_dir_flag(settings: &HostSettings) -> String {
    if settings.data_dir == default_data_dir() {
        String::new()
    } else {
        format!(" --data-dir {}", shell_quote(&absolute(&settings.data_dir)))
    }
}

/// Returns the next steps. Each indented line can be pasted as is. `link` creates the first console account.
/// `prefix` precedes the commands that need the member's files.
pub fn next_steps(
    settings: &HostSettings,
    urls: &AdvertisedUrls,
    has_login: bool,
    link: Option<&SetupLink>,
    prefix: &str,
) -> String {
    let mut text = String::new();
    let mut step = |title: &str, line: &str| text.push_str(&format!("\n{title}\n  {line}\n"));
    let program = format!("{prefix}{}", program());
    let data_dir = data_dir_flag(settings);

    if let Some(listener) = &urls.console {
        let console = settings.advertise_console_url.as_ref().unwrap_or(listener);
        match link {
            Some(link) => step(
                "Open the console and create the first account (single-use link, valid for 15 minutes):",
                &link.url.0,
            ),
            None if has_login => {
                step("Open the console:", console);
                step(
                    "Print a link that sets the password of its first account, or resets it:",
                    &format!("{program} admin login-link{data_dir}"),
                );
            }
            None => step("Open the console:", console),
        }

        let host = settings
            .advertise
            .as_ref()
            .and_then(|saved| Some(saved.hosts.first()?.trim_matches(['[', ']'])));
        if let Some(tunnel) = tunnel(console, host) {
            step(
                "If this host has no browser, run this on your workstation and open the link there:",
                &tunnel,
            );
        }
    }

    if !settings.is_arbiter {
        step(
            "Write a key:",
            &format!("{program} put hello world{data_dir}"),
        );
        step(
            "Or with etcdctl:",
            &format!("{prefix}{}", etcdctl(settings, urls, "put hello world")),
        );
    }
    step(
        "Check the cluster status:",
        &format!("{program} status{data_dir}"),
    );

    if urls.peers.is_empty() {
        text.push_str(
            "\nThis member is reachable only from this host. To add members, restart it with --advertise and this \
             host's address.\n",
        )
    } else {
        step(
            "Add a member (prints the command to run on the new host):",
            &format!("{program} token create{data_dir}"),
        )
    }

    text
}

/// Returns an etcdctl command line with the endpoint and TLS flags.
fn etcdctl(settings: &HostSettings, urls: &AdvertisedUrls, command: &str) -> String {
    let endpoints = own_endpoints(settings, urls).join(",");
    let pki = settings.data_dir.join(PKI);
    let file = |name: &str| shell_quote(&absolute(&pki.join(name)));

    // A new member writes the admin certificate within its first second.
    let tls = if endpoints.starts_with("https://") && settings.tls_files.is_none() {
        format!(
            " --cacert={} --cert={} --key={}",
            file(secret_files::CA_PEM),
            file(secret_files::ADMIN_CRT),
            file(secret_files::ADMIN_KEY)
        )
    } else {
        String::new()
    };
    format!("ETCDCTL_API=3 etcdctl --endpoints={endpoints}{tls} {command}")
}

/// Returns the ssh command that forwards the console's port, or `None` if the console is reachable remotely.
fn tunnel(console: &str, host: Option<&str>) -> Option<String> {
    let address: SocketAddr = console.split_once("://")?.1.parse().ok()?;
    if !address.ip().is_loopback() {
        return None;
    }

    // The link must work unchanged on the client side, so forward the same address.
    let local_bind = if address.ip() == Ipv4Addr::LOCALHOST {
        address.port().to_string()
    } else {
        address.to_string()
    };

    let user = sudo::user()
        .or_else(|| env::var("USER").ok())
        .unwrap_or_else(|| "root".to_owned());
    Some(format!(
        "ssh -L {local_bind}:{address} {}@{}",
        shell_quote(&user),
        shell_quote(&host.map_or_else(this_host, str::to_owned))
    ))
}

/// Returns the server address of the current SSH session, or else the host name.
fn this_host() -> String {
    let connection = env::var("SSH_CONNECTION").unwrap_or_default();
    let address = connection
        .split(' ')
        .nth(2)
        .and_then(|address| address.parse::<IpAddr>().ok());
    address.map_or_else(
        || {
            rustix::system::uname()
                .nodename()
                .to_string_lossy()
                .into_owned()
        },
        |address| address.to_string(),
    )
}

/// Returns the command for invoking this binary: `kvorum` if `PATH` resolves to it, and its full path otherwise.
pub fn program() -> String {
    let Ok(own) = env::current_exe() else {
        return PROGRAM.to_owned();
    };

    let path = env::var_os("PATH").unwrap_or_default();
    let first = env::split_paths(&path)
        .map(|dir| dir.join(PROGRAM))
        .find(|file| file.is_file());
    match first.and_then(|file| file.canonicalize().ok()) {
        Some(found) if found == own => PROGRAM.to_owned(),
        _ => shell_quote(&own.display().to_string()),
    }
}

fn absolute(path: &Path) -> String {
    std::path::absolute(path).map_or_else(
        |_| path.display().to_string(),
        |path| path.display().to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_console_needs_tunnel() {
        let command = tunnel("https://127.0.0.1:2382", None).expect("is on loopback");
        assert!(
            command.starts_with("ssh -L 2382:127.0.0.1:2382 "),
            "{command}"
        );

        let command = tunnel("https://127.0.7.1:2382", None).expect("is on loopback");
        assert!(
            command.starts_with("ssh -L 127.0.7.1:2382:127.0.7.1:2382 "),
            "{command}"
        );
        assert_eq!(tunnel("https://10.0.0.1:2382", None), None);

        let command = tunnel("https://127.0.0.1:2382", Some("10.0.0.7")).expect("is on loopback");
        assert!(command.ends_with("@10.0.0.7"), "{command}");
    }
}
