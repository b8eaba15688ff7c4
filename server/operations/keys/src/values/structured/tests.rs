//! Rendering of valid, corrupt and hostile values.

use super::object::Object;
use super::{TEXT_BYTES_MAX, describe, describe_change, to_yaml};

/// Encodes a length-delimited field.
fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(u64::from(number) << 3 | 2, &mut bytes);
    prost::encoding::encode_varint(content.len() as u64, &mut bytes);
    bytes.extend(content);
    bytes
}

fn int(number: u8, value: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(u64::from(number) << 3, &mut bytes);
    prost::encoding::encode_varint(value.cast_unsigned(), &mut bytes);
    bytes
}

fn stored(api_version: &str, kind: &str, object: Vec<u8>) -> Vec<u8> {
    let type_meta = [field(1, api_version), field(2, kind)].concat();
    [
        b"k8s\0".to_vec(),
        field(1, type_meta),
        field(2, object),
        field(3, ""),
        field(4, ""),
    ]
    .concat()
}

#[test]
fn reads_single_fields_of_protobuf() {
    let time = |number| field(number, int(1, 1_700_000_000));
    let metadata = [
        field(5, "uid"),
        time(9),
        field(13, field(4, "owner")),
        field(17, [field(1, "helm"), time(4)].concat()),
    ];
    let spec = [
        field(1, int(5, 30_080)),
        field(3, "10.0.0.1"),
        field(18, "10.0.0.1"),
        field(18, "fd00::1"),
    ];
    let content = [field(1, metadata.concat()), field(2, spec.concat())];
    let value = stored("v1", "Service", content.concat());

    let service = Object::read(&value).expect("an object");
    assert!(service.is_terminating());
    assert_eq!(
        (service.uid(), service.owners()),
        ("uid".into(), vec!["owner".into()])
    );
    assert_eq!(service.managers()[0].name, "helm");
    assert_eq!(service.cluster_ips(), ["10.0.0.1", "fd00::1"]);
    assert_eq!(service.node_ports(), [30_080]);

    let pod = stored("v1", "Pod", pod());
    assert!(!Object::read(&pod).expect("an object").is_terminating());
    assert!(Object::read(br#"{"kind":"Pod","metadata":{"name":"manifest"}}"#).is_none());
}

/// Pod with most kinds of fields.
fn pod() -> Vec<u8> {
    let label = |key: &str, value: &str| field(11, [field(1, key), field(2, value)].concat());
    let metadata = [
        field(1, "web-0"),
        field(2, ""),
        field(3, "shop"),
        field(8, [int(1, 1_700_000_000), int(2, 0)].concat()),
        label("app", "web"),
        label("tier", "8"),
        field(
            17,
            [field(1, "kubelet"), field(7, field(1, "{\"f:status\":{}}"))].concat(),
        ),
    ];

    let probe = field(
        1,
        field(
            2,
            [
                field(1, "/ready"),
                field(2, [int(1, 1), int(2, 0), field(3, "http")].concat()),
            ]
            .concat(),
        ),
    );

    let limits = field(1, [field(1, "cpu"), field(2, field(1, "500m"))].concat());
    let container = [
        field(1, "main"),
        field(2, "nginx:1.27"),
        field(4, "--v=2"),
        field(4, ""),
        field(6, [int(3, 8080), field(4, "TCP")].concat()),
        field(8, limits),
        field(11, probe),
    ];

    let volume = [field(1, "tmp"), field(2, field(2, field(1, "")))].concat();
    let term = [field(1, ""), field(3, "zone"), field(77, field(1, "new"))];
    let affinity = field(2, field(1, term.concat()));
    let spec = [
        field(1, volume),
        field(2, container.concat()),
        int(4, -30),
        int(11, 0),
        field(18, affinity),
        field(99, "later\x01"),
    ];
    [field(1, metadata.concat()), field(2, spec.concat())].concat()
}

const POD: &str = r#"apiVersion: v1
kind: Pod
metadata:
  name: web-0
  namespace: shop
  creationTimestamp: "2023-11-14T22:13:20Z"
  labels:
    app: web
    tier: "8"
  managedFields:
  - manager: kubelet
    fieldsV1: 17 B
spec:
  volumes:
  - name: tmp
    emptyDir: {}
  containers:
  - name: main
    image: nginx:1.27
    args:
    - --v=2
    - ""
    ports:
    - containerPort: 8080
      protocol: TCP
    resources:
      limits:
        cpu: 500m
    readinessProbe:
      httpGet:
        path: /ready
        port: http
  terminationGracePeriodSeconds: -30
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
      - labelSelector: {}
        topologyKey: zone
        field 77:
          field 1: new
  field 99: 0x6c6174657201
"#;

#[test]
fn renders_kubernetes_object_like_kubectl() {
    assert_eq!(to_yaml(&stored("v1", "Pod", pod())).as_deref(), Some(POD));
    let unknown = to_yaml(&stored("example.org/v1", "Shop", pod())).expect("has a structure");
    assert!(
        unknown.starts_with("apiVersion: example.org/v1\nkind: Shop\nmetadata:\n  name: web-0\n"),
        "{unknown}"
    );
}

#[test]
fn finds_schema_by_group_and_version() {
    let rule = field(2, [field(1, "get"), field(3, "pods")].concat());
    let role = |api_version| to_yaml(&stored(api_version, "Role", rule.clone())).expect("YAML");

    let known = role("rbac.authorization.k8s.io/v1");
    assert!(
        known.ends_with("rules:\n- verbs:\n  - get\n  resources:\n  - pods\n"),
        "{known}"
    );
    assert!(role("rbac.example.org/v1").contains("field 2:"));
}

#[test]
fn describes_objects_and_their_changes() {
    let object = stored("v1", "Pod", pod());
    for head in [&object[..], &object[..45]] {
        assert_eq!(describe(head).as_deref(), Some("Pod shop/web-0 (v1)"));
    }
    assert_eq!(describe(b"text"), None);

    let deployment = |generation, spec: &[Vec<u8>]| {
        let metadata = [field(1, "web"), int(7, generation)].concat();
        let object = [field(1, metadata), field(2, spec.concat())].concat();
        stored("apps/v1", "Deployment", object)
    };
    let before = deployment(1, &[int(1, 2), int(7, 1)]);
    let after = deployment(2, &[int(1, 0), int(7, 0)]);
    assert_eq!(
        describe_change(Some(&before), &after).as_deref(),
        Some("spec.replicas: 0, spec.paused removed")
    );
    assert_eq!(
        describe_change(None, &after).as_deref(),
        Some("Deployment web (apps/v1)")
    );
}

#[test]
fn bounds_comparison_of_hostile_objects() {
    let describe_edit = |object: &dyn Fn(&str) -> Vec<u8>| {
        let [before, after] = ["a", "b"].map(|text| stored("v1", "Pod", object(text)));
        describe_change(Some(&before), &after).expect("a description")
    };

    let many_containers =
        |text: &str| field(2, [field(3, text), field(2, "").repeat(15_000)].concat());
    assert_eq!(describe_edit(&many_containers), "Pod (v1)");

    let long_label = |text: &str| {
        let label = [field(1, "ä".repeat(10_000)), field(2, text)].concat();
        field(1, field(11, label))
    };
    let text = describe_edit(&long_label);
    assert!(
        text.starts_with("metadata.labels.ä") && text.len() < 300,
        "{text}"
    );
}

#[test]
fn renders_corrupt_objects_partially() {
    let intact = stored("v1", "Pod", pod());
    for end in 0..intact.len() {
        let text = to_yaml(&intact[..end]);
        assert_eq!(text.is_some(), end >= 4, "{end}");
    }

    assert!(to_yaml(&intact[..intact.len() - 5]).is_some_and(|text| text.contains("corrupt: ")));
    for offset in 4..intact.len() {
        for bit in 0..8 {
            let mut flipped = intact.clone();
            flipped[offset] ^= 1 << bit;
            assert!(to_yaml(&flipped).is_some());
            describe_change(Some(&intact), &flipped);
        }
    }
}

#[test]
fn bounds_output_of_hostile_values() {
    let mut nested = b"x\x01".to_vec();
    for _ in 0..5000 {
        nested = field(1, nested);
    }

    let many = int(1, 1).repeat(700_000);
    let deep = format!("{}{}", "[".repeat(100), "]".repeat(100));
    let long = format!("[{}\"\"]", "\"a\", ".repeat(200_000));
    for (value, is_truncated) in [
        (stored("v1", "Pod", nested), false),
        (stored("v1", "Pod", many), true),
        (deep.into_bytes(), false),
        (long.into_bytes(), true),
        (
            format!("{{\"a\": \"{}\"}}", "ä".repeat(400_000)).into_bytes(),
            true,
        ),
    ] {
        let text = to_yaml(&value).expect("has a structure");
        assert!(text.len() < TEXT_BYTES_MAX + 100);
        assert_eq!(text.contains("# Value truncated"), is_truncated);
    }
}

#[test]
fn preserves_json_order_and_string_types() {
    let json = r#"{"z": 1.50e+3, "a": ["true", "1_0", "2024-01-01", "-x", "- x", "--- x", "a: b", "\u202e", "", null],
        "lines": "a\n\n  b\n", "open": "a\nb", "empty": {}, "n": [[1, {"x": []}]], "a": 12345678901234567890123}"#;
    let yaml = r#"z: 1.50e+3
a:
- "true"
- "1_0"
- "2024-01-01"
- -x
- "- x"
- "--- x"
- "a: b"
- "\u202e"
- ""
- null
lines: |
  a

    b
open: |-
  a
  b
empty: {}
"n":
- - 1
  - x: []
a: 12345678901234567890123
"#;
    assert_eq!(to_yaml(json.as_bytes()).as_deref(), Some(yaml));

    for other in ["", "1", "\"text\"", "{", "text", "k8s"] {
        assert_eq!(to_yaml(other.as_bytes()), None, "{other}");
    }
}
