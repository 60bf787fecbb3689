import type { Page } from "@playwright/test";
import { downloadRows } from "./downloads";
import { ready } from "./terminal";
import { button, confirm, expect, field, inspect, rows, shownCommand, test, unique } from "./test";

const card = (page: Page, title: string) =>
  page.locator(".card", { has: page.getByRole("heading", { name: title, exact: true }) });

test("a person's page shows their access and activity, and Revoke ends it all", async ({ page, context, admin, logInAs }) => {
  const name = unique("eve");
  const role = unique("db-root");
  const eve = await admin.operator(name, "--may SendCommand --label role=web");
  await admin.run(`fleet role put ${role} --may StartSession --label role=db --approver dev --max-duration 2h
    fleet operator put ${name} --role ${name} --role ${role}
    fleet operator add ${name}@laptop --role viewer --new ${name}.laptop`);
  await eve.run("fleet run node04 -- echo deployed");

  // She gets temporary access, and opens a terminal with it.
  const manager = await context.newPage();
  const { url } = await logInAs(eve);
  await page.goto(`${url}/access?role=${role}`);
  await field(page, "Reason").fill("Repair the index");
  await button(page.getByRole("dialog"), "Request").click();
  await expect(rows(page, "Requests")).toHaveCount(1);
  await manager.goto(`/people/person/${name}`);
  await rows(manager, "Approvals").getByRole("link").first().click();
  await confirm(manager, "Approve");
  await expect(rows(page, "Requests")).toContainText(["Active"]);
  await page.goto(`${url}/hosts?q=node16`);
  await button(page, "Connect to node16").click();
  await ready(page);

  await manager.goto("/people");
  await expect(rows(manager, "Team").filter({ hasText: name })).toHaveCount(2);
  await inspect(manager, "team");
  await manager.getByRole("link", { name, exact: true }).click();
  await expect(rows(manager, "Roles")).toContainText(["role=db; as root", "role=web; as root"]);
  await expect(rows(manager, "Logins and temporary access")).toContainText(["Active"]);
  await expect(rows(manager, "Approvals")).toContainText([/Approved.*Repair the index/]);
  await expect(rows(manager, "Sessions")).toContainText([/node16.*Open/]);
  await expect(card(manager, "Commands")).toContainText("echo deployed");
  await expect(manager.getByRole("status").filter({ hasText: "revoked separately" })).toContainText(`${name}@laptop`);
  expect(await admin.run(await shownCommand(manager))).toContain("echo deployed");
  await manager.setViewportSize({ width: 1360, height: 1400 });
  await inspect(manager, "person");

  await button(manager, `Revoke ${name}`).click();
  await expect(manager.getByRole("dialog")).toContainText("They cannot log in with this key again");
  await expect(manager.getByRole("dialog").locator("summary")).toHaveText("This ends 1 temporary credential, 1 session");
  await inspect(manager, "person-revoke");
  await button(manager.getByRole("dialog"), "Revoke").click();
  await expect(card(manager, "Access")).toContainText("No, their key was revoked");
  await expect(rows(manager, "Logins and temporary access")).toContainText(["Revoked"]);
  await expect(rows(manager, "Sessions")).not.toContainText("Open", { timeout: 60_000 });
  await expect(eve.run("fleet node ls")).rejects.toThrow(/not an operator|removed|revoked/);
  await admin.run(`fleet operator rm ${name}@laptop; fleet role rm ${name} ${role}`);
});

test("what a narrow role cannot read does not look empty", async ({ page, admin, logInAs }) => {
  const name = unique("narrow");
  const other = unique("other");
  await admin.operator(other, "--may Read");
  await page.goto(`/people/person/${other}`);
  await expect(page.getByText(/^No recent/)).toHaveCount(4);

  const { url } = await logInAs(await admin.operator(name, "--may Read --label role=db"));
  await page.goto(`${url}/people/person/${other}`);
  await expect(page.getByText("Your roles do not allow you to read this person's roles and logins.")).toBeVisible();
  for (const title of ["Approvals", "Sessions", "Commands"]) {
    await expect(card(page, title)).toContainText("Your roles may hide");
  }
  await inspect(page, "person-hidden");
  await expect(page.getByText(/^No recent/)).toHaveCount(0);
  await expect(button(page, `Revoke ${other}`)).toHaveCount(0);

  await page.goto(`${url}/people/review`);
  await expect(page.getByRole("alert")).toContainText("Permission denied");
  await admin.run(`fleet operator rm ${name} ${other}; fleet role rm ${name} ${other}`);
});

