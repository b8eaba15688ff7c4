//! kvorum must start with the unmodified configuration files of common etcd installers.

use std::fs::create_dir_all;
use std::path::Path;
use std::process::Command;

use kvorum_tests::process::{Process, TestDir, free_ports, kvorum_bin, write_private};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};

use super::{link_as_etcd, run};
use crate::metrics::fetch;

/// An installer's configuration, and the paths that it uses.
struct Installation {
    text: &'static str,
    /// Directory of the data.
    data: &'static str,
    /// Directory of certificates or keys.
    keys: &'static str,
    /// HTTP endpoints that the installer probes, by port.
    probes: &'static [(u16, &'static str)],
}

const INSTALLATIONS: [Installation; 4] = [
    Installation {
        text: include_str!("files/kubeadm.yaml"),
        data: "/var/lib/etcd",
        keys: "/etc/kubernetes/pki/etcd",
        probes: &[(2381, "/livez"), (2381, "/readyz"), (2381, "/metrics")],
    },
    Installation {
        text: include_str!("files/k3s.yaml"),
        data: "/var/lib/rancher/k3s/server/db",
        keys: "/var/lib/rancher/k3s/server/tls/etcd",
        probes: &[(2381, "/health"), (2381, "/metrics")],
    },
    Installation {
        text: include_str!("files/debian.env"),
        data: "/var/lib/etcd",
        keys: "/etc/etcd",
        probes: &[(2379, "/health"), (2379, "/version")],
    },
    Installation {
        text: include_str!("files/helm.env"),
        data: "/bitnami/etcd",
        keys: "/opt/bitnami/etcd/certs/token",
        probes: &[(2379, "/livez"), (2379, "/metrics")],
    },
];

/// Writes a CA, certificates of a server and of clients, and a key for tokens, under the names that installers use.
fn write_keys(dir: &Path) {
    create_dir_all(dir).expect("created");
    let write = |name: &str, text: &str| write_private(&dir.join(name), text.as_bytes());
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let key = KeyPair::generate().expect("a key");
    let ca = CertifiedIssuer::self_signed(params, key).expect("signs");
    for name in ["ca", "server-ca", "peer-ca"] {
        write(&format!("{name}.crt"), &ca.pem());
    }

    for name in [
        "server",
        "peer",
        "server-client",
        "peer-server-client",
        "client",
    ] {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &ca).expect("signs");
        write(&format!("{name}.crt"), &certificate.pem());
        write(&format!("{name}.key"), &key.serialize_pem());
    }

    let token_key =
        include_str!("../../../server/database/member/src/auth_tokens/jwt/rsa_test_key.pem");
    write("jwt-token.pem", token_key);
}

/// Builds the command for a configuration: a pod manifest, an environment file, or a YAML file.
fn command(program: &Path, text: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    let lines = || text.lines().map(str::trim);
    if text.contains("kind: Pod") {
        command.args(
            lines().filter_map(|line| line.strip_prefix("- --").map(|flag| format!("--{flag}"))),
        );
    } else if text.contains("ETCD_NAME=") {
        let variables = lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.split_once('='));
        command.envs(variables.map(|(name, value)| (name, value.trim_matches('"'))));
    } else {
        let file = dir.join("config");
        std::fs::write(&file, text).expect("written");
        command.arg("--config-file").arg(file);
    }

    command
}

#[test]
fn starts_with_installer_configs() {
    for installation in INSTALLATIONS {
        let dir = TestDir::new("installer");
        let keys = dir.path().join("keys");
        write_keys(&keys);

        // Replace only ports and paths, so that tests can run in parallel.
        let ports: [u16; 4] = free_ports();
        let port = |original: u16| ports[usize::from(original - 2379)];
        let mut text = (2379..=2382).fold(installation.text.to_owned(), |text, original| {
            text.replace(&format!(":{original}"), &format!(":{}", port(original)))
        });
        let data = dir.path().join("data");
        for (original, replacement) in [(installation.keys, &keys), (installation.data, &data)] {
            text = text.replace(original, &replacement.display().to_string());
        }

        let program = link_as_etcd(&dir);
        let server = Process::spawn(command(&program, &text, dir.path()), "etcd");
        assert!(server.wait_ready_or_exit(), "{text}{}", server.log());

        let log = server.log();
        // The container has variables of its own, too.
        let is_ignored =
            |line: &str| line.contains("no effect") && !line.contains("unknown variable");
        assert!(!log.lines().any(is_ignored), "{text}{log}");

        for (original, path) in installation.probes {
            fetch(([127, 0, 0, 1], port(*original)).into(), path);
        }

        let file = |name: &str| keys.join(name).display().to_string();
        let ca = file("ca.crt");
        let cert = file("client.crt");
        let key = file("client.key");
        let with_tls = ["--cacert", &ca, "--cert", &cert, "--key", &key];
        let is_tls = text.contains("client-cert-auth");
        let (scheme, flags) = if is_tls {
            ("https", &with_tls[..])
        } else {
            ("http", &[][..])
        };
        let url = format!("{scheme}://127.0.0.1:{}", port(2379));
        let ctl = |args: &[&str]| run(&[&["ctl", "--endpoints", &url], flags, args].concat());
        ctl(&["endpoint", "health"]);
        ctl(&["put", "greeting", "hello"]);
        assert_eq!(ctl(&["get", "greeting"]), "greeting\nhello\n");

        let without_certificate = Command::new(kvorum_bin())
            .args([
                "ctl",
                "--endpoints",
                &url,
                "--cacert",
                &ca,
                "get",
                "greeting",
            ])
            .output();
        let served = without_certificate
            .expect("the binary starts")
            .status
            .success();
        assert_eq!(served, !is_tls, "{text}");
    }
}
