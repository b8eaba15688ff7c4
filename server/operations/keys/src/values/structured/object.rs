//! Reads single fields of a Kubernetes object, in protobuf or in JSON, without decoding the rest of it.

use kvorum_types::Timestamp;
use serde_json::value::RawValue;

use super::json;
use super::kubernetes::{self, Wire};

/// Number of items that are read of a list.
const ITEMS_MAX: usize = 256;
/// Length at which a name is cut off, in bytes. Kubernetes allows no longer ones.
const TEXT_BYTES_MAX: usize = 253;

/// Number and name of a field.
type Field = (u32, &'static str);

const METADATA: Field = (1, "metadata");
const SPEC: Field = (2, "spec");

/// Value of a field.
#[derive(Clone, Copy)]
enum Value<'a> {
    Protobuf(Wire<'a>),
    Json(&'a RawValue),
}

impl Value<'_> {
    /// Returns the items of a field that is a list.
    fn items(self, field: Field) -> Vec<Self> {
        match self {
            Self::Protobuf(message) => {
                let items = occurrences(message, field.0).take(ITEMS_MAX);
                items.map(Self::Protobuf).collect()
            }
            Self::Json(object) => {
                let list = json::member(object, field.1);
                let items: Option<Vec<_>> =
                    list.and_then(|list| serde_json::from_str(list.get()).ok());
                let items = items.into_iter().flatten().take(ITEMS_MAX);
                items.map(Self::Json).collect()
            }
        }
    }

    fn get(self, (number, name): Field) -> Option<Self> {
        match self {
            Self::Protobuf(message) => occurrences(message, number).next().map(Self::Protobuf),
            Self::Json(object) => json::member(object, name)
                .filter(|value| value.get() != "null")
                .map(Self::Json),
        }
    }

    /// Returns this value as a string; empty if it is none.
    fn to_text(self) -> String {
        shorten(match self {
            Self::Protobuf(Wire::Bytes(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Protobuf(Wire::Number(_)) => String::new(),
            Self::Json(value) => serde_json::from_str(value.get()).unwrap_or_default(),
        })
    }

    /// Returns a field as a string; empty if it is missing.
    fn text(self, field: Field) -> String {
        self.get(field).map(Self::to_text).unwrap_or_default()
    }

    /// Returns a field as a number; 0 if it is missing.
    fn number(self, field: Field) -> i64 {
        match self.get(field) {
            Some(Self::Protobuf(Wire::Number(number))) => number.cast_signed(),
            Some(Self::Json(value)) => value.get().parse().unwrap_or(0),
            _ => 0,
        }
    }

    fn time(self, field: Field) -> Option<Timestamp> {
        match self.get(field)? {
            time @ Self::Protobuf(_) => {
                let unix_s = time.number((1, "seconds"));
                (unix_s != 0).then(|| Timestamp::from_unix_s(unix_s))
            }
            time @ Self::Json(_) => Timestamp::parse(&time.to_text(), |_| 0).ok(),
        }
    }
}

/// Returns the values that a message has for a field.
fn occurrences(message: Wire<'_>, wanted: u32) -> impl Iterator<Item = Wire<'_>> {
    let mut rest = match message {
        Wire::Bytes(bytes) => bytes,
        Wire::Number(_) => &[],
    };
    let fields = std::iter::from_fn(move || {
        let (number, value, after) = kubernetes::next_field(rest)?;
        rest = after;
        Some((number, value))
    });
    fields.filter_map(move |(number, value)| (number == wanted).then_some(value))
}

fn shorten(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

/// Item of `managedFields`, without the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manager {
    pub(crate) name: String,
    pub(crate) subresource: String,
    /// Time of its latest change. The subresource `scale` records none.
    pub(crate) time: Option<Timestamp>,
}

/// Object that kube-apiserver has stored without encryption.
pub(crate) struct Object<'a> {
    pub(crate) kind: String,
    root: Value<'a>,
    metadata: Value<'a>,
}

/// Returns `true` if the API server has encrypted a value.
pub(crate) fn is_encrypted(value: &[u8]) -> bool {
    value.starts_with(kubernetes::ENCRYPTED)
}

impl<'a> Object<'a> {
    /// Returns `None` for any other value.
    pub(crate) fn read(value: &'a [u8]) -> Option<Self> {
        let (kind, root) = match value.strip_prefix(kubernetes::MAGIC) {
            Some(envelope) => (
                shorten(kubernetes::type_meta(envelope).1),
                Value::Protobuf(Wire::Bytes(kubernetes::leading_field(envelope, 2))),
            ),
            None => {
                let root = Value::Json(serde_json::from_slice(value).ok()?);
                (root.text((0, "kind")), root)
            }
        };
        if kind.is_empty() {
            return None;
        }

        let object = Self {
            kind,
            root,
            metadata: root.get(METADATA)?,
        };
        // A manifest that an application stores as JSON has no UID.
        (matches!(root, Value::Protobuf(_)) || !object.uid().is_empty()).then_some(object)
    }

    /// Returns its kind and name, such as `Widget shop/web`.
    pub(super) fn title(&self) -> String {
        let namespace = self.metadata.text((3, "namespace"));
        let slash = if namespace.is_empty() { "" } else { "/" };
        format!(
            "{} {namespace}{slash}{}",
            self.kind,
            self.metadata.text((1, "name"))
        )
    }

    pub(crate) fn uid(&self) -> String {
        self.metadata.text((5, "uid"))
    }

    /// Returns the number of changes to its `spec`, or 0 if its kind does not count them.
    pub(crate) fn generation(&self) -> i64 {
        self.metadata.number((7, "generation"))
    }

    /// Returns `true` if it is marked for deletion.
    pub(crate) fn is_terminating(&self) -> bool {
        self.metadata.time((9, "deletionTimestamp")).is_some()
    }

    /// Returns the UIDs of its owners.
    pub(crate) fn owners(&self) -> Vec<String> {
        let references = self.metadata.items((13, "ownerReferences"));
        Vec::from_iter(references.iter().map(|owner| owner.text((4, "uid"))))
    }

    pub(crate) fn managers(&self) -> Vec<Manager> {
        let manager = |entry: Value<'_>| Manager {
            name: entry.text((1, "manager")),
            subresource: entry.text((8, "subresource")),
            time: entry.time((4, "time")),
        };
        let entries = self.metadata.items((17, "managedFields"));
        entries.into_iter().map(manager).collect()
    }

    /// Returns the number of replicas that a workload requests.
    pub(crate) fn replicas(&self) -> Option<i64> {
        Some(self.root.get(SPEC)?.number((1, "replicas")))
    }

    /// Returns the cluster IPs of a Service.
    pub(crate) fn cluster_ips(&self) -> Vec<String> {
        let Some(spec) = self.root.get(SPEC) else {
            return Vec::new();
        };

        let mut ips = vec![spec.text((3, "clusterIP"))];
        ips.extend(spec.items((18, "clusterIPs")).iter().map(|ip| ip.to_text()));
        ips.retain(|ip| !ip.is_empty() && ip != "None");
        ips.dedup();
        ips
    }

    /// Returns the node ports of a Service.
    pub(crate) fn node_ports(&self) -> Vec<i64> {
        let Some(spec) = self.root.get(SPEC) else {
            return Vec::new();
        };

        let ports = spec.items((1, "ports"));
        let ports = ports.iter().map(|port| port.number((5, "nodePort")));
        let all = ports.chain([spec.number((12, "healthCheckNodePort"))]);
        all.filter(|port| *port != 0).collect()
    }

    /// Returns the Service that has an `IPAddress`, such as `shop/web`.
    pub(crate) fn parent_service(&self) -> Option<String> {
        let parent = self.root.get(SPEC)?.get((1, "parentRef"))?;
        let (namespace, name) = (parent.text((3, "namespace")), parent.text((4, "name")));
        (parent.text((2, "resource")) == "services").then(|| format!("{namespace}/{name}"))
    }
}
