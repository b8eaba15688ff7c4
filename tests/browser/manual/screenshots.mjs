// Takes the screenshots of the manual and the README from `kvorum demo`. Run it with `cargo xtask screenshots`.
//
//   node tests/browser/manual/screenshots.mjs target/debug/kvorum assets/manual
//
// Requires pngquant. Follows the steps of console-tour.md, and writes no image unless all steps succeed.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, writeFileSync } from "node:fs";
import { homedir, tmpdir } from "node:os";
import { dirname, join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { Browser } from "../browser.mjs";

/** Age of the demo at the first image, so that the pages show a site with some past. */
const PAST_MS = 540_000;
/** Age of the demo at the Overview page, whose ten minutes then exclude the start, but include the leadership transfer. */
const TRAFFIC_MS = 608_000;
/** How long the sparklines of the watches are left to grow. */
const SPARKLINE_MS = 40_000;
/** Limit for all images together, because the binary embeds them. */
const BYTES_MAX = 600_000;

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node screenshots.mjs KVORUM MANUAL_DIR");
  process.exit(2);
}
const hostPaths = [tmpdir(), homedir(), dirname(resolve(binary))].map((dir) => `${dir}/`);
const images = new Map();

/** Returns the URL and the password that the demo prints. */
function login(demo) {
  return new Promise((found, failed) => {
    let output = "";
    demo.stdout.on("data", (chunk) => {
      output += chunk;
      const [, link, password] = output.match(/(http:\S+)\n.*Password: (\S+)\n/s) ?? [];
      if (link) found({ link, password });
    });
    demo.on("exit", () => failed(new Error("the demo exited before it printed a link")));
  });
}

/** Captures the top of the page, `height` pixels high. Fails if the page shows a path of this host. */
async function capture(page, file, height = 800) {
  await page.setViewportSize({ width: 1360, height });
  await page.locator('.link[data-state="live"]').waitFor();
  await page.waitForFunction(() => !document.querySelector(".skeleton, .listing.stale"));
  await page.mouse.move(0, 0);
  await page.evaluate(() => document.activeElement?.blur());
  // Let the charts adapt to the new size.
  await sleep(1000);

  const text = await page.locator("body").innerText();
  const path = hostPaths.find((path) => text.includes(path));
  if (path) throw new Error(`${file} would show ${path}`);

  // A palette of 256 colors more than halves the size.
  const input = await page.screenshot();
  images.set(file, execFileSync("pngquant", ["--nofs", "--strip", "-"], { input }));
}

async function tour(page, { link, password }, demo) {
  const trafficDone = sleep(TRAFFIC_MS, undefined, { ref: false });
  const field = (name) => page.getByLabel(name, { exact: true });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const open = (path) => page.goto(new URL(path, link).href);

  await sleep(PAST_MS);
  await page.goto(link);
  await field("User").fill("root");
  await field("Password").fill(password);
  await button("Sign in").click();
  await page.getByRole("heading", { level: 1, name: "Overview" }).waitFor();

  await open("/keys/changes?prefix=/config/");
  await page.getByRole("link", { name: /deploy/ }).click();
  await page.getByRole("heading", { name: "deploy changed 4 keys" }).waitFor();
  await capture(page, "images/changes.png");
  await button("Roll back to before this…").click();
  await button("Roll back 4 keys, deleting 1").click();
  await button("Close").click();

  await open("/keys?prefix=/config/&key=/config/checkout");
  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await field("Value").fill((await field("Value").inputValue()).replace('"retries": 3', '"retries": 5'));
  await button("Save").click();
  await page.getByRole("link", { name: "History" }).click();
  await page.locator(".history ins").waitFor();
  await capture(page, "images/keys.png");

  await open("/watches");
  await page.getByRole("button", { name: "/config/*", exact: true }).click();
  await sleep(SPARKLINE_MS);
  await capture(page, "images/watches.png");

  await open("/leases");
  await page.getByRole("link", { name: "/services/till/till-1" }).waitFor();
  await capture(page, "images/leases.png");

  await open("/members");
  await page.getByText("3 of 3 voters online").first().waitFor();
  await capture(page, "images/members.png", 640);

  await trafficDone;
  await open("/?span=10m");
  await page.locator(".plot .stroke").first().waitFor({ state: "attached" });
  await capture(page, "console.png", 800);

  demo.stdin.write("\n");
  await page.getByText(/Unreachable for [2-5]\d s/).first().waitFor();
  await capture(page, "images/member-down.png");

  await open("/events?kind=leader");
  await page.locator(".election b").first().waitFor();
  await capture(page, "images/leader-changes.png", 700);
}

const demo = spawn(binary, ["demo"], { stdio: ["pipe", "pipe", "inherit"] });
const exited = once(demo, "exit");
let browser;
try {
  const printed = await login(demo);
  browser = await Browser.launch(new URL(printed.link).origin);
  await tour(browser.page, printed, demo);
} finally {
  demo.kill("SIGINT");
  await browser?.close();
  await exited;
}

const bytes = [...images.values()].reduce((sum, image) => sum + image.length, 0);
if (bytes > BYTES_MAX) throw new Error(`the images take ${bytes} bytes; the limit is ${BYTES_MAX}`);
mkdirSync(join(out, "images"), { recursive: true });
for (const [file, image] of images) writeFileSync(join(out, file), image);
console.log(`wrote ${images.size} images (${bytes} bytes) to ${out}`);
