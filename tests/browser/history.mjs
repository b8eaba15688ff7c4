// Pages with metrics history: first with the real member, then with a mock three-member cluster with one member down.

import { join } from "node:path";
import { audit } from "./audit.mjs";
import { chooseFromMenu, pageHeading } from "./browser.mjs";
import { check, expect } from "./checks.mjs";
import { tile } from "./overview.mjs";

const EVENTS = "**/admin/v1/overview/stream";
const PAGES = [
  ["/", "Overview", 2],
  ["/metrics", "Metrics", 13],
  ["/metrics/latency", "Commit latency", 9],
  ["/storage/disks", "Disk metrics", 6],
];
const MIB = 2 ** 20;

/** Checks Overview, Metrics, Latency and Disk. */
export async function checkHistory(browser, base, out) {
  const { page } = browser;
  const heading = (name) => pageHeading(page, name);
  const line = page.locator('.plot .stroke[d^="M"]');
  // A flat line has zero height, so Playwright does not consider it visible.
  const charts = () => line.first().waitFor({ state: "attached" });

  await check("renders recorded metrics on every chart page", async () => {
    for (const [path, name, expected] of PAGES) {
      await page.goto(`${base}${path}`);
      await heading(name).waitFor();
      await charts();
      const count = await page.locator(".chart").count();
      expect(count === expected, `${name} has ${count} charts`);
    }
  });

  await check("keeps the time range across pages and reloads", async () => {
    await page.goto(base);
    await page.getByRole("group", { name: "Time range" }).getByRole("link", { name: "6 h" }).click();
    await page.waitForURL(/span=6h/);
    await page.keyboard.press("g");
    await page.keyboard.press("r");
    await heading("Metrics").waitFor();
    await page.getByRole("link", { name: "Commit latency" }).click();
    await heading("Commit latency").waitFor();
    await page.reload();
    await page.locator('.switch [aria-current="true"]', { hasText: "6 h" }).waitFor();
  });

  const cluster = await mockCluster(page, base);

  await check("shows a leader change and its cause within six updates", async () => {
    await page.goto(base);
    await tile(page, "Leader").click();
    const changes = page.getByRole("region", { name: "Leader changes" }).locator("tbody tr");
    await changes.first().waitFor();
    expect((await changes.count()) === 1, "expected one initial leader change");
    cluster.changeLeader();
    await page.getByRole("row", { name: "Lost host b took over from a a was unresponsive for 1.2 s 1.4 s" }).waitFor();
    const updates = cluster.updatesSinceChange();
    expect(updates <= 6, `the page had ${updates} updates`);
    return audit(page);
  });

  await check("marks only leader changes, and only in the latency chart", async () => {
    await page.goto(base);
    const marks = page.locator(".plot").first().locator(".event-mark");
    await marks.first().waitFor({ state: "attached" });
    expect((await page.locator(".event-mark").count()) === 1, "other events or other charts are marked too");
    const { x, y } = await marks.boundingBox();
    await page.mouse.move(x, y + 40);
    await page.locator(".tooltip").getByText("b took over").waitFor();
  });

  await check("names an unreachable member once on each metrics page", async () => {
    // Overview has a table of the members instead.
    for (const [path, name] of PAGES.slice(1)) {
      await page.goto(`${base}${path}`);
      await heading(name).waitFor();
      await page.getByText("No data from c: no response.").first().waitFor();
      await page.waitForFunction(() => !document.querySelector(".skeleton"));
      expect((await page.getByText(/No data from c/).count()) === 1, `${name} repeats the notice`);
    }
  });

  await check("shows slow requests and a row for each disk", async () => {
    await page.goto(`${base}/metrics/latency`);
    const row = page.getByRole("row").filter({ hasText: "Put app/config/web" });
    await row.getByText("log write 410 ms, replication 80.0 ms").waitFor();
    await row.getByText("2 KiB").waitFor();
    await row.getByText("root, 10.0.0.7:51234").waitFor();
    await page.goto(`${base}/storage/disks`);
    await page.getByRole("region", { name: "Disk usage by member" }).getByRole("meter").first().waitFor();
    const verdict = page.getByRole("region", { name: "Verdict" });
    await verdict.getByText("At the growth of the last 24 hours, the quota will be full in about 2 days.").waitFor();
    await page.locator(".chart", { hasText: "Database size" }).locator(".legend", { hasText: "quota" }).waitFor();
  });

  await check("shares the cursor across charts", async () => {
    await page.goto(`${base}/metrics/latency`);
    await charts();
    await page.locator(".plot").first().hover();
    await page.locator(".tooltip").getByText(/ ms$/).first().waitFor();
    expect((await page.locator(".tooltip").count()) === 1, "a chart that is not under the pointer has a tooltip");
    const cursors = await page.locator(".plot .cursor[d]").evaluateAll((all) => all.map((line) => line.getAttribute("d")));
    expect(cursors.length === 9 && new Set(cursors).size === 1, cursors.join(", "));

    await page.mouse.move(0, 0);
    await page.getByLabel("Chart cursor").press("ArrowLeft");
    await page.locator(".tooltip").nth(8).waitFor();
    const times = await page.locator(".tooltip > :first-child").allInnerTexts();
    expect(new Set(times).size === 1 && /^\d\d:\d\d:\d\d$/.test(times[0]), times.join(", "));

    await page.locator(".legend").first().hover();
    await page.locator(".stroke.dimmed").first().waitFor({ state: "attached" });
  });

  await check("zooms by dragging and to a custom range", async () => {
    const seconds = (url) => url.searchParams.get("to") - url.searchParams.get("from");
    await page.goto(`${base}/metrics`);
    await page.getByRole("img", { name: /^Errors by code.* PermissionDenied: latest 90\/s,/ }).waitFor();
    await page.getByRole("button", { name: "Show peak of 900 ms" }).waitFor();

    const box = await page.locator(".plot").first().boundingBox();
    await page.mouse.move(box.x + box.width * 0.5, box.y + 20);
    await page.mouse.down();
    await page.mouse.move(box.x + box.width * 0.7, box.y + 20);
    await page.mouse.up();
    await page.getByText("Zoomed to").waitFor();
    const dragged = seconds(new URL(page.url()));
    expect(Math.abs(dragged - 720) <= 24, page.url());

    await chooseFromMenu(page, "Account menu", "UTC");
    await page.getByRole("button", { name: "Custom range" }).click();
    await page.getByLabel("From", { exact: true }).fill("2025-10-26T01:00:10");
    await page.getByLabel("To", { exact: true }).fill("2025-10-26T01:01:10");
    await page.getByRole("button", { name: "Apply" }).click();
    await page.waitForURL(/from=1761440410&to=1761440470/);
    await page.getByText("Sun 26 Oct 01:00:10 – 01:01:10 UTC").waitFor();
    await chooseFromMenu(page, "Account menu", "Local");
    await page.getByRole("button", { name: "Reset zoom" }).click();
    await page.waitForURL(`${base}/metrics`);
  });

  for (const theme of ["dark", "light"]) {
    await check(`chart pages, ${theme}: accessible`, async () => {
      const notes = [];
      for (const [path, name] of PAGES) {
        await page.goto(`${base}${path}`);
        await chooseFromMenu(page, "Account menu", theme === "light" ? "Light theme" : "Dark theme");
        await charts();
        await page.waitForFunction(() => !document.querySelector(".skeleton, .stale"));
        notes.push(await audit(page));
        await page.screenshot({ path: join(out, `cluster-${name.toLowerCase()}-${theme}.png`), fullPage: true });
      }
      return notes.join("; ");
    });
  }

  await check("chart pages fit a phone", async () => {
    await page.setViewportSize({ width: 390, height: 844 });
    for (const [path, name] of PAGES) {
      await page.goto(`${base}${path}`);
      await charts();
      await page.waitForFunction(() => !document.querySelector(".skeleton, .stale"));
      const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
      expect(overflow <= 0, `${name} is ${overflow} px too wide`);
      await page.screenshot({ path: join(out, `cluster-${name.toLowerCase()}-phone.png`), fullPage: true });
    }
    await page.setViewportSize({ width: 1440, height: 900 });
  });

  await check("stale charts show the time of the last update", async () => {
    // The shortest range is polled most often.
    await page.goto(`${base}/storage/disks?span=10m`);
    await charts();
    await browser.expectingErrors(async () => {
      cluster.stop();
      await page.getByText(/^Last updated \d\d:\d\d:\d\d: The member is not responding/).first().waitFor();
      expect((await line.count()) > 0, "the charts disappeared");
      await cluster.remove();
      await page.getByText(/^Last updated/).first().waitFor({ state: "detached" });
    });
  });
}

