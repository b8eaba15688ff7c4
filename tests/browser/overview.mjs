// Locators and the layout check for the Overview page.

import { pageHeading } from "./browser.mjs";
import { expect } from "./checks.mjs";

const TILES = {
  Keys: "/keys",
  Watches: "/watches",
  Leader: "/events?kind=leader",
  "Commit latency": "/metrics/latency",
  Disk: "/storage/disks",
};

export const alertBanner = (page) => page.getByRole("region", { name: "Most urgent alert" });

export const tile = (page, name) =>
  page.getByRole("navigation", { name: "Summary" }).getByRole("link", { name: new RegExp(`^${name} `) });

export const memberRow = (page, name) =>
  page.getByRole("row").filter({ has: page.getByRole("rowheader", { name, exact: true }) });

/** Opens the list of all failing checks, and returns its dialog. */
export async function openAttention(page) {
  await page.getByRole("button", { name: /^(Details|All \d+ alerts|\d+ suggestions?)$/ }).first().click();
  return page.getByRole("dialog", { name: "Needs attention" });
}

/** Fails if the text of a tile is cut off on a small or a usual laptop. */
async function expectWholeTiles(page) {
  const original = page.viewportSize();
  await page.locator(".tile-note").filter({ hasText: /\S/ }).first().waitFor();
  for (const width of [1024, 1360]) {
    await page.setViewportSize({ width, height: original.height });
    const cut = await page
      .locator(".tile, .tile > :not(.tile-trend)")
      .evaluateAll((parts) => parts.filter((part) => part.scrollWidth > part.clientWidth).map((part) => part.innerText));
    expect(cut.length === 0, `cut off at ${width} px: ${cut}`);
  }
  await page.setViewportSize(original);
}

/** Fails unless the verdict, the alert banner, the five tiles and these members are visible without scrolling. */
export async function expectFirstScreen(page, members) {
  const parts = { verdict: pageHeading(page, "Overview"), "alert banner": alertBanner(page) };
  for (const [name, href] of Object.entries(TILES)) {
    parts[`tile ${name}`] = tile(page, name);
    const target = await tile(page, name).getAttribute("href");
    expect(target === href, `the tile ${name} links to ${target}`);
  }
  for (const name of members) parts[`member ${name}`] = memberRow(page, name);

  await expectWholeTiles(page);
  await page.evaluate(() => window.scrollTo(0, 0));
  const screen = page.viewportSize();
  let bottom = 0;
  for (const [name, part] of Object.entries(parts)) {
    await part.waitFor();
    const box = await part.boundingBox();
    bottom = Math.max(bottom, box.y + box.height);
    const isInside = box.x >= 0 && box.y >= 0 && box.x + box.width <= screen.width && bottom <= screen.height;
    expect(isInside, `${name} is outside the first screen: ${JSON.stringify(box)}`);
  }
  return `${Math.round(bottom)} of ${screen.height} px`;
}
