// Every host of the shared fleet is this machine, so nothing here may scan or install.
// lab/patching.spec.ts does that.
import { button, confirm, expect, field, inspect, markup, shownCommand, test, unique } from "./test";

test("hosts that were never scanned are unknown", async ({ page, admin }) => {
  const rows = page.locator("tbody tr");
  await page.goto("/patching");
  await expect(rows).toHaveCount(20);
  await expect(rows.first()).toHaveText(/^node01Unknown–+unknown: never scanned$/);
  await expect(page.getByRole("button", { name: "Unknown 20" })).toBeVisible();
  await expect(page.getByRole("region", { name: "Summary" })).toHaveText(
    "0 of 20 hosts are patchednode[01-20]Unknownnever scanned",
  );
  await inspect(page, "patching");

  await page.getByRole("searchbox").fill("role=control");
  await page.getByLabel("Maximum age of a scan").selectOption("7d");
  await page.reload();
  await expect(rows).toHaveCount(3);
  expect(await shownCommand(page)).toBe("fleet patch status --node 'node[01-03]' --max-age 7d");
  expect(await admin.run(await shownCommand(page))).toBe(
    "0 of 3 hosts are patched\n\nHOSTS        STATE    WHY            SINCE\nnode[01-03]  unknown  never scanned  -\n",
  );
  await page.getByRole("button", { name: "Compliant 0", exact: true }).click();
  await expect(page.getByText("No hosts match")).toBeVisible();
  await expect(page.getByRole("link", { name: "Plan and install" })).toHaveAttribute("href", "/patching/plan");

  for (const [tab, empty] of [
    ["Patches", "20 unknown hosts may be missing patches"],
    ["Rollouts", "No patch rollouts"],
    ["Commands", "No scans or installations yet"],
    ["Package changes", "No package changes are recorded"],
  ] as const) {
    await page.getByRole("navigation", { name: "Patching" }).getByRole("link", { name: tab }).click();
    await expect(page.getByText(empty)).toBeVisible();
  }
  await page.goto("/patching/rollouts/0000aaaa");
  await expect(page.getByRole("alert")).toContainText("Not found");
});

test("a link fills in a plan and sends nothing", async ({ page, admin }) => {
  await page.goto(
    "/patching/plan?label=role=db&exclude=node20&only=openssl,+bash+zlib1g&reboot=never&canary=node16&concurrency=2",
  );
  await expect(page.locator(".targets")).toHaveText("4 hosts node[16-19]");
  expect(await shownCommand(page)).toBe(
    "fleet patch plan --label role=db --exclude node20 --only openssl,bash,zlib1g --reboot never --canary node16 --concurrency 2",
  );
  await page.getByLabel("Baseline").fill(markup);
  expect(await shownCommand(page)).toContain(`--baseline '${markup}'`);
  await inspect(page, "patching-plan");
  await page.goto("/patching/scan");
  await expect(page.getByRole("button", { name: "Scan" })).toBeDisabled();
  expect(await admin.run("fleet patch history -o name")).toBe("");
});

test("a baseline is created, changed and deleted", async ({ page, admin }) => {
  const name = unique("servers");
  await page.goto("/patching/baselines");
  await expect(page.getByText("No stored baselines", { exact: true })).toBeVisible();
  await page.getByRole("link", { name: "New baseline" }).click();
  await field(page, "Name").fill(name);
  await button(page, "Save").click();
  await page.getByRole("link", { name: `Edit ${name}` }).click();

  const yaml = page.locator("textarea");
  const text = await yaml.inputValue();
  await yaml.fill(text.replace("DEBIAN", "DEBAIN"));
  await expect(page.getByRole("alert")).toContainText("DEBAIN");
  await yaml.fill(`${text}RejectedPatches: [nginx]\n`);
  await button(page, "Save").click();
  await expect(page.getByRole("heading", { name: "Newest version: 2" })).toBeVisible();
  expect(await admin.run(await shownCommand(page))).toContain("nginx");
  await inspect(page, "baseline");

  await confirm(page, `Delete ${name}`, "Delete");
  expect(await admin.run("fleet baseline ls -o name")).toBe("");
});

test("an operator sees only the hosts of their roles", async ({ page, admin, logInAs }) => {
  const [scoped, blind] = [unique("patch-db"), unique("patch-none")];
  try {
    const { url } = await logInAs(await admin.operator(scoped, "--from patcher --label role=db"));
    await page.goto(`${url}/patching`);
    await expect(page.locator("tbody td:first-child")).toHaveText(["node16", "node17", "node18", "node19", "node20"]);
    await page.goto(`${url}/patching/rollouts`);
    await expect(page.getByText("No patch rollouts")).toBeVisible();
    await page.goto(`${url}/patching/scan?node=node04`);
    await expect(page.getByRole("alert")).toContainText("Permission denied");
    await expect(page.getByRole("button", { name: "Scan" })).toBeDisabled();

    const other = await logInAs(await admin.operator(blind, "--may DefineParameter --path /nothing/"));
    await page.goto(`${other.url}/patching`);
    await expect(page.getByText(/Your roles cover no hosts|Permission denied/)).toBeVisible();
  } finally {
    await admin.run(`for name in ${scoped} ${blind}; do fleet operator rm $name --yes; fleet role rm $name; done`);
  }
});