/** Intercepts the metrics requests and serves a mock cluster. */
async function mockCluster(page, base) {
  const own = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const started = Date.now() - 200_000;
  const changes = [
    { term: 2, unix_ms: started, leader: "a", previous: "", leaderless_ms: null, cause: "started" },
  ];
  let isStopped = false;
  let updates = 0;

  const event = () => {
    updates += 1;
    const [{ leader, term }] = changes;
    const now = { ...own.now, unix_ms: Date.now() };
    const raft = { ...own.raft, leader_id: leader, leader_name: leader, term };
    const state = { full: { overview: { ...own, raft, now } } };
    // The response ends here, and the browser reconnects after 500 ms.
    return { contentType: "text/event-stream", body: `retry: 500\ndata: ${JSON.stringify(state)}\n\n` };
  };
  const bodies = {
    "metrics/history": (query) => recordHistory(Number(query.get("span_s")), Number(query.get("end_unix_s"))),
    "leader-changes": () => changes,
    events: () => ({
      events: [
        { id: "3", unix_ms: started, kind: "leader", severity: "warning", title: "Leader changed", detail: "b took over" },
        { id: "2", unix_ms: started - 300_000, kind: "alert", severity: "warning", title: "Slow disk" },
        { id: "1", unix_ms: started - 600_000, kind: "deletion", title: "keys deleted" },
      ].map((event) => ({ detail: "", user: "", source: "", ...event })),
      is_truncated: false,
      is_restricted: false,
    }),
    "slow-requests": () => reports([slowRequest(Date.now() - 5000)], []),
    disk: () => reports(diskReport(1800), diskReport(900)),
  };
  const routes = [[EVENTS, (route) => route.fulfill(event())]];
  for (const [name, body] of Object.entries(bodies)) {
    const matches = (url) => url.pathname === `/admin/v1/${name}`;
    const fulfill = (route) =>
      isStopped ? route.abort() : route.fulfill({ json: body(new URL(route.request().url()).searchParams) });
    routes.push([matches, fulfill]);
  }
  for (const [url, handler] of routes) await page.route(url, handler);
  return {
    changeLeader: () => {
      updates = 0;
      changes.unshift({
        term: 3,
        unix_ms: Date.now(),
        leader: "b",
        previous: "a",
        leaderless_ms: 1400,
        cause: { unresponsive: { duration_ms: 1200 } },
      });
    },
    /** About two updates per second on an idle host. */
    updatesSinceChange: () => updates,
    stop: () => (isStopped = true),
    remove: async () => {
      for (const [url, handler] of routes) await page.unroute(url, handler);
    },
  };
}

