import { confirm, expect, inspect, markup, shownCommand, test, unique } from "./test";

test("a window is listed, run, stopped, paused and deleted", async ({ page, admin }) => {
  const name = unique("nightly");
  const put = (script: string) =>
    admin.run(`fleet window put ${name} --schedule 'cron(0 2 1 1 ? *)' --timezone Asia/Tokyo --duration 3h --cutoff 1h \
      --description '${markup}' --node 'node[16-18]' --concurrency 1 --max-errors 3 -- '${script}'`);
  const history = async () => JSON.parse(await admin.run(`fleet window history ${name} -o json`)).Executions;
  await put("true");
  await admin.run(`fleet freeze put ${name} --window ${name} --from 2020-01-01 --until 2099-01-01`);
  try {
    await page.goto("/windows");
    const row = page.getByRole("region", { name: "Windows" }).getByRole("row", { name });
    const listed = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`)).Windows;
    const { Next, Frozen } = listed.find((w: { Name: string }) => w.Name === name);
    const next = new RegExp(`${new Date(Next * 1000).getUTCFullYear()}-12-31 17:00 UTC$`);
    await expect(row.getByRole("cell")).toHaveText([name, `Frozen by ${Frozen}`, "cron(0 2 1 1 ? *) (Asia/Tokyo)", next, "–"]);
    await expect(page.getByRole("region", { name: "Change freezes" }).getByRole("row", { name })).toContainText("Active");
    await inspect(page, "windows");

    await row.getByRole("link").click();
    await expect(page.getByText(markup)).toBeVisible();
    await expect(page.getByText("node[16-18] (3 hosts)")).toBeVisible();
    const shown = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`));
    await expect(page.getByRole("region", { name: "Next runs" }).locator("td:first-child")).toHaveText(
      shown.Upcoming.map((o: { Start: string }) => new RegExp(`${new Date(o.Start).getUTCFullYear()}-12-31 17:00 UTC$`)),
    );
    const runs = page.getByRole("region", { name: "Runs", exact: true }).locator("tbody tr");
    await confirm(page, "Run now");
    await expect(runs).toContainText(["change freeze"]);

    // What was confirmed is not what would run.
    const dialog = page.getByRole("dialog");
    const runDespiteFreeze = async () => {
      await page.getByRole("button", { name: "Run now" }).click();
      await expect(dialog.locator(".targets")).toHaveText("3 hosts node[16-18]");
      await dialog.getByRole("checkbox").check();
    };
    await runDespiteFreeze();
    await inspect(page, "window-run");
    const { InstanceId } = JSON.parse(await admin.run("fleet node show node17 -o json"));
    await put(`test "$FLEET_NODE_ID" != ${InstanceId}`);
    await dialog.getByRole("button", { name: "Run now" }).click();
    await expect(dialog.getByRole("alert")).toContainText("its latest version is 2, not 1");
    await page.keyboard.press("Escape");
    await expect(page.locator("pre")).toContainText(InstanceId);

    await runDespiteFreeze();
    await dialog.getByRole("button", { name: "Run now" }).click();
    await expect(runs.first().getByRole("cell").nth(1)).toHaveText("Failed");
    await expect(runs.first()).toContainText("2 succeeded, 1 failed (node17)");
    const step = (await history())[0].Steps[0];
    await expect(runs.first().getByRole("link", { name: "command" })).toHaveAttribute("href", `/commands/${step.CommandId}`);
    await expect(runs.first().getByRole("link", { name: "Failed hosts" })).toHaveAttribute("href", "/hosts?q=node17%2C");
    await inspect(page, "window");

    const gate = `${admin.dir}/${name}`;
    await admin.run(`touch ${gate}`);
    await put(`while test -e ${gate}; do sleep 0.1; done`);
    await admin.run(`fleet window run ${name} --detach --ignore-freeze`);
    await page.reload();
    await confirm(page, "Stop");
    await admin.run(`rm ${gate}`);
    await expect(runs.first().getByRole("cell").nth(1)).toHaveText("Cancelled");

    const paused = async () => JSON.parse(await admin.run(`fleet window show ${name} -o json`)).Paused;
    await confirm(page, "Pause");
    expect(await paused()).toBe(true);
    await confirm(page, "Resume");
    expect(await paused()).toBeUndefined();
    await confirm(page, "Delete");
    await expect(page).toHaveURL("/windows");
    await page.goto(`/windows/${name}`);
    await expect(page.getByRole("alert")).toContainText("Not found");
    await expect(runs).toHaveCount(3);
  } finally {
    await admin.run(`rm -f ${name}; fleet freeze rm ${name}; fleet window rm ${name}`);
  }
});

test("a role limits the windows, and one whose owner lost a permission cannot run", async ({ page, admin, logInAs }) => {
  const team = unique("team");
  const other = unique("other");
  const limits = `--label role=db --prefix ${team}`;
  const operator = await admin.operator(team, `--may SendCommand,DefineWindow,SignalExecution ${limits}`);
  await operator.run(`fleet window put ${team}-check --duration 1h --label role=db -- true`);
  await admin.run(`fleet window put ${other} --duration 1h --node node01 -- true`);
  try {
    const { url } = await logInAs(operator);
    await page.goto(`${url}/windows`);
    await expect(page.getByRole("region", { name: "Windows" }).getByRole("link")).toHaveText([`${team}-check`]);
    await page.getByRole("link", { name: `${team}-check` }).click();
    await expect(page.getByText("role=db (5 hosts)")).toBeVisible();
    await admin.run(`fleet role put ${team} --may DefineWindow,SignalExecution --prefix ${team} --replace`);
    await expect(page.locator(".page-head .status")).toHaveText("Cannot run");
    await expect(page.getByText("the window cannot run:")).toContainText("SendCommand");
    expect(await admin.run(`fleet audit ls --kind denial --operator ${team} -o name`)).toBe("");

    await confirm(page, "Run now");
    await expect(page.getByRole("region", { name: "Runs", exact: true }).getByRole("row", { name: "Failed" })).toContainText(
      "SendCommand",
    );
    await page.goto(`${url}/windows/${other}`);
    await expect(page.getByRole("alert")).toContainText("Permission denied");
  } finally {
    await admin.run(`fleet window rm ${team}-check ${other}; fleet operator rm ${team}; fleet role rm ${team}`);
  }
});
