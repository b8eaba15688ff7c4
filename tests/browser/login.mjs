// Tests setup, sign-in, sign-out and cross-origin protection, and runs the checks that need an administrator.
//
//   node tests/browser/login.mjs http://127.0.0.1:2382/setup#CODE target/browser
//
// Requires a fresh member with `--console-login required`. Takes the setup link from its log.

import { createServer } from "node:http";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser, chooseFromMenu } from "./browser.mjs";
import { audit } from "./audit.mjs";
import { check, expect, finish } from "./checks.mjs";
import { checkEditing } from "./editing.mjs";
import { checkLeases } from "./leases.mjs";
import { checkLogs } from "./logs.mjs";
import { checkPlace } from "./place.mjs";
import { checkStorage } from "./storage.mjs";
import { checkMemberChanges } from "./members.mjs";
import { checkWatches } from "./watches.mjs";
import { checkPrefixes } from "./prefixes.mjs";
import { checkUsers } from "./users.mjs";
import { checkSettings } from "./settings.mjs";

const [link, out] = process.argv.slice(2);
if (!link?.includes("/setup#") || !out) {
  console.error("usage: node login.mjs LINK OUT_DIR");
  process.exit(2);
}
const base = new URL(link).origin;
mkdirSync(out, { recursive: true });

const browser = await Browser.launch(base);
const { page } = browser;
const context = page.context();
const heading = (name) => page.getByRole("heading", { level: 1, name });
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const FIRST = "vier gelbe Kähne";
const SECOND = "fünf rote Fähren";
let password = FIRST;

/** Selects a theme. Dispatches the event directly, because a dialog may cover the account menu. */
const choose = (theme) => page.locator(`[aria-label="${theme} theme"]`).first().dispatchEvent("click");

/** Audits the page in both themes and takes screenshots. */
async function capture(name) {
  const notes = [];
  for (const theme of ["Light", "Dark"]) {
    await choose(theme);
    notes.push(await audit(page));
    await page.screenshot({ path: join(out, `${name}-${theme.toLowerCase()}.png`) });
  }
  await choose("Light");
  return notes.join("; ");
}

async function signIn() {
  await heading("Sign in").waitFor();
  await field("User").fill("root");
  await field("Password").fill(password);
  await button("Sign in").click();
}

/**
 * Delays the response to the next POST of `path` for longer than an event stream takes to close and reconnect. A page
 * that reconnects with the session that the request has ended causes a browser error.
 */
async function delayResponse(path) {
  const handler = async (route) => {
    // Unlike `route.fetch()`, this does not update the browser's cookies before the delay.
    const request = route.request();
    const response = await fetch(request.url(), {
      method: "POST",
      headers: await request.allHeaders(),
      body: request.postData(),
    });
    await sleep(3000);
    await route.fulfill({
      status: response.status,
      headers: Object.fromEntries(response.headers),
      body: await response.text(),
    });
  };
  await page.route(`${base}/admin/v1/${path}`, handler, { times: 1 });
}

const sessionCookie = async () => (await context.cookies(base)).find(({ name }) => /kvorum(-session)?-[0-9a-f]+$/.test(name));

await check("shows setup instructions on first run", async () => {
  await page.goto(base);
  await heading("Welcome to kvorum").waitFor();
  await page.getByText("kvorum admin login-link").waitFor();
  return capture("welcome");
});

await check("API requires a session", async () => {
  const session = await page.request.get(`${base}/admin/v1/session`);
  expect((await session.json()).signed_out, "unexpected session");
  for (const path of ["overview", "keys", "overview/stream", "audit", "ca", "nothing"]) {
    const response = await page.request.get(`${base}/admin/v1/${path}`);
    expect(response.status() === 401, `${path} returned ${response.status()}`);
  }
});

await check("opens setup from a pasted link", async () => {
  await field("Setup link or code").fill(link);
  await button("Continue").click();
  await heading("Create the administrator").waitFor();
  expect(!page.url().includes("#"), "the code remains in the URL");
  await page.reload();
  await heading("Create the administrator").waitFor();
  return capture("setup");
});

