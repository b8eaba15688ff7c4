// Overview and Members pages with a mock cluster. The event stream and membership changes are intercepted.

import { join } from "node:path";
import { audit } from "./audit.mjs";
import { chooseFromMenu, openMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";
import { alertBanner, expectFirstScreen, memberRow, openAttention } from "./overview.mjs";

const EVENTS = "**/admin/v1/overview/stream";

const member = (name, role, changes = {}) => ({
  id: `1${name}`,
  name,
  role,
  is_arbiter: false,
  is_self: false,
  unreachable_since_unix_ms: null,
  entries_behind: 0,
  client_urls: [`https://${name}.example:2379`],
  peer_urls: [`https://${name}.example:2380`],
  ...changes,
});

/** Event stream response with these members. It ends immediately, and the browser reconnects after 500 ms. */
function state(own, members) {
  const leader = members.find(({ role }) => role === "leader");
  const now = { ...own.now, unix_ms: Date.now() };
  const identity = { ...own.identity, member_name: "a" };
  const raft = { ...own.raft, leader_id: leader.id, leader_name: leader.name };
  const down = members.filter((member) => member.unreachable_since_unix_ms);
  const checks = down.map(({ name, unreachable_since_unix_ms }) => ({
    name: "member-down",
    severity: "warning",
    subject: name,
    title: "Member down",
    detail: `${name} is unreachable.`,
    since_unix_ms: unreachable_since_unix_ms,
    is_dismissed: false,
  }));
  const event = { full: { overview: { ...own, identity, raft, members, checks, now } } };
  return { contentType: "text/event-stream", body: `retry: 500\ndata: ${JSON.stringify(event)}\n\n` };
}

/** Checks the Overview page with unreachable members, including the member that serves the console. */
export async function checkMembers(browser, base, out) {
  const { page } = browser;
  const own = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const started = Date.now();
  const members = [
    member("a", "leader", { is_self: true }),
    member("b", "follower", { unreachable_since_unix_ms: started - 60_000, entries_behind: null }),
    member("c", "follower", { entries_behind: 1203 }),
    member("d", "learner"),
    member("", "learner", { id: "1f" }),
  ];
  let isDown = false;
  const handler = (route) => {
    if (isDown) return route.abort();
    return route.fulfill(state(own, members));
  };
  const row = (name) => memberRow(page, name);

  await check("reports an unreachable member and its downtime", async () => {
    await page.route(EVENTS, handler);
    await page.goto(base);
    const downtime = row("b").getByText(/Unreachable for 1 min \d+ s/);
    const before = await downtime.innerText();
    await page.waitForFunction((before) => !document.body.innerText.includes(before), before);
    await page.getByRole("heading", { level: 1, name: "Degraded" }).waitFor();
    await alertBanner(page).getByText("Member down · b").waitFor();
    expect((await page.title()).startsWith("Member down"), await page.title());
    expect((await page.getByLabel("Health").innerText()).includes("Member down"), "unexpected health in the top bar");
  });

  await check("five members and an alert fit the first screen", () =>
    expectFirstScreen(page, ["a", "b", "c", "d", "member 1f"]),
  );

  await check("lists the failing checks in a dialog", async () => {
    const attention = await openAttention(page);
    await attention.getByText("Member down · b").waitFor();
    const note = await audit(page);
    await page.keyboard.press("Escape");
    await attention.waitFor({ state: "hidden" });
    return note;
  });

  await check("shows each member's state", async () => {
    for (const [name, state] of [
      ["a", "Leader"],
      ["c", "Follower"],
      ["c", "1,203"],
      ["d", "Learner"],
      ["member 1f", "Not started"],
    ]) {
      await row(name).getByText(state, { exact: true }).waitFor();
    }
    const notes = [];
    for (const theme of ["Dark", "Light"]) {
      await chooseFromMenu(page, "Account menu", `${theme} theme`);
      notes.push(await audit(page));
      await page.screenshot({ path: join(out, `members-${theme.toLowerCase()}.png`) });
    }
    return notes.join("; ");
  });

  await check("marks data as stale when the console's member is unreachable", async () => {
    const notes = [];
    await browser.expectingErrors(async () => {
      isDown = true;
      await row("a").getByText(/Unreachable for \d+ s/).waitFor();
      await row("c").getByText("Unknown", { exact: true }).waitFor();
      expect((await page.title()).startsWith("Unreachable"), await page.title());
      expect((await page.getByLabel("Health").innerText()).includes("Unreachable"), "unexpected health in the top bar");
      notes.push(await audit(page));
      await page.screenshot({ path: join(out, "members-lost.png") });
    });
    return notes.join("; ");
  });

  await check("recovers when the member returns", async () => {
    await browser.expectingErrors(async () => {
      await page.unroute(EVENTS);
      await page.locator('.link[data-state="live"]').waitFor();
    });
    expect(!(await page.title()).startsWith("Unreachable"), await page.title());
  });
}

/** Transfers leadership and promotes, replaces and adds members. Requires a signed-in administrator. */
export async function checkMemberChanges(browser, base, capture) {
  const { page } = browser;
  const button = (name) => page.getByRole("button", { name, exact: true });
  const dialog = page.getByRole("dialog");
  const card = (name) => page.getByRole("listitem").filter({ has: page.getByRole("heading", { name, exact: true }) });
  const own = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const committed = { ...own, now: { ...own.now, commit_index: 10_000 } };
  let members = [
    member("a", "leader", { is_self: true }),
    member("b", "follower"),
    member("c", "follower"),
    member("d", "learner", { entries_behind: 4000 }),
  ];
  const [a, b, c, d] = members;
  const cluster = await mockCluster(page, committed, () => members, {
    "transfer-leadership": (changed) => {
      for (const other of members) if (other.role === "leader") other.role = "follower";
      changed.role = "leader";
    },
    promote: (changed) => (changed.role = "follower"),
    remove: (changed) => (members = members.filter((other) => other !== changed)),
  });

  await check("transfers leadership after confirmation", async () => {
    await page.goto(base);
    await chooseFromMenu(page, "More actions: b", "Manage");
    await page.getByRole("heading", { level: 1, name: "Members" }).waitFor();
    await page.getByText("3 of 3 voters online; one failure is tolerated.").waitFor();
    await card("c").getByText("9.8.7").waitFor();
    const auditResult = await capture("members-page");
    await button("Transfer leadership: b").press("Enter");
    await dialog.getByText(/leadership transfer does not affect the quorum/).waitFor();
    await dialog.getByText("etcdctl --endpoints=https://a.example:2379 move-leader 1b").waitFor();
    await dialog.getByRole("button", { name: "Transfer leadership", exact: true }).click();
    await dialog.waitFor({ state: "hidden" });
    await card("b").getByText("Leader", { exact: true }).waitFor();
    return auditResult;
  });

  await check("promotes a learner once it has caught up", async () => {
    await page.getByText("d is 4,000 entries behind: wait until it has caught up.").waitFor();
    expect(await button("Promote: d").isDisabled(), "a lagging learner can be promoted");
    d.entries_behind = 0;
    await button("Promote: d").click();
    await dialog.getByText(/After promoting d, there are 4 voters and 3 must be online/).waitFor();
    cluster.reject("this member has not caught up with the leader: wait until it is up to date");
    await browser.expectingErrors(async () => {
      await dialog.getByRole("button", { name: "Promote", exact: true }).click();
      await dialog.getByRole("alert").getByText(/has not caught up/).waitFor();
    });
    await dialog.getByRole("button", { name: "Promote", exact: true }).click();
    await card("d").getByText("Follower, up to date").waitFor();
  });

  await check("replaces a failed member", async () => {
    c.unreachable_since_unix_ms = Date.now() - 60_000;
    await page.getByRole("link", { name: "Replace: c" }).click();
    await page.getByText(/Once its replacement has caught up, there are 4 voters again/).waitFor();
    const notes = [await capture("members-replace")];
    await page.reload();
    await button("Remove failed member").click();
    await dialog.getByText("kvorum member remove 1c").waitFor();
    await dialog.getByRole("button", { name: "Remove", exact: true }).click();
    await button("Generate join command").click();
    await page.getByText("kvorum join kv1.mock@a.example:2380").waitFor();
    expect((await card("c").count()) === 0, "the removed member is still shown");
    notes.push(await capture("members-line"));
    await page.keyboard.press("Escape");
    await page.getByText("kvorum join").waitFor({ state: "detached" });
    return notes.join("; ");
  });

  await check("shows manual join commands without a cluster CA", async () => {
    cluster.dropAuthority();
    await page.getByRole("link", { name: "Add member" }).click();
    await page.getByLabel("Member name").fill("e");
    await page.getByLabel("Peer URL").fill("https://e.example:2380");
    await page.getByText("kvorum member add e --peer-urls https://e.example:2380 --learner").waitFor();
    await page.getByText(/--initial-cluster a=https:\/\/a.example:2380,\S+,e=https:\/\/e.example:2380 /).waitFor();
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture("members-phone");
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `the page is ${overflow} px too wide`);
    return auditResult;
  });

  await check("disables unsafe actions and explains why", async () => {
    b.unreachable_since_unix_ms = Date.now() - 5000;
    b.role = "follower";
    a.role = "leader";
    await card("d").getByText("Without d there would be no quorum: bring b back online first.").waitFor();
    await openMenu(page, "More actions: d");
    expect(await button("Remove: d").isDisabled(), "the quorum can be lost");
    await page.keyboard.press("Escape");
    expect(await button("Transfer leadership: b").isDisabled(), "an unreachable member can become leader");
  });

  await cluster.remove();
  await page.goto(base);
  await page.locator('.link[data-state="live"]').waitFor();
}

