// A tab that stays open: it gets a new setup link, changes its time range, loses its member, and loses its session.
//
//   node tests/browser/returning.mjs path/to/kvorum target/browser
//
// Starts a member on its own loopback address. Requires `npm ci` in this directory, and Chromium.

import { appendFileSync, mkdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node returning.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const NAME = "returning";
const PASSWORD = "vier gelbe Kähne";
const STREAM = "**/admin/v1/overview/stream";

const cluster = new Cluster(resolve(binary), [NAME], ({ dir }) => ({ "backup-allowed-paths": dir }), out);
const section = await run(cluster.binary, ["admin", "keygen", "carol", "--access=administrator", "--out-dir", cluster.dir]);
appendFileSync(join(cluster.dir, `${NAME}.toml`), `\n${section}`);
await cluster.start(NAME);
const kvorum = (line) => run(cluster.binary, [...line.split(" "), "--data-dir", join(cluster.dir, NAME)]);
await kvorum("put /slow/key 1");
await kvorum("put /fast/key 2");

const link = await cluster.setupLink(NAME);
const base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const heading = (name) => page.getByRole("heading", { name, exact: true });
const shot = (name) => page.screenshot({ path: join(out, `returning-${name}.png`) });
const lost = page.getByText("This member is not responding.");

/** Holds the requests that match, and returns a function that lets them go. */
async function hold(pattern) {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  await page.route(pattern, (route) => released.then(() => route.continue()));
  return release;
}

await check("accepts a new link in a tab that shows an invalid one", async () => {
  await browser.expectingErrors(async () => {
    await page.goto(link.replace(/.{8}$/, "00000000"));
    await heading("Invalid setup link").waitFor();
  });
  await page.evaluate((link) => location.assign(link), link);
  await field("New password").fill(PASSWORD);
  expect(page.url() === `${base}/setup`, `the address keeps the code: ${page.url()}`);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await pageHeading(page, "Overview").waitFor();
});

await check("does not show the old metrics while a new range loads", async () => {
  const blurred = (selector, is) => page.waitForFunction(([selector, is]) => getComputedStyle(document.querySelector(selector)).filter.includes("blur") === is, [selector, is]);
  await page.locator(".grid svg").first().waitFor();
  const release = await hold("**/metrics/history?*span_s=86400*");
  await page.getByRole("group", { name: "Time range" }).getByRole("link", { name: /^(24 h|1 d)/ }).click();
  await blurred(".tiles", true);
  await blurred(".grid > *", true);
  await shot("range");
  release();
  await blurred(".tiles", false);
});

await check("opens a folder while the response for another one is pending", async () => {
  await page.goto(`${base}/keys?prefix=/`);
  const release = await hold((url) => url.searchParams.get("prefix64") === Buffer.from("/slow/").toString("base64url"));
  await page.getByRole("link", { name: /slow\// }).click();
  await page.getByRole("link", { name: /fast\// }).click();
  await page.locator(".listing:not(.stale)").getByRole("link", { name: "key" }).waitFor();
  expect(page.url().includes("fast"), page.url());
  release();
});

await check("names the field of a rejected setting", async () => {
  await page.goto(`${base}/backups?setup=1`);
  await field("Target type").selectOption("directory");
  await field("Retention").fill("soon");
  await browser.expectingErrors(async () => {
    await button("Save").click();
    const error = await page.locator("dialog .form-error").innerText();
    expect(error.startsWith("Retention: "), error);
  });
});

await check("reconnects when its member returns, although it was used in the meantime", async () => {
  await page.goto(`${base}/keys`);
  await page.getByText("Live at revision").waitFor();
  await browser.expectingErrors(async () => {
    await cluster.stop(NAME, "SIGKILL");
    await lost.waitFor();

    // Five minutes later, a click renews the session, which fails.
    await page.evaluate(() => {
      const now = Date.now;
      Date.now = () => now() + 300_000;
    });
    const renewal = page.waitForEvent("requestfailed", (request) => request.url().endsWith("/session"));
    await page.getByRole("navigation").getByRole("link", { name: "Storage" }).click();
    await renewal;
    await heading("Connection failed").first().waitFor();
    await shot("lost");

    await cluster.start(NAME);
    await page.getByRole("table", { name: "Prefixes" }).waitFor();
    await lost.waitFor({ state: "hidden" });
  });
});

await check("replaces a stream on which nothing arrives", async () => {
  await browser.expectingErrors(async () => {
    // As after a power failure, the request gets neither a response nor an error.
    await page.route(STREAM, () => {}, { times: 1 });
    await cluster.stop(NAME, "SIGKILL");
    await lost.waitFor();
    await cluster.start(NAME);
    await lost.waitFor({ state: "hidden" });
  });
});

await check("offers a link instead of a password to a declared user whose session has ended", async () => {
  const files = { cacert: join(NAME, "pki", "ca.pem"), cert: "carol.crt", key: "carol.key" };
  const flags = Object.entries(files).map(([flag, file]) => `--${flag}=${join(cluster.dir, file)}`);
  const printed = await run(cluster.binary, ["admin", "login-link", "--json", `--endpoints=https://${cluster.address(NAME)}:2379`, ...flags]);
  await page.goto(JSON.parse(printed).url);
  await button("Sign in").click();
  await pageHeading(page, "Overview").waitFor();

  await browser.expectingErrors(async () => {
    await page.context().clearCookies();
    await page.getByText("To get a new sign-in link").waitFor();
  });
  expect((await field("Password").count()) === 0, "it has a password form");
  await shot("declared");

  await button("Sign in with a password").click();
  await field("User").fill("root");
  await field("Password").fill(PASSWORD);
  await button("Sign in").click();
  await pageHeading(page, "Overview").waitFor();
});

await check("lists that sign-in as the last use of the password", async () => {
  await page.goto(`${base}/users?name=root`);
  const row = await page.getByRole("row", { name: /Password/ }).innerText();
  expect(!row.includes("Unknown"), row);
});

await check("has no errors", async () => expect(browser.errors.length === 0, browser.errors.join("\n")));
await browser.close();
finish("returning", out);
