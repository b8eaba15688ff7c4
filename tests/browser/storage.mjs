// Compaction, and the downloads of a snapshot and of the support bundle. Requires a signed-in administrator.

import { chooseFromMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

export async function checkStorage(browser, base) {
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

  await check("downloads a snapshot and the support bundle", async () => {
    for (const [path, name, file] of [
      ["backups", "Download snapshot", /-revision-\d+-\w+\.db$/],
      ["logs", "Support bundle", /^kvorum-support\.tar\.gz$/],
    ]) {
      await page.goto(`${base}/${path}`);
      const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name }).click()]);
      expect(file.test(download.suggestedFilename()), download.suggestedFilename());
      expect((await download.failure()) === null, `the download of ${name} failed`);
    }
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
