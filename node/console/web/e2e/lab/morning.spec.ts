// A team's morning: what needs attention, and fixing it from the list of hosts.
// TestConsoleMorning in scripts/lab prepares the hosts, and checks them afterwards.
import type { Page } from "@playwright/test";
import type { Shell } from "../fleet";
import { button, expect, field, inspect, rows, shownCommand, test } from "../test";

test.skip(!process.env.FLEET_LAB, "it changes packages, so it needs lab hosts");
test.describe.configure({ mode: "serial" });

const names = (page: Page) => rows(page, "Hosts").locator("td:first-child");
const row = (page: Page, host: string) => rows(page, "Hosts").filter({ hasText: host });
const selection = (page: Page) => page.getByRole("region", { name: "Selected hosts" });
const tile = (page: Page, title: string) => page.getByRole("region", { name: title, exact: true });
const problem = (page: Page, title: string) => page.getByRole("status").filter({ hasText: title });

/** Asks dpkg on a host, without involving fleet's patch reports. */
const installedVersion = async (admin: Shell, host: string) =>
  admin.run(`fleet exec ${host} -- dpkg-query --showformat='\${Version}' --show lab-secure`);

/** Finds the hosts that lack a critical patch, selects them and patches them. */
async function patchCritical(page: Page, url: string, want: string[], set: string): Promise<void> {
  await page.goto(`${url}/hosts`);
  await button(page, `Critical patches ${want.length}`).click();
  await expect(names(page)).toHaveText(want);
  await field(page, "Select the hosts on this page").check();
  await inspect(page, `morning-selected-${want.length}`);

  await selection(page).getByRole("link", { name: "Patch" }).click();
  await button(page, "Plan").click();
  await page.getByRole("button", { name: /^Install on/ }).click();
  await expect(page.getByRole("dialog").locator(".targets code")).toHaveText(set);
  await page.getByLabel("Watch services for").selectOption("2");
  await button(page, "Install").click();
  await expect(page.locator(".page-head .status")).toHaveText("Success");

  await page.goto(`${url}/hosts`);
  await expect(button(page, "Critical patches 0")).toBeVisible();
  for (const host of want) await expect(row(page, host)).toContainText("Patched");
}

test("the list shows each host's system, patches, reboot and problems", async ({ page, admin }) => {
  await page.goto("/hosts");
  await expect(rows(page, "Hosts")).toHaveText([
    /^host1Online.*Debian \d+.*PatchedNoNone/,
    /^host2Online.*Critical missingNoNone/, // its full file system is read-only
    /^host3Online.*Critical missingNoDisk full/,
    /^host4Online.*Critical missingNo1 failed service/,
    /^host5Online.*Not patchedPendingNone/,
  ]);
  await inspect(page, "morning-hosts");

  await button(rows(page, "Hosts").locator("xpath=ancestor::table"), "Problems").click();
  await expect(names(page)).toHaveText(["host3", "host4", "host1", "host2", "host5"]);
  await button(page, "Reboot pending 1").click();
  await expect(names(page)).toHaveText(["host5"]);
  expect(await admin.run(`${await shownCommand(page)} | cut -d ' ' -f 1`)).toBe("NAME\nhost5\n");
});

test("the patching page opens with the summary of fleet patch status", async ({ page, admin }) => {
  const printed = (await admin.run("fleet patch status --by host")).trim().split("\n");
  const [headline = ""] = printed;
  const groups = printed.filter((line) => line.startsWith("host"));
  expect(headline).toBe("1 of 5 hosts is patched");
  expect(groups).toHaveLength(2);

  await page.goto("/patching");
  const summary = page.getByRole("region", { name: "Summary" });
  await expect(summary.getByRole("heading")).toHaveText(headline);
  const withoutAge = (line: string) => line.split(/ {2,}/).slice(0, 3);
  await expect(summary.locator("li > :not(:last-child)")).toHaveText(groups.flatMap(withoutAge), { ignoreCase: true });
  await inspect(page, "morning-patching");
});

test("a full disk is found, and its problem ends when space is freed", async ({ page, admin }) => {
  await page.goto("/?all=1");
  await expect(page.getByRole("link", { name: "1 host with a failed service" })).toBeVisible();
  await inspect(page, "morning-overview");
  await page.getByRole("link", { name: "1 host with a full disk" }).click();
  await expect(names(page)).toHaveText(["host3", "host4"]);
  await row(page, "Disk full").getByRole("link", { name: "host3" }).click();

  await expect(problem(page, "Disk full")).toContainText("/srv/data is 100% full");
  await expect(tile(page, "Disks")).toContainText("100% used");
  expect(await admin.run("fleet exec host3 -- df --output=pcent /srv/data")).toContain("100%");
  await expect(tile(page, "Services")).toContainText("None failed");
  await expect(tile(page, "Patches")).toContainText("1 critical: lab-secure");
  for (const title of ["Disks", "Services", "Patches", "Memory", "Uptime"]) {
    await expect(tile(page, title).locator("time"), `the age of ${title}`).toBeVisible();
  }
  await inspect(page, "morning-host");

  await admin.run("fleet exec host3 -- rm /srv/data/dump");
  await button(page, "Collect now").click();
  await expect(problem(page, "Disk full")).toHaveCount(0);

  await page.goto("/hosts/host4");
  await expect(problem(page, "1 failed service")).toContainText("export.service");
});

test("a narrow role finds and patches only its own hosts, and causes no denial", async ({ page, admin, logInAs }) => {
  const { url } = await logInAs(await admin.operator("web-team", "--from patcher --label role=web"));
  await patchCritical(page, url, ["host2"], "host2");

  await field(page, "Select host2").check();
  await expect(selection(page).getByRole("button")).toHaveText(["Clear"]);
  expect(await installedVersion(admin, "host2")).toBe("1.1");
  expect(await installedVersion(admin, "host3")).toBe("1.0");
  expect(await admin.run("fleet audit ls --operator web-team --kind denial -o name")).toBe("");
});

test("an administrator finds and patches the other hosts", async ({ page }) => {
  await patchCritical(page, "", ["host3", "host4"], "host[3-4]");
});

test("a selected host is rebooted", async ({ page }) => {
  await page.goto("/hosts?only=reboot");
  await field(page, "Select host5").check();
  await button(selection(page), "Reboot").click();
  const dialog = page.getByRole("dialog", { name: "Reboot 1 host?" });
  await expect(dialog.locator(".targets")).toHaveText("1 host host5");
  await inspect(page, "morning-reboot");
  await button(dialog, "Reboot").click();
  await expect(page.locator(".page-head .status")).toHaveText("Success", { timeout: 180_000 });

  await page.goto("/hosts");
  await expect(button(page, "Reboot pending 0")).toBeVisible();
});
