// Finds the bad deployment of `kvorum demo` and rolls it back, then uses the rest of the Changes page.
//
//   node changes.mjs KVORUM SCREENSHOT_DIR

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { audit } from "./audit.mjs";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";

const PASSWORD = "a password for the test";
const CLICKS_MAX = 5;

const [binary, out] = process.argv.slice(2);
mkdirSync(out, { recursive: true });

const demo = spawn(binary, ["demo"], { stdio: ["ignore", "pipe", "inherit"] });
process.on("exit", () => demo.kill());
const printed = await new Promise((found, failed) => {
  let output = "";
  demo.stdout.on("data", (chunk) => (output += chunk).includes("Press Ctrl-C") && found(output));
  demo.on("exit", () => failed(new Error(`the demo exited: ${output}`)));
});
const base = printed.match(/http:\/\/127\.0\.0\.1:\d+/)[0];
// Hashing a password can take longer than the default timeout on a busy host.
const env = { ...process.env, ETCDCTL_COMMAND_TIMEOUT: "60s", KVORUM_DATA_DIR: printed.match(/--data-dir '?([^'\s]+)/)[1] };
const kvorum = (...args) => execFileSync(binary, args, { env, encoding: "utf8" });
const exported = (prefix, ...args) => kvorum("keys", "export", prefix, ...args);

kvorum("user", "add", `ada:${PASSWORD}`);
kvorum("user", "grant-role", "ada", "root");

const browser = await Browser.launch(base);
const { page } = browser;
const dialog = page.getByRole("dialog");
const entries = page.getByRole("list", { name: "Changes, newest first" });
const button = (name) => page.getByRole("button", { name, exact: true });
const field = (name) => page.getByLabel(name, { exact: true });

/** Takes screenshots in both themes at three widths, and audits the page in each theme. */
async function capture(name) {
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    for (const width of [390, 1024, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      await page.screenshot({ path: join(out, `changes-${name}-${colorScheme}-${width}.png`) });
      expect(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `too wide at ${width}`);
    }
    await audit(page);
  }
}

await page.goto(base);
await field("User").fill("ada");
await field("Password").fill(PASSWORD);
await page.keyboard.press("Enter");
await pageHeading(page, "Overview").waitFor();

const deployed = page.locator(".feed li", { has: page.getByText("deploy", { exact: true }) });
let good;
let bad;

await check("undoes the bad deployment from the Overview", async () => {
  while (exported("/config/").includes("tax-rates"));
  bad = exported("/config/");
  const first = JSON.parse(kvorum("get", "/config/database", "-w", "json")).kvs[0].mod_revision;
  good = exported("/config/", "--revision", `${first - 1}`);
  expect(bad.includes("db.staging") && !good.includes("staging"), "the demo has no bad deployment");

  let clicks = 0;
  const click = (locator) => (clicks++, locator.click());
  await deployed.waitFor();
  await page.screenshot({ path: join(out, "changes-overview.png") });
  await click(deployed.getByRole("link"));
  await page.getByRole("heading", { name: "deploy changed 4 keys" }).waitFor();
  await page.locator("ins").getByText("db.staging.example.com").waitFor();
  await click(button("Roll back to before this…"));
  await dialog.getByText("line 247: timeout: 30ms → 30s").waitFor();
  await click(button("Roll back 4 keys, deleting 1"));
  await dialog.getByText("Done: 2 overwritten, 1 created, 1 deleted.").waitFor();

  expect(exported("/config/") === good, "the folder differs from its earlier state");
  expect(clicks <= CLICKS_MAX, `${clicks} clicks`);
  await button("Close").click();
  return `${clicks} clicks`;
});

