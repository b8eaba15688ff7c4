//! Container image in the OCI layout and in that of `docker save`, built without a container engine.
//!
//! Format: <https://github.com/opencontainers/image-spec>.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::{Context, Result};
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use super::architecture::Architecture;
use crate::workspace::read;

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// User and group of the server in the container.
const USER: u64 = 65532;
const PATH: &str = "PATH=/usr/local/bin:/usr/bin";
const LICENSES: &str = "usr/share/licenses/kvorum";
/// Directories with their mode and owner. A new volume inherits both from its mount point.
const DIRECTORIES: [(&str, u32, u64); 13] = [
    ("tmp", 0o1777, 0),
    ("usr", 0o755, 0),
    ("usr/bin", 0o755, 0),
    ("usr/local", 0o755, 0),
    ("usr/local/bin", 0o755, 0),
    ("usr/share", 0o755, 0),
    ("usr/share/licenses", 0o755, 0),
    (LICENSES, 0o755, 0),
    ("var", 0o755, 0),
    ("var/lib", 0o755, 0),
    ("var/lib/kvorum", 0o700, USER),
    ("var/lib/kvorum-backups", 0o700, USER),
    ("var/lib/kvorum-clients", 0o755, USER),
];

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
        self.add_file(&blob_path(data), data)?;
        Ok(json!({
            "mediaType": media_type,
            "digest": format!("sha256:{}", digest(data)),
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
                "Env": [PATH],
                // Commands such as `app add` write to the current directory.
                "WorkingDir": "/var/lib/kvorum-clients",
                "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}, "2381/tcp": {}, "2382/tcp": {}},
                "Volumes": {"/var/lib/kvorum": {}, "/var/lib/kvorum-backups": {}},
            }),
            Self::Etcd => json!({
                "Cmd": ["/usr/local/bin/etcd"],
                "Env": [PATH],
                "ExposedPorts": {"2379/tcp": {}, "2380/tcp": {}},
            }),
        }
    }
}

/// Returns the file system of both images as a tar archive.
fn root_file_system(staged: &Path, modified: u64) -> Result<Vec<u8>> {
    let mut files = Archive::new(modified);
    for (path, mode, owner) in DIRECTORIES {
        files.add(path, EntryType::Directory, mode, owner, &[])?;
    }

    let server = read(&staged.join("kvorum"))?;
    files.add("usr/bin/kvorum", EntryType::Regular, 0o755, 0, &server)?;
    // Manifests and operators call these by their path in etcd's image.
    for name in ["etcd", "etcdctl", "etcdutl"] {
        files.add_link(&format!("usr/local/bin/{name}"), "../../bin/kvorum")?;
    }

    let mut licenses = fs::read_dir(staged.join("licenses"))
        .context("failed to list the licenses")?
        .collect::<Result<Vec<_>, _>>()?;
    licenses.sort_by_key(fs::DirEntry::file_name);
    for license in licenses {
        let path = format!("{LICENSES}/{}", license.file_name().display());
        files.add_file(&path, &read(&license.path())?)?;
    }

    Ok(files.entries.into_inner()?)
}

/// Writes an image archive with the binary and the licenses in `staged`. `modified` is the Unix timestamp of all files.
pub(super) fn write(
    kind: Image,
    staged: &Path,
    version: &str,
    modified: u64,
    to: &Path,
) -> Result<()> {
    let architecture = Architecture::of(&staged.join("kvorum"))?.image_name;
    let files = root_file_system(staged, modified)?;
    let mut layer = GzEncoder::new(Vec::new(), Compression::best());
    layer.write_all(&files)?;
    let layer = layer.finish()?;

    let mut image = Archive::new(modified);
    let name = match kind {
        Image::Kvorum => "kvorum",
        Image::Etcd => "kvorum-etcd",
    };
    let mut config = kind.config();
    config["Labels"] = json!({
        "org.opencontainers.image.licenses": env!("CARGO_PKG_LICENSE"),
        "org.opencontainers.image.title": name,
        "org.opencontainers.image.version": version,
    });

    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "config": config,
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", digest(&files))]},
    })
    .to_string()
    .into_bytes();

    // Docker reads only this file, unless it uses containerd's image store.
    let tag = format!("localhost/{name}:{version}");
    let docker_manifest = json!([{
        "Config": blob_path(&config),
        "RepoTags": [tag],
        "Layers": [blob_path(&layer)],
    }]);
    image.add_file("manifest.json", docker_manifest.to_string().as_bytes())?;

    let config = image.add_blob(CONFIG, &config)?;
    let layer = image.add_blob(LAYER, &layer)?;
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": config,
        "layers": [layer],
    });
    let mut manifest = image.add_blob(MANIFEST, manifest.to_string().as_bytes())?;
    manifest["annotations"] = json!({
        "io.containerd.image.name": tag,
        "org.opencontainers.image.ref.name": version,
    });

    let index = json!({"schemaVersion": 2, "manifests": [manifest]});
    image.add_file("index.json", index.to_string().as_bytes())?;
    image.add_file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#)?;
    fs::write(to, image.entries.into_inner()?)
        .with_context(|| format!("failed to write {}", to.display()))
}

fn blob_path(data: &[u8]) -> String {
    format!("blobs/sha256/{}", digest(data))
}

fn digest(data: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(data))
}
