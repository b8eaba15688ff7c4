// Tests cluster CA operations in the console over TLS, and sign-in with a client certificate.
//
//   node tests/browser/authority.mjs https://127.0.0.1:2382/setup#CODE PKI_DIR target/browser
//
// Requires a fresh member with the cluster CA enabled and `--console-login required`. Takes the setup link from its
// log and the directory that contains its administrator certificate.

import { X509Certificate } from "node:crypto";
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Browser, chooseFromMenu, chooseRowAction } from "./browser.mjs";
import { audit } from "./audit.mjs";
import { check, expect, finish } from "./checks.mjs";

const [link, pki, out] = process.argv.slice(2);
if (!link?.includes("/setup#") || !out) {
  console.error("usage: node authority.mjs LINK PKI_DIR OUT_DIR");
  process.exit(2);
}
const base = new URL(link).origin;
mkdirSync(out, { recursive: true });

const browser = await Browser.launch(base);
const { page } = browser;
const heading = (name) => page.getByRole("heading", { level: 1, name });
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const card = (name) => page.locator("section.card").filter({ has: page.getByRole("heading", { level: 2, name, exact: true }) });
const dialog = page.getByRole("dialog");

/** Audits the page in both themes and takes screenshots. */
async function capture(name, fullPage = true) {
  const notes = [];
  for (const theme of ["light", "dark"]) {
    await page.evaluate((theme) => (document.documentElement.dataset.theme = theme), theme);
    notes.push(await audit(page));
    await page.screenshot({ path: join(out, `${name}-${theme}.png`), fullPage });
  }
  await page.evaluate(() => (document.documentElement.dataset.theme = "light"));
  return notes.join("; ");
}

await check("sets up root over TLS", async () => {
  await page.goto(link);
  await heading("Create the administrator").waitFor();
  await field("New password").fill("vier gelbe Kähne");
  await field("Confirm password").fill("vier gelbe Kähne");
  await button("Save and sign in").click();
  await heading("Overview").waitFor();
  await page.locator('.link[data-state="live"]').waitFor();
  const cookie = (await page.context().cookies()).find(({ name }) => /kvorum(-session)?-[0-9a-f]+$/.test(name));
  expect(cookie.name.startsWith("__Host-kvorum-") && cookie.secure && cookie.httpOnly, JSON.stringify(cookie));
});

await check("gives an observer without a password its certificate", async () => {
  await page.goto(`${base}/users?add=1`);
  await field("Username").fill("probe");
  await dialog.getByLabel("Access", { exact: true }).selectOption("observer");
  await dialog.getByLabel("Certificate only").check();
  await dialog.getByRole("button", { name: "Add user" }).click();
  await dialog.getByRole("link", { name: "Download probe.tar" }).waitFor();
  const note = await capture("users-observer-certificate", false);
  await button("Done").click();
  await page.getByRole("row", { name: /^probe Observer Certificate/ }).waitFor();
  return note;
});

await check("lists certificates", async () => {
  await page.goto(`${base}/certificates`);
  await heading("Certificates").waitFor();
  const certificates = card("Certificates");
  await certificates.getByRole("row", { name: /^\S+ member/ }).waitFor();
  await certificates.getByRole("row", { name: /root administrator/ }).waitFor({ timeout: 30_000 });
  return capture("authority");
});

await check("downloads the certificates for clients and for browsers", async () => {
  const download = async (name) => {
    const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name }).click()]);
    return new X509Certificate(readFileSync(await file.path()));
  };
  const root = new X509Certificate(readFileSync(join(pki, "ca.pem")));
  expect((await download("Download CA certificate")).fingerprint256 === root.fingerprint256, "not the member's root");

  await button("Get browser certificate").click();
  const forBrowsers = await download("Download kvorum-console.crt");
  expect(forBrowsers.ca && forBrowsers.fingerprint256 !== root.fingerprint256, "browsers get the unconstrained root");
  const notes = await capture("browser-certificate", false);
  await button("Done").click();
  return notes;
});

