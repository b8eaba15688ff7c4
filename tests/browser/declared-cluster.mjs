// Administers a declared cluster without a shell, and then leaves the Overview on a wall until the session times out.
//
//   node tests/browser/declared-cluster.mjs path/to/kvorum target/browser
//
// Starts the members on their own loopback addresses. Requires `npm ci` in this directory, Chromium, etcdctl and faketime.

import { randomBytes } from "node:crypto";
import { mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { audit } from "./audit.mjs";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";
import { tile } from "./overview.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node declared-cluster.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";
const MEMBERS = ["a", "b", "c"];

const entries = ({ net }) => MEMBERS.map((name, index) => `${name}=${net}.${index + 1}`);
const settings = (cluster) => ({ members: entries(cluster), "bootstrap-secret-file": join(cluster.dir, "secret") });
const cluster = new Cluster(resolve(binary), MEMBERS, settings, out);
writeFileSync(join(cluster.dir, "secret"), randomBytes(32).toString("hex"), { mode: 0o600 });

/** Sets the members' wall clocks to the real time plus an offset. */
function setClocks(offsetS) {
  writeFileSync(join(cluster.dir, "clock.new"), `+${offsetS}`);
  renameSync(join(cluster.dir, "clock.new"), join(cluster.dir, "clock"));
}
setClocks(0);
cluster.env = {
  LD_PRELOAD: (await run("faketime", ["-m", "-f", "+0", "printenv", "LD_PRELOAD"])).trim(),
  FAKETIME_TIMESTAMP_FILE: join(cluster.dir, "clock"),
  FAKETIME_CACHE_DURATION: "1",
  FAKETIME_DONT_FAKE_MONOTONIC: "1",
};

await Promise.all(MEMBERS.map((name) => cluster.start(name)));
// The library leaves files that are named after the process, and `faketime` would fail whenever it gets that ID.
process.once("exit", () => {
  const files = MEMBERS.map((name) => cluster.pid(name)).flatMap((pid) => [`faketime_shm_${pid}`, `sem.faketime_sem_${pid}`]);
  for (const file of files) rmSync(join("/dev/shm", file), { force: true });
});

const link = await cluster.setupLink("a");
const base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;

const heading = (name) => pageHeading(page, name);
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name, scope = page) => scope.getByRole("button", { name, exact: true });
const dialog = page.getByRole("dialog");
const healthy = page.getByText(/^3 of 3 voters online/);

/** Audits the page, and takes screenshots in both themes at three widths. */
async function capture(name) {
  for (const width of [390, 1024, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    for (const theme of ["dark", "light"]) {
      await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), theme);
      await page.screenshot({ path: join(out, `declared-${name}-${width}-${theme}.png`) });
    }
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    expect(overflow <= 0, `${overflow} px too wide at ${width} px`);
  }
  return audit(page);
}

/** Confirms the open dialog. A change is rejected for a few seconds after a member has connected, so it is repeated. */
async function confirm(name) {
  await browser.expectingErrors(async () => {
    for (let attempts = 1; ; attempts++) {
      const responded = page.waitForResponse((response) => response.request().method() !== "GET");
      const [response] = await Promise.all([responded, button(name, dialog).click()]);
      if (response.ok()) break;

      expect(attempts < 10, await response.text());
      await page.waitForTimeout(3000);
    }
    await dialog.waitFor({ state: "hidden" });
  }, /status of 409/);
}

await check("Add member shows the line to change", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await healthy.waitFor();

  await page.getByRole("link", { name: "Members", exact: true }).click();
  await page.getByRole("link", { name: "Add member" }).click();
  await field("New host").fill("d.site");
  const line = `members = [${[...entries(cluster), "d.site"].map((entry) => `"${entry}"`).join(", ")}]`;
  await page.getByText(line).waitFor();
  expect((await button("Generate join command").count()) === 0, "a token is offered");
  expect((await page.getByRole("navigation", { name: "Tabs" }).count()) === 0, "a healthy cluster has tabs");
  const note = await capture("add");
  await page.getByRole("link", { name: "Close" }).click();
  return note;
});

await check("restarts a member", async () => {
  await chooseFromMenu(page, "More actions: b", "Restart: b");
  const note = await capture("restart");
  const restarted = cluster.logged("b", "ready to serve client requests");
  await confirm("Restart");
  await restarted;
  await healthy.waitFor();
  return note;
});

await check("admits a removed host, and names it in the events", async () => {
  await chooseFromMenu(page, "More actions: c", "Remove: c");
  await confirm("Remove");
  await button("Admit: c").waitFor();
  const note = await capture("admit");

  // The host keeps running, and rejoins as soon as it may.
  await button("Admit: c").click();
  await confirm("Admit");
  await healthy.waitFor();
  await button("Admit: c").waitFor({ state: "detached" });

  await page.getByRole("link", { name: "Events", exact: true }).click();
  await page.getByRole("row", { name: /member removed c root/ }).waitFor();
  const text = await page.getByRole("region", { name: "Timeline" }).innerText();
  expect(!/[0-9a-f]{12}/.test(text), text);
  await capture("events");
  return note;
});

await check("a wall keeps the charts after the timeout, and loses the keys", async () => {
  await (await cluster.client("deploy")).put("secret-plan", "1");
  await page.goto(base);
  await page.getByText("secret-plan").waitFor();

  await browser.expectingErrors(async () => {
    setClocks(31 * 60);
    await button("Sign in").waitFor();
    await page.locator(".feed li").first().waitFor();
  }, /status of 401/);
  expect(!(await page.content()).includes("secret-plan"), "the key is still on the page");

  // From here on, a request that an idle session may not make is a browser error.
  await page.reload();
  await page.locator(".chart").first().waitFor();
  await page.locator(".feed li").first().waitFor();
  await run(cluster.binary, ["put", "second", "2", "--data-dir", join(cluster.dir, "a")]);
  await tile(page, "Keys").locator(".stat").getByText("2").waitFor();
  return capture("idle");
});

await check("anything else needs a new sign-in", async () => {
  await button("Sign in").click();
  await heading("Sign in").waitFor();
  const note = await capture("sign-in");
  await page.getByRole("link", { name: "Back to Overview" }).click();

  await tile(page, "Keys").click();
  await field("User").fill("root");
  await field("Password").fill(PASSWORD);
  await button("Sign in").click();
  await page.getByRole("link", { name: "secret-plan" }).waitFor();
  return note;
});

await check("a reset ends an idle session", async () => {
  await page.goto(base);
  await healthy.waitFor();
  await browser.expectingErrors(async () => {
    setClocks(62 * 60);
    await button("Sign in").waitFor();
    await run(cluster.binary, ["admin", "reset", "--data-dir", join(cluster.dir, "b")]);
    await heading("Sign in").waitFor();
  }, /status of 401/);
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("declared-cluster", out);
