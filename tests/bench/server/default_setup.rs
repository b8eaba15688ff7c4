//! kvorum as the manual installs it, and etcd with the same protection: three members, mutual TLS on all links, and a
//! client whose role covers one prefix.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::Command,
};

use anyhow::{Result, ensure};
use kvorum_test_support::Rng;
use kvorum_tests::{process::write_private, until::within};

use super::{IDLE_POLL, MemberSlot, START_TIMEOUT, Server, ServerBinary};
use crate::{
    keyspace::PREFIX,
    load::call_once,
    request,
    test_certificates::{TestCertificates, USER},
};

const MEMBERS: usize = 3;
/// Name of the file with the bootstrap secret, beside the members' directories.
const SECRET: &str = "secret";

impl Server {
    /// Starts the members with their data in `dir`, and waits until each one serves a read of the application.
    pub(crate) fn start_default_setup(binary: ServerBinary, dir: &Path) -> Result<Self> {
        let is_kvorum = binary.is_kvorum();
        let mut server = if is_kvorum {
            Self::start_declared(binary, dir)?
        } else {
            Self::start_etcd_with_tls(binary, dir)?
        };
        (0..MEMBERS).try_for_each(|number| server.wait_until_ready(number))?;

        if !is_kvorum {
            let (key, end) = (PREFIX.to_vec().into(), request::prefix_end());
            call_once(&server.endpoint(), async |client| {
                client.enable_auth(USER, key, end).await
            })?;
        }
        Ok(server)
    }

    fn start_etcd_with_tls(binary: ServerBinary, dir: &Path) -> Result<Self> {
        let certificates = TestCertificates::generate(&dir.join("certificates"))?;
        let mut slots = MemberSlot::free(MEMBERS, dir, Some(&certificates))?;
        for slot in &mut slots {
            slot.is_default_setup = true;
            slot.cluster = slot.cluster.replace("http://", "https://");
        }

        Self::spawn(binary, slots)
    }

    fn start_declared(binary: ServerBinary, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir)?;
        // kvorum rejects a secret with an obvious pattern. This one need not be secret, because the cluster is on loopback.
        let mut random = Rng::with_seed(1);
        let secret = [(); 4]
            .map(|()| format!("{:016x}", random.u64(..)))
            .concat();
        write_private(&dir.join(SECRET), secret.as_bytes());

        // A declared cluster uses the default ports, so each member gets a loopback address. A free port makes those unique.
        let mut slots = MemberSlot::free(MEMBERS, dir, None)?;
        for slot in &mut slots {
            let [high, low] = slot.client.port().to_be_bytes();
            slot.client = SocketAddr::from((Ipv4Addr::new(127, high, low, 1), 2379));
            slot.is_default_setup = true;
        }
        let hosts = slots
            .iter()
            .map(|slot| format!("{}={}", slot.name, slot.client.ip()))
            .collect::<Vec<_>>()
            .join(",");
        slots
            .iter_mut()
            .for_each(|slot| slot.cluster.clone_from(&hosts));

        let mut server = Self::spawn(binary, slots)?;
        let files = dir.join(USER);
        within(START_TIMEOUT, IDLE_POLL, || {
            let output = Command::new(&server.binary.program)
                .args([
                    "app",
                    "add",
                    USER,
                    "--prefix",
                    &String::from_utf8_lossy(PREFIX),
                ])
                .arg("--out-dir")
                .arg(&files)
                .arg("--data-dir")
                .arg(server.data_dir())
                .output()?;
            ensure!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(())
        })?;

        let certificates = TestCertificates::of_application(&files)?;
        for member in &mut server.members {
            member.slot.certificates = Some(certificates.clone());
        }
        Ok(server)
    }
}

impl MemberSlot {
    /// Returns kvorum's command line.
    pub(super) fn declared_arguments(&self) -> Vec<String> {
        vec![
            format!("--data-dir={}", self.data_dir().display()),
            format!("--name={}", self.name),
            format!("--members={}", self.cluster),
            format!(
                "--bootstrap-secret-file={}",
                self.dir.with_file_name(SECRET).display()
            ),
            "--listen-console-url=none".to_owned(),
            "--listen-metrics-urls=none".to_owned(),
        ]
    }

    /// Returns the flags that etcd needs in the default setup, in addition to those for TLS with clients.
    pub(super) fn peer_tls_arguments(&self) -> Vec<String> {
        let Some(certificates) = self.certificates.as_ref().filter(|_| self.is_default_setup)
        else {
            return Vec::new();
        };

        let files = certificates
            .flags()
            .map(|(flag, path)| format!("--peer-{}={path}", &flag[2..]));
        let checks = ["--client-cert-auth", "--peer-client-cert-auth"].map(str::to_owned);
        files.into_iter().chain(checks).collect()
    }
}
