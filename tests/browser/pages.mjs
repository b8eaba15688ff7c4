// Visits every console page as root, as a user restricted to one prefix, and by keyboard only. Checks accessibility in
// both themes and the phone layout, and takes screenshots.
//
//   node tests/browser/pages.mjs http://127.0.0.1:2382/setup#CODE target/browser
//
// Requires a member with some keys. Takes the setup link from its log.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { audit } from "./audit.mjs";
import { Browser, chooseFromMenu, openMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Client, toBase64 } from "./watches.mjs";

const [link, out] = process.argv.slice(2);
if (!link?.includes("/setup#") || !out) {
  console.error("usage: node pages.mjs LINK OUT_DIR");
  process.exit(2);
}
const base = new URL(link).origin;
mkdirSync(out, { recursive: true });
const PASSWORD = "vier gelbe Kähne";
const PAGES = {
  Overview: "/",
  Keys: "/keys?prefix=app/config/&key=app/config/checkout",
  Watches: "/watches",
  "Leases and locks": "/leases",
  Metrics: "/metrics",
  "Commit latency": "/metrics/latency",
  Clients: "/clients",
  Events: "/events",
  "Leader changes": "/events?kind=leader",
  Storage: "/storage",
  "Disk metrics": "/storage/disks",
  Members: "/members",
  Changes: "/keys/changes",
  Account: "/account",
};
const ROOT_PAGES = {
  Logs: "/logs",
  Upgrade: "/upgrade",
  Recovery: "/recovery",
  Backups: "/backups",
  Applications: "/applications",
  "Users and roles": "/users",
  Certificates: "/certificates",
  Settings: "/settings",
  Notifications: "/notifications",
};

const browser = await Browser.launch(base);
const { page } = browser;
const heading = (name) => pageHeading(page, name === "Leader changes" ? "Events" : name);
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });

/** Waits until the page has finished loading. */
const settled = () => page.waitForFunction(() => !document.querySelector(".skeleton"));

await check("creates root from the setup link", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await heading("Overview").waitFor();
});

for (const [name, path] of Object.entries({ ...PAGES, ...ROOT_PAGES })) {
  await check(`${name} is accessible in both themes and fits a phone`, async () => {
    await page.goto(base + path);
    await heading(name).waitFor();
    await settled();
    const file = join(out, `page-${name.toLowerCase()}`);
    const notes = [];
    for (const theme of ["light", "dark"]) {
      await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), theme);
      notes.push(await audit(page));
      await page.screenshot({ path: `${file}-${theme}.png`, fullPage: true });
    }
    await page.evaluate(() => (document.documentElement.dataset.theme = "light"));
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    await page.screenshot({ path: `${file}-phone.png`, fullPage: true });
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `${overflow} px too wide`);
    return notes.join("; ");
  });
}

await check("navigation fits a laptop screen and collapses on a phone", async () => {
  const navigation = page.getByRole("navigation", { name: "Pages" });
  const members = navigation.getByRole("link", { name: "Members" });
  await page.setViewportSize({ width: 1280, height: 744 });
  const hidden = await navigation.evaluate((element) => element.scrollHeight - element.clientHeight);
  expect(hidden <= 0, `${hidden} px too tall`);

  await page.setViewportSize({ width: 390, height: 844 });
  await members.waitFor({ state: "hidden" });
  await button("Menu").click();
  await members.waitFor();
  const note = await audit(page);
  await page.screenshot({ path: join(out, "menu-phone.png") });
  await members.click();
  await heading("Members").waitFor();
  await members.waitFor({ state: "hidden" });
  await page.setViewportSize({ width: 1440, height: 900 });
  return note;
});

await check("account menu is accessible and closes on Esc", async () => {
  const menu = await openMenu(page, "Account menu");
  await menu.waitFor();
  const note = await audit(page);
  await page.keyboard.press("Escape");
  await menu.waitFor({ state: "detached" });
  return note;
});

await check("command palette opens dialogs by synonym", async () => {
  const dialog = page.getByRole("dialog");
  for (const [text, label, title] of [
    ["s3", "Set up backups", /backup/i],
    ["webhook", "Add notification channel", /channel/i],
    ["free space", "Compact history", "Compact history"],
  ]) {
    await page.keyboard.press("Control+k");
    await page.keyboard.type(text);
    await dialog.getByRole("link", { name: label }).click();
    await page.getByRole("dialog", { name: title }).waitFor();
    await audit(page);
    await page.keyboard.press("Escape");
    await dialog.waitFor({ state: "hidden" });
    await page.waitForURL((url) => !url.search);
  }
});

