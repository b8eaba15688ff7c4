//! Kubernetes objects in the list of changes, and bringing back a namespace. The objects are JSON, as custom resources are.

use kvorum_admin_api::changes::{ChangeList, RevisionRange};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use serde_json::{Value, json};

use super::doubts::{names, run};

fn object(kind: &str, uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": kind, "metadata": {"uid": uid}, "spec": {}})
}

fn service(address: &str) -> Value {
    let mut service = object("Service", address);
    service["spec"] = json!({"clusterIP": address, "clusterIPs": [address]});
    service
}

fn address(namespace: &str, service: &str) -> Value {
    let mut address = object("IPAddress", service);
    address["spec"]["parentRef"] =
        json!({"resource": "services", "namespace": namespace, "name": service});
    address
}

fn put(member: &Member, path: &str, object: &Value) {
    member.run_ok(&["put", &format!("/registry/{path}"), &object.to_string()]);
}

fn delete(member: &Member, path: &str) {
    member.run_ok(&["del", &format!("/registry/{path}")]);
}

/// Marks the namespace `shop` for deletion.
fn mark(member: &Member) {
    let mut namespace = object("Namespace", "shop");
    namespace["metadata"]["deletionTimestamp"] = json!("2026-12-01T14:05:00Z");
    put(member, "namespaces/shop", &namespace);
}

#[test]
fn namespace_returns_as_before_its_mark_and_nothing_else_does() {
    let member = Member::plain(&TestDir::new("keys-namespace")).started();
    let mut owned = object("ConfigMap", "owned");
    owned["metadata"]["ownerReferences"] = json!([{"uid": "widget"}]);
    let inside = [
        ("configmaps/shop/owned", owned),
        ("z.io/widgets/shop/web", object("Widget", "widget")),
        ("secrets/shop/token", object("Secret", "token")),
        ("serviceaccounts/shop/ci", object("ServiceAccount", "ci")),
        ("services/specs/shop/db", service("10.0.0.1")),
        ("services/specs/shop/web", service("10.0.0.2")),
        ("ipaddresses/10.0.0.1", address("shop", "db")),
        ("ipaddresses/10.0.0.2", address("shop", "web")),
    ];
    let unrelated = ["z.io/tenants/shop", "secrets/shop2/key", "z.io/shop/web"];

    put(&member, "namespaces/shop", &object("Namespace", "shop"));
    for (path, object) in &inside {
        put(&member, path, object);
    }
    for path in unrelated {
        put(&member, path, &object("Other", path));
    }

    let rollback = "keys rollback --namespace shop";
    let error = run(&member, rollback).expect_err("it exists");
    assert!(error.contains("no deletion of it was found"), "{error}");
    mark(&member);
    let error = run(&member, rollback).expect_err("it is terminating");
    assert!(error.contains("still being deleted"), "{error}");

    for path in inside.iter().map(|(path, _)| *path).chain(unrelated) {
        delete(&member, path);
    }
    mark(&member);
    delete(&member, "namespaces/shop");
    put(&member, "services/specs/blog/db", &service("10.0.0.1"));

    // A plain rollback finds the namespace marked, and says so.
    let plain = "keys rollback --prefix /registry/ --revision 14 --missing-only --dry-run";
    let preview = run(&member, plain).expect("previews");
    assert!(preview.contains("rollback --namespace shop"), "{preview}");

    let preview = run(&member, &format!("{rollback} --dry-run")).expect("previews");
    let written = preview
        .lines()
        .filter_map(|line| line.strip_prefix("Create  /registry/"));
    let written = Vec::from_iter(written.filter_map(|row| row.split(' ').next()));
    assert_eq!(
        written,
        [
            "ipaddresses/10.0.0.2",
            "serviceaccounts/shop/ci",
            "secrets/shop/token",
            "services/specs/shop/web",
            "z.io/widgets/shop/web",
            "configmaps/shop/owned",
            "namespaces/shop"
        ],
        "{preview}"
    );
    for note in [
        "data of volumes does not return",
        "address 10.0.0.1 now belongs to blog/db",
    ] {
        assert!(preview.contains(note), "{preview}");
    }

    run(&member, &format!("{rollback} --yes")).expect("brings it back");
    assert_eq!(names(&member).split(' ').count(), written.len() + 1);
    let namespace = member.run_ok(&["get", "/registry/namespaces/shop"]);
    assert!(!namespace.contains("deletionTimestamp"), "{namespace}");

    let again = run(&member, &format!("{rollback} --yes")).expect("can be repeated");
    assert!(again.contains("0 keys to write"), "{again}");
}

#[test]
fn encrypted_namespace_returns_from_a_chosen_revision() {
    let member = Member::plain(&TestDir::new("keys-encrypted-namespace")).started();
    let keys = ["/registry/namespaces/shop", "/registry/secrets/shop/key"];
    for key in keys {
        member.run_ok(&["put", key, "k8s:enc:aescbc:v1:key1:data"]);
    }
    member.run_ok(&["del", "--prefix", "/registry/"]);

    let error = run(&member, "keys rollback --namespace shop --yes").expect_err("is in doubt");
    assert!(error.contains("is encrypted"), "{error}");
    run(&member, "keys rollback --namespace shop --revision 3 --yes").expect("brings it back");
    assert_eq!(names(&member), keys.join(" "));
}

#[test]
fn each_object_has_a_row_whose_revisions_undo_only_that_object() {
    let member = Member::plain(&TestDir::new("keys-objects")).started();
    let changed_by = |manager: &str| {
        let mut widget = object("Widget", "widget");
        widget["metadata"]["managedFields"] =
            json!([{"manager": manager, "time": "2100-01-01T00:00:00Z"}]);
        widget
    };
    put(&member, "z.io/widgets/shop/web", &changed_by("helm"));
    put(&member, "secrets/shop/key", &changed_by("vault"));
    put(&member, "z.io/widgets/shop/web", &changed_by("operator"));

    let list = member.run_ok(&["keys", "changes", "/registry/", "--json"]);
    let list: ChangeList = serde_json::from_str(&list).expect("JSON");
    let rows = list.entries.iter().map(|entry| {
        let object = entry.object.as_ref().expect("is an object");
        let revisions = RevisionRange::format_list(&entry.revisions());
        format!(
            "{revisions} {} {} {:?}",
            object.kind, object.name, object.managers
        )
    });
    // On a loaded host, a pause can separate the widget's changes.
    let rows = Vec::from_iter(rows).join("; ");
    let (widget, secret) = ("Widget shop/web", "3 Secret shop/key []");
    let together = format!(r#"2,4 {widget} ["helm", "operator"]; {secret}"#);
    let apart = format!(r#"4 {widget} ["operator"]; {secret}; 2 {widget} ["helm"]"#);
    assert!(rows == together || rows == apart, "{rows}");

    run(
        &member,
        "keys rollback --prefix /registry/ --undo 2,4 --yes",
    )
    .expect("undoes");
    assert_eq!(names(&member), "/registry/secrets/shop/key");
}