/** Serves a mock cluster with these members. `changes` maps each member action to its handler. */
async function mockCluster(page, own, members, changes) {
  let rejection = null;
  let authority = {
    domain: "00",
    roots: [],
    certificates: [],
    tokens: [],
    revocations: [],
    rotation: null,
    cross_signed_roots: 0,
    is_cross_signing_full: false,
    members_missing_roots: [],
    is_stale: false,
  };
  const process = ({ id, name, is_self }) => {
    const report = { version: "9.8.7", uptime_s: 90_000 };
    return { member_id: id, member_name: name, is_self, report };
  };
  const change = (route, apply) => {
    if (rejection) {
      const json = { code: "conflict", message: rejection, request_id: "1" };
      rejection = null;
      return route.fulfill({ status: 409, json });
    }
    const { member_id } = route.request().postDataJSON();
    apply(members().find(({ id }) => id === member_id));
    return route.fulfill({ json: {} });
  };
  const expires_unix_s = Math.round(Date.now() / 1000) + 1800;
  const token = { token: "kv1.mock@a.example:2380", id: "mock", expires_unix_s };
  const handlers = {
    "overview/stream": (route) => route.fulfill(state(own, members())),
    "members/processes": (route) => route.fulfill({ json: members().map(process) }),
    ca: (route) => route.fulfill({ json: { cluster_ca: authority, public: null } }),
    "ca/tokens": (route) => route.fulfill({ json: token }),
  };
  for (const [name, apply] of Object.entries(changes)) handlers[`members/${name}`] = (route) => change(route, apply);
  const routes = Object.entries(handlers).map(([name, handler]) => [
    (url) => url.pathname === `/admin/v1/${name}`,
    handler,
  ]);
  for (const [url, handler] of routes) await page.route(url, handler);
  return {
    reject: (reason) => (rejection = reason),
    dropAuthority: () => (authority = null),
    remove: async () => {
      for (const [url, handler] of routes) await page.unroute(url, handler);
    },
  };
}
