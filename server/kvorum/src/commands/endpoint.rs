//! Endpoints and certificates of a command: from its flags, or from the files of a member on this machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgMatches, Command};
use kvorum_ctl::{CallError, Endpoint, GivenAccess};
use kvorum_pki::secret_files::{ADMIN_CRT, ADMIN_KEY, CA_PEM};
use prost::Message;

use super::{path, text, text_of};
use crate::config::DATA_DIR_DEFAULT;
use crate::data_dir::etcd::member_data_dir;
use crate::data_dir::files::PKI;
use crate::member_pki::ENDPOINTS;

const DIAL_TIME: Duration = Duration::from_secs(5);
const DATA_DIR_VARIABLE: &str = "KVORUM_DATA_DIR";
const LOCAL: &str = "127.0.0.1:2379";

/// Adds the flags.
pub(super) fn with_endpoint_flags(command: Command) -> Command {
    command
        .arg(text(
            "endpoints",
            "URLS",
            "Client URLs of running members; the first reachable one is used; those of the member in --data-dir if not \
             given",
        ))
        .arg(super::member_dir(
            "Data directory of a member on this machine, whose administrator certificate is used if none is given \
             [default: $KVORUM_DATA_DIR or /var/lib/kvorum]",
        ))
        .arg(path("cacert", "FILE", "PEM root certificates for verifying the members"))
        .arg(path("cert", "FILE", "PEM certificate chain of the client"))
        .arg(path("key", "FILE", "PEM private key that belongs to it"))
}

/// Returns the data directory of the member on this machine.
pub(super) fn data_dir(matches: &ArgMatches) -> PathBuf {
    data_dir_or_default(matches.get_one("data-dir"))
}

fn data_dir_or_default(given: Option<&PathBuf>) -> PathBuf {
    let variable = || std::env::var_os(DATA_DIR_VARIABLE).filter(|dir| !dir.is_empty());
    given
        .map(|dir| member_data_dir(dir))
        .or_else(|| variable().map(|dir| member_data_dir(Path::new(&dir))))
        .unwrap_or_else(|| PathBuf::from(DATA_DIR_DEFAULT))
}

/// Sends a request to the first reachable member. It is not repeated at another one, as it may have been executed.
///
/// # Errors
/// Returns an error if no member is reachable or the request is rejected.
pub(super) async fn call<A: Message + Default + 'static>(
    matches: &ArgMatches,
    path: &str,
    request: &(impl Message + Clone + 'static),
) -> Result<A, String> {
    let mut unreachable = Vec::new();
    for endpoint in endpoints(matches)? {
        match kvorum_ctl::call(&endpoint, path, request.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(CallError::Unreachable(e)) => unreachable.push(e),
            Err(CallError::Failed(e)) => return Err(e),
        }
    }

    if unreachable.is_empty() {
        return Err("--endpoints: give the URL of a running member".into());
    }

    let unreachable = unreachable.join("; ");
    if text_of(matches, "endpoints").is_empty() {
        Err(format!("{unreachable}{}", nobody_here(&data_dir(matches))))
    } else {
        Err(unreachable)
    }
}

/// Warns if a response shows the last known state of a member without a quorum.
pub(super) fn warn_if_stale(is_stale: bool) {
    if is_stale {
        eprintln!("warning: no quorum; this is the member's last known state");
    }
}

/// Returns the advice for a command that was given no endpoints and found no member.
fn nobody_here(data_dir: &Path) -> String {
    format!(
        "; is a member running here? Start it, or give a running one with --endpoints; its files were searched in {}: \
         use --data-dir if they are elsewhere",
        data_dir.display()
    )
}

/// Returns the addresses of the endpoints, for commands to paste.
///
/// # Errors
/// Returns an error if the files of the member on this machine are unreadable.
pub(super) fn addresses(matches: &ArgMatches) -> Result<Vec<String>, String> {
    let all = endpoints(matches)?;
    Ok(all.into_iter().map(|endpoint| endpoint.address).collect())
}

/// Returns all endpoints with their certificates.
///
/// # Errors
/// Returns an error if the files of the member on this machine are unreadable.
pub(super) fn endpoints(matches: &ArgMatches) -> Result<Vec<Endpoint>, String> {
    let file = |name: &str| matches.get_one::<PathBuf>(name).cloned();
    find_endpoints(&GivenAccess {
        endpoints: listed(&text_of(matches, "endpoints"), ','),
        data_dir: file("data-dir"),
        trusted_ca: file("cacert"),
        cert: file("cert"),
        key: file("key"),
    })
}

