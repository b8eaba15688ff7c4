//! `cargo xtask kubernetes-schema`: generates the table with which the console decodes Kubernetes objects.
//!
//! Field numbers and types come from the `generated.proto` files of the Kubernetes Go modules. The names that kubectl
//! shows, and which fields it inlines or omits, come from the `json` tags of the Go types next to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;

use crate::workspace::{Workspace, read, write};

const TABLE: &str = "server/operations/keys/src/values/structured/kubernetes_schema.txt";
const OBJECT_META: &str = "meta/v1.ObjectMeta";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Version of the Go modules k8s.io/api and k8s.io/apimachinery, such as v0.37.2 for Kubernetes 1.37.2
    version: String,
}

/// Fields of each message, by qualified name, such as `apps/v1.Deployment`.
type Messages = BTreeMap<String, Vec<Field>>;

#[derive(Debug)]
struct Field {
    number: u32,
    name: String,
    /// Layout marker, as defined by the decoder.
    marker: &'static str,
    /// Scalar type, or qualified name of a message.
    type_name: String,
}

/// How a field of a Go struct is written as JSON.
#[derive(Debug)]
struct JsonTag {
    /// Empty for an inlined struct.
    name: String,
    omits_zero: bool,
}

/// Downloads the modules and rewrites the table.
pub(crate) fn run(repo: &Workspace, Options { version }: &Options) -> Result<()> {
    let mut packages = vec![download(repo, "apimachinery", version)?.join("pkg/apis/meta/v1")];
    for group in entries(&download(repo, "api", version)?)? {
        if group.is_dir() {
            packages.extend(entries(&group)?);
        }
    }

    let mut messages = Messages::new();
    for package in packages {
        if package.join("generated.proto").exists() {
            read_package(&package, &mut messages)
                .with_context(|| format!("failed to parse {}", package.display()))?;
        }
    }

    write(&repo.path().join(TABLE), table(&messages, version)?)
}

