import { existsSync, readFileSync } from "node:fs";
import { connect, enter, line, screen } from "./terminal";
import { button, expect, field, inspect, markup, shownCommand, test, unique } from "./test";

test("filters list the same sessions as the command that they show", async ({ page, admin, logInAs }) => {
  const name = unique("visitor");
  const visitor = await admin.operator(name, "--may StartSession --label role=web");
  await visitor.run(`
    fleet exec node12 --reason 'check disk space' -- df -h /
    fleet exec node13 --reason '${markup}' -- false || true`);
  const hosts = page.locator("tbody td:nth-child(2)");
  await page.goto(`/sessions?operator=${name}`);
  for (const [label, text, want] of [
    ["Since", "1 h ago", ["node13", "node12"]],
    ["Host", " node12 ", ["node12"]],
    ["Account", "deploy", []],
  ] as const) {
    await page.getByLabel(label, { exact: true }).fill(text);
    await page.keyboard.press("Enter");
    await expect.poll(() => shownCommand(page)).toContain(text.trim());
    await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
    await expect(hosts).toHaveText(want);
    const listed = await admin.run(`${await shownCommand(page)} -o name`);
    const ids = listed.split("\n").filter(Boolean);
    expect(ids).toHaveLength(want.length);
    for (const [i, id] of ids.entries()) {
      await expect(page.locator("tbody td:first-child a").nth(i)).toHaveAttribute("href", `/sessions/${id}`);
    }
    if (want.length < 2) continue;
    await expect(page.getByText(markup)).toBeVisible();
    await inspect(page, "sessions");
  }
  await page.goto(`/sessions?operator=${name}&limit=1`);
  await page.getByRole("button", { name: "Load more" }).click();
  await expect(hosts).toHaveCount(2);
  await page.goto("/sessions?until=soon");
  await expect(page.getByRole("alert")).toContainText(/invalid .* "soon"/);

  await page.goto("/hosts/node12/history");
  await expect(page.getByRole("row").filter({ hasText: name }).filter({ hasText: "exec df -h /" })).toHaveCount(1);

  const keyless = await logInAs(visitor);
  await page.goto(`${keyless.url}/sessions/last`);
  await expect(page.locator(".facts")).toBeVisible();
  await expect(page.getByRole("button", { name: "Replay" })).toHaveCount(0);
  const shown = JSON.parse(await visitor.run(`${await shownCommand(page)} -o json`));
  await expect(page.locator(".output")).toHaveText(shown.Did.join("\n"));
  await expect(page.locator(".facts")).toContainText(`Person${name}AccountrootHostnode13Reason${markup}`);
  await expect(page.locator(".facts")).toContainText("Exit code1");

  await admin.run(`
    fleet session recording put ${name} --label ${name}=none --new-key ${name}.key
    fleet session recording rm ${name}`);
  await page.goto(`${(await logInAs(admin)).url}/sessions/${shown.CommandId}`);
  await expect(page.getByText("The console has no key to decrypt recordings")).toBeVisible();
  const wrong = await logInAs(admin, `--identity ${name}.key`);
  await page.goto(`${wrong.url}/sessions/${shown.CommandId}`);
  await page.getByRole("button", { name: "Replay" }).click();
  await expect(page.getByRole("alert")).toContainText("this recording is not encrypted to the console's key");
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});

test("an open session can be killed and then replayed", async ({ page, admin }) => {
  const { id, pid } = await connect(page, "node14");
  await enter(page, "clear; seq 100; ls -l --color /usr; echo größe-$((6*7))");
  await expect(line(page, "größe-42")).toBeVisible();
  await page.getByRole("link", { name: `Session ${id.slice(0, 8)}` }).click();
  await page.getByRole("button", { name: "Kill session" }).click();
  const dialog = page.getByRole("dialog", { name: "Kill the session on node14?" });
  await expect(dialog).toBeVisible();
  expect(existsSync(`/proc/${pid}`)).toBe(true);
  await dialog.getByRole("button", { name: "Kill", exact: true }).click();
  await expect(page.locator(".facts")).toContainText("An operator killed the session.");
  await expect.poll(() => existsSync(`/proc/${pid}`)).toBe(false);
  await expect(page.getByRole("button", { name: "Kill session" })).toHaveCount(0);

  await expect(screen(page)).toHaveCount(0);
  await page.getByRole("button", { name: "Replay" }).click();
  await page.getByRole("button", { name: "8×" }).click();
  await expect(line(page, "größe-42")).toBeVisible();
  await expect(page.getByRole("button", { name: "Play", exact: true })).toBeVisible();
  await expect(line(page, "größe-42"), "the newest line of a tall recording").toBeInViewport();
  await inspect(page, "session");
  const replay = await page.getByText(/^fleet session replay/).innerText();
  expect(await admin.run(`${replay.replace("FILE", "fleet/auditor.key")} --speed 0`)).toContain("größe-42");

  const listed = page.getByRole("link", { name: id.slice(0, 8) });
  await page.goto("/commands?node=node14");
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
  await expect(listed).toHaveCount(0);
  await page.getByLabel("Include sessions").check();
  await expect(listed).toHaveAttribute("href", `/sessions/${id}`);
});