await check("rejects mismatched, short and long passwords without consuming the link", async () => {
  await field("New password").fill(FIRST);
  await field("Confirm password").fill(SECOND);
  await button("Save and sign in").click();
  await page.getByRole("alert").getByText("do not match").waitFor();
  await browser.expectingErrors(async () => {
    for (const [invalid, word] of [
      ["short", "too short"],
      ["x".repeat(73), "too long"],
    ]) {
      await field("New password").fill(invalid);
      await field("Confirm password").fill(invalid);
      await button("Save and sign in").click();
      await page.getByRole("alert").getByText(word).waitFor();
    }
  });
  await page.screenshot({ path: join(out, "setup-rejected.png") });
});

await check("creates root and signs in", async () => {
  await field("New password").fill(FIRST);
  await field("Confirm password").fill(FIRST);
  await button("Save and sign in").click();
  await heading("Overview").waitFor();
  await page.locator('.link[data-state="live"]').waitFor();
  const cookie = await sessionCookie();
  expect(cookie.httpOnly && cookie.sameSite === "Strict" && cookie.path === "/", JSON.stringify(cookie));
  const kept = await page.evaluate(() => JSON.stringify([{ ...localStorage }, { ...sessionStorage }, document.cookie]));
  expect(!kept.includes(cookie.value), "scripts can read the session");
  expect(!kept.includes(new URL(link).hash.slice(1)), "the used code is stored");
  return cookie.name;
});

await checkEditing(browser, base, capture);
await checkWatches(browser, base, capture);
await checkLeases(browser, base, capture);
await checkMemberChanges(browser, base, capture);
await checkPrefixes(browser, base, capture);
await checkUsers(browser, base, capture);
await checkSettings(browser, base, capture);
await checkLogs(browser, base, capture);
await checkStorage(browser, base);
await checkPlace(browser, base);

await check("shows the account", async () => {
  await chooseFromMenu(page, "Account menu", "root Account");
  await page.getByText("Signed in as").waitFor();
  return capture("security");
});

await check("password change requires the current password", async () => {
  await button("Change password").click();
  const submit = page.getByRole("dialog").getByRole("button", { name: "Change password" });
  await field("Current password").fill("not the password");
  await field("New password").fill(SECOND);
  await field("Confirm password").fill(SECOND);
  await browser.expectingErrors(async () => {
    await submit.click();
    await page.getByRole("alert").getByText("current password is incorrect").waitFor();
  });
  const before = (await sessionCookie()).value;
  await field("Current password").fill(FIRST);
  await delayResponse("password");
  const isResumedStream = async (response) =>
    response.url().endsWith("/overview/stream") && !(await response.request().allHeaders()).cookie.includes(before);
  const [stream] = await Promise.all([page.waitForResponse(isResumedStream), submit.click()]);
  expect(stream.ok(), `the event stream returned ${stream.status()}`);
  await page.getByText("Your other sessions were signed out.").waitFor();
  password = SECOND;
  expect((await sessionCookie()).value !== before, "the session ID was not rotated");
  const notes = await capture("password");
  await button("Done").click();
  return notes;
});

await check("sign-out asks about drafts, and invalidates them and the session", async () => {
  await page.goto(`${base}/keys?edit=1`);
  await field("Key").fill("unsaved");
  const declined = page.waitForEvent("dialog").then((question) => question.dismiss());
  await chooseFromMenu(page, "Account menu", "Sign out");
  await declined;
  expect(await sessionCookie(), "signed out without a confirmation");

  await page.goto(`${base}/account`);
  await heading("Account").waitFor();
  page.once("dialog", (question) => question.accept());
  const before = await sessionCookie();
  await delayResponse("logout");
  await chooseFromMenu(page, "Account menu", "Sign out");
  await heading("Sign in").waitFor();
  expect(!(await sessionCookie()), "the cookie was not removed");
  const kept = await page.evaluate(() => Object.keys(sessionStorage).join());
  expect(!kept.includes("kvorum.draft."), `drafts were not removed: ${kept}`);
  const response = await page.request.get(`${base}/admin/v1/overview`, {
    headers: { cookie: `${before.name}=${before.value}` },
  });
  expect(response.status() === 401, "the old session is still valid");
  return capture("login");
});

await check("rejects a wrong password and signs in by keyboard", async () => {
  await browser.expectingErrors(async () => {
    await field("User").fill("root");
    await field("Password").fill(FIRST);
    await page.keyboard.press("Enter");
    await page.getByRole("alert").getByText("invalid user name or password").waitFor();
  });
  await page.screenshot({ path: join(out, "login-rejected.png") });
  await field("Password").focus();
  await page.keyboard.type(password);
  await page.keyboard.press("Enter");
  await heading("Account").waitFor();
});

