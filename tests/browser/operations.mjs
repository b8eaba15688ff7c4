// An administrator's first day and first incident, without a shell: names the cluster, sets up backups to S3 and a
// webhook, upgrades, connects an application, and resolves a quota warning. Then follows the screen through four
// incidents: a deleted prefix, a latency spike, a full store, and the loss of two of three members.
//
//   node tests/browser/operations.mjs path/to/kvorum target/browser
//
// Starts the members and an S3 server on their own loopback addresses. Requires `npm ci` in this directory, Chromium,
// curl, etcdctl and minio.

import { EventEmitter, once } from "node:events";
import { mkdirSync, readFileSync, renameSync } from "node:fs";
import { createServer } from "node:http";
import { join, resolve } from "node:path";
import { json } from "node:stream/consumers";
import { audit } from "./audit.mjs";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";
import { alertBanner, openAttention } from "./overview.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node operations.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(join(out, "operations"), { recursive: true });
const PASSWORD = "vier gelbe Kähne";
const QUOTA_MIB = 20;

const cluster = new Cluster(resolve(binary), ["a", "b", "c"], {}, join(out, "operations"));
const [, s3] = await Promise.all([cluster.start("a"), cluster.startS3()]);
const link = await cluster.setupLink("a");
let base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;

const notifications = [];
const arrivals = new EventEmitter();
const webhook = createServer(async (request, response) => {
  notifications.push(await json(request));
  response.end();
  arrivals.emit("notification");
});
await once(webhook.listen(0, "127.0.0.1"), "listening");

/** Resolves to the first notification that satisfies `matches`. Fails after one minute. */
async function notification(matches) {
  const signal = AbortSignal.timeout(60_000);
  while (!notifications.some(matches)) await once(arrivals, "notification", { signal });
  return notifications.find(matches);
}
const reports = (name, event) => (sent) => sent.checks.some((check) => check.name === name && check.event === event);

const dialog = page.getByRole("dialog");
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
const follow = (name, scope = page) => scope.getByRole("link", { name, exact: true }).first().click();
const banner = alertBanner(page);

function step(name, screenshot, body) {
  return check(name, async () => {
    try {
      return await body();
    } finally {
      await page.screenshot({ path: join(out, "operations", `${screenshot}.png`), fullPage: true });
    }
  });
}

async function open(name, path) {
  await page.goto(base + path);
  await pageHeading(page, name).waitFor();
}

async function submit(label) {
  await button(label, dialog).click();
  await dialog.waitFor({ state: "hidden" });
}

/** Drags across a chart, between two fractions of its width. */
async function zoom(chart, from, to) {
  await chart.scrollIntoViewIfNeeded();
  const { x, y, width, height } = await chart.boundingBox();
  await page.mouse.move(x + width * from, y + height / 2);
  await page.mouse.down();
  await page.mouse.move(x + width * to, y + height / 2, { steps: 4 });
  await page.mouse.up();
}

/** Follows the open "Add member" guide. */
async function addMember(name) {
  await button("Generate join command").click();
  await cluster.join(name, await page.getByText(/^kvorum join kv1/).innerText());
  await cluster.start(name);
}

async function signIn() {
  await field("User").fill("root");
  await field("Password").fill(PASSWORD);
  await button("Sign in").click();
}

await step("lists the next steps of an empty cluster", "first", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await page.getByLabel("Cluster name").fill("harbor");
  await button("Save and sign in").click();
  await page.getByRole("heading", { name: "Next steps" }).waitFor();
});

await step("sets the quota", "settings", async () => {
  await open("Settings", "/settings?edit=quota-backend-bytes");
  await dialog.getByLabel(/quota/i).fill(`${QUOTA_MIB}MiB`);
  await submit("Save");
  await page.getByRole("banner").getByText("harbor").waitFor();
  await page.waitForFunction(() => document.title.includes("harbor"));
});

await step("adds two members", "members", async () => {
  for (const name of ["b", "c"]) {
    await open("Members", "/members?add=1");
    await addMember(name);
  }
  await open("Members", "/members");
  await page.getByText("3 of 3 voters online; one failure is tolerated.").waitFor();
});

await step("backs up to S3", "backups", async () => {
  await open("Backups", "/backups");
  await button("Set up backups").first().click();
  await field("Target type").selectOption({ label: "S3 bucket" });
  await field("Bucket").fill(s3.bucket);
  await field("Endpoint").fill(s3.endpoint);
  await field("Access key").fill(s3.accessKey);
  await field("Secret key").fill(s3.secretKey);
  await button("Test connection").click();
  await dialog.getByText(/^Connection test passed/).waitFor();
  await button("Save").click();

  const download = page.waitForEvent("download");
  await button("Download key").click();
  const recoveryKey = readFileSync(await (await download).path(), "utf8");
  await page.screenshot({ path: join(out, "operations", "recovery-key.png") });
  await field("Contents of the saved file").fill(recoveryKey);
  await submit("Use this key");
  await page.getByRole("row").getByRole("link", { name: "Download" }).waitFor();
});

