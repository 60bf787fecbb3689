import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { startFleet } from "./fleet";
import { expect, inspect, markup, shownCommand, test, unique } from "./test";

const fact = (page: Page, name: string) =>
  page.locator(".facts > div", { has: page.locator(`dt:text-is("${name}")`) }).locator("dd");
const reading = (page: Page, title: string) => page.getByRole("region", { name: title, exact: true }).locator("> b");
const tab = (page: Page, name: string) => page.getByRole("navigation", { name: "Host" }).getByRole("link", { name });

test("a host's summary and inventory match the commands that they show", async ({ page, admin }) => {
  await page.goto("/hosts/node05");
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("node05");
  const host = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`));
  await expect(fact(page, "ID")).toHaveText(host.InstanceId);
  await expect(fact(page, "Address")).toHaveText(host.Address);
  await expect(fact(page, "Labels")).toHaveText("env=prodrole=web");
  await expect(fact(page, "Kernel")).toHaveText(await admin.run("uname -r"));
  await expect(reading(page, "Uptime")).toHaveText(/^\d+[smhd]$/);
  await expect(reading(page, "Memory")).toHaveText(/^[\d.]+ [MGT]iB$/);
  await expect(reading(page, "Patches")).toHaveText("Unknown");
  await expect(page.locator(".page-head").getByRole("link", { name: "Run" })).toHaveAttribute(
    "href",
    `/run?node=${host.InstanceId}`,
  );
  await inspect(page, "host");

  await tab(page, "Inventory").click();
  await page.getByRole("searchbox").fill(" BASH  bourne ");
  await expect(page.getByRole("cell", { name: "bash", exact: true }).first()).toBeVisible();
  await expect(page.getByRole("cell", { name: "apt", exact: true })).toHaveCount(0);
  await page.getByRole("searchbox").fill("");
  await inspect(page, "host-inventory");
  await page.getByRole("link", { name: "User accounts", exact: true }).click();
  await page.reload();
  await expect(page.getByRole("region", { name: "User accounts" })).toBeVisible();
  const [{ Rows: users }] = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`));
  await expect(page.locator("tbody td:first-child")).toHaveText(users.slice(0, 50).map((u: { Name: string }) => u.Name));

  await page.getByRole("link", { name: "Patch summary" }).click();
  await expect(page.locator(".empty > strong")).toHaveText("Unknown");
  await expect(page.locator(".empty code")).toHaveText(`fleet patch scan ${host.InstanceId}`);
  await page.getByRole("link", { name: "Recent changes" }).click();
  await expect(page.getByText("No changes were reported").or(page.getByRole("region", { name: "Changes" }))).toBeVisible();
  expect(JSON.parse(await admin.run(`${await shownCommand(page)} -o json`)).Columns[3]).toBe("node05");

  await tab(page, "Patches").click();
  await expect(tab(page, "Patches")).toHaveAttribute("aria-current", "page");
  await expect(admin.run(await shownCommand(page))).rejects.toThrow("no patch data for node05");
  await tab(page, "Vulnerabilities").click();
  await expect(page.getByText("Unknown: this host could not be assessed")).toBeVisible();
  await inspect(page, "host-vulnerabilities");
  for (const name of ["Vulnerabilities", "State", "Compliance", "History"]) {
    await tab(page, name).click();
    await expect(tab(page, name)).toHaveAttribute("aria-current", "page");
    await admin.run(`${await shownCommand(page)} || [ $? = 2 ]`); // 2 reports findings
  }
  await inspect(page, "host-history");
  await page.getByRole("link", { name: "Audit trail of this host" }).click();
  await expect(page.getByLabel("Host", { exact: true })).toHaveValue(host.InstanceId);
});

test("recent activity has a command's result on this host, not that of all its hosts", async ({ page, admin }) => {
  const failing = (await admin.run("fleet node ls --search node08 -o name")).trim();
  const comment = unique("check");
  await admin.run(`fleet run node07,node08 --comment ${comment} -- 'test $FLEET_NODE_ID != ${failing}' || [ $? = 2 ]`);

  for (const [host, status] of [
    ["node07", "Success"],
    ["node08", "Failed"],
  ]) {
    await page.goto(`/hosts/${host}`);
    await expect(page.getByRole("row", { name: comment }).locator(".status")).toHaveText(`${status}`);
  }
});