await check("returns to the same page after the session is terminated", async () => {
  await page.goto(`${base}/keys?prefix=app/`);
  await heading("Keys").waitFor();
  await page.locator('.link[data-state="live"]').waitFor();
  await browser.expectingErrors(async () => {
    const own = (await sessionCookie()).value;
    // Sign out outside the page, which only sees its event stream close.
    const response = await page.request.post(`${base}/admin/v1/logout`, {
      headers: { origin: base, "x-kvorum": "1", "content-type": "application/json" },
      data: "{}",
    });
    expect(response.ok(), `sign-out returned ${response.status()} for a session ID of ${own.length} digits`);
    await page.getByText("Your session has ended").waitFor({ timeout: 20_000 });
    await capture("expired");
    await signIn();
    await heading("Keys").waitFor();
    expect(page.url().endsWith("/keys?prefix=app/"), page.url());
  });
});

await check("rejects a used setup link", async () => {
  await browser.expectingErrors(async () => {
    await page.goto(link);
    await heading("Invalid setup link").waitFor();
    expect(!page.url().includes("#"), "the code remains in the URL");
    await capture("used-link");
  });
});

await check("blocks cross-origin reads and writes", async () => {
  // Another port is a different origin but the same site, so the browser sends the cookie.
  const server = createServer((_, response) => {
    response.setHeader("content-type", "text/html");
    response.end(`<form method="post" enctype="text/plain" action="${base}/admin/v1/logout" target="frame">
      <input name='{"x":"' value='"}'></form><iframe name="frame"></iframe>`);
  });
  await new Promise((ready) => server.listen(0, "127.0.0.1", ready));
  const other = await context.newPage();
  await other.goto(`http://127.0.0.1:${server.address().port}/`);
  const results = await other.evaluate(async (base) => {
    const attempt = async (path, options) => {
      try {
        const response = await fetch(base + path, { credentials: "include", ...options });
        return `${path} ${response.type} ${response.status}`;
      } catch {
        return "blocked";
      }
    };
    const post = { method: "POST", body: "{}" };
    const responses = [
      await attempt("/admin/v1/overview", {}),
      await attempt("/admin/v1/overview", { mode: "no-cors" }),
      await attempt("/admin/v1/logout", { ...post, headers: { "content-type": "text/plain" } }),
      await attempt("/admin/v1/logout", { ...post, mode: "no-cors" }),
      await attempt("/admin/v1/logout", {
        ...post,
        headers: { "content-type": "application/json", "x-kvorum": "1" },
      }),
    ];
    document.forms[0].submit();
    return responses;
  }, base);
  await other.waitForTimeout(300);
  await other.close();
  server.close();
  expect(results.every((response) => response === "blocked" || response.includes("opaque")), results.join(", "));
  const session = await page.request.get(`${base}/admin/v1/session`);
  expect((await session.json()).signed_in, "a cross-origin request ended the session");
  return results.join(", ");
});

await check("CSP forbids inline scripts and framing", async () => {
  const { headers } = await page.request.get(base).then((response) => ({ headers: response.headers() }));
  const policy = headers["content-security-policy"];
  for (const part of ["default-src 'none'", "frame-ancestors 'none'", "form-action 'self'"]) {
    expect(policy.includes(part), `${part} is missing in ${policy}`);
  }
  expect(!policy.includes("unsafe-inline"), policy);
});

await check("fits a narrow window", async () => {
  await page.setViewportSize({ width: 400, height: 800 });
  for (const [address, title] of [
    [`${base}/account`, "Account"],
    [`${base}/events`, "Events"],
  ]) {
    await page.goto(address);
    await heading(title).waitFor();
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    expect(overflow <= 0, `${address} is ${overflow} px too wide`);
  }
  await page.screenshot({ path: join(out, "security-narrow.png") });
  await page.goto(base);
  // The overview's first requests may still be in flight.
  await browser.expectingErrors(async () => {
    await chooseFromMenu(page, "Account menu", "Sign out");
    await heading("Sign in").waitFor();
  }, /status of 401/);
  const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
  expect(overflow <= 0, `the login is ${overflow} px too wide`);
  await page.screenshot({ path: join(out, "login-narrow.png") });
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

await browser.close();
finish("login", out);