/// Returns the directory of a module in Go's module cache.
fn download(repo: &Workspace, module: &str, version: &str) -> Result<PathBuf> {
    let module = format!("k8s.io/{module}@{version}");
    let output = repo
        .command("go")
        .args(["mod", "download", "-json", &module])
        .output()
        .context("failed to run go; install Go, then try again")?;

    let report: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    match report["Dir"].as_str() {
        Some(dir) => Ok(dir.into()),
        None => bail!("failed to download {module}: {}", report["Error"]),
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(dir).with_context(|| format!("failed to list {}", dir.display()))?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

/// Adds the messages of the Go package in `dir`.
fn read_package(dir: &Path, messages: &mut Messages) -> Result<()> {
    let mut go = String::new();
    for path in entries(dir)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.ends_with(".go") && !name.ends_with("_test.go") {
            go.push_str(&String::from_utf8(read(&path)?)?);
        }
    }
    let tags = json_tags(&go);

    let proto = String::from_utf8(read(&dir.join("generated.proto"))?)?;
    let mut package = String::new();
    let mut message = "";
    for line in proto.lines() {
        let words: Vec<&str> = line.trim_end_matches(';').split_whitespace().collect();
        let (marker, proto_type, name, number) = match words[..] {
            ["package", name] => {
                package = short_package(name);
                continue;
            }
            ["message", name, "{"] => {
                message = name;
                messages.insert(format!("{package}.{name}"), Vec::new());
                continue;
            }
            ["optional", proto_type, name, "=", number] => ("", proto_type, name, number),
            ["repeated", proto_type, name, "=", number] => ("*", proto_type, name, number),
            ["map<string,", value, name, "=", number] => {
                ("{}", value.trim_end_matches('>'), name, number)
            }
            [] | ["}"] => continue,
            [first, ..] if message.is_empty() || first.starts_with("//") => continue,
            _ => bail!("unsupported declaration: {line}"),
        };

        let number = number.parse()?;
        let type_name = type_name(proto_type, &package);
        let tag = tags.get(&(message, number));
        let (name, marker) = match tag {
            Some(tag) if tag.name.is_empty() => (name, "^"),
            Some(tag) if tag.omits_zero && marker.is_empty() && !type_name.contains('.') => {
                (&*tag.name, "?")
            }
            Some(tag) => (&*tag.name, marker),
            // A Go slice type is wrapped in a message that JSON does not have.
            None if go.contains(&format!("\ntype {message} []")) => (name, "[]"),
            None => (name, marker),
        };

        let fields = messages.entry(format!("{package}.{message}")).or_default();
        fields.push(Field {
            number,
            name: name.to_owned(),
            marker,
            type_name,
        });
    }

    Ok(())
}

/// Returns the JSON tags in Go source code, by struct name and protobuf field number.
fn json_tags(go: &str) -> BTreeMap<(&str, u32), JsonTag> {
    let mut tags = BTreeMap::new();
    let mut owner = "";
    for line in go.lines().filter(|line| !line.trim().starts_with("//")) {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let ["type", name, "struct", "{"] = words[..] {
            owner = name;
        }

        let tag = |key: &str| line.split_once(key)?.1.split('"').next();
        let number = tag("protobuf:\"").and_then(|tag| tag.split(',').nth(1)?.parse().ok());
        if let (Some(json), Some(number)) = (tag("json:\""), number) {
            let (name, options) = json.split_once(',').unwrap_or((json, ""));
            let is_pointer = words.get(1).is_some_and(|word| word.starts_with('*'));
            let tag = JsonTag {
                name: name.to_owned(),
                omits_zero: options.contains("omit") && !is_pointer,
            };
            tags.insert((owner, number), tag);
        }
    }

    tags
}

/// Shortens `k8s.io.api.apps.v1` to `apps/v1`.
fn short_package(name: &str) -> String {
    let mut parts = name.rsplit('.');
    let version = parts.next().unwrap_or_default();
    format!("{}/{version}", parts.next().unwrap_or_default())
}

/// Returns the decoder's name for a protobuf type that is used in `package`.
fn type_name(proto_type: &str, package: &str) -> String {
    let qualified = match proto_type.rsplit_once('.') {
        Some((package, name)) => format!("{}.{name}", short_package(package)),
        None if proto_type.starts_with(char::is_lowercase) => proto_type.to_owned(),
        None => format!("{package}.{proto_type}"),
    };

    let name = match &*qualified {
        "string" => "",
        "int32" | "int64" => "int",
        "meta/v1.Time" => "time",
        "meta/v1.MicroTime" => "micro_time",
        "meta/v1.Duration" => "duration",
        "meta/v1.FieldsV1" => "size",
        "api/resource.Quantity" => "quantity",
        "util/intstr.IntOrString" => "int_or_string",
        "pkg/runtime.RawExtension" => "json",
        other => other,
    };
    name.to_owned()
}

/// Formats the messages that objects consist of. Lists and options are never stored, and are left out.
fn table(messages: &Messages, version: &str) -> Result<String> {
    let is_object = |fields: &[Field]| fields.iter().any(|field| field.type_name == OBJECT_META);
    let objects = messages.iter().filter(|(_, fields)| is_object(fields));
    let mut pending: Vec<&String> = objects.map(|(name, _)| name).collect();
    let mut used = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let fields = messages
            .get(name)
            .with_context(|| format!("unknown message {name}"))?;
        if used.insert(name) {
            let types = fields.iter().map(|field| &field.type_name);
            pending.extend(types.filter(|name| name.contains('.')));
        }
    }

    let mut text =
        format!("# Generated by `cargo xtask kubernetes-schema {version}`. Do not edit.\n");
    let mut section = "";
    for qualified in used {
        let (package, name) = qualified.split_once('.').unwrap_or_default();
        if std::mem::replace(&mut section, package) != package {
            writeln!(text, "[{package}]")?;
        }

        text.push_str(name);
        for field in &messages[qualified] {
            write!(text, " {} {}{}", field.number, field.name, field.marker)?;
            match field.type_name.split_once('.') {
                Some((other, name)) if other == package => write!(text, ":{name}")?,
                _ if field.type_name.is_empty() => {}
                _ => write!(text, ":{}", field.type_name)?,
            }
        }
        text.push('\n');
    }

    Ok(text)
}
