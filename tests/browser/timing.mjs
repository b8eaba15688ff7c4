// Times the console's pages for `cargo xtask bench --sweep`.
//
//   node tests/browser/timing.mjs https://127.0.0.1:2382/setup#CODE
//
// Signs in, and prints 0. Then reads one path per line, and prints the milliseconds from the click on a link to it until the
// page shows its data, or an error. The line `reload` loads the overview with an empty cache.

import { createInterface } from "node:readline";
import { Browser, pageHeading } from "./browser.mjs";

const PASSWORD = "vier gelbe Kähne";
/** A page without data of its own, from which each visit starts. */
const START = "/account";

/** Runs in the page, before the console does. */
function installTimer() {
  // One response can lead to the next request, so a page is complete only if it stays so for a moment.
  const QUIET_MS = 60;
  const TIMEOUT_MS = 60_000;

  let requests = 0;
  const { fetch } = window;
  window.fetch = (...parameters) => {
    requests++;
    return fetch(...parameters).finally(() => requests--);
  };

  /** Returns the time from `start` until the first frame of the complete page. */
  window.timeUntilComplete = async (start) => {
    let completeSince = null;
    while (performance.now() - start < TIMEOUT_MS) {
      await new Promise((resolve) => requestAnimationFrame(() => setTimeout(resolve)));
      const isLoading = requests > 0 || !document.querySelector("main h1") || document.querySelector("[aria-busy=true]");
      completeSince = isLoading ? null : (completeSince ?? performance.now());
      if (completeSince && performance.now() - completeSince > QUIET_MS) return completeSince - start;
    }
    throw new Error("the page is still loading");
  };
}

/** Runs in the page. */
function followLink(href) {
  const link = Object.assign(document.createElement("a"), { href });
  document.body.append(link);
  const start = performance.now();
  link.click();
  link.remove();
  return window.timeUntilComplete(start);
}

const [link] = process.argv.slice(2);
const base = new URL(link).origin;
const browser = await Browser.launch(base);
const { page } = browser;

async function reload() {
  const tools = await page.context().newCDPSession(page);
  await tools.send("Network.clearBrowserCache");
  await page.goto(base, { waitUntil: "commit" });
  await page.waitForFunction(() => window.timeUntilComplete);
  return page.evaluate(() => window.timeUntilComplete(0));
}

async function time(path) {
  browser.errors.length = 0;
  const ms = path === "reload" ? await reload() : await page.evaluate(followLink, path);

  const alerts = await page.locator("main .notice[role=alert]").allTextContents();
  const problems = [...browser.errors, ...alerts];
  if (await pageHeading(page, "Page not found").count()) problems.push("page not found");
  if (problems.length > 0) throw new Error(problems.join("; "));
  return ms;
}

try {
  await page.addInitScript(installTimer);
  await page.goto(link);
  await page.getByLabel("New password", { exact: true }).fill(PASSWORD);
  await page.getByLabel("Confirm password").fill(PASSWORD);
  await page.getByRole("button", { name: "Save and sign in" }).click();
  await pageHeading(page, "Overview").waitFor();
  await page.evaluate(followLink, START);
  console.log(0);

  for await (const path of createInterface({ input: process.stdin })) {
    const result = await time(path).catch((error) => error.message.replaceAll("\n", " "));
    await page.evaluate(followLink, START);
    console.log(result);
  }
} finally {
  await browser.close();
}
