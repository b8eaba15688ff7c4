// End-to-end tour of a running member's console, without login.
//
//   node tests/browser/tour.mjs http://127.0.0.1:2382 target/browser [--key app/config/checkout] [--brief]
//
// Requires `npm ci` in this directory and Chromium (CHROMIUM, default /usr/bin/chromium). The member needs some keys,
// such as those from seed.sh. Writes screenshots to the output directory. The whole tour keeps a core busy for minutes,
// so --brief covers only the Overview and the key browser, and --overview only the former.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { Browser, chooseFromMenu, pageHeading } from "./browser.mjs";
import { audit } from "./audit.mjs";
import { check, expect, finish } from "./checks.mjs";
import { checkMembers } from "./members.mjs";
import { memberRow, tile } from "./overview.mjs";

const [base, out, ...flags] = process.argv.slice(2);
if (!base || !out) {
  console.error("usage: node tour.mjs BASE_URL OUT_DIR [--key KEY] [--brief | --overview]");
  process.exit(2);
}
const wantedKey = flags[0] === "--key" ? flags[1] : undefined;
const isBrief = flags.includes("--brief");
const themes = ["light", "dark"];
mkdirSync(out, { recursive: true });

const browser = await Browser.launch(base);
const { page } = browser;
const heading = (name) => pageHeading(page, name);
const hasFocus = (locator) => locator.evaluate((element) => element === document.activeElement);
const text = (selector) => page.locator(selector).first().innerText();
const chooseTheme = (theme) => chooseFromMenu(page, "Account menu", theme === "light" ? "Light theme" : "Dark theme");

await check("shows live metrics", async () => {
  await page.goto(base, { waitUntil: "commit" });
  await heading("Overview").waitFor();
  await page.locator('.link[data-state="live"]').waitFor();
  await tile(page, "Keys").locator(".stat").filter({ hasText: /\d/ }).waitFor();
  // The charts must update, which happens every few seconds.
  const path = () => page.locator(".plot .stroke").first().getAttribute("d");
  const before = await path();
  await page.waitForFunction(
    (before) => document.querySelector(".plot .stroke")?.getAttribute("d") !== before,
    before,
  );
  return (await text(".health-summary")).replace(/\s+/g, " ");
});

await check("overview and members match the API", async () => {
  const overview = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const { member_id, cluster_id, version, member_name } = overview.identity;
  await tile(page, "Keys").getByText(String(overview.now.store.keys), { exact: true }).waitFor();
  await tile(page, "Leader").locator(".stat").getByText(member_name).waitFor();
  await memberRow(page, member_name).getByText("Leader", { exact: true }).waitFor();

  await chooseFromMenu(page, `More actions: ${member_name}`, "Show details");
  await heading("Members").waitFor();
  for (const word of [member_id, cluster_id, version, "this member"]) {
    await page.getByRole("main").getByText(word).first().waitFor();
  }
});

if (flags.includes("--overview")) await end();

if (!isBrief) await checkMembers(browser, base, out);

await check("navigates by keyboard", async () => {
  await page.keyboard.press("g");
  await page.keyboard.press("k");
  await heading("Keys").waitFor();
  expect(await hasFocus(heading("Keys")), "the heading has no focus");
  await page.keyboard.press("/");
  expect(await hasFocus(page.getByRole("searchbox")), "/ does not focus the search box");
  await page.keyboard.press("Escape");
  await page.keyboard.press("?");
  await page.getByRole("dialog").waitFor();
  await page.keyboard.press("Escape");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  await page.keyboard.press("g");
  await page.keyboard.press("e");
  await heading("Events").waitFor();
  await page.keyboard.press("g");
  await page.keyboard.press("o");
  await heading("Overview").waitFor();
});

