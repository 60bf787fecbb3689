import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Shell } from "./fleet";
import { expect, inspect, test } from "./test";

test("without a quorum, pages show one voter's copy and changes fail", { tag: "@independent" }, async ({ page, logInAs }) => {
  // These voters are separate processes, so that two can be stopped.
  const shell = new Shell(mkdtempSync(join(tmpdir(), "fleet-e2e-")));
  const address = (n: number) => `127.0.33.${n}:${20000 + (process.pid % 10000)}`;
  const enroll = (n: number) => `--enroll-only --data-dir $PWD/h${n} --node-name h${n} --advertise ${address(n)}`;
  const start = (n: number) => shell.start(`fleet agent --data-dir $PWD/h${n} --listen ${address(n)} --advertise ${address(n)}`);
  const online = (n: number) =>
    expect.poll(() => shell.run("fleet node ls --status Online -o name | wc -l").catch(String)).toBe(`${n}\n`);

  await shell.run(`
    mkdir fleet; echo "export FLEET_PARAMETERS=none FLEET_CREDENTIAL=$PWD/credential" >fleet/env; . fleet/env
    fleet init --name acme ${enroll(1)} --root-key root.key --credential credential`);
  const agents = [start(1)];
  try {
    await online(1);
    await shell.run(
      `fleet activation create --limit 2 --token-file token; fleet join ${enroll(2)} --token-file token; fleet join ${enroll(3)} --token-file token`,
    );
    agents.push(start(2), start(3));
    await online(3);
    await shell.run("fleet quorum add h2 h3 --root-key root.key --yes");
    const { url } = await logInAs(shell);
    await expect(page.getByText("3 of 3 voters online").first()).toBeVisible();

    await Promise.all(agents.slice(1).map((a) => a.stop()));
    await expect(page.getByText("No quorum: 1 of 3 voters respond")).toBeVisible({ timeout: 60_000 });
    await inspect(page, "no-quorum");
    await page.goto(`${url}/hosts`);
    await expect(page.locator("tbody td:first-child")).toHaveText(["h1", "h2", "h3"]);
    await expect(page.getByText("No quorum: 1 of 3 voters respond")).toBeVisible();
    await page.getByRole("button", { name: "Connect to h1" }).click();
    await expect(page.getByRole("alert").filter({ hasText: "No quorum" })).toBeVisible({ timeout: 60_000 });

    agents.push(start(2));
    await expect(page.getByText("2 of 3 voters online").first()).toBeVisible({ timeout: 60_000 });
    await expect(page.getByText("one voter's copy")).toBeHidden();
  } finally {
    await Promise.all(agents.map((a) => a.stop()));
    rmSync(shell.dir, { recursive: true });
  }
});
