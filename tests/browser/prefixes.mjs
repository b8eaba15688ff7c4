// Bulk operations: import, upload, search, pagination, export, delete and undo. Requires a signed-in administrator.

import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { chooseFromMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

const PREFIX = "many/";
const KEYS = 1200;

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkPrefixes(browser, base, capture) {
  const { page } = browser;
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const panel = page.getByRole("article");
  const rows = page.locator(".listing tbody tr");
  const base64 = (text) => Buffer.from(text).toString("base64");
  const key = (number) => `${PREFIX}${String(number).padStart(4, "0")}`;
  const value = (number) => (number === 777 ? '{"size": 1, "note": "A Needle"}' : `value ${number}`);
  const file = Array.from({ length: KEYS }, (_, number) => {
    return JSON.stringify({ key: base64(key(number)), value: base64(value(number)) });
  }).join("\n");
  const firstRow = async (name) => {
    await rows.first().getByRole("link", { name, exact: true }).waitFor();
  };
  const exported = async () => {
    const [download] = await Promise.all([page.waitForEvent("download"), link("Export JSON Lines").click()]);
    return (await readFile(await download.path(), "utf8")).trim().replace(/,"(first|last)_of_export":true/g, "");
  };

  await check("previews and imports a file", async () => {
    await page.goto(`${base}/keys?prefix=${PREFIX}`);
    await chooseFromMenu(page, "More actions", "Bulk actions");
    await panel.getByText("No keys.", { exact: true }).waitFor();
    await page.getByLabel("Import an export").setInputFiles({
      name: "keys.jsonl",
      mimeType: "application/json",
      buffer: Buffer.from(file),
    });
    await page.getByText("Too large for one transaction").waitFor();
    const auditResult = await capture("prefix-import");
    await button("Import 1,200 keys").click();
    await page.getByText("Done: 1,200 created.").waitFor();
    await button("Close").click();
    await panel.getByText("1,200 keys at revision").waitFor();
    return auditResult;
  });

  await check("searches names while typing and values on Enter, and marks the matches", async () => {
    const search = field("Search names and values");
    await search.fill("NY/0999");
    await firstRow(key(999));
    await rows.locator("mark").getByText("ny/0999", { exact: true }).waitFor();
    await search.fill("a needle");
    await page.getByText("0 matches in 1,200 keys").waitFor();
    await search.press("Enter");
    await firstRow(key(777));
    await rows.locator("mark").getByText("A Needle", { exact: true }).waitFor();
    const auditResult = await capture("search");
    await rows.first().getByRole("link").click();
    await panel.getByText('"A Needle"').first().waitFor();
    await panel.getByRole("link", { name: "YAML", exact: true }).click();
    await panel.getByText("note: A Needle").waitFor();
    await link("Close search").click();
    return auditResult;
  });

  await check("jumps to a row or key in a long listing", async () => {
    await page.goto(`${base}/keys?prefix=${PREFIX}`);
    await field("Go to row").press("End");
    await firstRow("1100");
    await page.getByText("Rows 1,101 to 1,200").waitFor();
    await field("Go to key").fill("0345");
    await field("Go to key").press("Enter");
    await firstRow("0345");
    await page.reload();
    await firstRow("0345");
    return capture("jumps");
  });

  await check("deletes and restores a prefix", async () => {
    await page.goto(`${base}/keys?prefix=${PREFIX}&whole=1`);
    expect((await exported()) === file, "the export differs from the import");
    const auditResult = await capture("prefix");
    await button("Delete all").click();
    const dialog = page.getByRole("dialog");
    await dialog.getByText(`etcdctl del --prefix ${PREFIX}`).waitFor();
    const confirm = dialog.getByRole("button", { name: "Delete", exact: true });
    expect(await confirm.isDisabled(), "enabled without confirmation");
    await dialog.getByLabel("Confirmation", { exact: true }).fill(PREFIX);
    await confirm.click();
    await panel.getByText("1,200 deleted.").waitFor();
    await panel.getByText("No keys.", { exact: true }).waitFor();

    // The import and the deletion may be one entry.
    const [{ revision }] = await (await page.request.get(`${base}/admin/v1/keys/deletions`)).json();
    await link("Changes").click();
    await button("Roll back to a time…").click();
    await field("Go back to").selectOption("A revision");
    await field("Revision").fill(`${revision}`);
    await button("Preview").click();
    await button("Roll back 1,200 keys").click();
    await page.getByText("Done: 1,200 created.").waitFor();
    await page.goto(`${base}/keys?prefix=${PREFIX}&whole=1`);
    await panel.getByText("1,200 keys at revision").waitFor();
    expect((await exported()) === file, "the restored keys have different values");
    return auditResult;
  });

  await check("replaces a value with a large file", async () => {
    await page.goto(`${base}/keys?prefix=${PREFIX}&key=${key(0)}`);
    const buffer = Buffer.alloc(1_400_000, "\x01large");
    const [chooser] = await Promise.all([
      page.waitForEvent("filechooser"),
      chooseFromMenu(page, "More actions for this key", "Upload"),
    ]);
    await chooser.setFiles({ name: "large.bin", mimeType: "application/octet-stream", buffer });
    await button("Replace").click();
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    const stored = await page.request.get(`${base}/admin/v1/key/value?key=${key(0)}`);
    expect(buffer.equals(await stored.body()), "the value differs from the file");
  });

  await check("uploads a picked and a dropped folder, without its hidden entries", async () => {
    // Chromium lists a dropped folder in pages of 100.
    const files = new Map(Array.from({ length: 120 }, (_, number) => [`sites/${number}.conf`, Buffer.from(`# ${number}\r\nä\n`)]));
    files.set("empty", Buffer.alloc(0)).set("db/eu/key.der", Buffer.from([0, 255, 13, 10]));
    const temporary = await mkdtemp(join(tmpdir(), "kvorum-upload-"));
    const folder = join(temporary, "config");
    for (const [path, content] of [...files, [".git/HEAD", "main"]]) {
      await mkdir(dirname(join(folder, path)), { recursive: true });
      await writeFile(join(folder, path), content);
    }

    const pick = async () => {
      const [chooser] = await Promise.all([page.waitForEvent("filechooser"), chooseFromMenu(page, "Upload", "Folder…")]);
      await chooser.setFiles(folder);
    };
    const drop = async () => {
      const protocol = await page.context().newCDPSession(page);
      const data = { items: [], files: [folder], dragOperationsMask: 1 };
      for (const type of ["dragEnter", "dragOver", "drop"]) await protocol.send("Input.dispatchDragEvent", { type, x: 700, y: 500, data });
    };

    let auditResult;
    for (const [prefix, choose] of [["picked/", pick], ["dropped/", drop]]) {
      await page.goto(`${base}/keys?prefix=${prefix}`);
      await button("Upload").waitFor();
      await choose();
      expect((await field("Destination folder").inputValue()) === `${prefix}config/`, "another folder is suggested");
      await field("Destination folder").fill(prefix);
      await button("Preview").click();
      await page.getByText("a name starts with a dot: config/.git").waitFor();
      auditResult ??= await capture("upload");
      await button(`Import ${files.size} keys`).click();
      await page.getByText(`Done: ${files.size} created.`).waitFor();

      const lines = (await (await page.request.get(`${base}/admin/v1/keys/export?prefix=${prefix}`)).text()).trim().split("\n");
      const stored = lines.map((line) => JSON.parse(line)).map(({ key, value }) => `${key} ${value}`);
      const expected = [...files].map(([path, content]) => `${base64(prefix + path)} ${base64(content)}`);
      expect(stored.sort().join() === expected.sort().join(), `the export of ${prefix} differs from the files`);
    }
    await rm(temporary, { recursive: true });
    return auditResult;
  });

  await page.goto(base);
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();
}
