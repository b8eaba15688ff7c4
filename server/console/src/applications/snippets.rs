//! Example programs that connect with an application's files.

use kvorum_admin_api::applications::{KeyScope, Snippet};
use kvorum_core::membership::PeerUrl;
use kvorum_pki::shell_quote;

use super::endpoints::Endpoints;

/// How an application connects, and what it may access.
pub(super) struct Connection<'a> {
    pub(super) name: &'a str,
    pub(super) keys: &'a KeyScope,
    pub(super) is_read_only: bool,
    pub(super) has_password: bool,
    pub(super) endpoints: &'a Endpoints,
}

impl Connection<'_> {
    /// Returns `true` if the application presents a client certificate.
    fn has_certificate(&self) -> bool {
        self.endpoints.has_tls() && (!self.has_password || self.endpoints.tls.requires_certificate)
    }

    /// Returns the prefix; empty for all keys.
    fn prefix(&self) -> &str {
        match self.keys {
            KeyScope::Prefix(prefix) => prefix,
            KeyScope::All => "",
        }
    }

    fn example_key(&self) -> String {
        format!("{}greeting", self.prefix())
    }

    /// Returns the URLs as a list of string literals.
    fn url_literals(&self) -> String {
        let urls: Vec<String> = self.endpoints.urls.iter().map(|url| literal(url)).collect();
        urls.join(", ")
    }
}

