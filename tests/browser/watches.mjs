// Lists watches by key and by client, cancels one, and follows changes. Requires a signed-in administrator.

import { chooseFromMenu } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

const LIST = "**/admin/v1/watches";
const DELIVERIES = "**/admin/v1/watches/deliveries";
/** Number of watches to open and close, above the page's threshold for high churn. */
const LOOP = 35;
const IDENTICAL = 200;

export const toBase64 = (text) => Buffer.from(text).toString("base64");

/** A client of the JSON gateway. */
export class Client {
  constructor(url) {
    this.url = url;
  }

  async post(path, body, options = {}) {
    const response = await fetch(this.url + path, { method: "POST", body: JSON.stringify(body), ...options });
    expect(response.ok, `${path} returned ${response.status}`);
    return response;
  }

  async put(key, value) {
    await (await this.post("/v3/kv/put", { key: toBase64(key), value: toBase64(value) })).text();
  }

  /** Opens a watch. `until(text)` reads until the text arrives, and `close()` cancels the watch. */
  async watch(key, rangeEnd) {
    const abort = new AbortController();
    const create_request = { key: toBase64(key), range_end: toBase64(rangeEnd) };
    const signal = AbortSignal.any([abort.signal, AbortSignal.timeout(60_000)]);
    const response = await this.post("/v3/watch", { create_request }, { signal });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let read = "";
    const until = async (text) => {
      while (!read.includes(text)) {
        const { done, value } = await reader.read();
        expect(!done, `the watch ended without ${text}: ${read}`);
        read += value;
      }
    };
    await until('"created":true');
    return { until, close: () => abort.abort() };
  }
}

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkWatches(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { level: 1, name });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const rows = page.locator(".watch-table tbody tr");
  const overview = await (await page.request.get(`${base}/admin/v1/overview`)).json();
  const client = new Client(overview.members.find((member) => member.is_self).client_urls[0]);
  const narrow = async (name) => {
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture(`${name}-phone`);
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `${name} is ${overflow} px too wide`);
    return auditResult;
  };

  await check("shows an empty state without watches", async () => {
    await page.keyboard.press("g");
    await page.keyboard.press("w");
    await heading("Watches").waitFor();
    await page.getByText("No active watches").waitFor();
    return capture("watches-none");
  });

  await check("flags lag, churn and an unreachable member", async () => {
    const origin = (address, user, user_agent) => ({ address, user, user_agent });
    const totals = (client, changes) => ({
      client,
      streams: 1,
      watches: 1,
      lagging: 0,
      behind_revisions: 0,
      buffered_bytes: 0,
      opened_last_minute: 0,
      ...changes,
    });
    const lag = { lagging: 1, behind_revisions: 48_211, buffered_bytes: 1_100_000 };
    const clients = [
      totals(origin("10.0.0.7", "billing", "grpc-go/1.71.1"), { watches: 2, ...lag }),
      totals(origin("10.0.0.9", "", "etcd-client/0.15"), { watches: 3, opened_last_minute: 412 }),
      totals(origin("10.0.0.4", "kube-apiserver", "grpc-go/1.71.1"), { watches: 180, streams: 2 }),
    ];
    const started = Date.now();
    const watch = (id, client, key, end, changes = {}) => ({
      id,
      client: clients[client].client,
      addresses: 1,
      port: 40_000 + client,
      key: { base64: toBase64(key), text: key },
      range_end: end && { base64: toBase64(end), text: end },
      is_range_truncated: false,
      start_revision: 1200,
      behind_revisions: 0,
      buffered_bytes: 0,
      single_keys: 0,
      watches: 1,
      lagging: 0,
      changes: Math.round((Date.now() - started) / 50),
      age_ms: 3_600_000 + Date.now() - started,
      ...changes,
    });
    await page.route(DELIVERIES, (route) => route.fulfill({ json: { ranges: [], is_complete: false, known_ms: 0 } }));
    await page.route(LIST, (route) => {
      const watches = [
        watch("1-0-1", 0, "billing/", "billing0", lag),
        watch("1-0-2", 0, "rates/eur", null),
        watch("1-0-3", 1, "jobs/", "jobs0", { watches: 3 }),
        watch("1-0-4", 2, "/registry/pods/", null, { watches: 180, single_keys: 180 }),
      ];
      const report = { total: 185, lagging: 1, clients, watches };
      const json = [
        { member_id: "1", member_name: "a", is_self: true, report },
        { member_id: "2", member_name: "b", is_self: false, missing: "no response" },
      ];
      return route.fulfill({ json });
    });
    await page.locator(".tile", { hasText: /^Watchers185\s*from 3 clients/ }).waitFor();
    await page.locator(".tile", { hasText: /^Watchers behind1\s/ }).waitFor();
    await page.getByText("No data from b: no response").waitFor();
    // Rows with a problem come first, although others are larger.
    const [churning, lagging] = await rows.allInnerTexts();
    expect(/jobs\/\*.*10\.0\.0\.9.*412 opened in the last minute/s.test(churning), churning);
    expect(/billing\/\*.*1 behind by 48,211 revisions/s.test(lagging), lagging);
    await button("billing/*").click();
    await page.getByText("48,211 revisions behind, 1.05 MiB queued").waitFor();
    await rows.locator(".rate").getByText(/^\d/).first().waitFor();
    const notes = [await capture("watches"), await narrow("watches")];

    await page.setViewportSize({ width: 390, height: 844 });
    const part = await page.locator(".watch-table .part").innerText();
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(part.includes("billing"), `a phone does not show the user: ${part}`);

    await link("By client").click();
    await rows.filter({ has: button("billing") }).getByText("billing/*, rates/eur").waitFor();
    notes.push(await narrow("watches-clients"));
    await page.getByLabel("Filter", { exact: true }).fill("kube");
    await button("billing").waitFor({ state: "detached" });
    await button("kube-apiserver").waitFor();
    await page.unroute(LIST);
    await page.unroute(DELIVERIES);
    return notes.join("; ");
  });

  await check("flags a client with high churn and cancels its watch", async () => {
    for (let opened = 0; opened < LOOP; opened++) (await client.watch("churn/", "churn0")).close();
    const watch = await client.watch("app/", "app0");
    await page.goto(`${base}/watches?by=client`);
    await page.getByText(/^\d+ opened in the last minute$/).waitFor();
    // Wait for the closed watches to disappear from the list.
    await rows.getByText("app/*", { exact: true }).waitFor();
    await button("127.0.0.1").click();
    await chooseFromMenu(page, "More actions: app/*", "Cancel watch");
    const dialog = page.getByRole("dialog", { name: "Cancel watch on app/*?" });
    await dialog.getByRole("button", { name: "Cancel watch", exact: true }).click();
    await watch.until("an administrator has canceled this watch");
    await rows.getByText("app/*").first().waitFor({ state: "detached" });
    watch.close();
  });

  await check("shows identical watches as one row", async () => {
    const watches = await Promise.all(Array.from({ length: IDENTICAL }, () => client.watch("same/", "same0")));
    try {
      await link("By key").click();
      await rows.filter({ has: button("same/*") }).getByRole("cell", { name: `${IDENTICAL}`, exact: true }).waitFor();
      expect((await rows.count()) === 1, `${await rows.count()} rows`);
    } finally {
      for (const watch of watches) watch.close();
    }
  });

  await check("shows to whom a change was delivered, and who is gone", async () => {
    const watch = await client.watch("tills/", "tills0");
    await client.put("tills/price", "1");
    await watch.until(toBase64("tills/price"));
    const row = rows.filter({ has: button("tills/*") });
    // This client uses HTTP/1, which has no pings.
    await row.getByText("0 of 1 instance, 1 unknown", { exact: true }).waitFor();

    watch.close();
    await row.waitFor({ state: "detached" });
    await client.put("tills/price", "2");
    await row.getByText("0 of 1 instance, 1 gone").waitFor();
    await button("tills/*").click();
    await rows.filter({ hasText: "127.0.0.1" }).getByText(/^Not delivered: gone for/).waitFor();
    await page.locator(".tile", { hasText: /^Watchers0\s*from 0 clients/ }).waitFor();
    const notes = [await capture("watches-gone"), await narrow("watches-gone")];

    await row.getByRole("link", { name: /^Revision / }).click();
    await page.getByRole("region", { name: "Delivered to" }).getByText(/^Not delivered: gone for/).waitFor();
    notes.push(await capture("changes-gone"));

    // Later checks expect no row.
    (await client.watch("tills/", "tills0")).close();
    return notes.join("; ");
  });

  await check("shows the changes to a prefix live, with diffs", async () => {
    await page.goto(`${base}/keys/changes`);
    await page.getByLabel("Prefix", { exact: true }).fill("live/");
    await page.keyboard.press("Enter");
    await page.getByText("No changes found.").waitFor();
    await client.put("other", "not here");
    await client.put("live/<b>bold</b>", "<script>");
    const list = page.getByRole("list", { name: "Changes, newest first" });
    await list.getByText("<b>bold</b>").waitFor();
    await page.locator("ins").getByText("<script>").waitFor();
    expect(!(await list.innerText()).includes("other"), "a key outside of the prefix is shown");
    return [await capture("changes"), await narrow("changes")].join("; ");
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