/// Completes what the user has given, from the files of the member on this machine.
///
/// # Errors
/// Returns an error if these files are unreadable.
pub(super) fn find_endpoints(given: &GivenAccess) -> Result<Vec<Endpoint>, String> {
    let has_files = [&given.trusted_ca, &given.cert, &given.key]
        .into_iter()
        .any(Option::is_some);

    // As before TLS was the default, an address alone means plaintext, unless certificate files are given.
    let is_plain = !given.endpoints.is_empty()
        && !given
            .endpoints
            .iter()
            .any(|url| url.starts_with("https://"))
        && given.data_dir.is_none();

    let data_dir = data_dir_or_default(given.data_dir.as_ref());
    let local = if has_files || is_plain {
        None
    } else {
        named_is_there(given.data_dir.as_deref())?;
        LocalMemberFiles::of(&data_dir.join(PKI))?
    };
    let addresses = match &local {
        _ if !given.endpoints.is_empty() => given.endpoints.clone(),
        Some(local) => local.addresses.clone(),
        None => vec![LOCAL.to_owned()],
    };

    let [trusted_ca, cert, key] = match local {
        Some(local) => [local.trusted_ca, local.cert, local.key].map(Some),
        None => [&given.trusted_ca, &given.cert, &given.key].map(Clone::clone),
    };
    let endpoint = |address| Endpoint {
        address,
        trusted_ca: trusted_ca.clone(),
        cert: cert.clone(),
        key: key.clone(),
        dial_timeout: DIAL_TIME,
        ..Endpoint::default()
    };
    let mut endpoints: Vec<_> = addresses.into_iter().map(endpoint).collect();

    // The member's own address comes first. Its socket works whatever is wrong with certificates or clocks.
    if let Some(own) = endpoints
        .first_mut()
        .filter(|_| !has_files && given.endpoints.is_empty())
    {
        own.data_dir = Some(data_dir);
    }

    Ok(endpoints)
}

/// Checks that an explicitly given data directory exists, as a typing error would otherwise look like a member without
/// certificates.
fn named_is_there(named: Option<&Path>) -> Result<(), String> {
    match named.filter(|dir| !dir.exists()) {
        Some(dir) => Err(format!(
            "--data-dir {}: there is no such directory: give that of a member on this machine, or --endpoints, \
             --cacert, --cert and --key",
            dir.display()
        )),
        None => Ok(()),
    }
}

/// Splits a list, without empty parts.
pub(super) fn listed(text: &str, separator: char) -> Vec<String> {
    let parts = text.split(separator).map(str::trim);
    parts
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Client files of a member on this machine.
struct LocalMemberFiles {
    addresses: Vec<String>,
    trusted_ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl LocalMemberFiles {
    /// Returns `None` if there is no member with such files.
    fn of(dir: &Path) -> Result<Option<Self>, String> {
        let key = dir.join(ADMIN_KEY);
        match fs::File::open(&key) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(format!(
                    "{}: {error}: run this as the user of the member, or as root, or give --endpoints, --cacert, --cert \
                     and --key",
                    key.display()
                ));
            }
        }

        // Before its first start has completed, the member has the default addresses.
        let told = fs::read_to_string(dir.join(ENDPOINTS)).unwrap_or_default();
        let mut addresses = listed(&told, '\n');
        if addresses.is_empty() {
            addresses.push(format!("https://{LOCAL}"));
        }

        Ok(Some(Self {
            addresses,
            trusted_ca: dir.join(CA_PEM),
            cert: dir.join(ADMIN_CRT),
            key,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(words: &[&str]) -> ArgMatches {
        let words = ["tool"].iter().chain(words);
        with_endpoint_flags(Command::new("tool"))
            .try_get_matches_from(words)
            .expect("well formed")
    }

    #[test]
    fn the_files_of_a_member_here_are_shown_unless_others_are_named() {
        let dir = std::env::temp_dir().join(format!("kvorum-access-{}", std::process::id()));
        let pki = dir.join(PKI);
        fs::create_dir_all(&pki).expect("makes a scratch directory");
        let data = dir.to_string_lossy().into_owned();
        let shown = |words: &[&str]| {
            let all = endpoints(&matches(words)).expect("readable");
            let shown = |e: &Endpoint| format!("{} {}", e.address, e.key.is_some());
            all.iter().map(shown).collect::<Vec<_>>()
        };
        assert_eq!(shown(&["--data-dir", &data]), ["127.0.0.1:2379 false"]);

        fs::write(pki.join(ADMIN_KEY), "").expect("writes");
        assert_eq!(
            shown(&["--data-dir", &data]),
            ["https://127.0.0.1:2379 true"]
        );

        fs::write(pki.join(ENDPOINTS), "https://a:1\nhttps://b:1\n").expect("writes");
        assert_eq!(
            shown(&["--data-dir", &data]),
            ["https://a:1 true", "https://b:1 true"]
        );

        let named = ["--data-dir", &data, "--endpoints", "c:1, d:1"];
        assert_eq!(shown(&named), ["c:1 true", "d:1 true"]);
        let files = ["--data-dir", &data, "--endpoints", "c:1", "--cacert", "x"];
        assert_eq!(shown(&files), ["c:1 false"]);
        assert_eq!(shown(&["--endpoints", "c:1"]), ["c:1 false"]);

        let _ = fs::remove_dir_all(&dir);
        let error = endpoints(&matches(&["--data-dir", &data])).expect_err("is gone");
        assert!(
            error.contains("no such directory") && error.contains("--endpoints"),
            "{error}"
        );
    }
}
