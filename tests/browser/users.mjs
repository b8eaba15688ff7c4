// Access page: grants a permission to a role and the role to a user, checks the user's access, and ends it.

import { chooseRowAction, pageHeading } from "./browser.mjs";
import { check, expect } from "./checks.mjs";

/** Requires a signed-in administrator. `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkUsers(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { name, exact: true });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const dialog = page.getByRole("dialog");
  const confirm = async (name, command) => {
    await dialog.getByText(command).waitFor();
    await dialog.getByRole("button", { name, exact: true }).click();
    await dialog.waitFor({ state: "hidden" });
  };
  const names = () => page.getByRole("region", { name: "Everyone", exact: true }).locator("tbody td:first-child").allInnerTexts();

  await check("adds a role and grants a permission", async () => {
    await page.goto(base);
    await pageHeading(page, "Overview").waitFor();
    await page.keyboard.press("g");
    await page.keyboard.press("u");
    await link("Roles").click();
    await button("Add role").click();
    await field("Role name").fill(" tour ");
    await field("Prefix").fill("app/ ");
    const notes = [await capture("users-add-role")];

    // The role is added, and its permission is not. The same form then succeeds.
    const change = "**/admin/v1/users/change";
    await page.route(change, (route) => (route.request().postData().includes("grant_permission") ? route.abort() : route.continue()));
    await browser.expectingErrors(async () => {
      await dialog.getByRole("button", { name: "Add role" }).click();
      await dialog.getByText("already applied: etcdctl role add tour").waitFor();
    }, /ERR_FAILED/);
    await page.unroute(change);
    await confirm("Add role", "etcdctl role add tour && etcdctl role grant-permission tour readwrite app/ --prefix");
    await link("tour").click();
    await page.getByRole("cell", { name: "app/…", exact: true }).waitFor();
    await button("Grant permission").click();
    await field("Scope").selectOption("Single key");
    await field("Key").fill("notice");
    await dialog.getByLabel("Access", { exact: true }).selectOption("Read only");
    await confirm("Grant permission", "etcdctl role grant-permission tour read notice");
    await page.getByRole("cell", { name: "notice", exact: true }).waitFor();
    notes.push(await capture("users-role"));
    return notes.join("; ");
  });

  await check("adds a user from the command palette", async () => {
    await page.keyboard.press("Control+k");
    await page.keyboard.type("new account");
    await page.keyboard.press("Enter");
    await field("Username").fill("eve");
    await dialog.getByLabel("Access", { exact: true }).selectOption("Existing roles");
    await dialog.getByLabel("tour:").check();
    await page.reload();
    await field("Username").waitFor();
    expect((await field("Username").inputValue()) === "eve", "the typed name is lost");
    const notes = [await capture("users-add-user")];
    await dialog.getByText("etcdctl user add eve && etcdctl user grant-role eve tour").waitFor();
    await dialog.getByRole("button", { name: "Add user" }).click();
    await button("Done").click();
    await page.getByRole("row", { name: /^eve .* tour/ }).waitFor();
    await page.waitForURL(`${base}/users`);
    notes.push(await capture("users"));
    return notes.join("; ");
  });

  await check("sorts and filters the users", async () => {
    const byName = page.getByRole("region", { name: "Everyone", exact: true }).getByRole("button", { name: "Name" });
    await byName.click();
    await byName.click();
    await page.locator('th[aria-sort="descending"]').waitFor();
    expect(`${await names()}`.startsWith("root,eve"), `${await names()}`);
    expect((await button("More actions: root").count()) === 0, "root can be deleted");
    await field("Filter").fill("TOUR");
    await button("Edit roles: root").waitFor({ state: "detached" });
    expect(`${await names()}` === "eve", `${await names()}`);
    await field("Filter").fill("");
  });

  await check("guards the last administrator's root role", async () => {
    await button("Edit roles: root").click();
    await dialog.getByLabel("root:").uncheck();
    await button("Save").click();
    await heading("Revoke role root from root?").waitFor();
    expect(await button("Revoke").isDisabled(), "enabled without confirmation");
    await button("Cancel").click();
  });

  await check("access check names the granting role", async () => {
    await link("Roles").click();
    const key = page.getByLabel("Key or prefix");
    await field("User").selectOption("eve");
    await key.fill("app/config");
    await button("Check").click();
    const role = "(role tour can read and write keys under app/).";
    await page.getByText(`Allowed: eve can write app/config ${role}`).waitFor();
    await page.reload();
    await page.getByText(`Allowed: eve can read app/config ${role}`).waitFor();
    await page.waitForFunction(() => document.querySelector("#may-user").value === "eve");
    await key.fill("motd");
    await button("Check").click();
    await page.getByText("Denied: eve cannot read motd (no matching permission).").waitFor();
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture("users-phone");
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `the page is ${overflow} px too wide`);
    return auditResult;
  });

  await check("adds an observer, and lists its credentials", async () => {
    await page.goto(`${base}/users?add=1`);
    await field("Username").fill("olga");
    await dialog.getByLabel("Access", { exact: true }).selectOption("observer");
    await dialog.getByRole("button", { name: "Add user" }).click();
    await button("Done").click();
    await page.getByRole("row", { name: /^olga Observer Password Never/ }).waitFor();
    await link("olga").click();
    await page.getByRole("row", { name: /^Password/ }).waitFor();
    const note = await capture("users-credentials");
    await link("Back to everyone").click();
    await chooseRowAction(page, "Delete", "olga");
    await confirm("Delete", "etcdctl user delete olga");
    await link("olga").waitFor({ state: "detached" });
    return note;
  });

  await check("adds an observer whose certificate comes from the operator's CA", async () => {
    await page.goto(`${base}/users?add=1`);
    await field("Username").fill("probe");
    await dialog.getByLabel("Access", { exact: true }).selectOption("observer");
    await dialog.getByLabel("Certificate only").check();
    await browser.expectingErrors(async () => {
      await dialog.getByRole("button", { name: "Add user" }).click();
      await dialog.waitFor({ state: "hidden" });
    }, /409/);
    await page.getByRole("row", { name: /^probe Observer/ }).waitFor();
    await chooseRowAction(page, "Delete", "probe");
    await confirm("Delete", "etcdctl user delete probe");
    await link("probe").waitFor({ state: "detached" });
  });

  await check("revokes a role, and deletes a user and a role", async () => {
    // An open access check would report that its user no longer exists.
    await page.goto(`${base}/users?view=roles`);
    await button("Edit users: tour").click();
    await dialog.getByLabel("eve").uncheck();
    await confirm("Save", "etcdctl user revoke-role eve tour");
    await link("Everyone").click();
    await page.getByRole("row", { name: /^eve No keys Password/ }).waitFor();
    await chooseRowAction(page, "Delete", "eve");
    await confirm("Delete", "etcdctl user delete eve");
    await button("More actions: eve").waitFor({ state: "detached" });
    await link("Roles").click();
    await chooseRowAction(page, "Delete", "tour");
    await confirm("Delete", "etcdctl role delete tour");
    await link("tour").waitFor({ state: "detached" });
  });
}
