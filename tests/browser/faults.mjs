// What the pages of the cluster say about a busy key, a change of leader, and a broken link to a running leader.
//
//   node tests/browser/faults.mjs path/to/kvorum target/browser
//
// Starts the members on their own loopback addresses. Requires `npm ci` in this directory, Chromium, etcdctl and ss.

import { appendFileSync, mkdirSync } from "node:fs";
import { connect, createServer } from "node:net";
import { join, resolve } from "node:path";
import { Browser, openMenu, pageHeading } from "./browser.mjs";
import { check, expect, finish } from "./checks.mjs";
import { Cluster, run } from "./cluster.mjs";
import { memberRow } from "./overview.mjs";

const [binary, out] = process.argv.slice(2);
if (!binary || !out) {
  console.error("usage: node faults.mjs KVORUM OUT_DIR");
  process.exit(2);
}
mkdirSync(out, { recursive: true });

const NAMES = ["a", "b", "c"];
const [RELAY_PORT, PEER_PORT] = [2380, 2390];
const cluster = new Cluster(resolve(binary), NAMES, { "election-timeout": "3s" }, out);

/** Relayed connections between two members, and the pair whose link is broken. */
const links = new Set();
let broken = [];
const isBroken = ({ ends }) => broken.length > 0 && broken.every((name) => ends.includes(name));

/** Relays the connections to a member's peer port. All come from one address, so their process tells them apart. */
function relay(name, started) {
  const address = cluster.address(name);
  const urls = { "listen-peer-urls": PEER_PORT, "initial-advertise-peer-urls": RELAY_PORT };
  for (const [setting, port] of Object.entries(urls)) {
    appendFileSync(join(cluster.dir, `${name}.toml`), `\n${setting} = "https://${address}:${port}"`);
  }

  const server = createServer({ noDelay: true }, async (from) => {
    from.on("error", () => {});
    const owner = await run("ss", ["-Htnp", "sport", `= :${from.remotePort}`]);
    const link = { from, ends: [name, started.find((other) => owner.includes(`pid=${cluster.pid(other)},`))] };
    if (isBroken(link)) return from.destroy();

    links.add(link);
    const to = connect({ port: PEER_PORT, host: address, noDelay: true });
    to.on("error", () => {}).once("close", () => from.destroy());
    from.once("close", () => to.destroy());
    from.pipe(to).pipe(from);
  });
  server.listen(RELAY_PORT, address);
}

const started = [];
for (const name of NAMES) {
  relay(name, started);
  await (name === "a" ? cluster.start(name) : cluster.add(name));
  started.push(name);
}

const base = `https://${cluster.address("c")}:2382`;
const browser = await Browser.launch(base);
const { page } = browser;
const capture = (name) => page.screenshot({ path: join(out, `faults-${name}.png`) });
const overview = async () => (await page.request.get(`${base}/admin/v1/overview`)).json();
let leader;

await page.goto(await cluster.setupLink("c"));
for (const name of ["New password", "Confirm password"]) await page.getByLabel(name, { exact: true }).fill("vier gelbe Kähne");
await page.getByRole("button", { name: "Save and sign in" }).click();
await pageHeading(page, "Overview").waitFor();

await check("Recent changes keeps an edit behind busy keys", async () => {
  await (await cluster.client("editor")).put("config/motd", "edited");
  const puts = Array.from({ length: 120 }, (_, number) => `put busy/${number} 1`).join("\n");
  for (let round = 0; round < 25; round++) {
    await run(cluster.binary, ["txn", "--data-dir", join(cluster.dir, "a")], `\n${puts}\n\n\n`);
  }

  await page.goto(base);
  await page.getByRole("listitem").filter({ hasText: "motd" }).filter({ hasText: "editor" }).scrollIntoViewIfNeeded();
  await capture("recent-changes");
});

await check("the table of leader changes follows the range", async () => {
  const { members, raft } = await overview();
  const from = members.find(({ id }) => id === raft.leader_id).name;
  const next = members.find(({ name }) => name !== from && name !== "c");
  leader = next.name;
  await cluster.moveLeader(from, next.id);

  await page.goto(`${base}/events?kind=leader`);
  const transfer = page.getByRole("row", { name: /Transfer/ });
  await transfer.first().waitFor();
  await page.locator(".lane-axis").getByText(/\d:\d/).first().waitFor();
  await capture("leaders");

  const to = Math.floor(Date.now() / 1000) - 3600;
  await page.goto(`${base}/events?kind=leader&from=${to - 600}&to=${to}`);
  await page.getByText("No leader changes in this time range.").waitFor();
  await page.getByText(/\d+ .*outside this time range/).waitFor();
  await capture("leaders-earlier");
});

await check("Logs says where the audit events are", async () => {
  await page.goto(`${base}/logs`);
  await page.getByText("Audit events are omitted").waitFor();
  await page.getByText("leader changed").first().waitFor();
  await capture("logs");
});

/** Returns how often the Overview and Members offer to replace the leader, once they show an alert. */
async function replacementsOffered(alert) {
  await page.goto(base);
  await page.getByText(alert).first().waitFor();
  const menu = await openMenu(page, `More actions: ${leader}`);
  await menu.getByText("Show metrics").waitFor();
  const inMenu = await menu.getByText("Replace").count();
  await capture(`overview-${inMenu}`);

  await page.goto(`${base}/members`);
  await page.getByText(alert).first().waitFor();
  await capture(`members-${inMenu}`);
  return inMenu + (await page.getByRole("main").getByText(/^Replace/).count());
}

await check("a running leader behind a broken link is not offered for replacement", async () => {
  broken = [leader, "c"];
  for (const link of links) if (isBroken(link)) link.from.destroy();
  expect((await replacementsOffered(`c has no contact with ${leader}`)) === 0, "Replace is offered");

  await page.goto(base);
  await memberRow(page, leader).getByText(/^(Leader$|Unreachable for)/).waitFor();
});

await check("its charts continue through another member", async () => {
  await page.goto(`${base}/metrics?span=10m`);
  await page.getByText("its data arrives through another member").waitFor();
  await capture("relayed");
  expect((await page.getByText("No data from").count()) === 0, "its data is said to be missing");
});

await check("once it is down, its data ends, and Replace is offered", async () => {
  await cluster.stop(leader, "SIGKILL");
  const notice = page.getByRole("status").filter({ hasText: `No data from ${leader} since` });
  await notice.waitFor();
  await capture("no-data");
  expect((await replacementsOffered("Member down")) === 2, "Replace is not offered");
});

await browser.close();
finish("faults", out);
