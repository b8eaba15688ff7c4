// Compaction and snapshot files. Requires a signed-in administrator.

import { readFile } from "node:fs/promises";
import { chooseFromMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkStorage(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { level: 1, name });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const dialog = page.getByRole("dialog");
  const read = async (path) => (await page.request.get(`${base}/admin/v1/${path}`)).json();

  await check("compacts to a custom number of revisions", async () => {
    await page.goto(`${base}/storage`);
    await chooseFromMenu(page, "More actions", "Compact history");
    await page.getByLabel("Revisions to keep").fill("3");
    await button("Preview").click();
    await dialog.getByText("Compact and keep last 3 revisions?").waitFor();
    await dialog.getByRole("button", { name: "Compact", exact: true }).click();
    await dialog.waitFor({ state: "hidden" });
    const plans = await read("compactions?keep=3");
    expect(!plans.some((plan) => plan.retention.revisions === 3), JSON.stringify(plans));
  });

  await check("downloads and verifies a snapshot, and rejects a corrupt one", async () => {
    await page.goto(`${base}/backups/snapshots`);
    const [download] = await Promise.all([
      page.waitForEvent("download"),
      page.getByRole("link", { name: "Download snapshot" }).click(),
    ]);
    const name = download.suggestedFilename();
    expect(/-revision-\d+-\w+\.db$/.test(name), name);
    const buffer = await readFile(await download.path());
    const upload = async () => {
      const file = { name, mimeType: "application/octet-stream", buffer };
      await page.getByLabel("Verify snapshot").setInputFiles(file);
    };
    await upload();
    await page.getByText(`${name} is valid`).waitFor();
    const auditResult = await capture("snapshot");
    buffer[buffer.length >> 1] ^= 1;
    await browser.expectingErrors(async () => {
      await upload();
      await page.getByRole("alert").getByText(/expected sha256/).waitFor();
    });
    return auditResult;
  });

  await check("restore guide covers each member and fits a phone", async () => {
    const { members } = await read("overview");
    await page.getByText(/kvorum restore --from .*-revision-/).waitFor();
    const stops = await page.getByText(/systemctl stop kvorum && sudo mv/).count();
    expect(stops === members.length, `${stops} commands for ${members.length} members`);
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture("snapshot-phone");
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `the page is ${overflow} px too wide`);
    return auditResult;
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
