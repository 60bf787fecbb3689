import { expect, inspect, markup, shownCommand, test, unique } from "./test";

test("an association shows its hosts by status, and is run, paused and deleted", async ({ page, admin, logInAs }) => {
  const name = unique("motd");
  const idOf = async (host: string) => JSON.parse(await admin.run(`fleet node show ${host} -o json`)).InstanceId;
  const script = `case $FLEET_NODE_ID in
${await idOf("node17")}) echo "disk full" >&2; exit 3;;
${await idOf("node18")}) echo "would change: /srv/motd";; esac`;
  const put = `fleet state put ${name} --label role=db --schedule 'rate(1 day)' --description '${markup}' --concurrency 5 --replace`;
  await admin.run(`${put} --canary node16 --max-errors 1 -- '${script}' || test $? = 2`);
  try {
    await page.goto("/associations");
    const row = page.getByRole("row", { name });
    await expect(row.getByRole("cell")).toHaveText([name, "Needs attention", "3", "0", "1", "1", "0", "Every day", ""]);
    expect(await admin.run(`${await shownCommand(page)} | grep ${name}`)).toContain(
      "3 in sync, 0 corrected, 1 drifted, 1 failed, 0 unknown",
    );
    await inspect(page, "associations");

    await row.getByRole("link").click();
    const groups = page.getByRole("region", { name: "Hosts by status" });
    await expect(groups.getByRole("link")).toHaveText(["node17", "node18", "node16", "node19", "node20"]);
    await expect(groups.locator(".status")).toHaveText(["Failed", "Drifted", "In sync"]);
    await expect(groups.getByRole("row", { name: "node18" })).toContainText("/srv/motd");
    await expect(page.getByText(markup)).toBeVisible();
    await inspect(page, "association");
    expect(await admin.run(await shownCommand(page))).toMatch(
      /^failed +1 +node17 .*\ndrifted +1 +node18 .*\nin sync +3 +node\[16,19-20\]/m,
    );

    await groups.getByRole("link", { name: "node17" }).click();
    await expect(page.locator("pre")).toContainText("disk full");
    expect(await admin.run(await shownCommand(page))).toContain(await page.locator("pre").innerText());
    await inspect(page, "association-host");
    await page.goto("/hosts/node18/state");
    await expect(row.locator(".status")).toHaveText("Drifted");
    await expect(row).toContainText("/srv/motd");
    await row.getByRole("link", { name }).click();

    const dialog = page.getByRole("dialog");
    const confirm = async (verb: string) => {
      await page.getByRole("button", { name: verb, exact: true }).click();
      await expect(dialog.locator(".targets")).toHaveText("5 hosts node[16-20]");
      await dialog.getByRole("button", { name: verb }).click();
      await expect(dialog).toHaveCount(0);
    };
    const rollouts = page.getByRole("region", { name: "Rollouts" }).locator("tbody tr");
    await confirm("Run now");
    await expect(rollouts).toContainText(["4 succeeded, 1 failed (node17)", "4 succeeded, 1 failed (node17)"]);
    await confirm("Pause");
    expect(JSON.parse(await admin.run(`fleet state show ${name} -o json`)).Paused).toBe(true);
    await confirm("Resume");

    await admin.run(`${put} -- false || test $? = 2`);
    await page.reload();
    await expect(page.getByText("Rollout of version 2 failed")).toBeVisible();

    const { url } = await logInAs(await admin.operator(name, `--may Read,SignalExecution --label role=web --prefix ${name}`));
    await page.goto(`${url}/associations/${name}`);
    await expect(page.getByText("This association has no hosts that you can read")).toBeVisible();
    await page.getByRole("button", { name: "Run now" }).click();
    await expect(dialog.getByText("Other hosts may be affected too")).toContainText("role=web");
    expect(await admin.run(`fleet audit ls --kind denial --operator ${name} -o name`)).toBe("");
    await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);

    await page.goto(`/associations/${name}`);
    await confirm("Delete");
    await expect(page).toHaveURL("/associations");
    expect(await admin.run("fleet state ls -o name")).not.toContain(name);
  } finally {
    await admin.run(`fleet state rm ${name}`);
  }
});
