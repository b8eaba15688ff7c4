// Lists and revokes leases, and releases a lock. Requires a signed-in administrator.

import { chooseRowAction, pageHeading } from "./browser.mjs";
import { check, expect } from "./checks.mjs";
import { Client, toBase64 } from "./watches.mjs";

/** Lease IDs. The gateway takes them as numbers, and the page shows them in hex. */
const SESSION = 0x5e551;
const HOLDER = 0xa11ce;
const WAITER = 0xb0b;
const hexId = (id) => id.toString(16).padStart(16, "0");

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkLeases(browser, base, capture) {
  const { page } = browser;
  const heading = (level, name) => page.getByRole("heading", { level, name, exact: true });
  const row = (id) => page.getByRole("row").filter({ hasText: hexId(id) });
  const dialog = page.getByRole("dialog");
  const overview = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const client = new Client(overview.members.find((member) => member.is_self).client_urls[0]);
  const call = async (path, body) => (await client.post(path, body)).text();
  const grant = (id) => call("/v3/lease/grant", { ID: String(id), TTL: "600" });
  const lock = (id) => call("/v3/lock/lock", { name: toBase64("deploy"), lease: String(id) });
  const narrow = async (name) => {
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture(`${name}-phone`);
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `${name} is ${overflow} px too wide`);
    return auditResult;
  };

  await check("lists leases", async () => {
    await page.keyboard.press("g");
    await page.keyboard.press("l");
    await heading(1, "Leases and locks").waitFor();
    await page.getByText("No leases to show.").waitFor();
    await grant(SESSION);
    await call("/v3/kv/put", { key: toBase64("sessions/ada"), value: toBase64("1"), lease: String(SESSION) });
    await call("/v3/lease/keepalive", { ID: String(SESSION) });
    await row(SESSION).getByText("of 10 min").waitFor();
    await row(SESSION).getByText("127.0.0.1").waitFor();
    await row(SESSION).getByRole("link", { name: "sessions/ada" }).waitFor();
    await grant(0xcafe);
    await row(0xcafe).getByText("no renewal recorded").waitFor();
    return [await capture("leases"), await narrow("leases")].join("; ");
  });

  await check("finds and revokes a lease", async () => {
    const search = page.getByLabel("Search", { exact: true });
    await search.fill("sessions/");
    await row(0xcafe).waitFor({ state: "detached" });
    await search.fill(SESSION.toString(16));
    await page.keyboard.press("Enter");
    await page.waitForURL(/id=5e551/);
    await row(0xcafe).waitFor({ state: "detached" });
    await chooseRowAction(page, "Revoke", hexId(SESSION));
    await dialog.getByText("This deletes the key sessions/ada.").waitFor();
    await dialog.getByRole("button", { name: "Revoke", exact: true }).click();
    await page.getByText("Lease not found").waitFor();
    const left = await call("/v3/kv/range", { key: toBase64("sessions/ada") });
    expect(!left.includes('"kvs"'), left);
  });

  await check("releases a lock to the next waiter", async () => {
    await grant(HOLDER);
    await grant(WAITER);
    await lock(HOLDER);
    const waiting = lock(WAITER);
    await page.getByRole("link", { name: "Locks", exact: true }).click();
    await page.waitForURL(/view=locks/);
    await heading(2, "Elections").waitFor();
    await row(HOLDER).getByText("Holder").waitFor();
    await row(WAITER).getByText("Waiting (#1)").waitFor();
    const notes = [await capture("locks"), await narrow("locks")];
    await chooseRowAction(page, "Release", `deploy/${HOLDER.toString(16)}`);
    await dialog.getByText("Release lock deploy?").waitFor();
    await dialog.getByRole("button", { name: "Release", exact: true }).click();
    expect((await waiting).includes(toBase64(`deploy/${WAITER.toString(16)}`)), "another key holds the lock");
    await row(WAITER).getByText("Holder").waitFor();
    await page.waitForFunction(() => document.activeElement.closest("main .table-card"));
    return notes.join("; ");
  });

  for (const id of [WAITER, 0xcafe]) await call("/v3/lease/revoke", { ID: String(id) });
  await page.goto(base);
  await pageHeading(page, "Overview").waitFor();
}
