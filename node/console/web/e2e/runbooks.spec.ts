import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { type Shell, startFleet } from "./fleet";
import { expect, inspect, markup, openPage, rows, test as shared, shownCommand, unique } from "./test";

// With their own fleet, these tests run beside the others.
const test = shared.extend({
  admin: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright requires a destructuring pattern
    async ({}, use) => {
      const { shell, stop } = await startFleet(5);
      try {
        await shell.run("fleet node label 'node[04-05]' role=db");
        await use(shell);
      } finally {
        await stop();
      }
    },
    { scope: "worker" },
  ],
});

const independent = { tag: "@independent" };

async function confirm(page: Page, verb: string) {
  await page.getByRole("button", { name: verb, exact: true }).click();
  await page.getByRole("dialog").getByRole("button", { name: verb }).click();
  await expect(page.getByRole("dialog")).toHaveCount(0);
}

function put(shell: Shell, noun: "runbook" | "document", name: string, content: object) {
  const schemaVersion = noun === "runbook" ? "0.3" : "2.2";
  writeFileSync(join(shell.dir, `${name}.json`), JSON.stringify({ schemaVersion, ...content }, null, 2));
  return shell.run(`fleet ${noun} put ${name}.json`);
}

const onDatabases = (name: string, DocumentName: string, Parameters = {}) => ({
  name,
  action: "aws:runCommand",
  inputs: { DocumentName, Parameters, Targets: [{ Key: "tag:role", Values: ["db"] }] },
});

const status = (page: Page) => page.locator(".page-head .status");

