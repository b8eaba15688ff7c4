// The scroll position and the focus survive navigation and changes, and small screens show what matters. Requires a
// signed-in administrator.

import { check, expect } from "./checks.mjs";
import { Client, toBase64 } from "./watches.mjs";

export async function checkPlace(browser, base) {
  const { page } = browser;
  const link = (name) => page.getByRole("link", { name, exact: true });
  const scrollY = () => page.evaluate(() => window.scrollY);
  const waitForFocus = (text) => page.waitForFunction((text) => document.activeElement.textContent === text, text);
  const expectOnScreen = async (locator) => {
    const [box, screen] = [await locator.boundingBox(), page.viewportSize()];
    expect(box.y >= 0 && box.y + box.height <= screen.height && box.x + box.width <= screen.width, JSON.stringify(box));
  };

  const original = page.viewportSize();
  const overview = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const client = new Client(overview.members.find((member) => member.is_self).client_urls[0]);
  const puts = Array.from({ length: 80 }, (_, index) => ({
    requestPut: { key: toBase64(`place/host-${index + 100}/address`), value: toBase64("line\n".repeat(9)) },
  }));
  await (await client.post("/v3/kv/txn", { success: puts })).text();

  await check("returns to the row that was opened", async () => {
    await page.goto(`${base}/keys?prefix=place/`);
    await link("host-170/").scrollIntoViewIfNeeded();
    const before = await scrollY();
    await link("host-170/").click();
    await waitForFocus("address");

    await page.goBack();
    await waitForFocus("host-170/");
    expect(before > 0 && (await scrollY()) === before, `at ${await scrollY()} instead of ${before}`);
  });

  await check("shows Save on a laptop, and keeps the focus after it", async () => {
    await page.setViewportSize({ width: 1280, height: 650 });
    await link("host-170/").click();
    await link("address").click();
    await link("Edit").click();
    await page.getByLabel("Value", { exact: true }).fill("other\n".repeat(9));
    const save = page.getByRole("button", { name: "Save", exact: true });
    await expectOnScreen(save);

    await save.click();
    await waitForFocus("place/host-170/address");
  });

  await check("shows a key at 200 % zoom, and the free space on a phone", async () => {
    await page.setViewportSize({ width: 640, height: 325 });
    await page.goto(`${base}/keys?prefix=place/`);
    await expectOnScreen(link("host-100/"));

    await page.setViewportSize({ width: 360, height: 780 });
    await page.goto(`${base}/storage/disks`);
    const overflow = await page.locator(".disks").evaluate((card) => card.querySelector("table").offsetWidth - card.offsetWidth);
    expect(overflow <= 0, `${overflow} px of the table are clipped`);
  });

  await page.setViewportSize(original);
  await (await client.post("/v3/kv/deleterange", { key: toBase64("place/"), range_end: toBase64("place0") })).text();
  await page.goto(base);
}
