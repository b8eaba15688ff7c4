// Creates, edits, masks, compares, restores, reverts and deletes keys. Requires a signed-in administrator.

import { chooseFromMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

const KEY = "shop/config";
const HOSTILE = '<img src=x onerror="document.title=1">\u202e\tend\r\n{"a": 1}\r\n';

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkEditing(browser, base, capture) {
  const { page } = browser;
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const value = page.getByLabel("Value", { exact: true });
  const panel = page.getByRole("article");
  const encode = (text) => ({ base64: Buffer.from(text).toString("base64") });
  const read = async (key) => {
    const response = await page.request.get(`${base}/admin/v1/key?key=${encodeURIComponent(key)}`);
    return response.json();
  };
  const text = (view) => Buffer.from(view.value.base64, "base64").toString();
  /** Writes through the API, bypassing the open page as another client would. */
  const write = async (key, content) => {
    const expected_revision = (await read(key))?.summary.mod_revision ?? 0;
    const response = await page.request.post(`${base}/admin/v1/key`, {
      headers: { origin: base, "x-kvorum": "1" },
      data: { key: encode(key), value: encode(content), expected_revision },
    });
    expect(response.ok(), await response.text());
    return (await response.json()).revision;
  };

  await check("creates a key", async () => {
    await page.goto(`${base}/keys?prefix=shop/`);
    await link("New key").click();
    await page.getByLabel("Key", { exact: true }).fill(KEY);
    await value.fill('{\n  "limit": 10,\n  "open": true\n}');
    const auditResult = await capture("key-new");
    await button("Create").click();
    await panel.getByText('"limit"').first().waitFor();
    return auditResult;
  });

  await check("keeps a draft across a reload and shows a diff before saving", async () => {
    await link("Edit").click();
    await value.fill('{\n  "limit": 20,\n  "open": true\n');
    await page.reload();
    expect((await value.inputValue()).includes("20"), "the reload lost the text");
    await button("Save with the error…").waitFor();
    await value.fill('{\n  "limit": 20,\n  "open": true\n}');
    expect((await panel.locator("del").innerText()).includes("10"), "the old line is not shown");
    expect((await panel.locator("ins").innerText()).includes("20"), "the new line is not shown");
    const auditResult = await capture("key-review");
    await button("Save").click();
    await link("Edit").waitFor();
    expect(text(await read(KEY)).includes("20"), "nothing was saved");
    return auditResult;
  });

  await check("edits a large file at full width, and saves broken YAML only on request", async () => {
    const key = "files/routes.yaml";
    const route = (_, number) => `  - name: route-${number}\n    upstream: http://service-${number}.example.com:8080\n    timeout: 30s\n`;
    const original = `routes:\n${Array.from({ length: 2200 }, route).join("")}`;
    await write(key, original);
    await page.goto(`${base}/keys?key=${key}&edit=1`);
    await page.waitForFunction(() => document.activeElement.id === "new-value");
    const opened = await value.evaluate((area) => [area.selectionStart, area.scrollTop, area.clientWidth > innerWidth / 3]);
    expect(opened.join() === "0,0,true", `cursor, scroll position and width: ${opened}`);
    await panel.getByText("No client watches this key.").or(panel.getByText(/\d watchers?/).first()).waitFor();

    const end = original.indexOf("\n  - name: route-1000\n");
    await value.evaluate((area, end) => area.setSelectionRange(end, end), end);
    await page.keyboard.type("\nretries: a: b");
    await value.press("Control+Enter");
    await button("Cancel").click();
    await button("Line 3002").click();
    await panel.locator(".code-editor .json-key").getByText("retries").waitFor();
    expect(text(await read(key)) === original, "broken YAML was saved without a confirmation");
    const auditResult = await capture("key-file");

    await button("Save with the error…").click();
    await button("Save anyway").click();
    await link("Edit").waitFor();
    expect(text(await read(key)) === `${original.slice(0, end)}\n    retries: a: b${original.slice(end)}`, "other bytes have changed");
    const section = await panel.getByRole("region", { name: "Value" }).boundingBox();
    expect(section.width > 1000, `the value is read at a width of ${section.width} px`);
    return auditResult;
  });

  await check("keeps an edit when the editor is closed immediately, and asks before the tab is", async () => {
    await link("Edit").click();
    await page.waitForFunction(() => document.activeElement.id === "new-value");
    await value.evaluate((area) => {
      document.execCommand("insertText", false, "# unsaved\n");
      area.closest("article").querySelector("[aria-label=Close]").click();
    });
    const unsaved = page.getByRole("status").filter({ hasText: "Unsaved edits" });
    await unsaved.waitFor();

    const asked = page.waitForEvent("dialog").then((question) => question.dismiss());
    await page.close({ runBeforeUnload: true });
    await asked;

    await unsaved.getByRole("link", { name: "files/routes.yaml" }).click();
    expect((await value.inputValue()).startsWith("# unsaved\n"), "the edit was lost");
    await link("Discard").click();
    await link("Edit").waitFor();
    expect((await unsaved.count()) === 0, "the draft was not discarded");
    await page.goto(`${base}/keys?prefix=shop/&key=${KEY}`);
  });

  await check("shows both sides of a conflict", async () => {
    await link("Edit").click();
    await value.fill('{\n  "limit": 30,\n  "open": true\n}');
    await write(KEY, '{\n  "limit": 20,\n  "open": false\n}');
    await browser.expectingErrors(async () => {
      await button("Save").click();
      await page.getByRole("alert").getByText(/This key was modified by \S+ at revision/).waitFor();
    });
    const theirs = page.getByRole("group", { name: "Their change" });
    expect((await theirs.innerText()).includes("false"), "their change is not shown");
    const auditResult = await capture("key-conflict");
    await button("Continue editing").click();
    await browser.expectingErrors(async () => {
      await value.press("Control+Enter");
      await button("Overwrite").waitFor();
    });
    expect(text(await read(KEY)).includes("false"), "their change was overwritten without asking");
    await button("Overwrite").click();
    await link("Edit").waitFor();
    expect(text(await read(KEY)).includes("30"), "nothing was saved");
    return auditResult;
  });

  await check("compares versions and restores an old one", async () => {
    const expandFirstVersion = async () => {
      await link("History").click();
      await page.getByRole("region", { name: "History" }).getByRole("button", { name: /created/ }).click();
    };
    await expandFirstVersion();
    await link("Compare with latest").click();
    const difference = page.getByRole("region", { name: "Diff" });
    await difference.locator("del").getByText("10").waitFor();
    const auditResult = await capture("key-compare");
    await expandFirstVersion();
    await link("View").click();
    await link("Roll back…").click();
    await button("Save").click();
    await link("Edit").waitFor();
    expect(text(await read(KEY)).includes("10"), "the first version was not restored");
    return auditResult;
  });

  await check("reverts the latest change", async () => {
    await link("History").click();
    await panel.getByRole("button", { expanded: true }).getByText("root").waitFor();
    await panel.locator("del").getByText("30").waitFor();
    const auditResult = await capture("key-history");
    await link("Roll back this change").click();
    await button("Save").click();
    await link("Edit").waitFor();
    expect(text(await read(KEY)).includes("30"), "the change was not reverted");
    return auditResult;
  });

  await check("shows a JSON error while typing, and saves with Ctrl-Enter", async () => {
    const error = button("Line 1");
    await link("Edit").click();
    await value.fill('{"limit": 40}');
    await page.keyboard.press("Backspace");
    await error.waitFor();
    await page.keyboard.type("}");
    await error.waitFor({ state: "detached" });
    await page.keyboard.press("Control+Enter");
    await link("Edit").waitFor();
    expect(text(await read(KEY)) === '{"limit": 40}', "nothing was saved");
  });

  const row = (name) => page.getByRole("row").filter({ has: link(name) });

  await check("follows a put and a deleted folder without a reload", async () => {
    await write("follow/old/key", "1");
    await write("follow/kept", "1");
    await page.goto(`${base}/keys?prefix=follow/`);
    await row("old/").getByText("1 key").waitFor();

    await write("follow/new", "fresh");
    await row("new").getByText("fresh").waitFor();
    await row("new").locator("time").getByText(/just now| ago/).waitFor();
    await row("new").getByText("root", { exact: true }).waitFor();

    const response = await page.request.post(`${base}/admin/v1/keys/delete`, {
      headers: { origin: base, "x-kvorum": "1" },
      data: { prefix: encode("follow/old/"), revision: (await read("follow/new")).summary.mod_revision },
    });
    expect(response.ok(), await response.text());
    await row("old/").waitFor({ state: "detached" });
    await page.getByText("2 keys under this prefix").waitFor();
  });

  await check("deletes the selected keys", async () => {
    await write("follow/other", "1");
    for (const key of ["follow/new", "follow/other"]) await page.getByLabel(`Select ${key}`).check();
    const auditResult = await capture("key-selection");
    await button("Delete selected").click();
    await page.getByRole("dialog", { name: "Delete 2 keys?" }).getByRole("button", { name: "Delete" }).click();
    await page.getByText("1 key under this prefix").waitFor();
    expect((await read("follow/kept")) !== null, "a key that was not selected was deleted");
    return auditResult;
  });

  await check("preserves unedited bytes of a hostile value", async () => {
    const key = "shop/hostile";
    for (const [content, add] of [
      [HOSTILE, "x"],
      ["a\r\nb\nc\r", "x"],
      ["\0\u00ff", " 0a"],
    ]) {
      await write(key, content);
      await page.goto(`${base}/keys?key=${key}&edit=1`);
      await value.fill((await value.inputValue()) + add);
      await button("Save").click();
      await link("Edit").waitFor();
      const saved = text(await read(key));
      expect(saved === content + (add === "x" ? "x" : "\n"), JSON.stringify(saved));
    }
    expect((await page.title()) !== "1", "a value ran as a script");
  });

  await check("indents compact JSON for editing only, and attaches a new lease", async () => {
    const key = "shop/compact";
    await write(key, '{"limit":1.50,"open":true}');
    await page.goto(`${base}/keys?key=${key}&edit=1`);
    await panel.locator(".code-editor .json-key").first().waitFor();
    await value.fill((await value.inputValue()).replace('\n  "open": true', '\n  "open": false'));
    await page.getByLabel("Lease", { exact: true }).selectOption("new");
    await page.getByLabel("TTL (seconds)").fill("900");
    const auditResult = await capture("key-lease");
    await button("Save").click();
    await link("Edit").waitFor();
    const saved = await read(key);
    expect(text(saved) === '{"limit":1.50,"open":false}', text(saved));
    expect(saved.summary.lease !== null, "no lease is attached");
    await panel.getByText(/· 1[45] min.* left/).waitFor();
    await page.request.post(`${base}/admin/v1/leases/revoke`, {
      headers: { origin: base, "x-kvorum": "1" },
      data: { id: saved.summary.lease },
    });
    return auditResult;
  });

  await check("masks a prefix until a value is revealed, and keeps its draft only in memory", async () => {
    const key = "shop/vault/password";
    await write(key, "hunter2");
    await page.goto(`${base}/keys?prefix=shop/vault/&key=${key}`);
    await chooseFromMenu(page, "More actions", "Masked prefixes");
    await page.getByLabel("Prefixes", { exact: true }).fill("shop/vault/");
    await button("Save").click();
    await button("Reveal").waitFor();
    await page.waitForFunction(() => !document.body.innerText.includes("hunter2"));
    const auditResult = await capture("key-masked");
    await button("Reveal").click();
    await link("Edit").click();
    await value.fill((await value.inputValue()) + "!");
    const drafts = await page.evaluate(() => JSON.stringify({ ...sessionStorage }));
    expect(!drafts.includes("hunter2"), "the draft is stored");
    await link("Close").click();
    await page.getByRole("status").getByRole("link", { name: key }).click();
    await button("Reveal").click();
    await button("Save").click();
    await panel.getByRole("region", { name: "Value" }).getByText("hunter2!").waitFor();
    await button("Hide").click();
    await button("Reveal").waitFor();
    return auditResult;
  });

  await check("shows the keys as of an earlier revision", async () => {
    const key = "shop/past";
    const revision = await write(key, "earlier");
    await write(key, "later");
    await page.goto(`${base}/keys?key=${key}`);
    await button("View as of…").click();
    await page.getByLabel("Go back to").selectOption("revision");
    await page.getByLabel("Revision", { exact: true }).fill(String(revision));
    await button("View").click();
    await page.getByText("Viewing keys as of revision").waitFor();
    await panel.getByRole("region", { name: "Value" }).getByText("earlier").waitFor();
    const auditResult = await capture("key-past");
    await link("Go to latest").click();
    await panel.getByRole("region", { name: "Value" }).getByText("later").waitFor();
    return auditResult;
  });

  await check("deletes a key and keeps its history", async () => {
    await page.goto(`${base}/keys?key=${KEY}`);
    await chooseFromMenu(page, "More actions for this key", "Delete");
    const dialog = page.getByRole("dialog");
    await dialog.getByText(`etcdctl del ${KEY}`).waitFor();
    await dialog.getByRole("button", { name: "Delete", exact: true }).click();
    await panel.getByText("This key does not exist.").waitFor();
    expect((await read(KEY)) === null, "the key still exists");
    await link("History").click();
    await panel.getByText("deleted", { exact: true }).waitFor();
  });

  await page.goto(base);
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();
}