let keysUrl = `${base}/keys`;
await check("opens and closes a key by keyboard", async () => {
  const prefix = wantedKey ? wantedKey.slice(0, wantedKey.lastIndexOf("/") + 1) : "";
  await page.keyboard.press("g");
  await page.keyboard.press("k");
  await heading("Keys").waitFor();
  if (prefix) {
    await page.keyboard.press("Control+k");
    await page.keyboard.type(prefix);
    await page.getByRole("link", { name: `Keys with prefix ${prefix}` }).press("Enter");
    await page.waitForURL(/prefix=/);
  }
  await page.locator(".listing:not(.stale) tbody tr").first().waitFor();
  for (let depth = 0; depth < 8 && !(await page.locator(".listing tbody tr:not(.folder)").count()); depth++) {
    const before = page.url();
    await page.locator(".listing tbody tr.folder .row").first().press("Enter");
    await page.waitForURL((url) => String(url) !== before);
    await page.locator(".listing:not(.stale) tbody tr").first().waitFor();
  }
  const rows = page.locator(".listing tbody tr:not(.folder) .row");
  const row = wantedKey ? page.locator(`.listing .row[title="${wantedKey}"]`) : rows.first();
  await rows.first().press("ArrowDown");
  expect(await hasFocus(rows.nth(1)), "the arrow key does not move to the next row");
  await row.press("Enter");
  await page.waitForURL(/key(64)?=/);
  await page.locator(".panel .strip").waitFor();
  keysUrl = page.url();
  await page.keyboard.press("Escape");
  await page.locator(".panel").waitFor({ state: "detached" });
  return keysUrl.slice(base.length);
});

await check("preserves state on reload and back", async () => {
  await page.goto(keysUrl);
  await page.locator(".panel .strip").waitFor();
  const shown = await text(".panel h2");
  await page.reload();
  await page.locator(".panel .strip").waitFor();
  expect((await text(".panel h2")) === shown, "another key after reload");
  await page.getByRole("link", { name: "Close" }).click();
  await page.locator(".panel").waitFor({ state: "detached" });
  await page.goBack();
  await page.locator(".panel .strip").waitFor();
});

await check("renders a value in every supported format", async () => {
  const formats = page.getByRole("group", { name: "Format" }).getByRole("link");
  const names = await formats.allInnerTexts();
  for (const name of names) {
    await page.getByRole("group", { name: "Format" }).getByRole("link", { name }).click();
    await page.waitForURL(new RegExp(`as=${name.toLowerCase()}`));
    expect((await page.locator(".value pre").count()) + (await page.locator(".value .absent").count()) === 1, name);
  }
  return names.join(", ");
});

await check("switches between old and latest versions", async () => {
  await page.getByRole("link", { name: "History", exact: true }).click();
  const oldest = page.locator(".history li[data-kind=put]").last();
  await oldest.getByRole("button", { expanded: false }).click();
  await oldest.getByRole("link", { name: "View", exact: true }).click();
  await page.waitForURL(/at=/);
  await page.locator(".banner").waitFor();
  await page.getByRole("link", { name: "Go to latest" }).click();
  await page.locator(".banner").waitFor({ state: "detached" });
});

await check("shows an empty state for an unused prefix", async () => {
  await page.goto(`${base}/keys?prefix=no/such/place/`);
  await page.getByText("There are no keys with prefix no/such/place/.").waitFor();
});

await check("reports an unreadable revision", async () => {
  await browser.expectingErrors(async () => {
    await page.goto(`${base}/keys?rev=900000000000`);
    await page.getByRole("alert").getByText("future revision").waitFor();
  });
});

if (isBrief) await end();

