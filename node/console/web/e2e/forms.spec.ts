import type { Page } from "@playwright/test";
import { button, confirm, expect, field, inspect, markup, rows, shownCommand, test, unique } from "./test";

const preview = (page: Page) => page.locator(".card", { has: page.getByRole("heading", { name: "Preview" }) });

async function save(page: Page): Promise<void> {
  await button(page, "Save").click();
  await expect(page.getByText(/^Saved /)).toBeVisible();
}

test("a window is created and edited, and a freeze shows what it skips", async ({ page, admin }) => {
  const name = unique("night");
  const stored = async () => JSON.parse(await admin.run(`fleet window show ${name} -o json`));
  await page.goto("/windows");
  await page.getByRole("link", { name: "New window" }).click();
  await field(page, "Name").fill(name);
  await expect(preview(page).getByRole("alert"), "no selection must not mean all hosts").toBeVisible();
  await expect(button(page, "Save")).toBeDisabled();
  await field(page, "Description").fill(markup);
  await field(page, "Repeat").selectOption("Monthly");
  await field(page, "Day").selectOption("Tuesday");
  await field(page, "Time").fill("22:30");
  await field(page, "Time zone").fill("Asia/Tokyo");
  await field(page, "Labels").fill("role = db");
  await field(page, "Action").selectOption("Run a script");
  await field(page, "Script").fill("echo one\necho two");
  await expect(preview(page).locator(".targets")).toHaveText("5 hosts node[16-20]");
  await page.reload();
  await expect(page.getByText("These are your unsaved changes")).toBeVisible();
  const next = page.getByRole("list", { name: "Next runs" }).getByRole("listitem");
  await expect(next.first()).toHaveText(/^Tue \S+ 13:30 UTC/);
  const promised = (await next.first().innerText()).split(" ")[1] as string;
  await inspect(page, "edit-window");
  await button(page, "YAML").click();
  await expect(field(page, "YAML")).toHaveValue(/cron\(30 22 \? \* TUE#2 \*\)/);
  await inspect(page, "edit-yaml");
  await save(page);
  try {
    expect((await stored()).Upcoming[0].Start).toBe(`${promised}T22:30:00+09:00`);
    await expect(page.getByText(markup)).toBeVisible();

    await page.getByRole("link", { name: `Edit ${name}` }).click();
    await expect(preview(page)).toContainText("Nothing has changed");
    await field(page, "Exclude").fill("node20");
    await expect(preview(page).locator(".targets")).toHaveText("4 hosts node[16-19]");
    await save(page);

    // Another person's change is not overwritten.
    await page.getByRole("link", { name: `Edit ${name}` }).click();
    await field(page, "Duration").fill("4h");
    await expect(button(page, "Save")).toBeEnabled();
    await admin.run(`fleet window put ${name} --schedule 'cron(0 2 * * ? *)' --duration 1h --label role=db --replace -- true`);
    await button(page, "Save").click();
    await expect(page.getByRole("alert")).toContainText("was changed or deleted after you opened it");
    expect((await stored()).Version).toBe(3);
    await page.getByRole("link", { name: "Discard" }).click();

    const day = (later: number) => new Date(Date.now() + later * 864e5).toISOString().slice(0, 10);
    await page.getByRole("link", { name: "New change freeze" }).click();
    await field(page, "Name").fill(name);
    await field(page, "Windows").fill(name);
    await field(page, "From").fill(`${day(2)}T00:00`);
    await field(page, "Until").fill(`${day(5)}T00:00`);
    await expect(page.getByRole("list", { name: "Skipped runs" }).getByRole("listitem")).toContainText([2, 3, 4].map(day));
    await inspect(page, "edit-freeze");
    await save(page);
    expect(await admin.run(`fleet window next ${name}`)).toMatch(new RegExp(`${day(3)}.*${name}`));

    await page.goto(`/windows?view=calendar&month=${day(3).slice(0, 7)}`);
    await expect(page.getByRole("link", { name }).first()).toBeVisible();
    await inspect(page, "calendar");
    await page.goto("/windows");
    await confirm(page, `Delete ${name}`, "Delete");
    expect(await admin.run("fleet freeze ls -o name")).not.toContain(name);
  } finally {
    await admin.run(`fleet freeze rm ${name} || true; fleet window rm ${name}`);
  }
});

test("a new document is applied by a new association", async ({ page, admin }) => {
  const name = unique("greet");
  await page.goto("/edit/document");
  await field(page, "Name").fill(name);
  await field(page, "Parameter names").fill("Word");
  await field(page, "Script").fill(`echo {{ Word }} >>${admin.dir}/${name}`);
  await expect(button(page, "Save")).toBeEnabled();
  await inspect(page, "edit-document");
  await save(page);
  try {
    expect(await admin.run(await shownCommand(page))).toContain("{{ Word }}");
    await inspect(page, "document");
    await page.goto("/documents");
    await expect(page.getByRole("link", { name, exact: true })).toBeVisible();
    await inspect(page, "documents");

    await page.goto("/edit/association");
    await field(page, "Name").fill(name);
    await field(page, "Host names").fill("node05");
    await field(page, "Document").selectOption(name);
    await expect(preview(page).getByRole("alert")).toContainText("Word");
    await field(page, "Word").fill("007");
    await expect(preview(page).locator(".targets")).toHaveText("1 host node05");
    await inspect(page, "edit-association");
    await save(page);
    await expect.poll(() => admin.run(`cat ${name} 2>&1 || true`)).toMatch(/^007\n/);

    await admin.run(`fleet document show ${name} --content | sed s/Word/Term/ >${name}.yaml; fleet document put ${name}.yaml`);
    await page.goto(`/edit/association/${name}`);
    await button(page, "Remove the unknown parameter Word").click();
    await field(page, "Term").fill("008");
    await expect(button(page, "Save")).toBeEnabled();

    await page.goto(`/documents/${name}`);
    await button(page, `Delete ${name}`).click();
    await expect(page.getByRole("dialog")).toContainText(new RegExp(`association ${name}`));
  } finally {
    await admin.run(`fleet state rm ${name} || true; fleet document rm ${name}`);
  }
});

test("a notification is created with the keyboard alone", async ({ page, admin }) => {
  const name = unique("hook");
  const tabTo = async (label: string) => {
    const target = field(page, label).or(button(page, label));
    await expect(target).toBeEnabled();
    for (let i = 0; i < 80 && !(await target.evaluate((e) => e === document.activeElement)); i++)
      await page.keyboard.press("Tab");
    await expect(target).toBeFocused();
  };
  await page.goto("/edit/notification");
  await tabTo("Name");
  await page.keyboard.type(name);
  await tabTo("Patch reports");
  await page.keyboard.press("Space");
  await tabTo("Send to");
  await page.keyboard.type("Web");
  await tabTo("URL");
  await page.keyboard.type("http://127.0.0.1:1/fleet");
  await tabTo("Save");
  await inspect(page, "edit-notification");
  await page.keyboard.press("Enter");
  try {
    await expect(rows(page, "Notifications").filter({ hasText: name })).toContainText(/patch reports/i);
    expect(await admin.run(await shownCommand(page))).toContain(name);
    await inspect(page, "notifications");
  } finally {
    await admin.run(`fleet notify rm ${name}`);
  }
});

test("a role's limits are shown before saving, and cause no denial", async ({ page, admin, logInAs }) => {
  const team = unique("team");
  const { url } = await logInAs(await admin.operator(team, `--may SendCommand,DefineWindow --label role=db --prefix ${team}`));
  await page.goto(`${url}/windows`);
  await expect(page.getByRole("link", { name: /^New / })).toHaveText("New window");
  await page.getByRole("link", { name: "New window" }).click();
  await field(page, "Labels").fill("role=db");
  await field(page, "Name").fill("not-theirs");
  await expect(preview(page).getByRole("alert")).toContainText(
    new RegExp(`Permission denied.*${team}.*start with|Permission denied.*not-theirs.*${team}`),
  );
  await field(page, "Name").fill(`${team}-night`);
  await field(page, "Reboot").selectOption("Never");
  await field(page, "Action").selectOption("Scan for patches");
  await field(page, "Action").selectOption("Install patches");
  await expect(field(page, "Reboot")).toHaveValue("NoReboot");
  await field(page, "Repeat").selectOption("Daily");
  await field(page, "Time").fill("07:15");
  await expect(preview(page).locator(".targets")).toHaveText("5 hosts node[16-20]");
  await expect(button(page, "Save")).toBeEnabled();
  await field(page, "Labels").fill("role=web");
  await expect(preview(page)).toContainText("leaves out 12 hosts that you cannot see");
  expect(await admin.run(`fleet audit ls --kind denial --operator ${team} -o name`)).toBe("");
  await admin.run(`fleet operator rm ${team}; fleet role rm ${team}`);
});
