// Local cluster of real members, each on its own loopback address, and clients for it.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, createWriteStream, mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

const CONSOLE_PORT = 2382;

export class Cluster {
  /** Temporary directory, which is deleted at exit. */
  dir = mkdtempSync(join(tmpdir(), "kvorum-cluster-"));
  #children = new Set();
  #members = new Map();

  /** Variables that members get in addition to this process's. */
  env = {};

  /**
   * Configures the members with `settings` but does not start them. Their logs are written to `out`. `settings` may be a
   * function of the cluster, for those that have its addresses or its directory.
   */
  constructor(binary, names, settings, out) {
    this.binary = join(this.dir, "kvorum");
    this.install(binary);
    // All of 127.0.0.0/8 is loopback. Deriving the subnet from the PID avoids collisions with concurrent runs.
    this.net = `127.${1 + ((process.pid >> 8) % 254)}.${process.pid & 255}`;
    if (typeof settings === "function") settings = settings(this);
    names.forEach((name, index) => {
      const address = `${this.net}.${index + 1}`;
      const own = {
        "data-dir": join(this.dir, name),
        name,
        advertise: address,
        "listen-console-url": `https://${address}:${CONSOLE_PORT}`,
        "listen-metrics-urls": "none",
        // As in the Rust harness, so that a busy host causes no election.
        "election-timeout": "2s",
      };
      const lines = Object.entries({ ...own, ...settings }).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
      const config = join(this.dir, `${name}.toml`);
      writeFileSync(config, lines.join("\n"));
      const log = createWriteStream(join(out, `member-${name}.log`));
      this.#members.set(name, { address, config, log, dir: own["data-dir"] });
    });
    process.once("exit", () => {
      for (const child of this.#children) child.kill("SIGKILL");
      rmSync(this.dir, { recursive: true, force: true, maxRetries: 5 });
    });
    // Without a handler, a signal would terminate this process but leave the members running.
    for (const signal of ["SIGHUP", "SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));
  }

  /** Replaces the members' binary with a copy of `binary`, as a package manager does. */
  install(binary) {
    copyFileSync(binary, `${this.binary}.new`);
    renameSync(`${this.binary}.new`, this.binary);
  }

  /** Starts a member, and resolves once it is ready. */
  start(name) {
    const member = this.#members.get(name);
    member.child = this.#spawn(this.binary, ["--config", member.config], ["ignore", "ignore", "pipe"], this.env);
    member.child.stderr.pipe(member.log, { end: false });
    return this.logged(name, "ready to serve client requests");
  }

  /** Resolves to a member's next log line that contains `text`. */
  logged(name, text) {
    const { child } = this.#members.get(name);
    return new Promise((resolve, reject) => {
      createInterface({ input: child.stderr }).on("line", (line) => line.includes(text) && resolve(line));
      child.once("exit", (code) => reject(new Error(`${name} exited with ${code}, see member-${name}.log`)));
    });
  }

  /** Returns a link that sets the password of root. */
  async setupLink(name) {
    const printed = await run(this.binary, ["admin", "login-link", "--json", "--data-dir", this.#members.get(name).dir]);
    return JSON.parse(printed).url;
  }

  /** Stops a member and waits for it to exit. */
  async stop(name, signal = "SIGTERM") {
    const { child } = this.#members.get(name);
    const end = once(child, "exit");
    child.kill(signal);
    await end;
  }

  /** Runs a `kvorum join TOKEN` command with a member's configuration. */
  async join(name, line) {
    const [, ...words] = line.split(" ");
    await run(this.binary, [...words, "--config", this.#members.get(name).config]);
  }

  /** Joins a member with a token from the first one, and starts it. */
  async add(name) {
    const [{ dir }] = this.#members.values();
    const { token } = JSON.parse(await run(this.binary, ["token", "create", "--json", "--data-dir", dir]));
    await this.join(name, `kvorum join ${token}`);
    await this.start(name);
  }

  /** Transfers leadership from one member to the one with this hexadecimal ID. */
  async moveLeader(from, id) {
    const { address, dir } = this.#members.get(from);
    const files = { cacert: "ca.pem", cert: "admin.crt", key: "admin.key" };
    const flags = Object.entries(files).map(([flag, file]) => `--${flag}=${join(dir, "pki", file)}`);
    await run("etcdctl", [`--endpoints=https://${address}:2379`, ...flags, "--command-timeout=60s", "move-leader", id]);
  }

  /** Returns the process ID of a member. */
  pid(name) {
    return this.#members.get(name).child.pid;
  }

  /** Returns the IP address of a member. */
  address(name) {
    return this.#members.get(name).address;
  }

  /** Delays the members' log writes that strace's expression `when` selects. Returns a function that ends this. */
  async delayLogs(ms, when) {
    const attach = async ({ child }) => {
      const tasks = `/proc/${child.pid}/task`;
      const thread = readdirSync(tasks).find((id) => readFileSync(join(tasks, id, "comm"), "utf8") === "log\n");
      const flags = ["-o/dev/null", "-etrace=pwrite64", `-einject=pwrite64:delay_enter=${ms}ms:when=${when}`, "-p", thread];
      const tracer = this.#spawn("strace", flags, ["ignore", "ignore", "pipe"]);
      const [line] = await once(createInterface({ input: tracer.stderr }), "line");
      if (!line.includes(" attached")) throw new Error(line);
      return tracer;
    };
    const tracers = await Promise.all([...this.#members.values()].map(attach));
    // On SIGINT, strace detaches and leaves the member running.
    return () => Promise.all(tracers.map((tracer) => tracer.kill("SIGINT") && once(tracer, "exit")));
  }

  /** Returns a client with a certificate for this user, issued by the first member. */
  async client(user) {
    const [{ dir }] = this.#members.values();
    await run(this.binary, ["app", "add", user, "--all-keys", "--data-dir", dir, "--out-dir", this.dir]);
    const endpoints = [...this.#members.values()].map(({ address }) => `https://${address}:2379`);
    const flags = {
      endpoints,
      cacert: join(this.dir, "ca.crt"),
      cert: join(this.dir, `${user}.crt`),
      key: join(this.dir, `${user}.key`),
      "command-timeout": "60s",
    };
    const common = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
    return {
      put: (key, value) => run("etcdctl", [...common, "put", key, "--write-out=json"], value),
      /** Starts a process that watches a prefix, and returns it. */
      watch: (prefix) => this.#spawn("etcdctl", [...common, "watch", "--prefix", prefix], "ignore"),
    };
  }

  /** Starts an S3 server with one bucket, and returns how to reach it. */
  async startS3() {
    const address = `${this.net}.253:9000`;
    const s3 = { endpoint: `http://${address}`, bucket: "backups", accessKey: "kvorum", secretKey: "test-secret-key" };
    const settings = [`MINIO_ROOT_USER=${s3.accessKey}`, `MINIO_ROOT_PASSWORD=${s3.secretKey}`, "MINIO_BROWSER=off", "MINIO_UPDATE=off"];
    const flags = ["--address", address, "--certs-dir", join(this.dir, "s3-certs"), join(this.dir, "s3")];
    this.#spawn("env", [...settings, "minio", "server", ...flags], "ignore");

    const retries = ["--fail", "--retry", "60", "--retry-delay", "1", "--retry-all-errors"];
    const signature = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", `${s3.accessKey}:${s3.secretKey}`];
    const request = ["-X", "PUT", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", `${s3.endpoint}/${s3.bucket}`];
    await run("curl", [...retries, ...signature, ...request]);
    return s3;
  }

  /** Starts a TCP load balancer that forwards to the first reachable console, and returns its URL. */
  async balance() {
    const consoles = [...this.#members.values()].map(({ address }) => address);
    const server = createServer((client) => {
      client.on("error", () => {});
      const forward = ([address, ...others]) => {
        if (!address) return client.destroy();
        const member = connect(CONSOLE_PORT, address);
        member.on("error", () => member.pending && forward(others));
        member.once("connect", () => {
          member.once("close", () => client.destroy());
          client.once("close", () => member.destroy());
          client.pipe(member).pipe(client);
        });
      };
      forward(consoles);
    });
    server.listen(CONSOLE_PORT, `${this.net}.254`);
    await once(server, "listening");
    return `https://${this.net}.254:${CONSOLE_PORT}`;
  }

  /** Spawns a process that is killed when this one exits. */
  #spawn(binary, flags, stdio, env = {}) {
    const child = spawn(binary, flags, { stdio, env: { ...process.env, ...env } });
    this.#children.add(child);
    child.once("exit", () => this.#children.delete(child));
    return child;
  }
}

/** Runs a command to completion and returns its stdout. */
export async function run(binary, flags, input = "") {
  const running = promisify(execFile)(binary, flags);
  // The command may exit before reading all input. Its exit status reports any error.
  running.child.stdin.on("error", () => {});
  running.child.stdin.end(input);
  return (await running).stdout;
}
