// Maintenance page: a mocked NOSPACE alarm, then a real compaction and snapshot. Requires a signed-in administrator.

import { readFile } from "node:fs/promises";
import { check, expect } from "./checks.mjs";

const MIB = 1 << 20;

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkMaintenance(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { level: 1, name });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const row = (name) => page.getByRole("row").filter({ has: page.getByText(name, { exact: true }) });
  const dialog = page.getByRole("dialog");
  const api = (path) => (url) => url.pathname === `/admin/v1/${path}`;
  const read = async (path) => (await page.request.get(`${base}/admin/v1/${path}`)).json();

  await check("recommends actions for a NOSPACE alarm and clears it", async () => {
    const overview = await read("overview");
    const disks = await read("disk");
    const own = overview.members.find((member) => member.is_self);
    const plan = { retention: { revisions: 1000 }, revision: 5000, unix_s: null, versions: 3999, bytes: 60 * MIB };
    let submitted = null;
    const bodies = {
      overview: () => ({ ...overview, alarms: submitted ? [] : [{ kind: "NOSPACE", member_id: own.id }] }),
      disk: () => disks.map((disk) => ({ ...disk, report: { ...disk.report, db_size: 100 * MIB, quota_bytes: 100 * MIB } })),
      compactions: (request) => {
        if (request.method() === "GET") return [plan];
        submitted = request.postDataJSON();
        return {};
      },
    };
    const routes = Object.entries(bodies).map(([path, body]) => [
      api(path),
      (route) => route.fulfill({ json: body(route.request()) }),
    ]);
    for (const [url, handler] of routes) await page.route(url, handler);
    await page.goto(base);
    await heading("Overview").waitFor();
    await page.keyboard.press("g");
    await page.keyboard.press("n");
    await heading("Maintenance").waitFor();
    await row("NOSPACE").getByText(/The database has reached this member's quota/).waitFor();
    expect((await button(`Clear: NOSPACE on ${own.name}`).count()) === 0, "the alarm can be cleared while over quota");
    await row("Compact old versions").getByText("yes", { exact: true }).waitFor();
    await row("Increase quota").getByText("no", { exact: true }).waitFor();
    const auditResult = await capture("maintenance-full");
    await button("Compact and clear alarm: keep last 1,000 revisions").click();
    await dialog.getByText("etcdctl compact --physical 5000 && etcdctl alarm disarm").waitFor();
    await dialog.getByRole("button", { name: "Compact", exact: true }).click();
    await page.getByText("No active alarms.").waitFor();
    expect(submitted.revision === 5000 && submitted.clear_alarm, JSON.stringify(submitted));
    for (const [url, handler] of routes) await page.unroute(url, handler);
    return auditResult;
  });

  await check("compacts to a custom number of revisions", async () => {
    await page.goto(`${base}/maintenance`);
    await button("Compact history").click();
    await page.getByLabel("Revisions to keep").fill("3");
    await button("Preview").click();
    await dialog.getByText("Compact and keep last 3 revisions?").waitFor();
    await dialog.getByRole("button", { name: "Compact", exact: true }).click();
    await dialog.waitFor({ state: "hidden" });
    const plans = await read("compactions?keep=3");
    expect(!plans.some((plan) => plan.retention.revisions === 3), JSON.stringify(plans));
  });

  await check("downloads and verifies a snapshot, and rejects a corrupt one", async () => {
    await page.getByRole("link", { name: "Snapshots", exact: true }).click();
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
    const auditResult = await capture("maintenance");
    buffer[buffer.length >> 1] ^= 1;
    await browser.expectingErrors(async () => {
      await upload();
      await page.getByRole("alert").getByText(/expected sha256/).waitFor();
    });
    return auditResult;
  });

  await check("restore guide covers each member and fits a phone", async () => {
    const { members } = await read("overview");
    for (const { name } of members) {
      await page.getByText(new RegExp(`kvorum snapshot restore .* --name ${name} `)).waitFor();
    }
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture("maintenance-phone");
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `the page is ${overflow} px too wide`);
    return auditResult;
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