test(
  "a run outlives its console, and a second operator approves only what they see",
  independent,
  async ({ page, admin, logInAs }) => {
    const [name, requester, colleague] = [unique("deploy"), "dev", unique("colleague")];
    const gate = join(admin.dir, `${name}.gate`);
    const putScript = (script: string) =>
      put(admin, "document", name, {
        mainSteps: [{ name: "run", action: "aws:runShellScript", inputs: { runCommand: [script] } }],
      });
    const [approver] = await Promise.all([
      admin.operator(colleague, "--may SendCommand,SignalExecution"),
      putScript(`# ${markup}`),
      admin.run(`touch ${gate}`),
    ]);
    const own = await logInAs(admin);
    await put(admin, "runbook", name, {
      description: markup,
      parameters: { Note: { type: "String", maxChars: 80 }, Stage: { type: "String", default: "a", allowedValues: ["a", "b"] } },
      mainSteps: [
        onDatabases("drain", "AWS-RunShellScript", { commands: [`while test -e ${gate}; do sleep 0.1; done`] }),
        { name: "ask", action: "aws:approve", inputs: { Approvers: [requester, colleague], Message: "{{ Note }}" } },
        onDatabases("deploy", name),
      ],
      outputs: ["ask.ApprovalStatus"],
    });
    await openPage(page, "Runbooks");
    await expect(rows(page, "Runbooks").filter({ hasText: name })).toContainText(markup);
    await inspect(page, "runbooks");
    await page.getByRole("link", { name, exact: true }).click();
    await expect(page.getByText("Missing: Note")).toBeVisible();
    await page.getByLabel("Note").fill(`${markup}\u202e`);
    await page.getByLabel("Stage").selectOption("b");
    await inspect(page, "runbook");
    await confirm(page, "Start");
    const steps = rows(page, "Steps");
    await expect(steps).toHaveText([/^drainRun commandIn progress/]);
    const id = page.url().split("/").pop();

    await own.program.stop();
    await admin.run(`rm ${gate}`);
    await page.goto(`/runbooks/runs/${id}`);
    await expect(steps).toHaveText([/^drain.*Success.*2 succeeded/, /^ask.*Waiting/]);
    const run = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`));
    expect([run.StartedBy, run.Run.Parameters]).toEqual([requester, { Note: [`${markup}\u202e`], Stage: ["b"] }]);
    await expect(steps.getByRole("link", { name: "drain" })).toHaveAttribute("href", `/commands/${run.Steps[0].CommandId}`);
    await inspect(page, "runbook-run");

    // The requester is one of the approvers, but neither the page nor its route lets them answer.
    await page.getByRole("link", { name: "Review the request" }).click();
    await expect(page.getByText("You cannot answer:")).toBeVisible();
    await expect(page.getByRole("button", { name: /Approve|Deny/ })).toHaveCount(0);
    const refusal = await page.evaluate(
      async (answer) => {
        const headers = { Authorization: `Bearer ${localStorage.getItem("fleet.token")}` };
        return (await fetch("/api/approvals.approve", { method: "POST", headers, body: JSON.stringify(answer) })).json();
      },
      { ID: id, Step: 2, Digest: await page.getByText(/^[0-9a-f]{64}$/).textContent() },
    );
    expect(refusal.Kind).toBe("denied");

    const { url } = await logInAs(approver);
    await expect(page.getByRole("button", { name: "Access 1" })).toBeVisible();
    await openPage(page, "Approvals");
    await expect(rows(page, "Requests")).toContainText([`${requester} wants a run of runbook ${name}${markup}\\u202e0 of 1You`]);
    await inspect(page, "approvals");
    await page.getByRole("link", { name: `Runbook ${name}` }).click();
    await expect(page.getByText("node[04-05] (2 hosts)")).toBeVisible();
    await expect(page.locator(".exact").first()).toHaveText(`${markup}\\u202e`);

    // The script changes while the confirmation is open.
    const dialog = page.getByRole("dialog");
    await page.getByLabel("Comment").fill(markup);
    await page.getByRole("button", { name: "Approve" }).click();
    await putScript("# changed\u200d");
    await dialog.getByRole("button", { name: "Approve" }).click();
    await expect(dialog.getByRole("alert")).toContainText("changed");
    await page.keyboard.press("Escape");
    await expect(page.getByText("This page still shows the old request")).toContainText(`document ${name}`);
    await expect(page.getByRole("button", { name: "Approve" })).toBeDisabled();
    const script = page.locator(".exact").filter({ hasText: "# changed" });
    await expect(script).toHaveCount(0);
    await inspect(page, "approval");
    await page.getByRole("button", { name: "Show the new request" }).click();
    await expect(script.locator("mark")).toHaveText(["\\u200d"]);
    await confirm(page, "Approve");
    await expect(status(page)).toHaveText("Approved");
    await expect(rows(page, "Answers")).toContainText([`${colleague}Approved${markup}`]);

    await page.goto(`${url}/runbooks/runs/${id}`);
    await expect(status(page)).toHaveText("Success");
    // The run has its starter's permissions, so the colleague sees its steps but not its values.
    await expect(steps.nth(1)).toHaveText(new RegExp(`^askApproveSuccess[^a]+approved by ${colleague}$`));
    const starters = await logInAs(admin);
    await page.goto(`${starters.url}/runbooks/runs/${id}`);
    await expect(steps.nth(1)).toContainText("ApprovalStatusApproved");
  },
);

test("a window links to its runs, which are continued and stopped", independent, async ({ page, admin }) => {
  const name = unique("pauses");
  await put(admin, "runbook", name, {
    parameters: { Host: { type: "String" } },
    mainSteps: ["first", "second"].map((name) => ({ name, action: "aws:pause", inputs: {} })),
  });
  await admin.run(`fleet window put ${name} --duration 1h --node 'node[04-05]' --runbook ${name} --each Host
      fleet window run ${name} --detach`);
  await page.goto(`/windows/${name}`);
  await rows(page, "Runs").getByRole("link").click();
  await expect(rows(page, "Child runs")).toContainText(["Waiting", "Waiting"]);
  await rows(page, "Child runs").getByRole("link").first().click();
  await page.getByRole("button", { name: "Continue" }).click();
  await expect(page.getByRole("dialog")).toContainText("Continue after step first?");
  await page.getByRole("dialog").getByRole("button", { name: "Continue" }).click();
  await expect(rows(page, "Steps")).toHaveText([/^first.*Success/, /^second.*Waiting/]);
  await confirm(page, "Stop");
  await expect(status(page)).toHaveText("Cancelled");
});

test("a run that asks for a role is denied", independent, async ({ page, admin, logInAs }) => {
  const name = unique("restore");
  const [holder] = await Promise.all([
    admin.operator(name, "--may SendCommand --label role=db --approver dev"),
    put(admin, "runbook", name, { mainSteps: [onDatabases("restore", "AWS-RunShellScript", { commands: ["true"] })] }),
  ]);
  const { url } = await logInAs(holder);
  await page.goto(`${url}/runbooks/${name}`);
  await page.getByLabel("Role to request").selectOption(name);
  await page.getByLabel("Reason").fill("disk full");
  await page.getByRole("button", { name: "Start" }).click();
  const id = (await holder.run(await page.getByRole("dialog").locator(".command code").innerText())).trim();
  await page.getByRole("dialog").getByRole("button", { name: "Start" }).click();
  await expect(page.getByText("Waiting for approval by 1 of dev")).toBeVisible();
  await confirm(page, "Stop");
  await expect(status(page)).toHaveText("Cancelled");

  await page.goto(`/approvals/${id}`);
  await expect(page.getByText("role=db, except voters")).toBeVisible();
  await expect(page.locator(".exact")).toContainText(["disk full", "true"]);
  await confirm(page, "Deny");
  await expect(status(page)).toHaveText("Denied");
  expect(await admin.run(`fleet audit ls --kind denial --operator ${name} -o name`)).toBe("");
});
