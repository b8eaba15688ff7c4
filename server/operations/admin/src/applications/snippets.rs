//! Example programs that connect with an application's files.
//!
//! The manual shows the same text. `tests/it/workflows/examples.rs` runs it while members stop and freeze in turn.

use kvorum_admin_api::applications::{KeyScope, Snippet};
use kvorum_core::membership::PeerUrl;
use kvorum_types::shell_quote;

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
        !self.has_password || self.endpoints.require_own_certificate()
    }

    /// Returns the first prefix; empty for all keys.
    fn prefix(&self) -> &str {
        let first = self.keys.prefixes().and_then(<[String]>::first);
        first.map_or("", String::as_str)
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

/// Quotes text for Go, Python, Java and JavaScript, which all accept JSON's escapes.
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
    let clients = [etcdctl, go, python, java, node, kube_apiserver];
    clients.iter().map(|client| client(connection)).collect()
}

/// Returns the example for an observer, which reads no key.
pub(super) fn observer(name: &str, endpoints: &Endpoints) -> Snippet {
    let urls = shell_quote(&endpoints.urls.join(","));
    let [cert, key] =
        ["crt", "key"].map(|extension| shell_quote(&format!("{name}.{extension}")).to_string());
    let code = format!(
        "export KVORUM_ENDPOINTS={urls} KVORUM_CACERT=ca.crt\nexport KVORUM_CERT={cert} KVORUM_KEY={key}\nkvorum status\n"
    );
    snippet("kvorum", "Prometheus and curl use the same files.", code)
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
        (true, "\t// Without keepalive, the client would keep using a member that has lost power."),
        (true, "\tconfig.DialKeepAliveTime = 10 * time.Second\n\tconfig.DialKeepAliveTimeout = 3 * time.Second"),
        (has_tls, &format!("\tfiles := transport.TLSInfo{{TrustedCAFile: \"ca.crt\"{identity}}}")),
        (has_tls, "\tconfig.TLS = must(files.ClientConfig())"),
        (has_password, &format!("\tconfig.Username = \"{name}\"")),
        (has_password, &format!("\tconfig.Password = string(must(os.ReadFile(\"{name}.password\")))")),
        (true, "\tclient := must(clientv3.New(config))\n\tdefer client.Close()\n"),
        (true, "\t// The client switches members by itself, but a request in flight can fail."),
        (true, "\tfor {\n\t\tif err := greet(client); err != nil {\n\t\t\tlog.Print(err)\n\t\t}"),
        (true, "\t\ttime.Sleep(time.Second)\n\t}\n}\n"),
        (true, "func greet(client *clientv3.Client) error {"),
        (true, "\tctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)\n\tdefer cancel()\n"),
        (can_write, &format!("\tif _, err := client.Put(ctx, {key}, \"hello\"); err != nil {{\n\t\treturn err\n\t}}")),
        (true, &format!("\tresponse, err := client.Get(ctx, {key})\n\tif err != nil {{\n\t\treturn err\n\t}}")),
        (true, "\tfor _, kv := range response.Kvs {\n\t\tfmt.Println(string(kv.Value))\n\t}\n\treturn nil\n}\n"),
        (true, "func must[T any](value T, err error) T {\n\tif err != nil {\n\t\tlog.Fatal(err)\n\t}\n\treturn value\n}"),
    ]);
    snippet("Go", "Save as `main.go`, then run `go mod init example && go mod tidy && go run .`", code)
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

    let code = code(&[
        (true, "import itertools\nimport time\n\nimport grpc\nimport pyetcd\n"),
        (true, &format!("members = [{}]", addresses.join(", "))),
        (true, "options = dict(\n    timeout=5,"),
        (has_tls, "    ca_cert=\"ca.crt\","),
        (connection.has_certificate(), &format!("    cert_cert=\"{name}.crt\",\n    cert_key=\"{name}.key\",")),
        (connection.has_password, &format!("    user=\"{name}\",\n    password=open(\"{name}.password\").read(),")),
        (true, ")\n"),
        (true, "# After an error, connect to the next member. The library's own failover\n# would not use a restarted member for five minutes."),
        (true, "for host, port in itertools.cycle(members):\n    try:"),
        (true, "        with pyetcd.client(host, port, **options) as client:"),
        (connection.has_password && !has_tls, "            client.call_credentials = None  # They require TLS; the token is also sent as metadata."),
        (true, "            while True:"),
        (!connection.is_read_only, &format!("                client.put({key}, \"hello\")")),
        (true, &format!("                value, _ = client.get({key})")),
        (true, "                print(value)\n                time.sleep(1)"),
        (true, "    except (pyetcd.Etcd3Exception, grpc.RpcError) as error:"),
        (true, "        print(f\"{host}:{port}: {error}\")\n        time.sleep(1)"),
    ]);
    let note = "Save as `main.py`, then run `pip install etcd-sdk-python protobuf && python main.py`.";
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
        (true, "import io.etcd.jetcd.ByteSequence;\nimport io.etcd.jetcd.Client;\nimport io.etcd.jetcd.KV;"),
        (has_tls, "import io.grpc.netty.GrpcSslContexts;\nimport java.io.File;"),
        (has_password, "import java.nio.file.Files;\nimport java.nio.file.Path;"),
        (true, "import java.time.Duration;"),
        (true, "import java.util.concurrent.ExecutionException;\nimport java.util.concurrent.TimeUnit;"),
        (true, "import java.util.concurrent.TimeoutException;"),
        (true, "\npublic class Main {\n    public static void main(String[] args) throws Exception {"),
        (true, &format!("        var builder = Client.builder().endpoints({});", connection.url_literals())),
        (true, "        // Without keepalive, the client would keep using a member that has lost power."),
        (true, "        builder.keepaliveTime(Duration.ofSeconds(10)).keepaliveTimeout(Duration.ofSeconds(3));"),
        (has_tls, "        builder.sslContext(GrpcSslContexts.forClient()"),
        (has_tls, &format!("            .trustManager(new File(\"ca.crt\")){identity}\n            .build());")),
        (has_password, &format!("        builder.user(bytes(\"{name}\"));")),
        (has_password, &format!("        builder.password(bytes(Files.readString(Path.of(\"{name}.password\"))));")),
        (true, "\n        // The client switches members by itself, but a request in flight can fail."),
        (true, "        try (var client = builder.build()) {\n            while (true) {"),
        (true, "                try {\n                    greet(client.getKVClient());"),
        (true, "                } catch (ExecutionException | TimeoutException error) {"),
        (true, "                    System.err.println(error);\n                }"),
        (true, "                Thread.sleep(1000);\n            }\n        }\n    }\n"),
        (true, "    static void greet(KV kv) throws Exception {"),
        (true, &format!("        var key = bytes({});", literal(&connection.example_key()))),
        (!connection.is_read_only, "        kv.put(key, bytes(\"hello\")).get(5, TimeUnit.SECONDS);"),
        (true, "        for (var found : kv.get(key).get(5, TimeUnit.SECONDS).getKvs()) {"),
        (true, "            System.out.println(found.getValue());\n        }\n    }\n"),
        (true, "    static ByteSequence bytes(String text) {"),
        (true, "        return ByteSequence.from(text, java.nio.charset.StandardCharsets.UTF_8);\n    }\n}"),
    ]);
    snippet("Java", "Save as `Main.java` in a project with the dependency `io.etcd:jetcd-core`.", code)
}