await step("upgrades all members, including the one that serves the page", "upgrade", async () => {
  await open("Upgrade", "/upgrade");
  const members = (status) => page.getByRole("row").getByText(status, { exact: true });
  await members("Up to date").nth(2).waitFor();
  expect(await button("Start upgrade").isDisabled(), "there is nothing to upgrade");

  cluster.install(binary);
  await follow("Overview");
  await follow("Upgrade", await openAttention(page));
  await members("Restart pending").nth(2).waitFor();
  await button("Start upgrade").click();
  await browser.expectingErrors(async () => {
    await submit("Upgrade");
    await page.getByRole("heading", { name: "Upgrade complete" }).waitFor({ timeout: 120_000 });
    await members("Up to date").nth(2).waitFor();
  });

  const log = await page.getByRole("log").innerText();
  expect(/Saved and verified[^]*(healthy and caught up[^]*){2}transferring leadership/.test(log), log);
  return audit(page);
});

await step("tests and saves a webhook", "webhook", async () => {
  await open("Notifications", "/notifications");
  await button("Add channel").click();
  await field("Name").fill("on-call");
  await field("URL").fill(`http://127.0.0.1:${webhook.address().port}/hook`);
  await button("Send test").click();
  const test = await notification((sent) => sent.status === "test");
  expect(test.cluster === "harbor", JSON.stringify(test));
  await submit("Save");
});

/** Runs a shell command with the downloaded credentials, in the environment that the etcdctl snippet sets up. */
let asApplication;
await step("connects an application whose snippet works", "connect", async () => {
  await open("Applications", "/applications");
  await button("New application").click();
  await field("Name").fill("billing");
  await field("Key prefix").fill("/billing/");
  await button("Create", dialog).click();

  const [download] = await Promise.all([page.waitForEvent("download"), dialog.getByText(/^Download /).click()]);
  const archive = join(cluster.dir, download.suggestedFilename());
  await download.saveAs(archive);
  await run("tar", ["-xf", archive, "-C", cluster.dir]);

  const snippet = await dialog.locator("pre").filter({ hasText: "ETCDCTL_ENDPOINTS" }).innerText();
  const shell = (script, input) => run("sh", ["-ec", `cd "$0"\n${script}`, join(cluster.dir, "billing")], input);
  const output = await shell(snippet);
  expect(output.includes("hello"), output);

  const exports = snippet.split("\n").filter((line) => line.startsWith("export "));
  asApplication = (command, input) => shell([...exports, command].join("\n"), input);
  const denied = await asApplication("etcdctl put /other x").catch((error) => error.message);
  expect(denied.includes("permission denied"), denied);

  await open("Applications", "/applications");
  await page.getByRole("row", { name: /Working.*No permission to write key \/other/ }).waitFor();
});

// This comes first, because the backups are still small and quick to open.
await step("restores an application's prefix after a compaction", "undeleted", async () => {
  const puts = Array.from({ length: 120 }, (_, number) => `put /billing/customers/${number} name-${number}\n`);
  await asApplication("etcdctl txn", `\n${puts.join("")}\n\n`);
  await asApplication("etcdctl del --prefix /billing/customers/");
  await open("Storage", "/storage");
  await chooseFromMenu(page, "More actions", "Compact history");
  await field("Revisions to keep").fill("0");
  await button("Preview").click();
  await submit("Compact");

  await follow("Events");
  await follow("Roll back", page.getByRole("row", { name: /keys deleted 120 keys .* billing/ }));
  await page.getByRole("heading", { name: /^Roll back .* to revision [\d,]+$/ }).waitFor();
  await button("Roll back 120 keys").click();
  await button("Close").click();
  expect((await asApplication("etcdctl get /billing/customers/7")).includes("name-7"), "the key is missing");
  await follow("Events");
  await follow("All types");
  await page.getByRole("row", { name: /keys restored from backup/ }).first().waitFor();
});

await step("notifies within a minute at 85 % of the quota", "quota", async () => {
  for (let written = 0; written < QUOTA_MIB * 0.85; written++) {
    await asApplication(`etcdctl put /billing/invoices/${written}`, "x".repeat(1 << 20));
  }
  const filled = Date.now();
  await open("Overview", "/");
  await notification(reports("quota", "firing"));
  await banner.getByText("Quota nearly full").waitFor();
  return `${Date.now() - filled} ms, ${await audit(page)}`;
});

await step("resolves the warning with the offered button", "resolved", async () => {
  await banner.getByRole("button", { name: /^Raise quota/ }).click();
  await submit("Raise quota");
  const fixed = Date.now();
  await notification(reports("quota", "resolved"));
  await page.getByLabel("Health").getByText("Healthy").waitFor();
  return `${Date.now() - fixed} ms`;
});