await check("creates and revokes a join token", async () => {
  const tokens = card("Unused join tokens");
  await page.goto(`${base}/members?add=1`);
  await button("Generate join command").click();
  const command = page.getByText(/^kvorum join kv1/);
  const text = await command.innerText();
  expect(/^kvorum join kv1\.\S+@/.test(text), text);
  await page.getByRole("link", { name: "Close" }).click();
  await tokens.getByRole("row", { name: /voter any/ }).waitFor();
  const notes = await capture("token");
  const id = text.split(".")[1];
  await chooseRowAction(page, "Revoke", `token ${id}`);
  await dialog.getByText(`kvorum token revoke ${id}`).waitFor();
  await page.keyboard.press("Escape");
  await dialog.waitFor({ state: "hidden" });
  await chooseRowAction(page, "Revoke", `token ${id}`);
  await dialog.getByRole("button", { name: "Revoke", exact: true }).click();
  await tokens.waitFor({ state: "detached" });
  expect(!(await page.content()).includes(text), "the token is still on the page");
  return notes;
});

await check("offers an administrator certificate", async () => {
  await page.goto(`${base}/certificates`);
  await button("New administrator certificate").click();
  await field("Username").fill("eve");
  await button("Create").click();
  await dialog.getByText(/^kvorum .* kv1\.\S+@/).waitFor();
  await button("Done").click();
  await card("Pending certificates").getByRole("row", { name: /administrator eve/ }).waitFor();
});

await check("revokes and reinstates a certificate", async () => {
  const row = card("Certificates").getByRole("row", { name: /root administrator/ }).first();
  await row.getByRole("button", { name: /^More actions/ }).click();
  await row.getByRole("button", { name: /^Revoke/ }).click();
  await dialog.getByText("kvorum cert revoke").waitFor();
  const notes = await capture("revoke", false);
  await dialog.getByRole("button", { name: "Revoke", exact: true }).click();
  await row.getByText("Revoked").waitFor();
  await capture("revoked");
  await page.getByRole("button", { name: /^Reinstate: certificate/ }).click();
  await dialog.getByRole("button", { name: "Reinstate" }).click();
  await row.getByText("Revoked").waitFor({ state: "detached" });
  return notes;
});

await check("rotates the root CA after typed confirmation", async () => {
  const authority = card("Certificate authority");
  const before = await authority.locator("dd code").nth(1).getAttribute("title");
  const domain = await authority.locator("dd code").first().innerText();
  await button("Rotate root CA").click();
  const submit = dialog.getByRole("button", { name: "Rotate root CA" });
  expect(await submit.isDisabled(), "enabled without confirmation");
  await field("Confirmation").fill("00000000");
  expect(await submit.isDisabled(), "enabled with the wrong confirmation");
  await field("Confirmation").fill(domain.slice(0, 8));
  const notes = await capture("rotate", false);
  await submit.click();
  // A single member finishes the rotation within moments, so its progress may never be shown.
  await authority.locator(`code[title="${before}"]`).waitFor({ state: "detached", timeout: 60_000 });
  const after = await authority.locator("dd code").nth(1).getAttribute("title");
  expect(after && after !== before, `the root is still ${before}`);
  return notes;
});

await check("records CA operations in the audit log", async () => {
  await page.goto(`${base}/events?kind=all`);
  const events = card("Timeline");
  for (const what of ["join token created", "join token revoked", "certificate revoked", "root CA rotation started"]) {
    await events.getByText(what).first().waitFor();
  }
});

await check("fits a narrow window", async () => {
  await page.goto(`${base}/certificates`);
  await card("Certificates").getByRole("table").waitFor();
  await page.setViewportSize({ width: 400, height: 800 });
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
  await page.screenshot({ path: join(out, "authority-narrow.png"), fullPage: true });
  expect(overflow <= 0, `it is ${overflow} px too wide`);
  await page.setViewportSize({ width: 1440, height: 900 });
});

await check("signs in with an administrator certificate", async () => {
  const context = await browser.chromium.newContext({
    ignoreHTTPSErrors: true,
    clientCertificates: [{ origin: base, certPath: join(pki, "admin.crt"), keyPath: join(pki, "admin.key") }],
  });
  const other = await context.newPage();
  await other.goto(base);
  await other.getByRole("heading", { level: 1, name: "Overview" }).waitFor();
  await other.goto(`${base}/events?kind=all`);
  await other.getByRole("row", { name: /user signed in by certificate/ }).first().waitFor();
  // After an explicit sign-out, the certificate must not sign the user in automatically.
  await chooseFromMenu(other, "Account menu", "Sign out");
  await other.getByRole("button", { name: "Sign in as root with certificate" }).waitFor();
  await context.close();
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("authority", out);
