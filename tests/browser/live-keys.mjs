// The views of keys while other clients write, and the results of changes that fail or succeed only in part.
//
//   node tests/browser/live-keys.mjs path/to/kvorum target/browser
//
// Starts a member on its own loopback address. Requires `npm ci` in this directory, and Chromium.

import { mkdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node live-keys.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";

const cluster = new Cluster(resolve(binary), ["live"], {}, out);
await cluster.start("live");
const kvorum = (line, ...more) => run(cluster.binary, [...line.split(" "), ...more, "--data-dir", join(cluster.dir, "live")]);
const put = (key, value) => kvorum("put", key, value);
const read = async (key) => JSON.parse(await kvorum("get -w json", key)).kvs?.[0];

const link = await cluster.setupLink("live");
const base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const anchor = (name) => page.getByRole("link", { name, exact: true });
const dialog = page.getByRole("dialog");
const panel = page.getByRole("article");
const capture = (name) => page.screenshot({ path: join(out, `live-${name}.png`) });

/** Fails the next put. If it `isApplied`, only its response is lost. */
function failNextPut(isApplied) {
  const fail = async (route) => {
    if (isApplied) await route.fetch();
    await route.abort();
  };
  return page.route("**/admin/v1/key", fail, { times: 1 });
}

await check("the setup form outlasts a reload", async () => {
  await page.goto(link);
  await field("New password").waitFor();
  await page.reload();
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await pageHeading(page, "Overview").waitFor();
});

await check("bulk actions count and export the latest keys, and show only their folder's operation", async () => {
  await put("/bulk/a", "1");
  await put("/gone/a", "1");
  await kvorum("keys delete-prefix /gone/ --yes");
  await page.goto(`${base}/keys?prefix=/bulk/&whole=1`);
  await panel.getByText("1 key at revision").waitFor();
  await put("/bulk/sub/b", "2");
  await panel.getByText("2 keys at revision").waitFor();

  await put("/bulk/sub/b", "latest");
  const [download] = await Promise.all([page.waitForEvent("download"), anchor("Export YAML").click()]);
  expect(readFileSync(await download.path(), "utf8").includes("latest"), "the export lacks the last write");
  expect(!(await panel.innerText()).includes("/gone/"), "another folder's operation is shown");
  await capture("bulk");
});

await check("a revealed value is masked again when it changes", async () => {
  await kvorum("config set", 'masked-prefixes=["/vault/"]');
  await put("/vault/password", "first-secret");
  await page.goto(`${base}/keys?prefix=/vault/&key=/vault/password`);
  await button("Reveal").click();
  await panel.getByText("first-secret").waitFor();

  await put("/vault/password", "second-secret");
  await panel.getByText("This value has changed, and is masked again.").waitFor();
  expect(!(await panel.innerText()).includes("-secret"), "a value is still shown");
  await capture("masked");
  await button("Reveal").click();
  await panel.getByText("second-secret").waitFor();
});

await check("search results and a comparison follow the store", async () => {
  const { revision } = JSON.parse(await kvorum("put -w json /find/sub/url https://a/v1")).header;
  await page.goto(`${base}/keys?prefix=/find/&find=url&key=/find/sub/url&with=${revision}`);
  const rows = page.locator(".listing tbody");
  await rows.getByText("https://a/v1").waitFor();

  await put("/find/sub/url", "https://a/v2");
  await rows.getByText("https://a/v2").waitFor();
  await panel.locator("ins").getByText("2").waitFor();
  await capture("search");
  await anchor("History").click();
  await panel.getByText("https://a/v1 → https://a/v2").waitFor();
});

await check("Storage follows the store, and shows whole prefixes at 1280 px", async () => {
  const prefix = "/observability-agent-checkpoints/";
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.goto(`${base}/storage`);
  const names = page.getByRole("table", { name: "Prefixes" }).locator("tbody .key");
  await names.first().waitFor();

  await put(`${prefix}eu-central/collector-17/offsets`, "x".repeat(100_000));
  await names.first().filter({ hasText: prefix }).waitFor();
  const cut = await page.locator(".usage .key").evaluateAll((all) => all.filter((name) => name.scrollWidth > name.clientWidth).length);
  await capture("storage");
  await page.setViewportSize({ width: 1440, height: 900 });
  expect(cut === 0, `${cut} names are cut off`);
});

await check("Delete selected says what it kept, and can be repeated", async () => {
  for (const name of ["", "a", "b", "c"]) await put(`/pick/${name}`, "1");
  await page.goto(`${base}/keys?prefix=/pick/`);
  await page.locator(".listing").getByRole("link", { name: "/pick/", exact: true }).waitFor();
  await field("Select all keys").check();
  await button("Delete selected").click();
  await put("/pick/a", "2");
  await kvorum("del /pick/b");

  await browser.expectingErrors(async () => {
    await dialog.getByRole("button", { name: "Delete", exact: true }).click();
    await dialog.getByText("Deleted 3 of 4 keys. Kept because of a change in the meantime: /pick/a.").waitFor();
  }, /409/);
  await capture("delete");
  expect(await read("/pick/a"), "the changed key was deleted");
  await dialog.getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByText("No keys found").waitFor();
});

await check("a rename says which keys it left behind", async () => {
  const lease = (await kvorum("lease grant 3600")).split(" ")[1];
  await put("/old/plain", "1");
  await kvorum(`put --lease=${lease} /old/session 1`);
  await page.goto(`${base}/keys?prefix=/old/`);
  await chooseFromMenu(page, "More actions", "Rename folder…");
  await field("New name").fill("/new/");
  await button("Preview").click();
  await dialog.getByText("because of a lease: /old/session").waitFor();
  await button("Rename 1 key").click();
  await dialog.getByText("Partly renamed: 1 renamed. 1 key keeps its old name: 1 because of a lease.").waitFor();
  await capture("rename");
  await kvorum(`lease revoke ${lease}`);
});

await check("after a failed Overwrite, Save meets the conflict again", async () => {
  await put("/edit/key", "base");
  await page.goto(`${base}/keys?prefix=/edit/&key=/edit/key&edit=1`);
  await field("Value").fill("ours");
  await put("/edit/key", "theirs");
  await panel.getByText("This key has changed since you opened it.").waitFor();

  await browser.expectingErrors(async () => {
    await button("Save").click();
    await button("Overwrite").waitFor();
    await failNextPut(false);
    await button("Overwrite").click();
    await panel.getByText("The member is not responding.").waitFor();
    await button("Continue editing").click();
    await button("Save").click();
    await button("Overwrite").waitFor();
  });
  expect(atob((await read("/edit/key")).value) === "theirs", "their change was overwritten");
  await anchor("Discard").click();
});

await check("a save whose response was lost succeeds when it is repeated, and no empty lease remains", async () => {
  await page.goto(`${base}/keys?prefix=/edit/&edit=1`);
  await field("Key").fill("/edit/key");
  await field("Value").fill("new");
  await field("Lease").selectOption("new");

  await browser.expectingErrors(async () => {
    await button("Create").click();
    await panel.getByText("This key already exists.").waitFor();
    expect((await kvorum("lease list")).startsWith("found 0 leases"), "an empty lease remains");

    await button("Continue editing").click();
    await field("Key").fill("/edit/other");
    await failNextPut(true);
    await button("Create").click();
    await panel.getByText("The member is not responding.").waitFor();
    await button("Create").click();
    await anchor("Edit").waitFor();
  });
  expect((await read("/edit/other")).version === 1, "the key was written twice");
  expect((await kvorum("lease list")).startsWith("found 1 leases"), "an empty lease remains");
});

await check("an upload whose response was lost succeeds when it is repeated", async () => {
  await put("/edit/file", "old");
  await page.goto(`${base}/keys?prefix=/edit/&key=/edit/file`);
  await panel.getByText("old", { exact: true }).waitFor();
  await panel.locator("input[type=file]").setInputFiles({ name: "new.txt", mimeType: "text/plain", buffer: Buffer.from("new") });
  const replace = dialog.getByRole("button", { name: "Replace", exact: true });

  await browser.expectingErrors(async () => {
    await failNextPut(true);
    await replace.click();
    await dialog.getByText("The member is not responding.").waitFor();
    await replace.click();
    await dialog.waitFor({ state: "hidden" });
  });
  expect((await read("/edit/file")).version === 2, "the key was written twice");
});

await check("creates a key whose name and value are hex, and names the limit of a large one", async () => {
  await page.goto(`${base}/keys?prefix=/x/&edit=1`);
  await field("Value").fill("x".repeat(1_700_000));
  await browser.expectingErrors(async () => {
    await button("Create").click();
    await panel.getByText("the limit is 1.5 MiB (max-request-bytes)").waitFor();
  }, /413/);

  await field("Value").fill("");
  await field("Enter the name as hex").check();
  await field("Key").fill(`${await field("Key").inputValue()} ff`);
  await field("Enter as hex").check();
  await field("Value").fill("00 ff");
  await capture("hex");
  await button("Create").click();
  await anchor("Edit").waitFor();
  const { kvs } = JSON.parse(await kvorum("get -w json --prefix /x/"));
  expect(`${kvs[0].key} ${kvs[0].value}` === `${btoa("/x/\xff")} ${btoa("\0\xff")}`, JSON.stringify(kvs));
});

await check("the buttons of a rollback are on a phone's screen", async () => {
  const { revision } = JSON.parse(await kvorum("put -w json /phone/first 1")).header;
  for (let number = 0; number < 12; number++) await put(`/phone/key-${number}`, "1");
  await page.setViewportSize({ width: 375, height: 600 });
  await page.goto(`${base}/keys?prefix=/phone/&rev=${revision}`);

  for (const name of ["Roll back to this…", "Roll back 12 keys, deleting 12"]) {
    const { x, y, width, height } = await button(name).boundingBox();
    await capture(`phone-${name.replace(/\W+/g, "-")}`);
    const isOnTop = await button(name).evaluate((shown, at) => shown.contains(document.elementFromPoint(...at)), [x + width - 8, y + height - 4]);
    expect(isOnTop, `${name} is out of sight, at ${x}, ${y}`);
    await button(name).click();
  }
  await dialog.getByText("Done: 12 deleted.").waitFor();
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("live-keys", out);
