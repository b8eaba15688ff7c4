//! Saves the member's advertised address and detects when the host's address changes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kvorum_pki::secret_files::{self, SecretFileError};
use kvorum_storage::data_dir::PKI;
use tracing::{info, warn};

use crate::config::{
    HostSettings, SAVED_ADDRESS_FILE, SAVED_INTERFACE_FILE, SingleAddress, saved_interface,
};
use crate::host::network::{Fallback, HostNetwork};

/// How long a started member waits for an address on its own interface. During a boot, another interface often has one
/// first, such as the bridge of a container runtime, which no peer can reach.
const INTERFACE_TIMEOUT: Duration = Duration::from_secs(120);

/// Saves the advertised address and its interface for later starts.
pub fn save_address(settings: &HostSettings) {
    let dir = &settings.data_dir.join(PKI);
    let advertise = settings.advertise.as_ref();
    if !dir.is_dir() && (advertise.is_none() || !settings.trust.is_enabled()) {
        return;
    }

    let single = advertise.and_then(|advertise| SingleAddress::parse(&advertise.value));
    let current = || Some(HostNetwork::read().interface_of(single?.ip)?.to_owned());

    // Only an explicit address changes the home interface.
    let home = advertise
        .and_then(|advertise| advertise.followed())
        .and_then(|_| saved_interface(dir))
        .or_else(current);

    // A restored or imported member creates its CA only at its first start.
    let created = if dir.is_dir() {
        Ok(())
    } else {
        secret_files::create_dir(dir)
    };
    let saved = created
        .and_then(|()| save(dir, SAVED_INTERFACE_FILE, home.as_deref()))
        .and_then(|()| {
            save(
                dir,
                SAVED_ADDRESS_FILE,
                advertise.map(|advertise| advertise.value.as_str()),
            )
        });
    if let Err(error) = saved {
        warn!(%error, "failed to save the address of this member; the next start needs --advertise");
    }
}

/// Writes or removes a file, unless it is up to date.
fn save(dir: &Path, name: &str, text: Option<&str>) -> Result<(), SecretFileError> {
    let known = secret_files::read_secret(dir, name).ok().flatten();
    match text.map(str::as_bytes) {
        Some(text) if known.is_some_and(|known| **known == *text) => Ok(()),
        Some(text) => secret_files::write_secret(dir, name, text),
        None => secret_files::remove(dir, name),
    }
}

/// Monitors the network interface of a running member's address.
pub(crate) struct AddressMonitor {
    dir: PathBuf,
    address: SingleAddress,
    home: Option<String>,
    /// Interface on which the address was last seen.
    in_use: Option<String>,
    started: Instant,
}

impl AddressMonitor {
    /// Returns `None` if the address of the member is fixed.
    pub(crate) fn new(settings: &HostSettings) -> Option<Self> {
        let dir = settings.data_dir.join(PKI);
        Some(Self {
            address: settings.advertise.as_ref()?.followed()?,
            home: saved_interface(&dir),
            in_use: None,
            started: Instant::now(),
            dir,
        })
    }

    /// Returns `true` if the member has a new address, which is saved for its next start.
    pub(crate) fn has_moved(&mut self) -> bool {
        let network = HostNetwork::read();
        if let Some(name) = network.interface_of(self.address.ip) {
            self.in_use = Some(name.to_owned());
        }

        let fallback = match &self.in_use {
            Some(name) => Fallback::Interface(name),
            None if self.address.is_auto && self.started.elapsed() >= INTERFACE_TIMEOUT => {
                Fallback::Any
            }
            None => Fallback::None,
        };
        let next = self
            .address
            .follow(&network, self.home.as_deref(), fallback);
        if next == self.address {
            return false;
        }

        // Without the file, the next start could choose the old address and restart again.
        if let Err(error) = save(&self.dir, SAVED_ADDRESS_FILE, Some(&next.to_string())) {
            warn!(%error, new = %next.ip, "failed to save the new address of this host; retrying");
            return false;
        }

        info!(old = %self.address.ip, new = %next.ip, "the address of this host has changed; restarting");
        true
    }
}
