// Sets up encrypted backups, deletes a prefix, compacts the history, and brings the prefix back from the backup.
//
//   node tests/browser/backups.mjs http://127.0.0.1:2382/setup#CODE target/browser
//
// Requires a member with the keys of seed.sh, and `backup-key-file`. operations.mjs creates a recovery key.

import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { audit } from "./audit.mjs";
import { Browser } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";

const [link, out] = process.argv.slice(2);
if (!link?.includes("/setup#")) {
  console.error("usage: node backups.mjs LINK OUT_DIR");
  process.exit(2);
}
const base = new URL(link).origin;
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";
const PREFIX = "app/config/";

const browser = await Browser.launch(base);
const { page } = browser;
const dialog = page.getByRole("dialog");
const field = (name) => page.getByLabel(new RegExp(`^${name}( \\(optional\\))?$`));
const button = (name) => page.getByRole("button", { name, exact: true });
const follow = (name) => page.getByRole("main").getByRole("link", { name, exact: true }).click();
const bytes = (text) => ({ base64: btoa(text) });
const read = async (path) => (await page.request.get(`${base}/admin/v1/${path}`)).json();

async function change(path, body) {
  const headers = { origin: base, "x-kvorum": "1", "content-type": "application/json" };
  const response = await page.request.post(`${base}/admin/v1/${path}`, { headers, data: JSON.stringify(body) });
  expect(response.ok(), `${path}: ${await response.text()}`);
}

/** Audits the page in both themes and at phone width, and takes screenshots. */
async function capture(name) {
  for (const [variant, colorScheme, width] of [["phone", "light", 390], ["dark", "dark", 1440], ["light", "light", 1440]]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: 900 });
    await page.screenshot({ path: join(out, `backups-${name}-${variant}.png`) });
    await audit(page);
    expect(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is too wide`);
  }
}

await check("sets up backups after a connection test", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();

  await page.goto(`${base}/backups`);
  await button("Set up backups").click();
  await field("Bucket").waitFor();
  await capture("setup");
  await field("Target type").selectOption("Directory");
  const allowed = await field("Directory").inputValue();
  await field("Directory").fill("/etc/backups");
  await button("Save").click();
  await dialog.getByText(/not under a path that this host allows/).waitFor();

  await field("Directory").fill(allowed);
  await button("Test connection").click();
  await dialog.getByText(/Connection test passed/).waitFor();
  await button("Save").click();
  await page.getByRole("link", { name: "Download", exact: true }).waitFor();
});

await check("backs up on request and downloads the snapshot", async () => {
  const { revision } = await read("keys");
  await change("keys/delete", { prefix: bytes(PREFIX), revision });
  while ((await read("keys/bulk")).state === "running");
  await change("key", { key: bytes(`${PREFIX}search`), value: bytes("replaced"), expected_revision: 0 });
  await change("compactions", { revision: (await read("keys")).revision, clear_alarm: false });

  await button("Back up now").click();
  await page.getByRole("link", { name: "Download", exact: true }).nth(1).waitFor();
  await capture("status");
  const download = page.waitForEvent("download");
  await page.getByRole("link", { name: "Download", exact: true }).first().click();
  const file = readFileSync(await (await download).path(), "latin1");
  expect(file.startsWith("age-encryption.org/v1"), "the download is not the encrypted snapshot");
});

await check("shows the steps of a restore, also on a phone", async () => {
  const { state } = await read("backups/overview");
  const steps = page.getByRole("region", { name: "Restore the cluster" });
  await steps.getByText(`kvorum restore --from ${state.report.folder} `).waitFor();
  await page.setViewportSize({ width: 390, height: 844 });
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
  await page.setViewportSize({ width: 1440, height: 900 });
  expect(overflow <= 0, `the page is ${overflow} px too wide`);
});

await check("finds the deleted prefix", async () => {
  await follow("Browse keys");
  await follow("app/");
  await page.getByText(/Viewing the backups as of revision/).waitFor();
  await follow("config/");
  await capture("deleted");
  await follow("Show before deletion");
  await follow("billing");
  await button("Compare and roll back…").waitFor();
  await capture("browse");
});

await check("restores the prefix, except a key that changed after the preview", async () => {
  await button("Roll back to this…").click();
  await button("Roll back 8 keys").waitFor();
  await capture("preview");
  await change("key", { key: bytes(`${PREFIX}mailer`), value: bytes("newer"), expected_revision: 0 });
  await button("Roll back 8 keys").click();
  await button("Preview again").click();
  await field("Include mailer").uncheck();
  await button("Roll back 7 keys").click();
  await dialog.getByText("Done: 1 overwritten, 6 created.").waitFor();
  await capture("result");
  await button("Close").click();

  const value = async (name) => (await page.request.get(`${base}/admin/v1/key/value?key=${PREFIX}${name}`)).text();
  expect((await value("checkout")).includes("checkout:2.0.8"), "the last version was not restored");
  expect((await value("mailer")) === "newer", "a newer value was overwritten");
});

await check("turns backups off", async () => {
  await page.getByRole("link", { name: "Backups", exact: true }).click();
  await button("Turn off").click();
  await button("Turn off backups").click();
  await page.getByRole("heading", { name: "Backups are off" }).waitFor();
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("backups", out);