await step("explains a latency spike, from the chart to the client", "clients", async () => {
  await asApplication("for i in $(seq 8); do etcdctl get --prefix /billing/invoices/ --limit=3 >/dev/null; done");
  await open("Metrics", "/metrics");
  await zoom(page.getByRole("img", { name: /^Read latency \(p99\)/ }), 0.3, 1);
  await follow("Events, clients and logs");
  await page.getByRole("row", { name: /setting changed.*quota/ }).first().waitFor();
  await page.getByRole("region", { name: "Log" }).waitFor();
  const busiest = page.getByRole("region", { name: "Top clients" }).locator("tbody tr").first();
  await busiest.filter({ hasText: /^billing.*MiB.*Range \/billing\/invoices\// }).waitFor();
});

await step("finds what fills the store", "full", async () => {
  const megabyte = join(cluster.dir, "megabyte");
  await asApplication(`cat >${megabyte}; i=0; while etcdctl put /billing/uploads/$i <${megabyte}; do i=$((i + 1)); done`, "x".repeat(1_200_000));
  await follow("Overview");
  await banner.getByRole("button", { name: /^Raise quota/ }).waitFor();
  await follow("Storage");
  await page.getByRole("table", { name: "Largest keys" }).getByRole("row", { name: /uploads.*1\.1\d* MiB/ }).first().waitFor();
  await page.getByRole("region", { name: "Alert", exact: true }).getByText("Out of space").waitFor();
  return audit(page);
});

await step("deletes it, without the promise of an undo", "freed", async () => {
  await page.getByRole("link", { name: /^Manage/ }).first().click();
  await button("Delete all").click();
  await dialog.getByText("the history may be compacted within seconds").waitFor();
  await field("Confirmation").fill("/billing/uploads/");
  await submit("Delete");
  await page.getByLabel("Health").getByText("Healthy").waitFor();

  // All keys share this prefix.
  await follow("Overview");
  await follow("Keys");
  await page.waitForURL(/prefix=\/billing\//);
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

// From here on, connection errors are expected.
await browser.expectingErrors(async () => {
  const before = notifications.length;
  const killed_s = Math.floor(Date.now() / 1000);

  await step("links to the other consoles when its member dies", "failover", async () => {
    await Promise.all(["a", "b"].map((name) => cluster.stop(name, "SIGKILL")));
    await page.getByRole("link", { name: "Open c" }).click();
    await signIn();
    await page.getByRole("heading", { level: 1, name: "Keys" }).waitFor();
    base = new URL(page.url()).origin;
  });

  await step("zooms into the last minute of a dead member", "zoomed", async () => {
    await open("Metrics", `/metrics?from=${killed_s - 60}&to=${killed_s}`);
    const memory = page.getByRole("img", { name: /^Memory.* a: .*max .*MiB/ });
    await zoom(memory, 0.4, 0.95);
    await page.waitForURL((url) => Number(url.searchParams.get("from")) > killed_s - 45);
    await memory.waitFor();
  });

  await step("sends one notification without a quorum, and offers recovery", "recovery", async () => {
    await notification(reports("quorum", "firing"));
    await open("Overview", "/");
    await banner.getByRole("link", { name: /recovery/i }).click();
    await page.getByRole("group", { name: "Options" }).getByRole("button", { name: /^Recover/ }).click();
    await page.getByText(/recover force-single/).waitFor();

    // Notifications about the full store may still arrive.
    const sent = notifications.slice(before).filter((sent) => sent.checks.some(({ name }) => !["alarm", "quota"].includes(name)));
    expect(sent.length === 1, JSON.stringify(sent));
    return audit(page);
  });

  await step("warns after a forced recovery", "recovered", async () => {
    const command = await page.getByText(/recover force-single/).innerText();
    await cluster.stop("c");
    await run("sh", ["-ec", `PATH="$0:$PATH"; ${command}`, cluster.dir]);
    await cluster.start("c");

    // A recovery ends all sessions.
    await page.goto(base);
    await signIn();
    await pageHeading(page, "Overview").waitFor();
    await banner.getByText("1 of its former 3 voters").waitFor();
    await page.locator(".feed").getByText(/Down for/).first().waitFor();

    await page.goto(`${base}/recovery`);
    await page.getByRole("heading", { name: /its recovery is incomplete/ }).waitFor();
    await page.locator(".recovery-status code").getByText("kvorum recover set-aside").waitFor();
    await follow("Overview");
  });

  await step("grows back to three members", "regrown", async () => {
    for (const name of ["a", "b"]) {
      renameSync(join(cluster.dir, name), join(cluster.dir, `${name}.old`));
      await follow("Add member", await openAttention(page));
      await addMember(name);
      await follow("Overview");
    }
    await page.getByText(/^3 of 3 voters online/).waitFor();

    await follow("Events");
    for (const name of [/cluster recovered/, /recovery finished/]) await page.getByRole("row", { name }).waitFor();
  });
});

await browser.close();
finish("operations", out);
