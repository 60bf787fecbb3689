// TestConsolePatching in scripts/lab prepares the hosts, and checks their packages afterwards.
import type { Page } from "@playwright/test";
import type { Shell } from "../fleet";
import { button, expect, inspect, rows, shownCommand, test } from "../test";

test.skip(!process.env.FLEET_LAB, "it changes packages, so it needs lab hosts");
test.describe.configure({ mode: "serial" });

const runStatus = (page: Page) => page.locator(".page-head .status");

/** While /root/hold exists, apt on host2 waits before it runs dpkg. */
const hold = (admin: Shell) => admin.run("fleet run host2 -- 'rm -f /root/held; touch /root/hold'");
const held = (admin: Shell) => admin.run("fleet run host2 -- 'until [ -e /root/held ]; do sleep 0.1; done'");
const release = (admin: Shell) => admin.run("fleet run host2 -- rm /root/hold");

async function confirm(page: Page, hosts: string) {
  await page.getByRole("button", { name: /^Install on/ }).click();
  await expect(page.getByRole("dialog").locator(".targets")).toHaveText(hosts);
  await page.getByLabel("Watch services for").selectOption("2");
}

async function install(page: Page) {
  await button(page, "Install").click();
  await expect(page).toHaveURL(/\/patching\/rollouts\/[0-9a-f-]{36}$/);
}

test("a scan finds the missing patches", async ({ page, admin }) => {
  await page.goto("/patching");
  await expect(rows(page, "Patch status of hosts")).toHaveText([/^host1Unknown.*never scanned/, /^host2Unknown.*never scanned/]);
  await page.getByRole("link", { name: "Scan", exact: true }).click();
  await button(page, "Scan").click();
  await expect(page.getByText("0 compliant 2 non-compliant (2 critical) 0 unknown")).toBeVisible();
  await expect(page.getByText("Scanned 2 of 2 hosts")).toBeAttached();
  const missing = [
    /^lab-secure.all1.1Security CriticalMissing.*host\[1-2\]$/,
    /^lab-held.all.*host1$/,
    /^lab-held.all.*held.*host2$/,
  ];
  await expect(rows(page, "Missing patches")).toHaveCount(3);
  for (const text of missing) await expect(rows(page, "Missing patches").filter({ hasText: text })).toHaveCount(1);
  await inspect(page, "patching-scan-lab");

  await page.goto("/patching?status=NON_COMPLIANT");
  await expect(rows(page, "Patch status of hosts")).toHaveText([/^host1Non-compliant201.*1 rejected/s, /^host2Non-compliant201/]);
  expect(await admin.run(`${await shownCommand(page)} -o csv | cut -d, -f2,4`)).toBe(
    "host,status\nhost1,NON_COMPLIANT\nhost2,NON_COMPLIANT\n",
  );
  await inspect(page, "patching-lab");
  await page.getByRole("link", { name: "host2", exact: true }).click();
  await expect(rows(page, "Patches").filter({ hasText: "Not approved" })).toHaveText([/^lab-rejected/, /^lab-plain/]);
  await inspect(page, "patching-host-lab");

  await page.goto("/patching/patches?q=+SECURE");
  await expect(rows(page, "Missing patches")).toHaveText([missing[0] as RegExp]);
  expect(await admin.run(await shownCommand(page))).toMatch(/^lab-secure.all +1.1 +Security +Critical .* host\[1-2\]$/m);
  await page.goto("/");
  await expect(page.getByRole("heading", { level: 1 })).toBeVisible();
  await inspect(page, "overview-lab");
});

