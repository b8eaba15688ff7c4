//! kvorum as the manual installs it, and etcd with the same protection: three members, mutual TLS on all links, and a
//! client whose role covers one prefix. kvorum's own features are measured on one such member.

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

    /// Starts one kvorum with its cluster CA and its console. The application may access all keys.
    pub(crate) fn start_sole_member(binary: ServerBinary, dir: &Path) -> Result<Self> {
        let mut server = Self::spawn(binary, MemberSlot::on_own_addresses(1, dir)?)?;
        server.add_application(dir, &["--all-keys"])?;
        server.wait_until_ready(0)?;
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

        let mut slots = MemberSlot::on_own_addresses(MEMBERS, dir)?;
        let hosts = slots
            .iter()
            .map(|slot| format!("{}={}", slot.name, slot.client.ip()))
            .collect::<Vec<_>>()
            .join(",");
        slots
            .iter_mut()
            .for_each(|slot| slot.cluster.clone_from(&hosts));

        let mut server = Self::spawn(binary, slots)?;
        server.add_application(dir, &["--prefix", &String::from_utf8_lossy(PREFIX)])?;
        Ok(server)
    }

    /// Creates the application with whose certificate the benchmark connects.
    fn add_application(&mut self, dir: &Path, access: &[&str]) -> Result<()> {
        let files = dir.join(USER);
        within(START_TIMEOUT, IDLE_POLL, || {
            let output = Command::new(&self.binary.program)
                .args(["app", "add", USER])
                .args(access)
                .arg("--out-dir")
                .arg(&files)
                .arg("--data-dir")
                .arg(self.data_dir())
                .output()?;
            ensure!(
                output.status.success(),
                "{}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(())
        })?;

        let certificates = TestCertificates::of_application(&files)?;
        for member in &mut self.members {
            member.slot.certificates = Some(certificates.clone());
        }
        Ok(())
    }
}

impl MemberSlot {
    /// kvorum's default setup uses the default ports, so each member gets a loopback address. A free port makes those unique.
    fn on_own_addresses(count: usize, dir: &Path) -> Result<Vec<Self>> {
        let mut slots = Self::free(count, dir, None)?;
        for slot in &mut slots {
            let [high, low] = slot.client.port().to_be_bytes();
            slot.client = SocketAddr::from((Ipv4Addr::new(127, high, low, 1), 2379));
            slot.is_default_setup = true;
        }
        Ok(slots)
    }

    /// Returns kvorum's command line.
    pub(super) fn default_arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            format!("--data-dir={}", self.data_dir().display()),
            format!("--name={}", self.name),
            "--listen-metrics-urls=none".to_owned(),
        ];

        if self.has_peers() {
            let secret = self.dir.with_file_name(SECRET);
            arguments.extend([
                format!("--members={}", self.cluster),
                format!("--bootstrap-secret-file={}", secret.display()),
                "--listen-console-url=none".to_owned(),
            ]);
        } else {
            arguments.extend([
                format!("--advertise={}", self.client.ip()),
                format!("--listen-console-url=https://{}", self.client_http),
            ]);
        }
        arguments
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
