// The view of the watches, or the charts of leader changes, commit latency and disks, as an administrator.
//
//   node tests/browser/views.mjs watches|charts http://127.0.0.1:2382/setup#CODE target/browser
//
// Requires `npm ci` in this directory, and Chromium. Takes the setup link of a fresh member, which needs some keys,
// such as those from seed.sh.

import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { audit } from "./audit.mjs";
import { Browser, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { checkHistory } from "./history.mjs";
import { checkWatches } from "./watches.mjs";

const [view, link, out] = process.argv.slice(2);
if (!["watches", "charts"].includes(view) || !link?.includes("/setup#") || !out) {
  console.error("usage: node views.mjs watches|charts LINK OUT_DIR");
  process.exit(2);
}
const base = new URL(link).origin;
mkdirSync(out, { recursive: true });

const browser = await Browser.launch(base);
const { page } = browser;

/** Audits the page and takes a screenshot. login.mjs does that in both themes. */
async function capture(name) {
  const note = await audit(page);
  await page.screenshot({ path: join(out, `${name}.png`) });
  return note;
}

await page.goto(link);
for (const field of ["New password", "Confirm password"]) {
  await page.getByLabel(field, { exact: true }).fill("vier gelbe Kähne");
}
await page.getByRole("button", { name: "Save and sign in" }).click();
await pageHeading(page, "Overview").waitFor();

if (view === "watches") await checkWatches(browser, base, capture);
else await checkHistory(browser, base, out);

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish(view, out);