await check("rolls back the rollback, unless a key changes after the preview", async () => {
  await entries.getByRole("link", { name: /ada/ }).click();
  await page.getByRole("heading", { name: "ada changed 4 keys" }).waitFor();
  await button("Roll back to before this…").click();
  await button("Roll back 4 keys, deleting 1").waitFor();
  kvorum("put", "/config/tax-rates", '{"standard":19,"reduced":7}');
  await button("Roll back 4 keys, deleting 1").click();
  await dialog.getByText(/tax-rates" changed after the preview, so nothing was written/).waitFor();
  expect(exported("/config/") === good, "a key was written");

  await button("Preview again").click();
  await button("Roll back 4 keys, deleting 1").click();
  await button("Close").click();
  expect(exported("/config/") === bad, "the rollback was not undone");
});

await check("sets a heartbeat aside, and undoes only the keys of an entry", async () => {
  kvorum("put", "/config/log-level", "debug");
  const loop = 'while "$0" put /config/heartbeat "$(date +%s%N)" >/dev/null; do sleep 0.3; done';
  const heartbeat = spawn("sh", ["-c", loop, binary], { env, stdio: "ignore" });
  try {
    await page.getByText(/changes .*; some of these changes are not listed below/).waitFor();
    await entries.getByRole("link", { name: /deploy/ }).click();
    await page.getByRole("heading", { name: "deploy changed 4 keys" }).waitFor();
    await capture("entry");

    await button("Roll back to before this…").click();
    await dialog.getByRole("row", { name: /database Overwrite .* a later change by ada/ }).waitFor();
    await capture("roll-back");
    await button("Roll back 4 keys, deleting 1").click();
    await button("Close").click();

    await page.getByRole("link", { name: "Changes", exact: true }).click();
    await page.waitForURL((url) => !url.searchParams.has("entry"));
    await capture("list");
  } finally {
    heartbeat.kill();
  }
  const kept = exported("/config/");
  expect(kept.includes("heartbeat") && kept.includes("debug") && !kept.includes("staging"), kept);
});

await check("shows one changed line deep in a large value, and offers to leave out a key that changed", async () => {
  const routes = Array.from({ length: 900 }, (_, line) => `route-${line}: http://service.example.com:8080\n`).join("");
  kvorum("put", "/large/port", "8080");
  const { revision } = JSON.parse(kvorum("put", "/large/routes.yaml", `${routes}db: live\n`, "-w", "json")).header;
  kvorum("put", "/large/routes.yaml", `${routes}db: test\n`);
  kvorum("put", "/large/port", "8080\n");

  await page.goto(`${base}/keys/changes?prefix=/large/`);
  await button("Roll back to a time…").click();
  await field("Go back to").selectOption("revision");
  await field("Revision").fill(`${revision}`);
  await button("Preview").click();
  await button("8080\\n → 8080").waitFor();
  await button("line 901: db: test → live").click();
  await dialog.locator("ins").getByText("live").waitFor();
  await capture("large");

  kvorum("put", "/large/port", "9090");
  await button("Roll back 2 keys").click();
  await button("Leave out 1 key").click();
  await button("Roll back 1 key").click();
  await button("Close").click();
  expect(/9090[^]*db: live/.test(exported("/large/")), "the wrong key was rolled back");
  await page.goto(`${base}/keys/changes?prefix=/config/`);
});

await check("filters by user", async () => {
  await field("User").selectOption("rollout");
  await entries.getByRole("link", { name: /deploy/ }).waitFor({ state: "detached" });
  await entries.getByRole("link", { name: /rollout/ }).first().waitFor();
});

await check("continues in the backups, and starts at a time", async () => {
  await entries.getByRole("link", { name: /opening-hours.*1 added/ }).click();
  await page.locator("ins").getByText("saturday: 09:00-13:00").waitFor();
  await capture("backups");

  await button("Go to time…").click();
  await field("Time").fill("2020-01-01 00:00");
  await button("Show changes").click();
  await entries.getByRole("link").first().waitFor({ state: "detached" });
  await button("Go to latest").click();
  await entries.getByRole("link").first().waitFor();
});

await check("shows a Kubernetes object with its manager, and brings back its namespace", async () => {
  const put = (path, kind, metadata, spec) =>
    kvorum("put", `/registry/${path}`, JSON.stringify({ apiVersion: "v1", kind, metadata: { ...metadata, uid: path }, spec }));
  const managed = (manager) => ({ managedFields: [{ manager, time: "2100-01-01T00:00:00Z" }] });
  put("namespaces/shop", "Namespace", {});
  put("z.io/widgets/shop/web", "Widget", managed("helm"), { size: 1 });

  await page.goto(`${base}/keys?prefix=/registry/z.io/widgets/shop/&key=/registry/z.io/widgets/shop/web`);
  await button("More actions for this key").waitFor();
  expect((await page.getByRole("link", { name: "Edit", exact: true }).count()) === 0, "an object can be edited");

  await page.goto(`${base}/keys/changes?prefix=/registry/`);
  await entries.getByRole("link", { name: /Widget shop\/web.*helm/ }).click();
  await page.locator("ins").getByText("managedFields: …").waitFor();
  await field("Show managedFields").check();
  await page.locator("ins").getByText("manager: helm").waitFor();

  put("namespaces/shop", "Namespace", { deletionTimestamp: "2026-12-01T14:05:00Z" });
  kvorum("del", "/registry/z.io/widgets/shop/web");
  kvorum("del", "/registry/namespaces/shop");
  await entries.getByRole("link", { name: /Namespace shop.*deleted/ }).click();
  await button("Bring back namespace…").click();
  await dialog.getByText("The data of volumes does not return").waitFor();
  await capture("namespace");
  await button("Recreate 2 keys").click();
  await button("Close").click();
  expect(!exported("/registry/").includes("deletionTimestamp"), "the namespace is terminating");
});

await check("duplicates a folder and renames a key", async () => {
  await page.goto(`${base}/keys?prefix=/routes/`);
  await chooseFromMenu(page, "More actions", "Duplicate folder…");
  await field("New name").fill("/staging");
  await button("Preview").click();
  await button("Copy 2 keys").click();
  await dialog.getByRole("link", { name: "Open" }).click();
  await page.waitForURL(/staging/);

  await page.getByRole("link", { name: "api.example.com" }).click();
  await chooseFromMenu(page, "More actions for this key", "Rename…");
  await field("New name").fill("/staging/api.example.org");
  await button("Preview").click();
  await button("Rename 1 key").click();
  await dialog.getByText("Done: 1 renamed.").waitFor();
  await button("Close").click();
  const expected = exported("/routes/").replaceAll("/routes/", "/staging/").replace("api.example.com", "api.example.org");
  expect(exported("/staging/") === expected, exported("/staging/"));
});

await check("does not download an unchanged folder again, but follows a change", async () => {
  await page.goto(`${base}/keys?prefix=/staging/`);
  await page.getByRole("link", { name: "api.example.org" }).waitFor();
  const listings = [];
  page.on("request", (request) => request.url().includes("/admin/v1/keys?") && listings.push(request.url()));

  // The demo writes other keys all the time.
  for (let checks = 0; checks < 3; checks++) await page.waitForResponse(/keys\/changes\/check/);
  expect(listings.length === 0, listings.join("\n"));
  kvorum("put", "/staging/late", "1");
  await page.getByRole("link", { name: "late", exact: true }).waitFor();
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
demo.kill();
await once(demo, "exit");
finish("changes", out);
