// Every form that edits something is saved unchanged, and must then send no change.
//
//   node tests/browser/forms.mjs path/to/kvorum target/browser
//
// Starts a member on its own loopback address. Requires `npm ci` in this directory, and Chromium.

import { mkdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node forms.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";

const cluster = new Cluster(resolve(binary), ["forms"], ({ dir }) => ({ "backup-allowed-paths": dir }), out);
await cluster.start("forms");
const kvorum = (line, ...more) => run(cluster.binary, [...line.split(" "), ...more, "--data-dir", join(cluster.dir, "forms")]);

// What is stored is more than the forms can show, or is written in another way than they would write it.
const backups = join(cluster.dir, "backups");
mkdirSync(backups);
await kvorum("app add shop --prefix /shop/ --out-dir", cluster.dir);
await kvorum("role grant-permission app:shop read /shared/ --prefix");
await kvorum("role grant-permission app:shop read /motd");
await kvorum("role add ops");
await kvorum("put /shop/limit 10");
await kvorum("config set", 'masked-prefixes=["vault/", "two words "]', "backup-s3-region=eu-west-1");
await kvorum("backup setup", backups, "--recovery-key", join(cluster.dir, "recovery.key"));
await kvorum(`notify add hook --webhook http://${cluster.address("forms")}:9/hook`);

const link = await cluster.setupLink("forms");
const base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const anchor = (name) => page.getByRole("link", { name, exact: true });
const dialog = page.getByRole("dialog");

let changes = [];
page.on("request", (request) => {
  const isChange = request.method() !== "GET" && !request.url().includes("/session");
  if (isChange) changes.push(`${request.method()} ${request.url()} ${request.postData()}`);
});

/** Saves the open form, and returns the changes that it has sent. */
async function save() {
  await button("Save").waitFor();
  changes = [];
  await button("Save").click();
  await button("Save").waitFor({ state: "hidden" });
  return changes;
}

await check("signs in", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await pageHeading(page, "Overview").waitFor();
});

const FORMS = [
  ["access", "/applications?name=shop", () => button("Change access").click()],
  ["roles", "/users", () => button("Edit roles: root").click()],
  ["holders", "/users?view=roles", () => button("Edit users: ops").click()],
  ["setting", "/settings", () => button("Edit: History retention").click()],
  ["backups", "/backups", () => anchor("Edit settings").click()],
  ["channel", "/notifications", () => button("Edit: hook").click()],
  ["masking", "/keys", () => chooseFromMenu(page, "More actions", "Masked prefixes")],
  ["value", "/keys?prefix=/shop/&key=/shop/limit", () => anchor("Edit").click()],
];
async function open(name) {
  const [, path, show] = FORMS.find((form) => form[0] === name);
  await page.goto(base + path);
  await show();
  await button("Save").waitFor();
}

for (const [name] of FORMS) {
  await check(`unchanged form changes nothing: ${name}`, async () => {
    await open(name);
    await page.screenshot({ path: join(out, `form-${name}.png`) });
    const sent = await save();
    expect(sent.length === 0, sent.join("\n"));
  });
}

await check("a new application rejects a wildcard, and ignores blank lines", async () => {
  await page.goto(`${base}/applications`);
  await button("New application").click();
  await field("Name").fill("till");
  await field("Key prefix").fill("/till/*");
  await button("Create").click();
  await dialog.getByText("Enter a prefix without a wildcard").waitFor();
  await field("Key prefix").fill("/till/\n\n /flags/ \n");
  await button("Create").click();
  await button("Done").waitFor();
  expect(!(await dialog.innerText()).includes("`"), "the dialog shows backticks");
  await button("Done").click();
  await page.getByRole("row", { name: /^till .*\/flags\/, \/till\// }).waitFor();
});

await check("a new prefix leaves the access to the others as it is", async () => {
  await open("access");
  await dialog.getByText("A change also removes its permission for key /motd.").waitFor();
  await field("Key prefix").fill("/shared/\n/shop/\n/new/");
  await save();

  const { perm } = JSON.parse(await kvorum("role get app:shop -w json"));
  const granted = perm.map(({ key, permType }) => `${atob(key)} ${permType ? "write" : "read"}`);
  expect(`${granted}` === "/new/ read,/shared/ read,/shop/ write", `${granted}`);
});

await check("an edit changes no other setting or line", async () => {
  await open("backups");
  await field("Retention").fill("9d");
  await save();
  await open("masking");
  await field("Prefixes").fill(`${await field("Prefixes").inputValue()}\n new/ `);
  await save();

  const get = async (name) => (await kvorum(`config get ${name}`)).trim();
  const stored = [await get("backup-retention"), await get("backup-s3-region"), await get("masked-prefixes")];
  expect(stored.join(" ") === '9d eu-west-1 ["vault/","two words ","new/"]', stored.join(" "));
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("forms", out);
