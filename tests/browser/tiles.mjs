// Compares the five tiles of the Overview with two known loads, each in its own time range, and then with an outage.
// Saves screenshots of the empty, the quiet and the busy site, and during and after the outage, as `site-*.png`.
//
//   node tests/browser/tiles.mjs path/to/kvorum target/browser [QUIET_SECONDS]
//
// The quiet load lasts 18 seconds. With up to 600, its screenshot shows one write in 25 seconds.
// Starts the members on their own loopback addresses. Requires `npm ci` in this directory, Chromium, etcdctl and strace.

import { mkdirSync, readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { audit } from "./audit.mjs";
import { Browser } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster } from "./cluster.mjs";
import { memberRow, tile } from "./overview.mjs";

const [binary, out, quietSeconds = "18"] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node tiles.mjs KVORUM OUT_DIR [QUIET_SECONDS]");
  process.exit(2);
}
mkdirSync(out, { recursive: true });

const QUIET_WRITES = Math.max(6, Math.round(quietSeconds / 25));
/** Every log write takes 40 ms. */
const QUIET = { writes: QUIET_WRITES, seconds: Number(quietSeconds), watchers: 1, delayMs: 40, when: "1+" };
/** One log write in 30 takes 400 ms. That is the p99 of the range, but not of most of its seconds. */
const BUSY = { writes: 90, seconds: 12, watchers: 3, delayMs: 400, when: "15+30", transferTo: "b" };
/** Idle seconds at both ends of a range, so that no write is counted in a neighboring one. */
const MARGIN_S = 3;
/** Relative error of a rate. A busy host can skip a sample. */
const RATE_ERROR = 0.2;
/** A latency is the upper bound of a histogram bucket, which is this factor above the lower one. */
const BUCKET = 1.13;

const cluster = new Cluster(resolve(binary), ["a", "b", "c"], { "console-login": "off" }, out);
await cluster.start("a");
for (const name of ["b", "c"]) await cluster.add(name);
const client = await cluster.client("load");
const base = `https://${cluster.address("a")}:2382`;
const browser = await Browser.launch(base);
const { page } = browser;

const [ca, cert, key] = ["ca.crt", "load.crt", "load.key"].map((file) => readFileSync(join(cluster.dir, file)));
const agent = new Agent({ keepAlive: true, ca, cert, key });
const nowS = () => Math.floor(Date.now() / 1000);
let keys = 0;

/** Polls a route of the admin API until its response matches, and returns that. */
async function waitFor(path, matches) {
  for (const deadline = Date.now() + 60_000; ; await sleep(250)) {
    const body = await (await page.request.get(`${base}/admin/v1/${path}`)).json();
    if (matches(body)) return body;
    expect(Date.now() < deadline, `${path} is ${JSON.stringify(body)}`);
  }
}

/** Creates a key through the JSON gateway, and returns the milliseconds that this took. */
function createKey() {
  const body = JSON.stringify({ key: btoa(`load/${++keys}`), value: btoa("1") });
  const start = performance.now();
  return new Promise((done, failed) => {
    const put = request(`https://${cluster.address("a")}:2379/v3/kv/put`, { method: "POST", agent }, (response) => {
      if (response.statusCode !== 200) failed(new Error(`the put failed with status ${response.statusCode}`));
      response.resume().on("end", () => done(performance.now() - start));
    });
    put.on("error", failed).end(body);
  });
}

/** Runs a load, and returns it with its time range and what the client observed. */
async function runLoad(load) {
  const watches = Array.from({ length: load.watchers }, () => client.watch("load/"));
  const { members } = await waitFor("overview", ({ now }) => now.cluster.watchers === load.watchers);
  const from = nowS();
  await sleep(MARGIN_S * 1000);
  if (load.transferTo) await cluster.moveLeader("a", members.find(({ name }) => name === load.transferTo).id);

  const endDelay = await cluster.delayLogs(load.delayMs, load.when);
  const start = Date.now();
  let slowestMs = 0;
  for (let written = 1; written <= load.writes; written++) {
    slowestMs = Math.max(slowestMs, await createKey());
    await sleep(Math.max(0, start + (written * load.seconds * 1000) / load.writes - Date.now()));
  }
  await endDelay();

  const to = nowS() + MARGIN_S;
  await waitFor("metrics/history?span_s=5", ({ members }) => members.every(({ report }) => report?.at(-1)?.unix_s > to));
  return { ...load, from, to, keys, slowestMs, watches };
}

/** Opens the Overview, and waits until it has the history. */
async function open(query = "") {
  await page.goto(`${base}/${query}`);
  await page.locator(".chart").first().waitFor();
  await page.locator('.lane [data-phase="leader"]').first().waitFor();
}

async function screenshot(name) {
  await page.locator(".skeleton").first().waitFor({ state: "detached" });
  await page.screenshot({ path: join(out, `site-${name}.png`), fullPage: true });
}

/** Returns the value of a tile with its unit, and its note. */
async function read(name) {
  const text = async (part) => (await tile(page, name).locator(part).innerText()).trim();
  return { value: await text(".stat"), note: await text(".tile-note") };
}

/** Returns the first latency in a text, in milliseconds. */
function millis(text) {
  const [, number, unit] = text.match(/([\d.]+) (µs|ms|s)\b/) ?? [];
  return number * { µs: 0.001, ms: 1, s: 1000 }[unit];
}