await check("reaches every page by keyboard", async () => {
  await page.goto(base);
  await heading("Overview").waitFor();
  const links = page.getByRole("navigation", { name: "Pages" }).getByRole("link");
  for (const title of await links.evaluateAll((links) => links.map((link) => link.title))) {
    const [, name, letter] = title.match(/^(.+) \(g (.)\)$/) ?? [];
    if (!letter) continue;
    await page.keyboard.press("g");
    await page.keyboard.press(letter);
    await heading(name === "Access" ? "Users and roles" : name).waitFor();
  }
  await page.keyboard.press("Control+k");
  await page.keyboard.type("memb");
  await page.screenshot({ path: join(out, "palette.png") });
  await page.keyboard.press("Enter");
  await heading("Members").waitFor();
});

/** Presses Tab until the element with this accessible name has the focus. */
async function tabTo(name) {
  for (let presses = 0; presses < 80; presses++) {
    await page.keyboard.press("Tab");
    const named = await page.evaluate(() => {
      const focused = document.activeElement;
      return focused.ariaLabel ?? focused.labels?.[0]?.textContent ?? focused.textContent;
    });
    if (named.trim() === name) return;
  }
  throw new Error(`Tab does not reach ${name}`);
}

await check("creates, edits and deletes a key by keyboard", async () => {
  const { keyboard } = page;
  const shown = (text) => page.getByRole("article").getByText(text).first().waitFor();
  await keyboard.press("g");
  await keyboard.press("k");
  await heading("Keys").waitFor();
  await tabTo("New key");
  await keyboard.press("Enter");
  await field("Key").waitFor();
  await tabTo("Key");
  await keyboard.type("by/keyboard");
  await tabTo("Value");
  await keyboard.type("first");
  await tabTo("Create");
  await keyboard.press("Enter");
  await shown("first");
  await tabTo("Edit");
  await keyboard.press("Enter");
  await field("Value").waitFor();
  await tabTo("Value");
  await keyboard.press("Control+a");
  await keyboard.type("second");
  await button("Save").waitFor();
  await tabTo("Save");
  await keyboard.press("Enter");
  await page.getByRole("link", { name: "Edit", exact: true }).waitFor();
  await shown("second");
  await tabTo("More actions for this key");
  await keyboard.press("Enter");
  await tabTo("Delete");
  await keyboard.press("Enter");
  const dialog = page.getByRole("dialog");
  await dialog.waitFor();
  await tabTo("Delete");
  await keyboard.press("Enter");
  await dialog.waitFor({ state: "hidden" });
});

await check("leaks no DOM nodes over 20 navigations", async () => {
  const tools = await page.context().newCDPSession(page);
  const nodes = async () => {
    await tools.send("HeapProfiler.collectGarbage");
    return (await tools.send("Memory.getDOMCounters")).nodes;
  };
  const round = async (times) => {
    for (let visit = 0; visit < times; visit++) {
      for (const [letter, name] of [["k", "Keys"], ["m", "Members"]]) {
        await page.keyboard.press("g");
        await page.keyboard.press(letter);
        await heading(name).waitFor();
      }
      await settled();
    }
  };
  // Warm up, because the first visits create long-lived nodes.
  await round(2);
  const before = await nodes();
  await round(10);
  const more = (await nodes()) - before;
  expect(more < 200, `${more} more nodes after 20 page changes`);
  return `${more} more nodes`;
});

const passwords = {};

/** Adds a user with access to `app/config/`, and remembers its generated password. */
async function addUser(name, access) {
  const dialog = page.getByRole("dialog");
  await page.goto(`${base}/users`);
  await button("Add user").click();
  await field("Username").fill(name);
  await dialog.getByLabel("Access", { exact: true }).selectOption(access);
  await field("Prefix").fill("app/config/");
  await dialog.getByRole("button", { name: "Add user" }).click();
  passwords[name] = await dialog.getByText(/^\w{5}(-\w{5}){3}$/).innerText();
  await audit(page);
  await button("Done").click();
  await page.getByRole("row", { name: new RegExp(`^${name} .* ${access}:app/config/`) }).waitFor();
  expect(!(await page.content()).includes(passwords[name]), "the password is still on the page");
}

