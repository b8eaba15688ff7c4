//! Settings of the console's certificate from a public CA.

use std::path::Path;

use kvorum_pki::acme::{self, AcmeOptions, RETRY_DELAY_S};

use crate::config::options;
use crate::config::parser::{ConfigParser, split};
use crate::config::url::{ListenUrl, Scheme};

/// Subdirectory of the data directory with ACME account and certificate.
const DIR: &str = "acme";

/// Parses the four settings.
pub(crate) fn read(
    reader: &mut ConfigParser,
    data_dir: Option<&Path>,
    console: Option<ListenUrl>,
) -> Option<Option<AcmeOptions>> {
    if !reader.is_set(options::CONSOLE_ACME_NAMES) {
        for key in [
            options::CONSOLE_ACME_DIRECTORY,
            options::CONSOLE_ACME_EMAIL,
            options::CONSOLE_ACME_CA_FILE,
        ] {
            if reader.is_set(key) {
                reader.add_error(key, "is of use only with console-acme-names");
            }
        }
        return Some(None);
    }

    let names = reader.read(options::CONSOLE_ACME_NAMES, |text| {
        let names: Vec<String> = split(text).map(str::to_owned).collect();
        acme::check_names(&names).map_err(|error| error.to_string())?;
        Ok(names)
    });
    let directory_url = reader.read(options::CONSOLE_ACME_DIRECTORY, |text| {
        if text.starts_with("https://") {
            Ok(text.to_owned())
        } else {
            Err(format!(
                "the CA's directory {text:?} must be an https:// URL"
            ))
        }
    });

    let contacts = if reader.is_set(options::CONSOLE_ACME_EMAIL) {
        reader.read(options::CONSOLE_ACME_EMAIL, |text| {
            split(text).map(contact).collect()
        })
    } else {
        Some(Vec::new())
    };

    let directory_ca_pem = if reader.is_set(options::CONSOLE_ACME_CA_FILE) {
        reader
            .read(options::CONSOLE_ACME_CA_FILE, read_ca)
            .map(Some)
    } else {
        Some(None)
    };

    if console.is_none_or(|url| url.scheme != Scheme::Https) {
        reader.add_error(
            options::CONSOLE_ACME_NAMES,
            "a certificate needs TLS: give the console an https:// URL with --listen-console-url. The certificate \
             authority connects to port 443 of these names, so serve the console there or forward that port to it",
        );
        return None;
    }

    Some(Some(AcmeOptions {
        directory_url: directory_url?,
        names: names?,
        contacts: contacts?,
        cache_dir: data_dir?.join(DIR),
        directory_ca_pem: directory_ca_pem?,
        retry_delay_s: RETRY_DELAY_S,
    }))
}

fn contact(text: &str) -> Result<String, String> {
    let (local, host) = text.split_once('@').unwrap_or_default();
    let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !local.is_empty() && host.contains('.') && is_printable {
        Ok(format!("mailto:{text}"))
    } else {
        Err(format!("{text:?} is no address of e-mail"))
    }
}

/// Reads the roots for HTTPS connections to the ACME directory.
fn read_ca(path: &str) -> Result<Vec<u8>, String> {
    let pem = std::fs::read(path).map_err(|error| error.to_string())?;
    kvorum_pki::certificates_from_pem(&pem).map_err(|error| error.to_string())?;
    Ok(pem)
}
