// Cluster settings and effective settings. Requires a signed-in administrator.

import { check, expect } from "./checks.mjs";

const SETTINGS = "**/admin/v1/settings";

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkSettings(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { level: 1, name });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const names = () => page.locator("tbody tr td:first-child").allInnerTexts();
  const narrow = async (name) => {
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture(`${name}-phone`);
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `${name} is ${overflow} px too wide`);
    return auditResult;
  };

  await check("edits cluster settings", async () => {
    await page.keyboard.press("g");
    await page.keyboard.press("t");
    await heading("Settings").waitFor();
    const dialog = page.getByRole("dialog");
    const row = page.getByRole("row").filter({ hasText: "Cluster name" });
    await button("Edit: History retention").click();
    await field("History retention").fill("soon");
    await browser.expectingErrors(async () => {
      await button("Save").click();
      await dialog.getByText("must be a duration").waitFor();
    });
    await button("Close dialog").click();
    await button("Edit: Cluster name").click();
    await field("Cluster name").fill("production");
    await dialog.getByText("kvorum config set cluster-name=production").waitFor();
    const notes = [await capture("settings-edit")];
    await button("Save").click();
    await row.getByText("production").waitFor();
    await page.getByRole("banner").getByText("production").waitFor();
    notes.push(await capture("cluster-settings"), await narrow("cluster-settings"));

    await button("Edit: Cluster name").click();
    await field("Cluster name").fill("");
    await button("Save").click();
    await row.getByText("Default", { exact: true }).waitFor();
    return notes.join("; ");
  });

  await check("lists and filters effective settings", async () => {
    await link("Per member").click();
    const row = page.getByRole("row").filter({ hasText: "console-login" });
    await row.getByText("flag --console-login").waitFor();
    await link("Configured").click();
    await page.waitForURL(/only=set/);
    await page.getByRole("row").filter({ hasText: "max-txn-ops" }).waitFor({ state: "detached" });
    await link("All").click();
    await field("Filter").fill("Quota");
    await page.keyboard.press("Enter");
    await page.waitForURL(/find=Quota/);
    await page.getByRole("row").filter({ hasText: "max-txn-ops" }).waitFor({ state: "detached" });
    expect((await names())[0].startsWith("quota-backend-bytes"), "another setting is first");
    await page.reload();
    await page.getByRole("row").filter({ hasText: "quota-backend-bytes" }).waitFor();
    expect((await field("Filter").inputValue()) === "Quota", "the filter was lost after a reload");
    await field("Filter").fill("");
    await page.keyboard.press("Enter");
    await page.getByRole("row").filter({ hasText: "max-txn-ops" }).waitFor();
  });

  await check("lists mismatched settings first", async () => {
    await page.route(SETTINGS, async (route) => {
      const response = await route.fetch();
      const [own] = await response.json();
      const other = structuredClone(own);
      Object.assign(own, { member_id: "1", member_name: "a" });
      Object.assign(other, { member_id: "2", member_name: "b", is_self: false });
      const find = (name) => other.report.find((setting) => setting.name === name);
      Object.assign(find("name"), { value: "b" });
      Object.assign(find("max-txn-ops"), { value: "512", source: "file /etc/kvorum/kvorum.toml line 9", is_set: true });
      const unreachable = { member_id: "3", member_name: "c", is_self: false, missing: "no response" };
      return route.fulfill({ json: [own, other, unreachable] });
    });
    await link("Mismatched").click();
    await page.getByText("1 setting differs between members").waitFor();
    await page.getByText("128 (a); 512 (b)").waitFor();
    await page.getByText("No data from c: no response.").waitFor();
    expect((await names()).length === 1, "settings that do not differ are shown");
    await link("All").click();
    await page.getByRole("row").filter({ hasText: "data-dir" }).waitFor();
    expect((await names())[0].startsWith("max-txn-ops"), "another setting is first");
    const notes = [await capture("settings"), await narrow("settings")];
    await page.unroute(SETTINGS);
    return notes.join("; ");
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