test("a transcript shows what was on the screen as text, and can be searched", async ({ page, admin }) => {
  const long = `wrapped-${"0123456789".repeat(30)}-end`;
  const { id } = await connect(page, "node16");
  await enter(page, "echo $((6*7))-draft");
  await expect(line(page, "42-draft")).toBeVisible();
  await page.keyboard.press("ArrowUp");
  for (const _ of "draft") await page.keyboard.press("Backspace");
  await enter(page, "edited");
  await expect(line(page, "42-edited")).toBeVisible();
  await enter(
    page,
    `echo ${long}; printf '\\033[?1049hpaged-%s\\033[?1049lhidden-%s\\r%s\\342\\200\\256.\\n' 1 2 '${markup}'; exit`,
  );
  await expect.poll(() => admin.run(`fleet session show ${id} -o json`)).toContain('"ExitCode": 0');

  await page.goto(`/sessions/${id}`);
  await button(page, "Show transcript").click();
  const lines = page.getByRole("region", { name: "Lines of the transcript" });
  await expect(lines).toContainText(/\d\d:\d\d:\d\d\S* +screen +\$ echo \$\(\(6\*7\)\)-edited\n/);
  for (const text of [`screen ${long}`, "screen paged-1", "erased hidden-2", `screen ${markup}\\u202e.`]) {
    await expect(lines).toContainText(text);
  }
  await expect(lines.locator("img, b")).toHaveCount(0);
  await inspect(page, "session-transcript");

  await field(page, "Lines that contain").fill("HIDDEN-2");
  await button(page, "Search").click();
  await expect(page.getByText("1 matching line.")).toBeVisible();
  await expect(lines).toHaveText(/^\S+ \S+ +erased +hidden-2\s*$/);
  const command = await page.getByText(/^fleet session replay .* --search/).innerText();
  expect(await admin.run(command.replace("FILE", "fleet/auditor.key"))).toMatch(/^\S+ \S+ +erased +hidden-2\s*$/);

  // A download has every line, not only the matches.
  const download = page.waitForEvent("download");
  await button(page, "Download transcript").click();
  expect(readFileSync(await (await download).path(), "utf8")).toContain("$ echo $((6*7))-edited\n");
});

test("the player pauses, seeks and skips pauses", async ({ page, admin }) => {
  await admin.run("fleet exec node15 -- sh -c 'echo one$((1)); sleep 2; echo two$((2))'");
  await page.clock.install();
  await page.goto("/sessions/last");
  const [position, skip] = [page.getByRole("slider"), page.getByLabel("Skip pauses")];
  await page.getByRole("button", { name: "Replay" }).click();
  await expect(line(page, "two2")).toBeVisible();
  await page.getByRole("button", { name: "Play", exact: true }).waitFor();

  await page.clock.pauseAt(Date.now() + 60_000);
  const end = Number(await position.getAttribute("max"));
  const playFor = async (ms: number) => {
    await position.fill(String(Math.round(end * 10 - 19) / 10)); // in the pause
    await page.clock.runFor(ms);
    return Number(await position.inputValue());
  };
  expect(await playFor(1500)).toBe(end);
  await skip.uncheck();
  expect(await playFor(1500)).toBeLessThan(end);
  await page.getByRole("button", { name: "2×" }).click();
  expect(await playFor(1500)).toBe(end);

  await playFor(0);
  await page.getByRole("button", { name: "Pause" }).click();
  await page.clock.runFor(5000);
  await page.clock.resume();
  await expect(line(page, "one1")).toBeVisible();
  await expect(line(page, "two2")).toHaveCount(0);
  await position.press("End");
  await expect(line(page, "two2")).toBeVisible();
});
