// An administrator and a restricted user do their jobs in a shared console behind nginx, without the CLI.
// TestConsoleTeam in scripts/lab prepares the hosts, runs the join commands, and checks the packages afterwards.
import { renameSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { type Browser, type Page, test } from "@playwright/test";
import { type Program, Shell } from "../fleet";
import { nginx } from "../proxies";
import { enter, line, ready } from "../terminal";
import { button, confirm, expect, field, inspect, openPage, rows } from "../test";

const admin = new Shell(process.env.FLEET_E2E_DIR as string);
const url = "https://localhost:18443";
const programs: Program[] = [];

test.describe.configure({ mode: "serial" });
test.use({ baseURL: url, ignoreHTTPSErrors: true });

test.beforeAll(async () => {
  await admin.run(`
    openssl req -x509 -days 1 -nodes -newkey rsa:2048 -keyout server.key -out server.pem -subj /CN=localhost -addext subjectAltName=DNS:localhost
    echo test >password; echo test >client-secret`);
  programs.push(admin.start(`node ${resolve(import.meta.dirname, "../../../../../scripts/sso/oidc.js")} .`));
  await admin.run(`
    until [ -e oidc-19443.ready ]; do sleep 0.1; done
    fleet role put db-patch --from patcher --label role=db --parameter InstallOverrideList
    fleet role put db --may CreateActivation,DefineWindow,ActAs --label role=db --prefix db-
    
    fleet operator add db-jobs --service --role db,db-patch
    fleet operator add web-jobs --service --role admin
    fleet role put root --may StartSession --approver role:admin
    fleet sso put sso --issuer https://localhost:19443 --client-id fleet --ca server.pem \
      --group web-team=admin,root --group db-team=db,db-patch,root`);
  const server = admin.start(`fleet console --listen 127.0.0.1:18450 --url ${url} --tls-cert server.pem --tls-key server.key \
    --credential fleet/credential --on-voter`);
  programs.push(server, await nginx(admin, `${admin.dir}/server`, 18443, 18450));
  await server.wrote(/serving the shared console/);
});

test.afterAll(() => Promise.all(programs.map((p) => p.stop())));

async function logIn(browser: Browser, user: string): Promise<Page> {
  const page = await (await browser.newContext()).newPage();
  await page.goto("/");
  await button(page, "Log in with sso").click();
  await page.locator("[name=login]").fill(user);
  await page.keyboard.press("Tab");
  await enter(page, "test");
  await expect(page.locator(".person")).toContainText(user);
  return page;
}

for (const [who, user, role, host] of [
  ["an administrator", "alice", "web", "host2"],
  ["a restricted user", "bob", "db", "host3"],
] as const)
  test(`${who} adds a host, patches it, fixes a CVE and gets root access`, async ({ browser }) => {
    const page = await logIn(browser, user);
    const open = (name: string) => openPage(page, name);
    const follow = (name: string) => page.getByRole("main").getByRole("link", { name }).first().click();

    await page.goto("/people/roles");
    await expect(page.getByRole("heading", { name: "People" })).toBeVisible();
    await expect(page.getByRole("link", { name: "New role" }), "no login can change roles").toHaveCount(0);

    await open("Hosts");
    await follow("Add a host");
    await field(page, "Labels").fill(`role=${role}`);
    await button(page, "Create token").click();
    writeFileSync(`${admin.dir}/command`, await page.getByRole("figure", { name: "Join command" }).locator("code").innerText());
    renameSync(`${admin.dir}/command`, `${admin.dir}/join-${host}`);
    await expect(rows(page, "Joined hosts")).toHaveText([new RegExp(`^${host}Online`)]);
    await inspect(page, `joined-${user}`);

    await open("Maintenance");
    await follow("New window");
    await field(page, "Name").fill(`${role}-night`);
    await field(page, "Labels").fill(`role=${role}`);
    if (role === "web") await field(page, "Owner").selectOption("web-jobs");
    await expect(field(page, "Owner")).toHaveValue(`${role}-jobs`);
    await field(page, "Reboot").selectOption("Never");
    await field(page, "Repeat").selectOption("Daily");
    await field(page, "Time").fill(new Date(Date.now() + 75_000).toISOString().slice(11, 16));
    await expect(page.locator(".targets")).toHaveText(`1 host ${host}`);
    await button(page, "Save").click();
    await expect(rows(page, "Runs").first()).toContainText("1 succeeded", { timeout: 300_000 });
    await follow("Patch report");
    await expect(rows(page, "Hosts")).toHaveText([new RegExp(`^${host}.*lab-secure`)]);
    await inspect(page, `report-${user}`);

    await page.goto("/patching/reports");
    await expect(rows(page, "Patch runs")).toContainText([`Window ${role}-night`]);
    await inspect(page, `reports-${user}`);

    await open("Vulnerabilities");
    await expect(rows(page, "Vulnerabilities").filter({ hasText: "CVE-2099-0002" })).toContainText("lab-plain");
    await inspect(page, `cves-${user}`);
    await follow("CVE-2099-0002");
    await expect(rows(page, "Affected hosts")).toContainText([host]);
    await inspect(page, `cve-${user}`);
    await follow("Fix on 1 host");
    await button(page, "Plan").click();
    await expect(rows(page, "Changes")).toContainText(["lab-plain"]);
    await page.getByRole("button", { name: /^Install on/ }).click();
    await page.getByLabel("Watch services for").selectOption("2");
    await button(page, "Install").click();
    await expect(page.locator(".page-head .status")).toHaveText("Success");
    await page.goto("/cves/CVE-2099-0002");
    await expect(page.getByText(/^No (assessed )?host is affected/)).toBeVisible();

    await open("My access");
    await button(page, "Request root").click();
    await field(page, "Reason").fill("disk is full");
    await button(page.getByRole("dialog"), "Request").click();
    const approver = await logIn(browser, "erin");
    await openPage(approver, "Approvals");
    await approver.getByRole("row", { name: user }).getByRole("link").first().click();
    await confirm(approver, "Approve");
    await button(page, "Use").click();
    await open("Hosts");
    await button(page, `Connect to ${host}`).click();
    await ready(page);
    await enter(page, "echo $(id -un)@$(hostname)");
    await expect(line(page, `root@${host}`)).toBeVisible();
    await inspect(page, `root-${user}`);
    await Promise.all([page.context().close(), approver.context().close()]);
  });