#[rustfmt::skip]
fn node(connection: &Connection<'_>) -> Snippet {
    let name = connection.name;
    let has_tls = connection.endpoints.has_tls();
    let key = literal(&connection.example_key());

    let code = code(&[
        (has_tls || connection.has_password, "import { readFileSync } from \"node:fs\";"),
        (true, "import { setTimeout } from \"node:timers/promises\";\nimport { Etcd3 } from \"etcd3\";\n"),
        (true, &format!("const members = [{}];", connection.url_literals())),
        (true, "const options = {"),
        (true, "  defaultCallOptions: (call) => (call.isStream ? {} : { deadline: Date.now() + 5000 }),"),
        (has_tls, "  credentials: {\n    rootCertificate: readFileSync(\"ca.crt\"),"),
        (connection.has_certificate(), &format!("    certChain: readFileSync(\"{name}.crt\"),\n    privateKey: readFileSync(\"{name}.key\"),")),
        (has_tls, "  },"),
        (connection.has_password, &format!("  auth: {{\n    username: \"{name}\",\n    password: readFileSync(\"{name}.password\", \"utf8\"),\n  }},")),
        (true, "};\n"),
        (true, "// After an error, connect to the next member. The library's own failover\n// would keep returning to a member that has lost power."),
        (true, "for (let next = 0; ; next = (next + 1) % members.length) {"),
        (true, "  const client = new Etcd3({ ...options, hosts: members[next] });\n  try {\n    for (;;) {"),
        (!connection.is_read_only, &format!("      await client.put({key}).value(\"hello\");")),
        (true, &format!("      console.log(await client.get({key}).string());\n      await setTimeout(1000);\n    }}")),
        (true, "  } catch (error) {\n    console.error(`${members[next]}: ${error.message}`);"),
        (true, "    client.close();\n    await setTimeout(1000);\n  }\n}"),
    ]);
    snippet("Node.js", "Save as `main.mjs`, then run `npm install etcd3 && node main.mjs`.", code)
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

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::process::host::ClientTls;

    const PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../../assets/manual/clients.md"
    );

    #[test]
    fn manual_shows_generated_examples() {
        let endpoints = Endpoints {
            urls: [1, 2, 3]
                .map(|host| format!("https://10.0.0.{host}:2379"))
                .into(),
            tls: ClientTls::default(),
        };
        let connection = Connection {
            name: "app",
            keys: &KeyScope::All,
            is_read_only: false,
            has_password: false,
            endpoints: &endpoints,
        };

        let page = fs::read_to_string(PAGE).expect("the manual is in the repository");
        for example in [go, python, java, node] {
            let Snippet { client, note, code } = example(&connection);
            let language = client.to_lowercase().replace("node.js", "js");
            let section = format!("### {client}\n\n{note}\n\n```{language}\n{code}```\n");
            assert!(page.contains(&section), "clients.md lacks:\n{section}");
        }
    }
}