test("an installation continues without the console", async ({ page, admin, logInAs }) => {
  const { url, program } = await logInAs(await admin.operator("patches", "--from patcher"));
  await page.goto(`${url}/patching/plan?node=@*`);
  await button(page, "Plan").click();
  await expect(rows(page, "Phases")).toHaveText(["Canarieshost210", "Votershost11"]);
  await expect(rows(page, "Changes")).toHaveText([
    /^Skiplab-held.all1.01.1host2.*held/,
    "Upgradelab-held.all1.01.1host1patch",
    "Upgradelab-secure.all1.01.1host[1-2]patch",
  ]);
  await expect(rows(page, "Needs attention")).toContainText(["1 rejected"]);
  const printed = await admin.run(await shownCommand(page));
  expect(printed.match(/^(skip|upgrade) .*/gm)?.map((line) => line.replace(/ +1\.0 .* /, " ").replace(/ +/g, " "))).toEqual([
    "skip lab-held.all host2",
    "upgrade lab-held.all host1",
    "upgrade lab-secure.all host[1-2]",
  ]);
  await rows(page, "Needs attention").last().scrollIntoViewIfNeeded();
  await inspect(page, "patching-plan-lab");

  await hold(admin);
  await confirm(page, "2 hosts host[1-2]");
  await inspect(page, "patching-confirm-lab");
  await install(page);
  const path = new URL(page.url()).pathname;
  await held(admin);
  await expect(rows(page, "Hosts")).toHaveText([/^host2In progressCanaries/]);
  await page.goto("about:blank");
  await program.stop();
  await release(admin);
  await admin.run(`fleet window attach ${path.split("/").at(-1)}`);

  await page.goto(path);
  await expect(runStatus(page)).toHaveText("Success");
  await expect(rows(page, "Hosts")).toHaveText([/^host1Success/, /^host2SuccessCanaries/]);
  await expect(rows(page, "Package changes")).toHaveCount(3);
  expect(await admin.run(await shownCommand(page))).toMatch(/^hosts +2 succeeded$/m);
  await inspect(page, "patching-rollout-lab");
});

test("a host that matches only after the plan is not patched", async ({ page, admin }) => {
  await admin.run("fleet node label host2 wave=1");
  await page.goto("/patching/plan?label=wave=1&only=lab-rejected,+lab-typo");
  await button(page, "Plan").click();
  await expect(page.getByText("“Only” lab-typo matches nothing:")).toBeVisible();
  await page.getByLabel("Only").fill(" lab-rejected ");
  await expect(page.getByRole("button", { name: /^Install on/ })).toHaveCount(0);
  await button(page, "Plan").click();
  await confirm(page, "1 host host2");
  await admin.run("fleet node label host1 wave=1");
  await install(page);
  await expect(runStatus(page)).toHaveText("Success");
  await expect(rows(page, "Hosts")).toHaveText([/^host2Success/]);
});

test("stopping a rollout spares the later phases", async ({ page, admin }) => {
  await hold(admin);
  await page.goto("/patching/plan?node=@*&only=lab-plain");
  await button(page, "Plan").click();
  await confirm(page, "2 hosts host[1-2]");
  await install(page);
  await held(admin);
  await page.reload();
  await button(page, "Stop").click();
  await expect(page.getByRole("dialog")).toContainText("Installinghost2");
  await page.getByRole("dialog").getByRole("button", { name: "Stop" }).click();
  await expect(page.getByText("Stopping:")).toBeVisible();
  await release(admin);
  await expect(runStatus(page)).toHaveText("Cancelled");
  await expect(rows(page, "Package changes")).toHaveText([/^lab-plain.allhost2upgrade1.01.1Success/]);
  await inspect(page, "patching-stopped-lab");

  for (const [path, table, count] of [
    ["rollouts", "Rollouts", 3],
    ["history", "Scans and installations", 10],
    ["changes", "Package changes", 5],
  ] as const) {
    await page.goto(`/patching/${path}`);
    await expect(rows(page, table)).toHaveCount(count);
    const names = (await admin.run(`${await shownCommand(page)} -o name`)).trim().split("\n");
    await expect(rows(page, table).locator("td:first-child")).toHaveText(
      names.map((n) => (path === "changes" ? n : n.slice(0, 8))),
    );
    if (process.env.SCREENSHOTS) await inspect(page, `patching-${path}-lab`);
  }
});