async function switchUser(name) {
  // The page may be polling when the session ends.
  await browser.expectingErrors(async () => {
    await chooseFromMenu(page, "Account menu", "Sign out");
    await heading("Sign in").waitFor();
  }, /status of 401/);
  await field("User").fill(name);
  await field("Password").fill(passwords[name]);
  await button("Sign in").click();
  await button("Account menu").waitFor();
}

await check("restricts a user with one prefix", async () => {
  await addUser("bob", "editor");
  await addUser("rita", "viewer");
  expect(passwords.bob !== passwords.rita, "the passwords are not random");
  await switchUser("bob");
  const closed = [...Object.values(ROOT_PAGES), PAGES.Watches, PAGES.Clients];
  for (const [name, path] of Object.entries(PAGES).filter(([, path]) => !closed.includes(path))) {
    await page.goto(base + path);
    await heading(name).waitFor();
    const links = await page.locator("nav a").evaluateAll((links) => links.map((link) => link.pathname));
    expect(!closed.some((path) => links.includes(path)), `${name} links to ${links}`);
    await settled();
    await audit(page);
    await page.screenshot({ path: join(out, `bob-${name.toLowerCase()}.png`), fullPage: true });
  }
  await page.goto(base + ROOT_PAGES["Users and roles"]);
  await heading("Access denied").waitFor();
  await page.goto(`${base}/leases?view=locks`);
  await page.getByText("Leases and locks on keys that you may not read are hidden.").waitFor();
  // Descends to the only readable folder.
  await page.goto(`${base}/keys`);
  await page.getByRole("link", { name: "checkout", exact: true }).waitFor();
});

await check("offers modifications only to a user with write access", async () => {
  const anchor = (name) => page.getByRole("link", { name, exact: true });
  const controls = {
    "New key": anchor("New key"),
    Edit: anchor("Edit"),
    Delete: page.getByRole("button", { name: "Delete", exact: true, includeHidden: true }),
    selection: field("Select all keys"),
  };
  const offered = async () => {
    await page.goto(base + PAGES.Keys);
    await page.locator(".panel .strip").waitFor();
    await anchor("checkout").waitFor();
    const names = [];
    for (const [name, control] of Object.entries(controls)) if (await control.count()) names.push(name);
    return names.join(", ");
  };
  const toWriter = await offered();
  expect(toWriter === Object.keys(controls).join(", "), `a writer is offered only ${toWriter}`);

  await switchUser("rita");
  const toReader = await offered();
  expect(toReader === "", `a reader is offered ${toReader}`);
  await anchor("History").click();
  await page.locator(".history ins").first().waitFor();
  expect((await anchor("Roll back this change").count()) === 0, "a reader is offered a rollback");
});

await check("offers a lock's release only to a user who may write its key, and members' actions to neither", async () => {
  const { members } = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const client = new Client(members[0].client_urls[0]);
  await (await client.post("/v3/lease/grant", { ID: "7", TTL: "600" })).text();
  await (await client.post("/v3/lock/lock", { name: toBase64("app/config/lock"), lease: "7" })).text();

  const offered = async () => {
    const names = [];
    for (const [path, text] of [["/leases?view=locks", "Holder"], ["/leases", "of 10 min"], ["/members", "this member"]]) {
      await page.goto(base + path);
      await page.getByText(text).waitFor();
      const controls = await page.locator("main :is(button, .button)").allTextContents();
      names.push(...controls.filter(Boolean));
    }
    return names.join(", ");
  };
  const toReader = await offered();
  expect(toReader === "", `a reader is offered ${toReader}`);
  await switchUser("bob");
  const toWriter = await offered();
  expect(toWriter === "Release, Revoke", `a writer is offered ${toWriter}`);
});

await check("no browser errors", async () => {
  // Only the member knows that a user may not list the top level, and the browser logs its refusal.
  const refusal = /403 .*\/admin\/v1\/keys(\/changes)?\?prefix64=&/;
  const errors = [...browser.errors.filter((error) => !refusal.test(error)), ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("pages", out);
