import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { type Program, Shell } from "./fleet";
import { expect, inspect, openPage, test } from "./test";

const banner = (page: Page) => page.locator(".outdated");

/** The time within which every page must say that it is not current. It is a timer's deadline, not a speed. */
const promised = { timeout: 10_000 };

/** Returns the colors of the marks that say "online" or "healthy". */
const healthyColors = (page: Page) =>
  page.locator("main .good").evaluateAll((all) => [...new Set(all.map((e) => getComputedStyle(e).getPropertyValue("--mark")))]);

test("every page says when the voters are lost, and is current again when they return", { tag: "@independent" }, async ({
  page,
  logInAs,
}) => {
  // These voters are separate processes, so that they can be stopped.
  const shell = new Shell(mkdtempSync(join(tmpdir(), "fleet-e2e-")));
  const address = (n: number) => `127.0.33.${n}:${20000 + (process.pid % 10000)}`;
  const enroll = (n: number) => `--enroll-only --data-dir $PWD/h${n} --node-name h${n} --advertise ${address(n)}`;
  const agents: Program[] = [];
  const start = (n: number) => {
    const agent = shell.start(`fleet agent --data-dir $PWD/h${n} --listen ${address(n)} --advertise ${address(n)}`);
    agents.push(agent);
    return agent;
  };
  const online = (n: number) =>
    expect.poll(() => shell.run("fleet node ls --status Online -o name | wc -l").catch(String)).toBe(`${n}\n`);

  await shell.run(`
    mkdir fleet; echo "export FLEET_PARAMETERS=none FLEET_CREDENTIAL=$PWD/credential" >fleet/env; . fleet/env
    fleet init --name acme ${enroll(1)} --root-key root.key --credential credential`);
  const first = start(1);
  try {
    await online(1);
    await shell.run(
      `fleet activation create --limit 2 --token-file token; fleet join ${enroll(2)} --token-file token; fleet join ${enroll(3)} --token-file token`,
    );
    const others = [start(2), start(3)];
    await online(3);
    await shell.run("fleet quorum add h2 h3 --root-key root.key --yes");
    const { url } = await logInAs(shell);
    await expect(page.getByText("3 of 3 voters online").first()).toBeVisible();
    await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
    const green = await healthyColors(page);
    expect(green).toHaveLength(1);

    await test.step("voters that hang, as behind a broken network", async () => {
      for (const agent of agents) agent.child.kill("SIGSTOP");
      await expect(banner(page)).toContainText("Not up to date", promised);
      expect(await healthyColors(page)).not.toContain(green[0]);
      await inspect(page, "no-answer");

      for (const agent of agents) agent.child.kill("SIGCONT");
      await expect(banner(page)).toHaveCount(0, { timeout: 60_000 });
    });

    await test.step("without a quorum, pages show one voter's copy and changes fail", async () => {
      await Promise.all(others.map((agent) => agent.stop()));
      await expect(banner(page)).toBeVisible(promised);
      await expect(banner(page)).toContainText("No quorum: 1 of 3 voters respond", { timeout: 60_000 });
      await inspect(page, "no-quorum");

      await page.goto(`${url}/hosts`);
      await expect(page.locator("tbody td:first-child")).toHaveText(["h1", "h2", "h3"]);
      await expect(banner(page)).toContainText("No quorum: 1 of 3 voters respond");
      await page.getByRole("button", { name: "Connect to h1" }).click();
      await expect(page.getByRole("alert").filter({ hasText: "No quorum" })).toBeVisible({ timeout: 60_000 });
    });

    await test.step("without any voter, no page claims to show a voter's copy", async () => {
      await first.stop();
      await openPage(page, "Commands");
      await expect(banner(page)).toContainText("Not up to date", { timeout: 60_000 });
      await expect(page.getByText("one voter's copy")).toHaveCount(0);
    });

    start(1);
    start(2);
    await expect(page.getByText("2 of 3 voters online").first()).toBeVisible({ timeout: 60_000 });
    await expect(banner(page)).toHaveCount(0);
  } finally {
    for (const agent of agents) agent.child.kill("SIGCONT");
    await Promise.all(agents.map((agent) => agent.stop()));
    rmSync(shell.dir, { recursive: true });
  }
});
