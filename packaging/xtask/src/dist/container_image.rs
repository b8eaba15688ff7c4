//! Container image in the OCI layout, built without a container engine.
//!
//! Format: <https://github.com/opencontainers/image-spec>.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use super::architecture::Architecture;

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// User and group of the server in the container.
const USER: u64 = 65532;

/// Archive with entries in the given order, all modified at the same time.
struct Archive {
    entries: Builder<Vec<u8>>,
    /// Modification time as a Unix timestamp.
    modified: u64,
}

impl Archive {
    fn new(modified: u64) -> Self {
        let entries = Builder::new(Vec::new());
        Self { entries, modified }
    }

    fn add(
        &mut self,
        path: &str,
        kind: EntryType,
        mode: u32,
        owner: u64,
        data: &[u8],
    ) -> Result<()> {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(owner);
        header.set_gid(owner);
        header.set_mtime(self.modified);
        header.set_size(data.len() as u64);
        let added = self.entries.append_data(&mut header, path, data);
        added.with_context(|| format!("failed to archive {path}"))
    }

    fn add_link(&mut self, path: &str, target: &str) -> Result<()> {
        let mut header = Header::new_ustar();
        header.set_entry_type(EntryType::Symlink);
        header.set_mode(0o777);
        header.set_mtime(self.modified);
        header.set_size(0);
        let added = self.entries.append_link(&mut header, path, target);
        added.with_context(|| format!("failed to archive {path}"))
    }

    fn add_file(&mut self, path: &str, data: &[u8]) -> Result<()> {
        self.add(path, EntryType::Regular, 0o644, 0, data)
    }

    /// Adds a blob under its digest, and returns its OCI descriptor.
    fn add_blob(&mut self, media_type: &str, data: &[u8]) -> Result<Value> {
        let digest = digest(data);
        self.add_file(&format!("blobs/sha256/{digest}"), data)?;
        Ok(json!({
            "mediaType": media_type,
            "digest": format!("sha256:{digest}"),
            "size": data.len(),
        }))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Image {
    /// Runs kvorum as an unprivileged user.
    Kvorum,
    /// Drop-in replacement for an etcd image: the same commands, run as root, because only root can read kubeadm's
    /// keys.
    Etcd,
}

impl Image {
    fn config(self) -> Value {
        match self {
            Self::Kvorum => json!({
                "User": format!("{USER}:{USER}"),
                "Entrypoint": ["/usr/bin/kvorum"],
                "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}, "2381/tcp": {}, "2382/tcp": {}},
                "Volumes": {"/var/lib/kvorum": {}},
            }),
            Self::Etcd => json!({
                "Cmd": ["/usr/bin/etcd"],
                "Env": ["PATH=/usr/bin"],
                "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
            }),
        }
    }
}

/// Writes an image archive that contains only the server. `modified` is the Unix timestamp of all files.
pub(super) fn write(
    kind: Image,
    binary: &Path,
    version: &str,
    modified: u64,
    to: &Path,
) -> Result<()> {
    let architecture = Architecture::of(binary)?.image_name;
    let server =
        fs::read(binary).with_context(|| format!("failed to read {}", binary.display()))?;
    let mut files = Archive::new(modified);
    files.add("usr/bin/kvorum", EntryType::Regular, 0o755, 0, &server)?;
    for name in ["etcd", "etcdctl", "etcdutl"] {
        files.add_link(&format!("usr/bin/{name}"), "kvorum")?;
    }

    files.add("var/lib/kvorum/", EntryType::Directory, 0o700, USER, &[])?;
    let files = files.entries.into_inner()?;
    let mut layer = GzEncoder::new(Vec::new(), Compression::best());
    layer.write_all(&files)?;

    let mut image = Archive::new(modified);
    let name = match kind {
        Image::Kvorum => "kvorum",
        Image::Etcd => "kvorum-etcd",
    };
    let mut config = kind.config();
    config["Labels"] = json!({
        "org.opencontainers.image.title": name,
        "org.opencontainers.image.version": version,
    });

    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(&files))]},
    });
    let config = image.add_blob(CONFIG, config.to_string().as_bytes())?;
    let layer = image.add_blob(LAYER, &layer.finish()?)?;

    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config,
        "layers": [layer],
    });
    let mut manifest = image.add_blob(MANIFEST, manifest.to_string().as_bytes())?;
    manifest["annotations"] = json!({
        "io.containerd.image.name": format!("localhost/{name}:{version}"),
        "org.opencontainers.image.ref.name": version,
    });

    let index = json!({"schemaVersion": 2, "manifests": [manifest]});
    image.add_file("index.json", index.to_string().as_bytes())?;
    image.add_file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    fs::write(to, image.entries.into_inner()?)
        .with_context(|| format!("failed to write {}", to.display()))
}

fn digest(data: &[u8]) -> String {
    format!("{:x}", Sha256::digest(data))
}
