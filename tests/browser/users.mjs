// Users page: grants a permission to a role and the role to a user, then checks the user's access.

import { check, expect } from "./checks.mjs";

/** Requires a signed-in administrator. `capture(name)` audits the page in both themes and takes screenshots. */
export async function checkUsers(browser, base, capture) {
  const { page } = browser;
  const heading = (name) => page.getByRole("heading", { name, exact: true });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const field = (name) => page.getByLabel(name, { exact: true });
  const link = (name) => page.getByRole("link", { name, exact: true });
  const summary = (name) => page.locator("summary").getByText(name, { exact: true });
  const dialog = page.getByRole("dialog");
  const confirm = async (name, command) => {
    await dialog.getByText(command).waitFor();
    await dialog.getByRole("button", { name, exact: true }).click();
    await dialog.waitFor({ state: "hidden" });
  };

  await check("adds a role and grants a permission", async () => {
    await page.goto(base);
    await heading("Overview").waitFor();
    await page.keyboard.press("g");
    await page.keyboard.press("u");
    await heading("Users").first().waitFor();
    await summary("Add role").click();
    await field("Role name").fill("tour");
    await page.getByText("etcdctl role add tour").waitFor();
    await button("Add role").click();
    await link("tour").click();
    await heading("Role tour").waitFor();
    await summary("Grant permission").click();
    await field("Prefix or key").fill("app/");
    await page.getByText("etcdctl role grant-permission tour readwrite app/ --prefix").waitFor();
    await button("Grant permission").click();
    await page.getByRole("cell", { name: "app/…", exact: true }).waitFor();
    return capture("users-role");
  });

  await check("adds a user and grants the role", async () => {
    await link("All users and roles").click();
    await summary("Add user with password").click();
    await field("Username").fill("eve");
    await field("Password").fill("acht");
    await page.reload();
    await field("Username").waitFor();
    expect((await field("Username").inputValue()) === "eve", "the typed name is lost");
    expect((await field("Password").inputValue()) === "", "the password was stored");
    await field("Password").fill("acht braune Kutter");
    await button("Add user").click();
    await link("eve").waitFor();
    const notes = [await capture("users")];
    await link("eve").click();
    await button("Grant: tour").click();
    await confirm("Grant", "etcdctl user grant-role eve tour");
    await button("Revoke: tour").waitFor();
    notes.push(await capture("users-user"));
    return notes.join("; ");
  });

  await check("access check names the granting role", async () => {
    expect((await field("User").inputValue()) === "eve", "the selected user is not in the form");
    await field("Key or prefix").fill("app/config");
    await button("Check").click();
    const role = "(role tour can read and write keys under app/).";
    await page.getByText(`Allowed: eve can write app/config ${role}`).waitFor();
    await page.reload();
    await page.getByText(`Allowed: eve can read app/config ${role}`).waitFor();
    await field("Key or prefix").fill("motd");
    await button("Check").click();
    await page.getByText("Denied: eve cannot read motd (no matching permission).").waitFor();
    await page.setViewportSize({ width: 390, height: 844 });
    const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
    const auditResult = await capture("users-phone");
    await page.setViewportSize({ width: 1440, height: 900 });
    expect(overflow <= 0, `the page is ${overflow} px too wide`);
    return auditResult;
  });

  await check("deletes a user and a role", async () => {
    await link("All users and roles").click();
    await button("Delete: eve").click();
    await confirm("Delete", "etcdctl user delete eve");
    await link("eve").waitFor({ state: "detached" });
    await button("Delete: tour").click();
    await confirm("Delete", "etcdctl role delete tour");
    await link("tour").waitFor({ state: "detached" });
  });
}