/// Quotes text for Go, Python and Java, which all accept JSON's escapes.
fn literal(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Joins the lines whose condition holds.
fn code(lines: &[(bool, &str)]) -> String {
    let included = lines.iter().filter(|(is_included, _)| *is_included);
    included.flat_map(|(_, line)| [*line, "\n"]).collect()
}

fn snippet(client: &str, note: &str, code: String) -> Snippet {
    Snippet {
        client: client.to_owned(),
        note: note.to_owned(),
        code,
    }
}

pub(super) fn all(connection: &Connection<'_>) -> Vec<Snippet> {
    let clients = [etcdctl, go, python, java, kube_apiserver];
    clients.iter().map(|client| client(connection)).collect()
}

#[rustfmt::skip]
fn etcdctl(connection: &Connection<'_>) -> Snippet {
    let name = connection.name;
    let urls = shell_quote(&connection.endpoints.urls.join(","));
    let separator = if connection.prefix().starts_with('-') { "-- " } else { "" };
    let key = shell_quote(&connection.example_key());
    let prefix = shell_quote(connection.prefix());

    let code = code(&[
        (true, &format!("export ETCDCTL_ENDPOINTS={urls}")),
        (connection.endpoints.has_tls(), "export ETCDCTL_CACERT=\"$PWD/ca.crt\""),
        (connection.has_certificate(), &format!("export ETCDCTL_CERT=\"$PWD/{name}.crt\" ETCDCTL_KEY=\"$PWD/{name}.key\"")),
        (connection.has_password, &format!("export ETCDCTL_USER={name} ETCDCTL_PASSWORD=\"$(cat {name}.password)\"")),
        (!connection.is_read_only, &format!("etcdctl put {separator}{key} hello")),
        (true, &format!("etcdctl get --prefix --limit=10 {separator}{prefix}")),
    ]);
    snippet("etcdctl", "Requires etcdctl 3.4 or later.", code)
}

#[rustfmt::skip]
fn go(connection: &Connection<'_>) -> Snippet {
    let name = connection.name;
    let has_tls = connection.endpoints.has_tls();
    let has_password = connection.has_password;
    let can_write = !connection.is_read_only;
    let key = literal(&connection.example_key());
    let identity = if connection.has_certificate() {
        format!(", CertFile: \"{name}.crt\", KeyFile: \"{name}.key\"")
    } else {
        String::new()
    };

    let code = code(&[
        (true, "package main\n\nimport (\n\t\"context\"\n\t\"fmt\"\n\t\"log\""),
        (has_password, "\t\"os\""),
        (true, "\t\"time\"\n"),
        (has_tls, "\t\"go.etcd.io/etcd/client/pkg/v3/transport\""),
        (true, "\tclientv3 \"go.etcd.io/etcd/client/v3\"\n)\n\nfunc main() {"),
        (true, &format!("\tconfig := clientv3.Config{{Endpoints: []string{{{}}}}}", connection.url_literals())),
        (has_tls, &format!("\tfiles := transport.TLSInfo{{TrustedCAFile: \"ca.crt\"{identity}}}")),
        (has_tls, "\tconfig.TLS = must(files.ClientConfig())"),
        (has_password, &format!("\tconfig.Username = \"{name}\"")),
        (has_password, &format!("\tconfig.Password = string(must(os.ReadFile(\"{name}.password\")))")),
        (true, "\tclient := must(clientv3.New(config))\n\tdefer client.Close()\n"),
        (true, "\tctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)\n\tdefer cancel()"),
        (can_write, &format!("\tmust(client.Put(ctx, {key}, \"hello\"))")),
        (true, &format!("\tfmt.Println(must(client.Get(ctx, {key})).Kvs)\n}}\n")),
        (true, "func must[T any](value T, err error) T {\n\tif err != nil {\n\t\tlog.Fatal(err)\n\t}\n\treturn value\n}"),
    ]);
    snippet("Go", "Save as main.go, then run `go mod init example && go mod tidy && go run .`", code)
}

#[rustfmt::skip]
fn python(connection: &Connection<'_>) -> Snippet {
    let name = connection.name;
    let has_tls = connection.endpoints.has_tls();
    let key = literal(&connection.example_key());
    let urls = connection.endpoints.urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
    let addresses: Vec<String> = urls
        .map(|PeerUrl { host, port, .. }| {
            let host = if host.contains(':') { format!("[{host}]") } else { host.to_string() };
            format!("({}, {port})", literal(&host))
        })
        .collect();
    let identity = if connection.has_certificate() {
        format!(", \"{name}.key\", \"{name}.crt\"")
    } else {
        String::new()
    };
    let security = if has_tls { "creds=tls" } else { "secure=False" };

    let code = code(&[
        (true, "from pyetcd import Endpoint, MultiEndpointEtcd3Client as Client\n"),
        (true, &format!("members = [{}]", addresses.join(", "))),
        (has_tls, &format!("tls = Client.get_secure_creds(\"ca.crt\"{identity})")),
        (true, &format!("client = Client(\n    [Endpoint(host, port, {security}) for host, port in members],")),
        (connection.has_password, &format!("    user=\"{name}\",\n    password=open(\"{name}.password\").read(),")),
        (true, "    timeout=10,\n    failover=True,\n)\n"),
        (connection.has_password && !has_tls, "client.call_credentials = None  # They require TLS; the token is also sent as metadata."),
        (!connection.is_read_only, &format!("client.put({key}, \"hello\")")),
        (true, &format!("value, _ = client.get({key})\nprint(value)")),
    ]);
    let note = "Requires `pip install etcd-sdk-python protobuf`. This client switches to another member only after a \
                request has failed, so retry failed requests.";
    snippet("Python", note, code)
}

#[rustfmt::skip]
fn java(connection: &Connection<'_>) -> Snippet {
    let name = connection.name;
    let has_tls = connection.endpoints.has_tls();
    let has_password = connection.has_password;
    let identity = if connection.has_certificate() {
        format!("\n            .keyManager(new File(\"{name}.crt\"), new File(\"{name}.key\"))")
    } else {
        String::new()
    };

    let code = code(&[
        (true, "import io.etcd.jetcd.ByteSequence;\nimport io.etcd.jetcd.Client;"),
        (has_tls, "import io.grpc.netty.GrpcSslContexts;\nimport java.io.File;"),
        (has_password, "import java.nio.file.Files;\nimport java.nio.file.Path;"),
        (true, "\npublic class Main {\n    public static void main(String[] args) throws Exception {"),
        (true, &format!("        var builder = Client.builder().endpoints({});", connection.url_literals())),
        (has_tls, "        builder.sslContext(GrpcSslContexts.forClient()"),
        (has_tls, &format!("            .trustManager(new File(\"ca.crt\")){identity}\n            .build());")),
        (has_password, &format!("        builder.user(bytes(\"{name}\"));")),
        (has_password, &format!("        builder.password(bytes(Files.readString(Path.of(\"{name}.password\"))));")),
        (true, "\n        try (var client = builder.build()) {"),
        (true, &format!("            var key = bytes({});", literal(&connection.example_key()))),
        (!connection.is_read_only, "            client.getKVClient().put(key, bytes(\"hello\")).get();"),
        (true, "            for (var kv : client.getKVClient().get(key).get().getKvs()) {"),
        (true, "                System.out.println(kv.getValue());\n            }\n        }\n    }\n"),
        (true, "    static ByteSequence bytes(String text) {"),
        (true, "        return ByteSequence.from(text, java.nio.charset.StandardCharsets.UTF_8);\n    }\n}"),
    ]);
    snippet("Java", "Requires the dependency `io.etcd:jetcd-core`.", code)
}

#[rustfmt::skip]
fn kube_apiserver(connection: &Connection<'_>) -> Snippet {
    const CLIENT: &str = "kube-apiserver";

    let has_prefix = *connection.keys != KeyScope::All;
    let obstacle = if connection.has_password {
        Some("kube-apiserver supports no passwords. It needs a client certificate whose common name is its user.")
    } else if connection.is_read_only {
        Some("kube-apiserver needs write access.")
    } else if has_prefix && !connection.prefix().starts_with('/') {
        Some("kube-apiserver needs a prefix that starts with a slash, such as /registry/.")
    } else {
        None
    };
    if let Some(obstacle) = obstacle {
        return snippet(CLIENT, obstacle, String::new());
    }

    let name = connection.name;
    let code = code(&[
        (has_prefix, &format!("--etcd-prefix={} \\", shell_quote(connection.prefix()))),
        (has_prefix, "--etcd-compaction-interval=0 \\"),
        (true, &format!("--etcd-servers={} \\", shell_quote(&connection.endpoints.urls.join(",")))),
        (true, "--etcd-cafile=\"$PWD/ca.crt\" \\"),
        (true, &format!("--etcd-certfile=\"$PWD/{name}.crt\" \\\n--etcd-keyfile=\"$PWD/{name}.key\"")),
    ]);
    let note = if has_prefix {
        "Add these flags to kube-apiserver. Its own compaction needs access to all keys, so the flags turn it off: enable \
         auto-compaction in the cluster settings instead."
    } else {
        "Add these flags to kube-apiserver."
    };
    snippet(CLIENT, note, code)
}
