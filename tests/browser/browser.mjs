// Chromium with a fresh profile that records console errors, failed requests and CSP violations, and
// helpers for the parts that all pages share.

import { chromium } from "playwright-core";

const FLAGS = [
  "--no-sandbox",
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--font-render-hinting=none",
];

const MENU_CLICKS_MAX = 3;

export class Browser {
  errors = [];
  #violations = [];
  #expected = null;

  static async launch(base) {
    const browser = new Browser();
    browser.chromium = await chromium.launch({
      executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium",
      args: FLAGS,
    });
    const context = await browser.chromium.newContext({
      viewport: { width: 1440, height: 900 },
      reducedMotion: "reduce",
      colorScheme: "light",
      // Browsers do not trust the cluster CA.
      ignoreHTTPSErrors: base.startsWith("https:"),
    });
    context.setDefaultTimeout(60_000);
    await context.exposeFunction("reportViolation", (violation) => browser.#violations.push(violation));
    await context.addInitScript(() => {
      document.addEventListener("securitypolicyviolation", (event) => {
        window.reportViolation(`CSP: ${event.violatedDirective} blocked ${event.blockedURI}`);
      });
    });
    browser.page = await context.newPage();
    browser.#listen(base);
    return browser;
  }

  /** Runs a step in which the server may reject a request, without recording the errors that match `pattern`. */
  async expectingErrors(run, pattern = /./) {
    this.#expected = pattern;
    try {
      await run();
    } finally {
      this.#expected = null;
    }
  }

  async violations() {
    return this.#violations;
  }

  async close() {
    await this.chromium.close();
  }

  #listen(base) {
    const record = (message) => this.#expected?.test(message) || this.errors.push(message);
    this.page.on("console", (message) => {
      if (["error", "warning"].includes(message.type())) record(`console: ${message.text()} ${message.location().url}`);
    });
    this.page.on("pageerror", (error) => record(`page: ${error.message}`));
    this.page.on("request", (request) => {
      const url = request.url();
      if (!url.startsWith(base) && !url.startsWith("data:")) record(`external request: ${url}`);
    });
    this.page.on("requestfailed", (request) => {
      // Navigating away aborts the event stream and any pending requests.
      const reason = request.failure()?.errorText;
      if (reason !== "net::ERR_ABORTED") record(`request: ${request.url()} ${reason}`);
    });
  }
}

/** Locates the heading of a page. A tab's name follows that of its menu entry, and Overview's precedes the verdict. */
export function pageHeading(page, name) {
  return page.getByRole("heading", { level: 1, name: new RegExp(name === "Overview" ? "^Overview:" : `(^|: )${name}$`) });
}

/**
 * Opens the popover menu with this label, and returns it.
 *
 * A click is lost if the page shifts between the press and the release, which a busy host holds far apart.
 */
export async function openMenu(page, label) {
  const menu = page.locator(".menu:popover-open");
  for (let attempt = 0; attempt < MENU_CLICKS_MAX; attempt++) {
    await page.getByRole("button", { name: label, exact: true }).click();
    if ((await menu.count()) > 0) return menu;
    console.log(`      the menu "${label}" is not open after a click`);
  }
  throw new Error(`the menu "${label}" does not open`);
}

/** Clicks a button or link in a popover menu, which closes the menu. */
export async function chooseFromMenu(page, label, name) {
  const menu = await openMenu(page, label);
  const item = (role) => menu.getByRole(role, { name, exact: true });
  await item("button").or(item("link")).click();
}

/** Clicks a destructive action of a table row. */
export function chooseRowAction(page, action, id) {
  return chooseFromMenu(page, `More actions: ${id}`, `${action}: ${id}`);
}