/** Reports from members a and b; c is unreachable. */
function reports(a, b) {
  const member = (name, result) => ({ member_id: name, member_name: name, is_self: name === "a", ...result });
  return [member("a", { report: a }), member("b", { report: b }), member("c", { missing: "no response" })];
}

/** Metrics over a span, with a gap in which b was offline. */
function recordHistory(span_s, requested_end_unix_s) {
  const step_s = Math.max(1, Math.ceil(span_s / 360));
  const end_unix_s = requested_end_unix_s || Math.floor(Date.now() / 1000);
  const points = (load, isOffline) => {
    const points = [];
    for (let age = span_s - step_s; age >= 0; age -= step_s) {
      if (!isOffline(age / span_s)) points.push(historyPoint(end_unix_s - age, load, age / span_s));
    }
    return points;
  };
  const members = reports(
    points(1, () => false),
    points(1.6, (fraction) => fraction > 0.4 && fraction < 0.5),
  );
  return { end_unix_s, step_s, members, unreachable: [{ member_id: "c", reason: "no response", last_unix_s: null }] };
}

function historyPoint(unix_s, load, fraction) {
  const wave = load * (2 + Math.sin(fraction * 25) + Math.sin(fraction * 140) / 3);
  const quantiles = (ms) => ({ p50_ms: ms * 0.4, p99_ms: ms });
  const buckets = Array.from({ length: 18 }, (_, index) => Math.round(900 * Math.exp(-((index - 3 - wave) ** 2) / 2)));
  return {
    unix_s,
    resolution_s: 0,
    is_leader: load === 1,
    puts_per_s: 900 * wave,
    gets_per_s: 4000 / wave,
    watchers: 12,
    watch_events_per_s: 30 * wave,
    keys: 100_000,
    commit: quantiles(2 * wave),
    stages: {
      waiting: quantiles(0.1 * wave),
      log_sync: quantiles(1.2 * wave),
      replication: quantiles(0.5 * wave),
      apply: quantiles(0.2 * wave),
    },
    commit_counts: buckets,
    sync: quantiles(1.1 * wave),
    syncs_per_s: 200 * wave,
    written_bytes_per_s: 3 * MIB * wave,
    db_size: Math.round((1800 - 100 * fraction) * MIB),
    db_size_in_use: 1500 * MIB,
    disk_free_bytes: (40_000 - 500 * load) * MIB,
    memory_bytes: 90 * MIB,
    requests: { range: 4000 / wave, put: 900 * wave, delete: 40, txn: 0, lease: 0, watch: 0, other: 0 },
    errors_per_s: 45,
    errors: [{ code: 7, per_s: 45 }],
    read: quantiles(fraction === 0.75 ? 900 : 0.3 * wave),
    cpu_percent: 20 * wave,
    network: { client_received_bytes_per_s: MIB * wave, client_sent_bytes_per_s: 4 * MIB, peer_received_bytes_per_s: MIB, peer_sent_bytes_per_s: 2 * MIB * wave },
    round_trips: [{ peer: 1, ms: 0.4 * wave }],
  };
}

