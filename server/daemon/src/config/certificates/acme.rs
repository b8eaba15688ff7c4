//! ACME settings for the console's public certificate.

use std::path::Path;

use kvorum_pki::acme::{self, AcmeOptions, RETRY_DELAY};
use kvorum_pki::text_file;
use kvorum_settings as catalog;
use kvorum_storage::data_dir::ACME;

use crate::config::error::InvalidValue;
use crate::config::parser::{ConfigParser, split};
use crate::config::url::{ListenUrl, Scheme};

/// Parses the settings. The inner `None` means that ACME is disabled.
pub(crate) fn read(
    parser: &mut ConfigParser,
    data_dir: Option<&Path>,
    console: Option<ListenUrl>,
) -> Option<Option<AcmeOptions>> {
    if !parser.is_set(catalog::CONSOLE_ACME_NAMES) {
        for key in [
            catalog::CONSOLE_ACME_DIRECTORY,
            catalog::CONSOLE_ACME_EMAIL,
            catalog::CONSOLE_ACME_CA_FILE,
        ] {
            if parser.is_set(key) {
                parser.add_error(key, "requires console-acme-names");
            }
        }
        return Some(None);
    }

    let names = parser.read(catalog::CONSOLE_ACME_NAMES, |text| {
        let names: Vec<String> = split(text).map(str::to_owned).collect();
        acme::check_names(&names).map_err(InvalidValue::new)?;
        Ok(names)
    });
    let directory_url = parser.read(catalog::CONSOLE_ACME_DIRECTORY, |text| {
        if text.starts_with("https://") {
            Ok(text.to_owned())
        } else {
            Err("must be an https:// URL".into())
        }
    });

    let contacts = if parser.is_set(catalog::CONSOLE_ACME_EMAIL) {
        parser.read(catalog::CONSOLE_ACME_EMAIL, |text| {
            split(text).map(contact).collect()
        })
    } else {
        Some(Vec::new())
    };

    let directory_ca_pem = if parser.is_set(catalog::CONSOLE_ACME_CA_FILE) && parser.reads_files {
        parser
            .read(catalog::CONSOLE_ACME_CA_FILE, read_ca)
            .map(Some)
    } else {
        Some(None)
    };

    if console.is_none_or(|url| url.scheme != Scheme::Https) {
        parser.add_error(
            catalog::CONSOLE_ACME_NAMES,
            "requires TLS; set --listen-console-url to an https:// URL. The CA connects to port 443 of these names, so \
             serve the console there or forward that port",
        );
        return None;
    }

    Some(Some(AcmeOptions {
        directory_url: directory_url?,
        names: names?,
        contacts: contacts?,
        cache_dir: data_dir?.join(ACME),
        directory_ca_pem: directory_ca_pem?,
        retry_delay: RETRY_DELAY,
    }))
}

fn contact(text: &str) -> Result<String, InvalidValue> {
    let (local, host) = text.split_once('@').unwrap_or_default();
    let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !local.is_empty() && host.contains('.') && is_printable {
        Ok(format!("mailto:{text}"))
    } else {
        Err(format!("invalid email address {text:?}").into())
    }
}

/// Reads the roots for HTTPS connections to the ACME directory.
fn read_ca(path: &str) -> Result<Vec<u8>, InvalidValue> {
    let pem = text_file::read(path).map_err(InvalidValue::new)?;
    kvorum_pki::certificates_from_pem(&pem).map_err(InvalidValue::new)?;
    Ok(pem)
}