for (const theme of themes) {
  await page.goto(base);
  await chooseTheme(theme);
  for (const [name, url] of [
    ["overview", base],
    ["keys", keysUrl],
    ["history", `${keysUrl}&tab=history`],
    ["folders", `${base}/keys`],
    ["storage", `${base}/storage`],
  ]) {
    await check(`${name}, ${theme}: accessible`, async () => {
      await page.goto(url);
      await page.locator("h1").waitFor();
      await page.locator('.link[data-state="live"]').waitFor();
      if (name === "keys") await page.locator(".panel .strip").waitFor();
      if (name === "history") await page.locator(".history ins").first().waitFor();
      if (name === "folders") await page.locator(".listing tbody tr").first().waitFor();
      await page.waitForFunction(() => !document.querySelector(".skeleton, .listing.stale"));
      const note = await audit(page);
      await page.screenshot({ path: join(out, `${name}-${theme}.png`) });
      return note;
    });
  }
  await check(`shortcuts, ${theme}: accessible`, async () => {
    await chooseFromMenu(page, "Account menu", "Keyboard shortcuts");
    await page.getByRole("dialog").waitFor();
    return await audit(page);
  });
}

await check("manual is linked and accessible", async () => {
  const notes = [];
  for (const theme of themes.toReversed()) {
    await page.goto(base);
    await chooseTheme(theme);
    await page.getByRole("link", { name: "Manual" }).click();
    await heading("kvorum manual").waitFor();
    notes.push(await audit(page));
    const sidebar = page.getByRole("navigation", { name: "Manual" });
    await sidebar.getByText("Reference", { exact: true }).click();
    await sidebar.getByRole("link", { name: "Settings" }).click();
    await heading("Settings").waitFor();
    await sidebar.getByRole("link", { name: "Metrics" }).waitFor();
    notes.push(await audit(page));
    await page.screenshot({ path: join(out, `manual-${theme}.png`) });
  }
  return notes.join("; ");
});

await check("manual is searchable by keyboard", async () => {
  await page.goto(`${base}/manual`);
  await page.keyboard.press("/");
  await page.keyboard.type("production checklist");
  await page.getByRole("search").getByRole("link", { name: "Production checklist" }).first().waitFor();
  await page.keyboard.press("Enter");
  await heading("Unattended operation").waitFor();
});

await check("manual search understands everyday phrasings", async () => {
  for (const [query, first] of [
    ["forgot password", "Reset a forgotten password"],
    ["How do I add a node?", "Add a member"],
    ["lost quorum", "A majority is lost"],
    ["rotating the CA", "Rotate the root CA"],
    ["accidentally deleted keys", "Bring back deleted keys"],
  ]) {
    await page.goto(`${base}/manual`);
    await page.getByRole("searchbox").fill(query);
    const found = await text(".results strong");
    expect(found.endsWith(first), `"${query}" finds "${found}"`);
  }
});

await check("fits a narrow window", async () => {
  await page.setViewportSize({ width: 400, height: 800 });
  const manual = ["", "/settings", "/performance"].map((name) => `${base}/manual${name}`);
  for (const url of [base, keysUrl, `${base}/keys`, `${base}/storage`, ...manual]) {
    await page.goto(url);
    await page.locator("h1").waitFor();
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    expect(overflow <= 0, `${url} is ${overflow} px too wide`);
  }
});

await check("leaks no elements on repeated navigation", async () => {
  await page.setViewportSize({ width: 1440, height: 900 });
  await page.goto(base);
  const navigate = async (times) => {
    for (let round = 0; round < times; round++) {
      await page.locator('.nav-page[href="/keys"]').click();
      await heading("Keys").waitFor();
      await page.locator(".listing tbody tr").first().waitFor();
      await page.locator('.nav-page[href="/"]').click();
      await page.locator(".plot .stroke").first().waitFor({ state: "attached" });
    }
    return page.evaluate(() => document.querySelectorAll("*").length);
  };
  const before = await navigate(3);
  const after = await navigate(20);
  expect(after - before < 40, `${before} elements became ${after}`);
  return `${before} elements, then ${after}`;
});

await end();

async function end() {
  await check("no browser errors", async () => {
    const violations = await browser.violations();
    const errors = [...browser.errors, ...violations];
    expect(errors.length === 0, errors.join("\n"));
  });

  await browser.close();
  finish("browser", out);
}