function slowRequest(unix_ms) {
  return {
    unix_ms,
    method: "Put",
    key: bytes("app/config/web"),
    range_end: null,
    client: { address: "10.0.0.7:51234", user: "root", user_agent: "grpc-go/1.71.1" },
    duration_ms: 492,
    bytes: 2048,
    stages: { waiting: 1, log_sync: 410, replication: 80, apply: 1 },
    error: null,
  };
}

function diskReport(db_mib) {
  return {
    data_dir: "/var/lib/kvorum",
    disk_size_bytes: 100_000 * MIB,
    disk_free_bytes: 40_000 * MIB,
    log_bytes: 96 * MIB,
    state_bytes: (db_mib + 60) * MIB,
    db_size: db_mib * MIB,
    db_size_in_use: (db_mib - 200) * MIB,
    quota_bytes: 2048 * MIB,
    is_full: false,
    is_compacting: false,
    has_alarm: false,
    is_growth_unknown: false,
    is_low: false,
    disk_used_bytes: 60_000 * MIB,
    data_dir_bytes: (db_mib + 156) * MIB,
    forecast: { recorded_s: 86_400, quota: { full_in_s: 200_000, period_s: 86_400, is_imminent: true }, has_risen: false },
  };
}

function bytes(text) {
  return { base64: Buffer.from(text).toString("base64"), text };
}