test("an offline host has no uptime, and warnings have a remedy", async ({ page }) => {
  // One host of "fleet dev" cannot be stopped, so this changes the answer.
  await page.route("**/api/host.find", async (route) => {
    const json = await (await route.fetch()).json();
    Object.assign(json.Hosts[0], { PingStatus: "ConnectionLost", Warnings: ["ClockOff"] });
    await route.fulfill({ json });
  });
  await page.goto("/hosts/node06");
  await expect(page.getByText("This host is offline")).toBeVisible();
  await expect(page.getByRole("status").filter({ hasText: "clock is wrong" })).toContainText("run fleet status on the host");
  await expect(reading(page, "Uptime")).toHaveText("Unknown");
  await expect(page.locator(".host-tile.good")).toHaveCount(0);
  await inspect(page, "host-offline");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});

test("a scoped operator sees only their hosts", async ({ page, admin, logInAs }) => {
  const name = unique("host");
  const { url } = await logInAs(await admin.operator(name, "--may SendCommand --label role=db"));
  await page.goto(`${url}/hosts/node16`);
  await expect(reading(page, "Desired state"), "the role hides associations").toHaveText("Unknown");
  await expect(fact(page, "Kernel")).toHaveText(await admin.run("uname -r"));
  await page.goto(`${url}/hosts/node05/inventory`);
  await expect(page.getByRole("alert")).toContainText("Permission denied");
  await expect(page.getByRole("navigation", { name: "Host" })).toHaveCount(0);
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});

test("custom inventory, and unknown, ambiguous and removed hosts", async ({ page, logInAs }) => {
  const { shell, stop } = await startFleet(4);
  try {
    const dir = join(shell.dir, "fleet/node02/inventory");
    mkdirSync(dir, { recursive: true });
    const Content = [{ Room: markup }, { Room: "B12" }];
    writeFileSync(join(dir, "rack.json"), JSON.stringify({ SchemaVersion: "1.0", TypeName: "Custom:Rack", Content }));
    const { url } = await logInAs(shell);
    // In a fleet that has just started, the report can be absent after the first collection.
    await expect(async () => {
      await shell.run("fleet inventory collect node02 || [ $? = 2 ]");
      await page.goto(`${url}/hosts/node02/inventory?type=Custom:Rack`);
      await expect(page.getByRole("cell")).toHaveCount(2, { timeout: 3000 });
    }).toPass({ timeout: 90_000 });
    await page.getByRole("searchbox").fill("<img");
    await expect(page.getByRole("cell")).toHaveText([markup]);

    await page.goto(`${url}/hosts/${encodeURIComponent(markup)}`);
    await expect(page.getByRole("heading", { level: 1 })).toHaveText(markup);
    await expect(page.getByRole("alert")).toContainText("Not found");

    const [second, third] = [
      await shell.run("fleet node show node02 -o name"),
      await shell.run("fleet node show node04 -o name"),
    ].map((id) => id.trim());
    await shell.run(`fleet node rename ${third} node02`);
    await page.goto(`${url}/hosts/node02/history`);
    await expect(page.getByText("2 hosts are named node02")).toBeVisible();
    expect((await shell.run(`${await shownCommand(page)} -o name`)).trim().split("\n").sort()).toEqual([second, third].sort());
    await page.getByRole("link", { name: third }).click();
    await expect(page).toHaveURL(`${url}/hosts/${third}/history`);

    await shell.run(`fleet node rm ${third} --yes`);
    await page.goto(`${url}/hosts/${third}`);
    await expect(page.locator(".page-head .status")).toHaveText("Removed");
    await expect(fact(page, "Removed by")).toHaveText(
      JSON.parse(await shell.run(`${await shownCommand(page)} -o json`)).Removed.Operator,
    );
    await expect(page.getByRole("button", { name: "Connect" })).toHaveCount(0);
    await tab(page, "History").click();
    await inspect(page, "host-removed");
    await expect(page.getByRole("alert")).toHaveCount(0);
  } finally {
    await stop();
  }
});
