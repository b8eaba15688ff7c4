// Keys, Changes, Leases and Locks, as users with one key, one prefix, a range beside a prefix, and only write access.
//
//   node tests/browser/restricted.mjs path/to/kvorum target/browser
//
// Starts a member on its own loopback address. Requires `npm ci` in this directory, and Chromium.

import { mkdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node restricted.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";

const cluster = new Cluster(resolve(binary), ["restricted"], {}, out);
await cluster.start("restricted");
const kvorum = (line, ...more) => run(cluster.binary, [...line.split(" "), ...more, "--data-dir", join(cluster.dir, "restricted")]);

// The names and values of the keys that none of these users may read contain "hidden".
const KEYS = ["/shop/mode", "/shop/mode-hidden", "/till/1/price", "/till/2/price", "/zone/b", "/zone/c", "/zone/hidden", "/hidden/price"];
for (const key of KEYS) await kvorum("put", key, `value of ${key}`);

const lease = (await kvorum("lease grant 3600")).split(" ")[1];
const lock = `/till/lock/${lease.replace(/^0+/, "")}`;
await kvorum(`put --lease=${lease}`, lock, "");
await kvorum(`lease keep-alive --once ${lease}`);

const USERS = {
  key: { grants: ["readwrite /shop/mode"], keys: ["/shop/mode"], canWrite: true },
  prefix: { grants: ["readwrite /till/ --prefix"], keys: ["/till/1/price", "/till/2/price", lock], canWrite: true },
  range: { grants: ["read /zone/a /zone/d", "read /till/2/ --prefix"], keys: ["/till/2/price", "/zone/b", "/zone/c"] },
  writer: { grants: ["write /inbox/ --prefix"], keys: [] },
};
for (const [name, { grants }] of Object.entries(USERS)) {
  await kvorum(`role add ${name}`);
  for (const grant of grants) await kvorum(`role grant-permission ${name} ${grant}`);
  await kvorum(`user add ${name} --new-user-password`, PASSWORD);
  await kvorum(`user grant-role ${name} ${name}`);
}

const base = new URL(await cluster.setupLink("restricted")).origin;
const browser = await Browser.launch(base);
const { page } = browser;
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const anchor = (name) => page.getByRole("link", { name, exact: true });
const panel = page.getByRole("article");
const listed = () => page.locator(".listing tbody a.row").evaluateAll((links) => links.map((link) => link.title).join());

async function signIn(name) {
  // An open page would continue to poll without its session.
  await page.goto("about:blank");
  await page.context().clearCookies();
  await page.goto(base);
  await field("User").fill(name);
  await field("Password").fill(PASSWORD);
  await button("Sign in").click();
  await pageHeading(page, "Overview").waitFor();
}

/** A page repeats a denied request once it follows the store. Leaving it keeps that response from arriving after the step. */
function expectingDenials(step) {
  return browser.expectingErrors(async () => {
    await step();
    await page.goto("about:blank");
  }, /403/);
}

/** Takes a screenshot, and fails if the page shows a key of someone else. */
async function capture(name) {
  await page.screenshot({ path: join(out, `restricted-${name}.png`) });
  expect(!/[-/]hidden/.test(await page.getByRole("main").innerText()), `${name} shows a key that the user may not read`);
}

for (const [name, { keys, canWrite }] of Object.entries(USERS).filter(([, { keys }]) => keys.length > 0)) {
  const [first] = keys;

  await check(`${name}: lists, searches and exports exactly the readable keys`, async () => {
    await signIn(name);
    await page.goto(`${base}/keys`);
    await page.locator(".listing tbody a.row").first().waitFor();
    await capture(`${name}-keys`);

    await page.goto(`${base}/keys?view=flat`);
    await anchor(first).waitFor();
    expect((await listed()) === keys.join(), await listed());

    await page.keyboard.press("Control+k");
    await field("Search pages, actions and keys").fill("/");
    await anchor("Search keys for /").click();
    await page.getByText(new RegExp(`^${keys.length} match(es)? in ${keys.length} keys?$`)).waitFor();
    expect((await listed()) === keys.join(), await listed());

    await page.goto(`${base}/keys?whole=1`);
    const [download] = await Promise.all([page.waitForEvent("download"), anchor("Export JSON Lines").click()]);
    const lines = readFileSync(await download.path(), "utf8").trim().split("\n");
    expect(lines.map((line) => atob(JSON.parse(line).key)).join() === keys.join(), lines.join("\n"));
    expect((await button("Delete all").count()) === 0, "deleting all keys is offered");
  });

  await check(`${name}: opens a link to a key, and follows its changes`, async () => {
    await page.goto(`${base}/keys?key=${first}`);
    await panel.getByText(`value of ${first}`).waitFor();
    await kvorum("put", first, `new for ${name}`);
    await panel.getByText(`new for ${name}`).waitFor();
    expect((await anchor("Edit").count()) === (canWrite ? 1 : 0), "Edit does not match the role");
    await capture(`${name}-link`);

    // The panel of the Keys page has this text too.
    await anchor("Changes").click();
    await page.locator(".page.changes").getByRole("article").getByText(`new for ${name}`).waitFor();
    await capture(`${name}-changes`);
  });

  await check(`${name}: is led from a foreign prefix to the own keys`, async () => {
    await expectingDenials(async () => {
      await page.goto(`${base}/keys?prefix=/other/`);
      await anchor("Show your keys").waitFor();
      await capture(`${name}-denied`);
      await anchor("Show your keys").click();
      await page.locator(".listing tbody a.row").first().waitFor();
    });
  });
}

await check("key: edits the key", async () => {
  await signIn("key");
  await page.goto(`${base}/keys?key=/shop/mode&edit=1`);
  await field("Value").fill("edited");
  await button("Save").click();
  await anchor("Edit").waitFor();
  expect((await kvorum("get /shop/mode --print-value-only")) === "edited\n", "nothing was saved");
});

await check("prefix: sees that a lock is renewed, and follows the link to its key", async () => {
  await signIn("prefix");
  await page.goto(`${base}/leases?view=locks`);
  await page.getByRole("row").filter({ hasText: "Holder" }).getByText(/via restricted, .* ago/).waitFor();
  await capture("prefix-locks");

  await page.goto(`${base}/leases`);
  await anchor(lock).click();
  await panel.getByText("The value is empty.").waitFor();
  await page.locator(".listing tbody a.row").first().waitFor();
});

await check("prefix: rolls back an entry from the list of all changes", async () => {
  await page.goto(`${base}/keys?key=/till/1/price&edit=1`);
  await field("Value").fill("wrong");
  await button("Save").click();
  await anchor("Edit").waitFor();

  await anchor("Changes").click();
  await button("Roll back to before this…").click();
  await button("Roll back 1 key").click();
  await page.getByText("Done: 1 overwritten.").waitFor();
});

await check("writer: creates a key, and is told that it was saved", async () => {
  await signIn("writer");
  await expectingDenials(async () => {
    await page.goto(`${base}/keys`);
    await page.getByText("No readable keys").waitFor();
    await anchor("New key").click();
    await field("Key").fill("/inbox/note");
    await field("Value").fill("hello");
    await button("Create").click();
    await panel.getByText("Saved /inbox/note.").waitFor();
    await capture("writer");

    await page.goto(`${base}/leases?view=locks`);
    await page.getByText("No locks on keys that you may read.").waitFor();
  });
  expect((await kvorum("get /inbox/note --print-value-only")) === "hello\n", "nothing was saved");
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("restricted", out);
