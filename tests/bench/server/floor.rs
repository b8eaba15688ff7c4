//! Starts the [floor server](crate::floor_server), in a process of its own so that its CPU time can be measured.

use std::{env, fs, path::Path};

use anyhow::{Context as _, Result};

use super::{MemberSlot, Process, Server, ServerBinary, command_with_death_signal};
use crate::test_certificates::TestCertificates;

impl Server {
    /// Starts the floor server in place of `binary`, and waits until it responds. Its values have `value_bytes`.
    pub(crate) fn start_floor(
        binary: ServerBinary,
        dir: &Path,
        use_tls: bool,
        value_bytes: usize,
    ) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let certificates = use_tls
            .then(|| TestCertificates::generate(dir))
            .transpose()?;
        let slot = MemberSlot::free(1, dir, certificates.as_ref())?.remove(0);

        let mut command = command_with_death_signal(&env::current_exe()?);
        command.arg(format!("--serve-floor={}", slot.client));
        command.arg(format!("--value-bytes={value_bytes}"));
        if use_tls {
            command.arg("--floor-certificates").arg(dir);
        }
        let child = command
            .spawn()
            .context("failed to start the floor server")?;

        let members = vec![Process { slot, child }];
        let mut server = Self { binary, members };
        server.wait_until_ready(0)?;
        Ok(server)
    }
}
