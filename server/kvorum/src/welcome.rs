//! Next steps for somebody who has started a member.

use std::env;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use kvorum_console::admin_socket::{self, LoginLink};
use kvorum_member::MemberHandle;
use kvorum_pki::{secret_files, shell_quote};

use crate::config::{Config, DATA_DIR_DEFAULT};
use crate::data_dir::files::PKI;
use crate::listeners::AdvertisedUrls;
use crate::member_pki::own_endpoints;

/// Name of the program, as long as the shell finds it.
const PROGRAM: &str = "kvorum";

/// Prints the next steps when a member has been started on a terminal.
pub(crate) async fn print(
    settings: &Config,
    urls: &AdvertisedUrls,
    handle: &MemberHandle,
    invitation: Option<(MemberHandle, String)>,
) {
    let link = match &invitation {
        Some((handle, url)) => admin_socket::first_link(handle, url).await.ok().flatten(),
        None => None,
    };
    // Standard error, beside the warnings: standard output may be somebody's pipe.
    eprintln!(
        "\nkvorum {} runs as member {:?}. Ctrl-C stops it.\n{}",
        env!("CARGO_PKG_VERSION"),
        handle.identity().name,
        next_steps(settings, urls, invitation.is_some(), link.as_ref())
    );
}

/// Returns the next steps: console, a first key, another machine. Each indented line can be pasted as it stands. `link`
/// makes the first account of the console.
pub(crate) fn next_steps(
    settings: &Config,
    urls: &AdvertisedUrls,
    has_login: bool,
    link: Option<&LoginLink>,
) -> String {
    let mut text = String::new();
    let mut step = |title: &str, line: &str| text.push_str(&format!("\n{title}\n  {line}\n"));
    let program = program();
    let data_dir = if settings.data_dir == Path::new(DATA_DIR_DEFAULT) {
        String::new()
    } else {
        format!(" --data-dir {}", shell_quote(&absolute(&settings.data_dir)))
    };

    if let Some(console) = &urls.console {
        match link {
            Some(link) => step(
                "Open the console. The link makes the first account, once, within 15 minutes:",
                &link.url,
            ),
            None if has_login => {
                step("Open the console:", console);
                step(
                    "Forgot the password? This prints a link:",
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
                "No browser on this machine? Run this on one that has a browser, and open the link there:",
                &tunnel,
            );
        }
    }

    step("Write a key:", &etcdctl(settings, urls, "put hello world"));
    step(
        "See how the cluster is:",
        &format!("{program} status{data_dir}"),
    );

    if urls.peers.is_empty() {
        text.push_str(
            "\nThis member serves this machine only. To add others, stop it and start it with --advertise and the address of \
             this machine.\n",
        )
    } else {
        step(
            "Add a machine. This prints the line to run there:",
            &format!("{program} token create{data_dir}"),
        )
    }

    text
}

/// Returns an etcdctl command with everything that it needs.
fn etcdctl(settings: &Config, urls: &AdvertisedUrls, command: &str) -> String {
    let endpoints = own_endpoints(settings, urls).join(",");
    let pki = settings.data_dir.join(PKI);
    let file = |name: &str| shell_quote(&absolute(&pki.join(name)));

    // A new member gets the administrator's files in its first second.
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

/// Returns the ssh command that forwards the console's port to the machine where it is run; `None` if other machines reach the
/// console anyway.
fn tunnel(console: &str, host: Option<&str>) -> Option<String> {
    let address: SocketAddr = console.split_once("://")?.1.parse().ok()?;
    if !address.ip().is_loopback() {
        return None;
    }

    // The link must lead to the same address there.
    let near = if address.ip() == Ipv4Addr::LOCALHOST {
        address.port().to_string()
    } else {
        address.to_string()
    };

    let user = env::var("USER").unwrap_or_else(|_| "root".to_owned());
    Some(format!(
        "ssh -L {near}:{address} {}@{}",
        shell_quote(&user),
        shell_quote(&host.map_or_else(this_machine, str::to_owned))
    ))
}

/// Returns the address at which this login reached the machine by ssh, or the machine's name.
fn this_machine() -> String {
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

/// Returns how the shell finds this program: by its name if that leads here, else by its path.
fn program() -> String {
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
    fn a_console_on_loopback_needs_a_tunnel() {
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
