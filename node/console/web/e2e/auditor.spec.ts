import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Locator, Page } from "@playwright/test";
import { Shell } from "./fleet";
import { connect, enter, line } from "./terminal";
import { button, confirm, expect, field, inspect, markup, openPage, rows, test, unique } from "./test";

const phone = { width: 390, height: 800 };
const desktop = { width: 1360, height: 860 };

async function downloaded(page: Page, trigger: Locator): Promise<string> {
  const download = page.waitForEvent("download");
  await trigger.click();
  return readFileSync(await (await download).path(), "utf8");
}

async function expectOnPhone(page: Page, ...parts: Locator[]): Promise<void> {
  await page.setViewportSize(phone);
  for (const part of parts) await expect(part).toBeInViewport();
  await page.setViewportSize(desktop);
}

test("an auditor finds who was root on a host, who approved it and what they typed", async ({ page, admin, logInAs }) => {
  const [user, role, auditor] = [unique("kim"), unique("root"), unique("auditor")];
  const person = `${user}@example.com`;
  const reason = `disk full ${markup}`;
  const quotedReason = JSON.stringify(reason);
  const terms = `for 2 hours, with role ${role}`;
  await admin.run(`
    fleet role put ${role} --may SendCommand --label role=web --approver dev
    fleet operator add ${person} --role ${role} --new ${user}.key
    fleet operator add ${auditor} --role auditor --new ${auditor}.key`);

  await test.step("the approver sees the decision first", async () => {
    const requester = new Shell(admin.dir, `${user}.key`);
    const request = requester.start(`fleet access request ${role} --until 2h --reason '${reason}' --new ${role}.key`);
    const question = `${person} wants root on role=web, ${terms}`;

    await page.goto("/approvals");
    await expectOnPhone(page, page.getByRole("link", { name: question }));
    await inspect(page, "approvals-access");
    await page.getByRole("link", { name: question }).click();
    await expectOnPhone(page, page.getByRole("heading", { name: question }), page.getByText(reason), button(page, "Approve"));
    await expect(page.getByText(/^[0-9a-f]{64}$/)).toBeHidden();
    await inspect(page, "approval-access");
    await confirm(page, "Approve");
    await request.exited;
  });

  await test.step("the requester works as root, and is then removed with their role", async () => {
    const root = new Shell(admin.dir, `${role}.key`);
    await root.run("fleet run node05 -- df -h /");

    const { url, program } = await logInAs(root);
    await connect(page, "node05", url);
    await enter(page, "echo cleaned-$((6*7))");
    await expect(line(page, "cleaned-42")).toBeVisible();
    await enter(page, "exit");
    await expect.poll(() => admin.run(`fleet session ls --operator ${user} -o json`)).toContain('"ExitCode": 0');
    await program.stop();
    await admin.run(`fleet operator rm ${person}; fleet role rm ${role}`);
  });

  await logInAs(new Shell(admin.dir, `${auditor}.key`), "--identity fleet/auditor.key");
  const asRoot = `as root on node05, with role ${role}, approved by dev`;
  const session = `${person} opened a session ${asRoot}: ${quotedReason}`;
  const command = `${person} ran a command ${asRoot}: "df -h /"`;
  const approval = `dev approved root on role=web for ${person}, ${terms}: ${quotedReason}`;
  const lineWith = (hasText: string) => rows(page, "Audit trail").filter({ hasText });

  await test.step("who was root", async () => {
    await openPage(page, "Audit");
    await field(page, "Host").fill("node05");
    await field(page, "Account").fill("root");
    await field(page, "Since").fill("7d");
    await button(page, "Search").click();
    await expect(lineWith(approval)).toHaveCount(0);
    await expect(lineWith(session)).toBeVisible();
    await expect(lineWith(command)).toBeVisible();
    await expect(lineWith("joined the fleet")).toHaveCount(0);
    await expectOnPhone(page, page.locator("tbody time:visible").first());
    await inspect(page, "audit-root");

    const evidence = JSON.parse(await downloaded(page, button(page, "JSON")));
    for (const sentence of [session, command]) {
      expect(evidence).toContainEqual(
        expect.objectContaining({ "What happened": sentence, Person: person, "Approved by": "dev" }),
      );
    }
  });

  await test.step("who approved it", async () => {
    await lineWith(session).getByRole("link", { name: "Request" }).click();
    await expect(lineWith(approval)).toBeVisible();
    await inspect(page, "approval-decided");

    // The fleet deletes old requests, which a test cannot wait for.
    const deleted = { status: 422, json: { Kind: "not found", Message: "request not found" } };
    await page.route("**/api/approvals.show", (route) => route.fulfill(deleted));
    await page.reload();
    await expect(rows(page, "Audit trail")).toContainText([session, command, approval, `${person} requested root on role=web`]);
    await expect(page.getByText("request not found")).toHaveCount(0);

    await openPage(page, "Approvals");
    await expect(rows(page, "History").filter({ hasText: person })).toContainText("Approved");
    expect(await downloaded(page, button(page, "CSV").last())).toContain(`${person},${role},root on role=web,2h,`);
  });

  await test.step("a signed export", async () => {
    await openPage(page, "Audit");
    await button(page, "Signed export").click();
    const dialog = page.getByRole("dialog");
    await field(dialog, "Since").fill("1h");
    const exported = await downloaded(page, button(dialog, "Export"));
    expect(exported).toContain(role);
    await expect(dialog.getByRole("status")).toContainText(/Exported [\d,]+ lines/);
    await inspect(page, "audit-export");

    writeFileSync(join(admin.dir, "audit.jsonl"), exported);
    const verify = await dialog.locator("pre").innerText();
    expect(await admin.run(`${verify}; rm audit.jsonl`)).toMatch(/status +intact/);
    await page.keyboard.press("Escape");
  });

  await test.step("what they typed", async () => {
    await openPage(page, "Sessions");
    await field(page, "Person").fill(user.toUpperCase());
    await button(page, "Filter").click();
    await expect(rows(page, "Sessions")).toHaveCount(1);
    const who = page.getByRole("link", { name: `${person} as root` });
    await expectOnPhone(page, who);
    await inspect(page, "sessions-approved");
    const sessions = JSON.parse(await downloaded(page, button(page, "JSON")));
    expect(sessions).toMatchObject([{ Person: person, Account: "root", Host: "node05", Reason: reason, "Approved by": "dev" }]);

    await who.click();
    await expect(page.locator(".facts")).toContainText(`Approved bydevApproved for${reason}`);
    await button(page, "Replay").click();
    await expect(line(page, "cleaned-42")).toBeVisible();
    await inspect(page, "session-approved");
    expect(await downloaded(page, button(page, "Download transcript"))).toContain("echo cleaned-$((6*7))");
  });

  await test.step("a full name is not short for someone else's, because scripts cancel what it lists", async () => {
    const listWork = () => admin.run(`for noun in command session; do fleet $noun ls --operator ${user} -o name; done`);
    expect(await listWork()).not.toBe("");
    await admin.run(`fleet operator add ${user} --role viewer --new namesake-${user}.key; fleet operator rm ${user}`);
    expect(await listWork()).toBe("");
  });

  expect(await admin.run(`fleet audit ls --operator ${auditor} --kind denial -o name`)).toBe("");
  await admin.run(`fleet operator rm ${auditor}`);
});

test("a download has every page of a search", async ({ page, admin }) => {
  // Pages of three lines simulate pages of a thousand.
  await page.route("**/api/audit.search", (route) =>
    route.continue({ postData: { ...route.request().postDataJSON(), Limit: 3 } }),
  );
  const path = `/${unique("paged")}`;
  await admin.run(`for i in 1 2 3 4 5 6; do fleet param put ${path} $i; done; fleet param rm ${path}`);

  await page.goto(`/audit?target=${path}&since=1h`);
  await expect(rows(page, "Audit trail")).toHaveCount(3);
  const lines: { Line: number }[] = JSON.parse(await downloaded(page, button(page, "JSON")));
  const listed = await admin.run(`fleet audit ls --target ${path} -o name | tac`);
  expect(lines.map(({ Line }) => `${Line}\n`).join("")).toBe(listed);
});
