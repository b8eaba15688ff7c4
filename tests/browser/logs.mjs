// Member logs and the audit log. Requires a signed-in administrator.

import { readFileSync } from "node:fs";
import { check, expect } from "./checks.mjs";

const LOG = "**/admin/v1/logs?*";

/** `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkLogs(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { level: 1, name });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const narrow = async (name) => {
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture(`${name}-phone`);
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `${name} is ${overflow} px too wide`);
    return auditResult;
  };

  await check("shows, filters and exports the log", async () => {
    await link("Events").click();
    await link("Logs").click();
    const log = page.getByRole("region", { name: "Log" });
    await log.getByText("ready to serve client requests").waitFor();
    expect(!(await log.innerText()).includes("/setup#"), "the log exposes the setup link");
    const [download] = await Promise.all([page.waitForEvent("download"), link("Export").click()]);
    const text = readFileSync(await download.path(), "utf8");
    expect(text.includes("ready to serve client requests"), text.slice(0, 400));
    const notes = [await capture("log")];
    await link("Errors").click();
    await page.waitForURL(/level=error/);
    await page.getByText("No matching log lines.").or(log).waitFor();
    await link("All levels").click();
    await log.getByText("ready to serve client requests").waitFor();
    return notes.join("; ");
  });

  await check("log follows new lines unless scrolled up or paused", async () => {
    let written = 0;
    await page.route(LOG, (route) => {
      const known = Number(/^1:(\d+)/.exec(new URL(route.request().url()).searchParams.get("after"))?.[1] ?? 0);
      written = known ? written + 1 : 200;
      const line = (number) => ({
        time: `2026-01-31T08:00:00.${String(number).padStart(6, "0")}Z`,
        level: number % 50 ? "info" : "warn",
        component: "member",
        text: `line ${number} <b>bold</b>`,
      });
      const lines = Array.from({ length: written - known }, (_, index) => line(known + index + 1));
      const report = { lines, last: written, is_truncated: false };
      return route.fulfill({ json: [{ member_id: "1", member_name: "a", is_self: true, report }] });
    });
    await field("Filter").fill("line");
    await page.keyboard.press("Enter");
    const log = page.getByRole("region", { name: "Log" });
    const line = (number) => log.getByText(`line ${number} <b>bold</b>`);
    await line(202).waitFor();
    const isSeen = (number) =>
      line(number).evaluate((item) => {
        const [own, list] = [item, item.closest(".log")].map((element) => element.getBoundingClientRect());
        return own.top >= list.top && own.bottom <= list.bottom;
      });
    expect(await isSeen(written), "the latest line is not visible");
    await line(100).scrollIntoViewIfNeeded();
    const position = () => line(100).evaluate((item) => item.getBoundingClientRect().top);
    const before = await position();
    await line(written + 2).waitFor();
    expect(Math.abs((await position()) - before) < 2, "the list has moved");
    const notes = [await narrow("log")];
    await button("Pause").click();
    // A request may still be in flight.
    await page.waitForTimeout(500);
    const paused = written;
    await page.waitForTimeout(2000);
    expect(written === paused, "polling continues while paused");
    await button("Resume").click();
    await line(paused + 1).waitFor();
    await page.unroute(LOG);
    return notes.join("; ");
  });

  await check("filters and exports the audit log", async () => {
    await page.goto(`${base}/events`);
    const used = page.getByRole("cell", { name: /setup link used/ });
    const granted = page.getByRole("cell", { name: /lease granted/ }).first();
    await page.getByRole("cell", { name: /setting changed/ }).first().waitFor();
    expect((await granted.count()) === 0, "routine audit rows are shown by default");
    await link("All types").click();
    await granted.waitFor();
    const notes = [await capture("audit"), await narrow("audit")];
    await field("Filter").fill("LINK used");
    await granted.waitFor({ state: "detached" });
    await used.waitFor();
    const [download] = await Promise.all([page.waitForEvent("download"), link("Export audit log").click()]);
    const lines = readFileSync(await download.path(), "utf8").trim().split("\n");
    expect(lines.length === 2 && lines[1].includes("setup link used"), lines.join("\n"));
    await link("Failed").click();
    await page.getByText("No matching events.").waitFor();
    return notes.join("; ");
  });

  await page.goto(base);
  await heading("Overview").waitFor();
}
