// End-to-end scenario: grows a fresh member into a three-member cluster, then kills the leader and restarts all
// members.
//
//   node tests/browser/walk.mjs path/to/kvorum target/browser
//
// Starts the members on their own loopback addresses. Requires `npm ci` in this directory, Chromium, etcdctl and
// etcdutl.

import { mkdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";
import { alertBanner, expectFirstScreen, memberRow, tile } from "./overview.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node walk.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });
const MIB = 1 << 20;
const PASSWORD = "vier gelbe Kähne";
const KEY = "shop/config";
const MEMBERS = ["a", "b", "c"];

// Automatic compaction would keep the store from filling up.
const settings = { "quota-backend-bytes": "16MiB", "auto-compaction-retention": "0" };
const cluster = new Cluster(resolve(binary), MEMBERS, settings, out);
await cluster.start("a");
const link = await cluster.setupLink("a");
let base = new URL(link).origin;
const billing = await cluster.client("billing");
const reports = await cluster.client("reports");
const browser = await Browser.launch(base);
const { page } = browser;

const heading = (name) => pageHeading(page, name);
const field = (name) => page.getByLabel(name, { exact: true });
const button = (name) => page.getByRole("button", { name, exact: true });
const anchor = (name) => page.getByRole("link", { name, exact: true });
const dialog = page.getByRole("dialog");
/** A member's entry on the Members page. */
const member = (name) => page.getByRole("listitem").filter({ has: page.getByText(name, { exact: true }) });
const leaderChanges = page.getByRole("region", { name: "Leader changes" }).locator("tbody tr");
const servedBy = (name) => page.locator(".nav-member").getByText(name, { exact: true });
const healthy = page.getByText(/^3 of 3 voters online; one failure is tolerated/);

/** Runs a check and takes a screenshot of the page afterward. */
function step(name, screenshot, body) {
  return check(name, async () => {
    try {
      return await body();
    } finally {
      // Scroll to the top, because the navigation is sticky.
      await page.evaluate(() => window.scrollTo(0, 0));
      await page.screenshot({ path: join(out, `body-${screenshot}.png`), fullPage: true });
    }
  });
}

async function open(name, path) {
  await page.goto(base + path);
  await heading(name).waitFor();
}

/** Creates a key, and waits for the update of Overview that counts it. Returns the time of the write. */
async function addKey() {
  const count = tile(page, "Keys").locator(".stat");
  const keys = Number(await count.filter({ hasText: /\d/ }).innerText()) + 1;
  await reports.put(`shop/item-${keys}`, "1");
  const written = Date.now();
  await count.filter({ hasText: new RegExp(`^${keys}\\s*$`) }).waitFor();
  return written;
}

await step("creates root from the setup link", "1-first", async () => {
  await page.goto(link);
  await field("New password").fill(PASSWORD);
  await field("Confirm password").fill(PASSWORD);
  await button("Save and sign in").click();
  await heading("Overview").waitFor();
  await page.getByText("a is the only voter; no failure is tolerated.").waitFor();
});

await step("joins two members with generated commands", "2-members", async () => {
  for (const name of ["b", "c"]) {
    await open("Members", "/members");
    await anchor("Add member").click();
    await button("Generate join command").click();
    await cluster.join(name, await page.getByText(/^kvorum join kv1/).innerText());
    await cluster.start(name);
    await member(name).getByText("Follower, up to date").waitFor();
  }
  await page.keyboard.press("Escape");
  await page.getByText("3 of 3 voters online; one failure is tolerated.").waitFor();
});

await step("shows both sides of a conflict and the original value", "3-conflict", async () => {
  await billing.put(KEY, "limit: 10\nopen: true\n");
  await open("Keys", `/keys?prefix=shop/&key=${KEY}`);
  await anchor("Edit").click();
  await field("Value").fill("limit: 20\nopen: true\n");
  await billing.put(KEY, "limit: 10\nopen: false\n");
  await browser.expectingErrors(async () => {
    await button("Save").click();
    await page.getByRole("alert").getByText(/This key was modified by \S+ at revision/).waitFor();
  });
  const changed = async (name) => {
    const group = page.getByRole("group", { name });
    return [await group.locator("del").innerText(), await group.locator("ins").innerText()].join();
  };
  const theirs = await changed("Their change");
  const yours = await changed("Your change");
  expect(/open: true.*,.*open: false/s.test(theirs), `their change: ${theirs}`);
  expect(/limit: 10.*,.*limit: 20/s.test(yours), `your change: ${yours}`);
  await page.getByText("Original value").click();
  await page.locator("details pre").getByText("limit: 10\nopen: true").waitFor();
});

await step("restores an old value from the history", "4-restore", async () => {
  await anchor("Discard").click();
  await anchor("History").click();
  await page.getByRole("region", { name: "History" }).getByRole("button", { name: /created/ }).click();
  await anchor("Roll back to this version").click();
  await button("Save").click();
  await page.locator(".strip div", { hasText: /^Version3$/ }).waitFor();
  await page.locator("article").getByText("open: true").first().waitFor();
});

const slow = billing.watch("shop/");
const quick = reports.watch("shop/");
await step("identifies the client with a lagging watch", "5-watches", async () => {
  await open("Watches", "/watches?by=client");
  await page.locator(".tile", { hasText: /^Watchers2\s*from 2 clients/ }).waitFor();
  slow.kill("SIGSTOP");
  // Until the connection's buffers are full, the member cannot know that the client is frozen.
  await page.getByText("no backlog on the members").waitFor();
  await page.getByText("no backlog", { exact: true }).first().waitFor();
  expect((await page.getByRole("main").getByText("up to date").count()) === 0, "a frozen client is called up to date");
  // Write more than the buffers between the member and the client can hold.
  for (let written = 0; written < 8; written++) await reports.put("shop/stock", "x".repeat(MIB));
  await page.locator(".tile", { hasText: /^Watchers behind1\s/ }).waitFor();
  const [first] = await page.locator(".listing tbody tr").allInnerTexts();
  expect(/billing.*behind by \d revision/s.test(first), first);
  await button("billing").click();
  await page.getByText(/^\d revisions? behind, .* MiB queued/).waitFor();
  return first.replace(/\s+/g, " ");
});
slow.kill("SIGKILL");
quick.kill();

await step("transfers leadership", "6-leader", async () => {
  await open("Members", "/members");
  await button("Transfer leadership: b").click();
  await dialog.getByRole("button", { name: "Transfer leadership", exact: true }).click();
  await dialog.waitFor({ state: "hidden" });
  await member("b").getByText("Leader", { exact: true }).waitFor();
  await member("a").getByText("Follower, up to date").waitFor();
});

await step("reports an exceeded quota on every page", "7-full", async () => {
  let rejection = "";
  for (let written = 0; !rejection && written < 16; written++) {
    await reports.put("shop/stock", "x".repeat(MIB)).catch((error) => (rejection = error.message));
  }
  expect(rejection.includes("database space exceeded"), rejection || "everything was written");
  await page.getByLabel("Health").getByText("Out of space").waitFor();
  await open("Overview", "/");
  await page.getByRole("region", { name: "Most urgent alert" }).getByText("Compacting old versions frees enough").waitFor();
});

await step("clears the alarm and accepts writes again", "8-compacted", async () => {
  await page.getByRole("region", { name: "Most urgent alert" }).getByRole("button", { name: "Compact history" }).click();
  await dialog.getByRole("button", { name: "Compact history", exact: true }).click();
  await page.getByLabel("Health").getByText("Healthy").waitFor();
  await reports.put(KEY, "limit: 30\n");
});

await step("etcdutl accepts a downloaded snapshot", "9-snapshot", async () => {
  await anchor("Backups").click();
  const [download] = await Promise.all([page.waitForEvent("download"), anchor("Download snapshot").click()]);
  const file = join(out, "walk.db");
  await download.saveAs(file);
  const status = JSON.parse(await run("etcdutl", ["snapshot", "status", file, "--write-out=json"]));
  expect(download.suggestedFilename().includes(`-revision-${status.revision}-`), download.suggestedFilename());
  return `revision ${status.revision}, ${status.totalSize} bytes`;
});

await step("shows a leader failure and its cause within three updates", "10-killed", async () => {
  await open("Events", "/events?kind=leader");
  await leaderChanges.filter({ hasText: /Transfer.*b took over from a.*transfer requested by root/ }).waitFor();
  await open("Overview", "/");
  await addKey();
  const killed = Date.now();
  await cluster.stop("b", "SIGKILL");
  let elected;
  for (let updates = 0; !(await tile(page, "Leader").getByText("b: crash").isVisible()); updates++) {
    expect(updates < 3, "no leader change after three updates");
    // The page updates once a second, and counts the new key in the first update after the election.
    const written = await addKey();
    elected ??= written;
  }
  const elapsed = Date.now() - killed;
  elected ??= Date.now();
  expect((await memberRow(page, "b").innerText()).includes("Unreachable for"), "the killed member is shown as online");
  const change = page.locator(".feed li", { hasText: /[ac] took over from b: b crashed or refused connections\./ });
  const moment = Date.parse(await change.locator("time").getAttribute("datetime"));
  expect(moment > killed - 1000 && moment <= elected, `killed at ${killed}, shown as ${moment}`);
  return `${elapsed} ms`;
});

await step("keeps updating with the remaining members, all on the first screen", "11-degraded", async () => {
  await alertBanner(page).getByText(/b has been unreachable for \d+ s; one more failure stops writes/).waitFor();
  await page.getByRole("heading", { level: 1, name: "Degraded" }).waitFor();
  const leaders = await page.locator(".members").getByText("Leader", { exact: true }).count();
  expect(leaders === 1, `expected one leader, found ${leaders}`);
  await addKey();
  return expectFirstScreen(page, MEMBERS);
});

await step("names the member whose metrics are missing", "11-metrics", async () => {
  await anchor("Metrics").click();
  await page.getByText(/^No data from b.*: the member is unreachable\./).waitFor();
});

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

// From here on, connection errors are expected.
await browser.expectingErrors(async () => {
  await step("fails over behind a load balancer", "12-balanced", async () => {
    base = await cluster.balance();
    await cluster.start("b");
    await page.goto(base);
    await field("User").fill("root");
    await field("Password").fill(PASSWORD);
    await button("Sign in").click();
    await servedBy("a").waitFor();
    await healthy.waitFor();
    const killed = Date.now();
    await cluster.stop("a", "SIGKILL");
    await servedBy("b").waitFor();
    const elapsed = Date.now() - killed;
    await memberRow(page, "a").getByText(/^Unreachable for/).waitFor();
    return `${elapsed} ms`;
  });

  await step("metrics and leader changes survive a full restart", "13-restarted", async () => {
    const throughput = page.getByRole("img", { name: /^Requests, over/ });
    const shown = async () => {
      await healthy.waitFor();
      const [, puts] = (await throughput.getAttribute("aria-label")).match(/writes: .*? max (.*?)\.(?: |$)/);
      await tile(page, "Leader").click();
      await leaderChanges.first().waitFor();
      const changes = await leaderChanges.allInnerTexts();
      await anchor("Overview").click();
      return { puts, changes };
    };
    await cluster.start("a");
    const before = await shown();
    expect(parseFloat(before.puts) > 0, `the chart has ${before.puts} puts`);
    await Promise.all(MEMBERS.map((name) => cluster.stop(name)));
    await page.getByLabel("Health").getByText("Unreachable").waitFor();
    await Promise.all(MEMBERS.map((name) => cluster.start(name)));
    await healthy.waitFor();
    // Reload, because the page caches what it has already displayed.
    await page.reload();
    const after = await shown();
    // Nothing was written since the restart. The rate can differ, because the chart's intervals grow with its range.
    expect(parseFloat(after.puts) > 0, `the highest rate of puts was ${before.puts}, and now it is ${after.puts}`);
    const kept = after.changes.slice(-before.changes.length);
    expect(`${kept}` === `${before.changes}`, `${before.changes}\nbecame\n${after.changes}`);
    return `${before.changes.length} changes before, ${after.changes.length} now`;
  });
});

await browser.close();
finish("walk", out);