/** Returns the rate of `noun` in a text, per second. */
function perSecond(text, noun) {
  const [, number, period] = text.match(new RegExp(`([\\d.]+) ${noun}/(s|min|h)\\b`)) ?? [];
  return number / { s: 1, min: 60, h: 3600 }[period];
}

function expectBetween(what, value, low, high) {
  expect(value >= low && value <= high, `${what} is ${value}, but must be from ${low} to ${high}`);
}

/** Compares each tile with a load, in the range of that load. */
async function checkTiles(title, load, leader, changes) {
  const seconds = load.to - load.from;
  const expectRate = (note, noun, count) => {
    const rate = count / seconds;
    expectBetween(`the rate of ${noun}`, perSecond(note, noun), rate * (1 - RATE_ERROR), rate * (1 + RATE_ERROR));
  };

  const comparisons = {
    Keys: ({ value, note }) => {
      expect(value === String(load.keys), `${value} keys instead of ${load.keys}`);
      expect(note.startsWith(`+${load.writes} · `), note);
      expectRate(note, "writes", load.writes);
    },
    Watches: ({ value, note }) => {
      expect(value === String(load.watchers), `${value} watchers instead of ${load.watchers}`);
      expectRate(note, "events", load.writes * load.watchers);
    },
    Leader: ({ value, note }) => expect(value === leader && note.endsWith(` ${changes}`), `${value}, ${note}`),
    "Commit latency": ({ value }) => expectBetween("the p99", millis(value), load.delayMs, load.slowestMs * BUCKET),
    // The client waits only for a majority, so the third member's disk can be slower than what it has observed.
    Disk: ({ value }) => expectBetween("the p99", millis(value), load.delayMs, load.slowestMs * 4),
  };

  await open(`?from=${load.from}&to=${load.to}`);
  for (const [name, compare] of Object.entries(comparisons)) {
    await check(`${title}: ${name}`, async () => {
      const shown = await read(name);
      compare(shown);
      return `${shown.value}, ${shown.note}`;
    });
  }
}

await waitFor("overview", ({ raft }) => raft.voters === 3);

await check("an empty site has no latency", async () => {
  await open();
  await screenshot("empty");
  const { value, note } = await read("Commit latency");
  expect(value === "–" && note === "no writes", `${value}, ${note}`);
});

const quiet = await runLoad(QUIET);
await check("a quiet site has rates per minute", async () => {
  await open();
  await screenshot("quiet");
  const { note } = await read("Keys");
  expect(note.endsWith(" writes/min"), note);
});
for (const watch of quiet.watches) watch.kill();
await waitFor("overview", ({ now }) => now.cluster.watchers === 0);

const busy = await runLoad(BUSY);
await check("a few slow writes determine the p99 of the whole range", async () => {
  await open();
  await screenshot("busy");
  expectBetween("the p99", millis((await read("Commit latency")).value), BUSY.delayMs, Infinity);
  expectBetween("the p99 of a", millis(await memberRow(page, "a").innerText()), BUSY.delayMs, Infinity);
  return page.getByText(/^Writes are slow/).innerText();
});
for (const watch of busy.watches) watch.kill();

await checkTiles("quiet range", quiet, "a", "0 changes");
await checkTiles("busy range", busy, "b", "1 change");

await check("no browser errors", async () => {
  const errors = [...browser.errors, ...(await browser.violations())];
  expect(errors.length === 0, errors.join("\n"));
});

// From here on, requests can fail.
await browser.expectingErrors(async () => {
  await check("without a quorum, the tiles have no values", async () => {
    await open();
    await Promise.all(["b", "c"].map((name) => cluster.stop(name, "SIGKILL")));
    for (const name of ["Keys", "Watches", "Commit latency", "Disk"]) {
      await tile(page, name).getByText("no quorum").waitFor();
      const { value } = await read(name);
      expect(value === "–", `${name} shows ${value}`);
    }
    const line = await page.locator(".availability").innerText();
    expect(!line.includes("No outage"), line);

    await waitFor("availability", ({ outages }) => outages.some(({ is_ongoing }) => is_ongoing));
    await screenshot("without-quorum");
  });

  await check("an outage is listed, shaded and counted as a pause", async () => {
    await Promise.all(["b", "c"].map((name) => cluster.start(name)));
    const { outages } = await waitFor("availability", ({ outages }) => outages.at(-1)?.is_ongoing === false);
    await open();
    await page.locator(".availability").getByText(/^Down /).waitFor();
    await page.locator(".plot .outage").first().waitFor();
    await memberRow(page, "c").locator('[data-phase="down"]').first().waitFor();
    await page.locator(".feed li", { hasText: /^Down for / }).first().waitFor();
    await screenshot("after-outage");

    await page.getByRole("button", { name: "Outages" }).click();
    await page.getByRole("dialog", { name: "Outages" }).getByRole("listitem").first().waitFor();
    const note = await audit(page);
    await page.keyboard.press("Escape");

    await tile(page, "Leader").click();
    const total = page.locator(".tile", { hasText: /^Total pause.*with \d+ outage/ }).locator(".stat");
    const [, minutes = 0, seconds = 0] = (await total.innerText()).match(/(?:(\d+) min ?)?(?:([\d.]+) s)?\s*$/);
    // The tile omits fractions of a second.
    expectBetween("the total pause", minutes * 60 + Number(seconds), outages.at(-1).duration_ms / 1000 - 1, Infinity);
    return note;
  });
});

await browser.close();
finish("tiles", out);