test("the access review says who can be which account on which hosts", async ({ page, admin }) => {
  const name = unique("dba");
  await admin.operator(name, "--may StartSession:postgres --label role=db");
  const way = { Who: name, Account: "postgres", "Can run": "Shell", Why: `Role ${name}`, Kind: "Operator", Ends: "" };

  await page.goto("/people");
  await page.getByRole("link", { name: "Access review" }).click();
  expect(await downloadRows(page, "Access review")).toContainEqual({ ...way, Hosts: "node[16-20]" });
  expect(await admin.run(await shownCommand(page))).toContain(name);
  await inspect(page, "access-review");

  await field(page, "Hosts").fill("role=db");
  await field(page, "Account").fill("root");
  await button(page, "Search").click();
  await expect(page.getByText("This covers 5 hosts.")).toBeVisible();
  const roots = await downloadRows(page, "Access review");
  expect(roots).toContainEqual(expect.objectContaining({ Kind: "Root key", Hosts: "node[16-20]" }));
  expect(roots.map((row) => row.Who)).not.toContain(name);

  await page.goto("/people/review?hosts=nowhere");
  await expect(page.getByText("No hosts match", { exact: true })).toBeVisible();

  await page.goto("/hosts/node16/access");
  expect(await downloadRows(page, "Who can reach this host")).toContainEqual({ ...way, Host: "node16" });
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});

test("a review of a past period has a leaver, with the labels of that time", async ({ page, admin }) => {
  const name = unique("leaver");
  await admin.run(`fleet node label node16 ${name}=yes`);
  await admin.operator(name, `--may StartSession --account +personal --group sudo --label ${name}=yes`);
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}; fleet node label node16 ${name}-`);
  const leaver = rows(page, "Access review").filter({ hasText: name });

  await page.goto("/hosts/node16/access");
  await expect(rows(page, "Who can reach this host").first()).toBeVisible();
  await expect(page.getByText(name)).toHaveCount(0);
  await page.getByRole("link", { name: "who could reach this host in the last 7 days" }).click();

  // With sudo, their own account counts as root.
  await field(page, "Account").fill("root");
  await field(page, "Person, group or role").fill(name);
  await button(page, "Search").click();
  await expect(rows(page, "Access review")).toHaveCount(1);
  await expect(leaver).toContainText("their own account (groups: sudo)");
  await expect(page.getByText(/This covers 1 host from .* without access through windows/)).toBeVisible();
  const time = expect.stringMatching(/^\d{4}-/);
  expect(await downloadRows(page, "Access review")).toMatchObject([{ Who: name, Hosts: "node16", Began: time, Ended: time }]);
  expect(await admin.run(await shownCommand(page))).toContain(name);
  await inspect(page, "access-review-past");

  await page.goto(`/people/review?hosts=node17&since=7d`);
  await expect(rows(page, "Access review").first()).toBeVisible();
  await expect(leaver).toHaveCount(0);

  // A test cannot wait for the trail to expire.
  const Message = "access before 2026-01-01T00:00:00Z is unknown, because the audit trail starts then";
  await page.route("**/api/people.review", async (route) => {
    const json = await (await route.fetch()).json();
    await route.fulfill({ json: { ...json, Past: { ...json.Past, Gaps: [{ Message }] } } });
  });
  await page.reload();
  await expect(page.getByText(/is unknown, because the audit trail starts then/)).toBeVisible();
});

// Every host of this fleet is the test's own machine, where no account may be created, so the responses are simulated.
test("a person who uses single sign-on has their own account, and can log in again", async ({ page }) => {
  const Name = "ada@corp";
  const Roles = ["ops"];
  const login = { Name, Roles, Key: "new", Status: "active", Login: { Provider: "corp" }, Account: { Name: "ada", UID: 70001 } };
  const earlier = { ...login, Key: "old", Status: "revoked", LoggedOut: true };
  const rule = { Operations: ["StartSession"], Accounts: ["+personal"], Groups: ["sudo"] };
  const responses = {
    "people.member": { Member: { Name, Roles, Status: "active", LastLogin: login, Leases: [login, earlier] } },
    "people.roles": [{ Name: "ops", Rules: [rule] }],
    "people.revoke.preview": {},
    "people.revoke": {},
  };
  for (const [name, json] of Object.entries(responses)) {
    await page.route(`**/api/${name}`, (route) => route.fulfill({ json }));
  }

  await page.goto(`/people/person/${Name}`);
  await expect(card(page, "Access")).toContainText("ada (UID 70001)");
  await expect(rows(page, "Roles")).toContainText("as their own account (groups: sudo)");
  await expect(rows(page, "Logins and temporary access")).toContainText(["Active", "Logged out"]);

  await confirm(page, `Revoke ${Name}`, "Revoke");
  await expect(page.getByText("They can log in again until you disable their account")).toBeVisible();
});
