import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { connect, enter, line, ready, screen } from "./terminal";
import { expect, inspect, markup, shownCommand, test, unique } from "./test";

const tabs = (page: Page) => page.getByRole("navigation", { name: "Terminals" }).locator("button:not(.icon)");
const exits = (pid: number) => expect.poll(() => existsSync(`/proc/${pid}`), `process ${pid}`).toBe(false);

async function paste(page: Page, text: string): Promise<void> {
  await page.evaluate((t) => navigator.clipboard.writeText(t), text);
  await page.keyboard.press("Control+Shift+V");
}

test("one click opens a shell, and tabs stay open until they are closed", async ({ page, admin }) => {
  const first = await connect(page, "node05");
  await expect(page.getByText("Recorded", { exact: true })).toBeVisible();
  for (const size of [
    { width: 700, height: 500 },
    { width: 1360, height: 860 },
  ]) {
    const rows = screen(page).locator("> div");
    const before = await rows.count();
    await page.setViewportSize(size);
    await expect(rows).not.toHaveCount(before);
    await expect(async () => {
      await enter(page, `clear; set -- $(stty size); printf "%$2s" | tr ' ' x; echo "rows=$1"`);
      // Exactly one full row of x precedes the answer.
      await expect(rows.nth(1)).toHaveText(`rows=${await rows.count()}`, { timeout: 2000 });
    }).toPass();
  }

  await page.getByRole("link", { name: "New terminal" }).click();
  await page.getByLabel("Host", { exact: true }).fill(" root@node05 ");
  await page.getByLabel("Reason").fill(markup);
  await inspect(page, "terminals-new");
  await page.getByLabel("Reason").press("Enter");
  const second = await ready(page);
  await expect(tabs(page)).toHaveText(["root@node05", "root@node05 (2)"]);
  await admin.run(`echo true | ${await shownCommand(page)}`);
  for (const session of [second.id, "last"])
    expect(JSON.parse(await admin.run(`fleet session show ${session} -o json`))).toMatchObject({
      Name: "node05",
      Reason: markup,
    });
  await enter(page, "clear; ls -l --color /usr; df -h /");
  await expect(screen(page)).toContainText("Mounted on");
  await inspect(page, "terminals");

  await page.keyboard.press("Alt+Shift+ArrowLeft");
  await expect(tabs(page).first()).toHaveAttribute("aria-current", "true");
  await page.keyboard.press("Alt+Shift+ArrowUp");
  await expect(tabs(page).first()).toBeFocused();
  await page.keyboard.type("gh");
  await page.getByRole("link", { name: "Terminals 2" }).click();
  await expect(page.locator(".xterm:visible textarea")).toBeFocused();
  await page.keyboard.type("echo pid=$$\n");
  await expect(line(page, `pid=${first.pid}`)).toBeVisible();

  const warning = page.waitForEvent("dialog");
  await page.evaluate(() => void setTimeout(() => location.reload()));
  expect((await warning).type()).toBe("beforeunload");
  await (await warning).dismiss();

  await enter(page, "exit 3");
  await expect(page.getByText("The shell exited with code 3.")).toBeVisible();
  await page.getByRole("button", { name: "Reconnect" }).click();
  const third = await ready(page);
  await admin.run(`fleet session kill ${third.id}`);
  await expect(page.getByText("An operator killed the session.")).toBeVisible();
  await page.getByRole("button", { name: "Close root@node05 (2)" }).click();
  await page.getByRole("button", { name: "Back" }).click();
  await page.getByRole("button", { name: "Close root@node05", exact: true }).click(); // it has ended, so nothing asks
  await expect(tabs(page)).toHaveText(["root@node05"]);
  expect(existsSync(`/proc/${second.pid}`)).toBe(true);
  await page.getByRole("button", { name: "Close root@node05" }).click();
  await page.getByRole("dialog", { name: "Close root@node05?" }).getByRole("button", { name: "Disconnect" }).click();
  await exits(second.pid);
});

test("text arrives whole in both directions, and output controls only the screen", async ({ page, admin }) => {
  const file = join(admin.dir, unique("paste"));
  await connect(page, "node06");
  await enter(page, String.raw`printf 'split\342\202'; read -s; printf '\254\n'`);
  await expect(line(page, "split")).toBeVisible();
  await page.keyboard.press("Enter");
  await line(page, "split€").dblclick({ position: { x: 10, y: 5 }, force: true });
  await page.keyboard.press("Control+Shift+C");
  expect(await page.evaluate(() => navigator.clipboard.readText())).toBe("split€");

  await enter(page, String.raw`printf '\e]52;c;eA==\a\e]0;root@db1\a\e]8;;http://localhost:1/\alink\e]8;;\a\n'`);
  await expect(line(page, "link")).toBeVisible();
  await expect(screen(page).locator("[class*=xterm-underline]")).toHaveCount(0);
  expect(await page.evaluate(() => navigator.clipboard.readText())).toBe("split€");
  await expect(tabs(page)).toHaveText(["root@node06"]);

  await enter(
    page,
    String.raw`stty -echo; printf '\r\360\237\230\200\e[6n'; IFS=';' read -d R _ c; stty echo; echo; echo column=$c`,
  );
  await expect(line(page, "column=3")).toBeVisible();

  const large = "größer 🙂 als das Fenster\n".repeat(120_000);
  const sent = `\x1b[200~␛[201~${large.replaceAll("\n", "\r")}\x1b[201~`;
  const read = `head -c ${Buffer.byteLength(sent)} >${file}`;
  await enter(page, String.raw`clear; stty raw -echo; printf '\e[?2004hwaiting\r\n'; ${read}; stty sane; echo pasted`);
  await expect(line(page, "waiting")).toBeVisible();
  await paste(page, `\x1b[201~${large}`);
  await expect(line(page, "pasted")).toBeVisible();
  expect(readFileSync(file, "utf8") === sent).toBe(true);

  // Full-screen programs use the second screen.
  await enter(page, String.raw`printf '\e[?1049h\e[Hsecond\n'; read; printf '\e[?1049l'`);
  await expect(screen(page)).toHaveText("second");
  await page.keyboard.press("Enter");
  await expect(line(page, "pasted")).toBeVisible();
});

test("a flood waits for the page, and Ctrl-C does not wait for the flood", async ({ page }) => {
  // This withholds the page's confirmations, as a busy browser would.
  const held: (() => void)[] = [];
  let holding = false;
  let ahead = 0;
  let mostAhead = 0;
  let announce = (_event: object) => {};
  await page.routeWebSocket(/\/api\/terminal$/, (browser) => {
    const server = browser.connectToServer();
    announce = (event) => browser.send(JSON.stringify({ Event: event }));
    server.onMessage((m) => {
      if (typeof m !== "string") mostAhead = Math.max(mostAhead, ++ahead);
      browser.send(m);
    });
    browser.onMessage((m) => {
      const confirm = () => {
        ahead--;
        server.send(m);
      };
      if (m !== `{"Shown":true}`) server.send(m);
      else if (holding) held.push(confirm);
      else confirm();
    });
  });
  await connect(page, "node07");
  await enter(page, `bash -c 'echo "flood=$$."; read; exec yes ${"y".repeat(100)}'`);
  await expect(screen(page)).toContainText(/flood=\d+\./);
  const flood = Number((await screen(page).innerText()).match(/flood=(\d+)\./)?.[1]);
  holding = true;
  await page.keyboard.press("Enter");
  await expect.poll(() => held.length).toBe(8);
  await page.keyboard.press("Control+C");
  await exits(flood);
  holding = false;
  for (const confirm of held) confirm();
  await enter(page, "echo interrupted");
  await expect(line(page, "interrupted")).toBeVisible();
  expect(mostAhead).toBe(8);

  // TestSilence covers when the server sends these.
  const status = page.getByRole("status").filter({ hasText: "Session" });
  announce({ Silent: true });
  await expect(status).toContainText("Not responding");
  announce({ Silent: false });
  await expect(status).toContainText("Open");
});

test("closing a tab, logging out and stopping the console end the session", async ({ page, admin, logInAs }) => {
  const { url } = await logInAs(admin);
  let confirmed = 0;
  page.on("websocket", (s) => s.on("framereceived", ({ payload }) => payload.includes("Typed") && confirmed++));
  const stuck = await connect(page, "node08", url);
  await enter(page, "stty raw -echo; echo stuck; exec sleep 600");
  await expect(line(page, "stuck")).toBeVisible();
  await paste(page, "x".repeat(4 << 20));
  await expect.poll(() => confirmed, "the 2 MiB that the host buffers").toBeGreaterThanOrEqual(64);
  await page.getByRole("button", { name: "Close root@node08" }).click();
  await page.getByRole("button", { name: "Disconnect" }).click();
  await exits(stuck.pid);

  const loggedOut = await connect(page, "node08", url);
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Log out" }).click();
  await exits(loggedOut.pid);

  const next = await logInAs(admin);
  const stopped = await connect(page, "node08", next.url);
  await next.program.stop();
  await exits(stopped.pid);
  await expect(page.getByRole("button", { name: "Reconnect" })).toBeVisible();
});

test("a link only fills in the form, and a limited operator is offered their account", async ({ page, admin, logInAs }) => {
  const name = unique("shell");
  const visitor = await admin.operator(name, "--may StartSession --label role=web --account nobody");
  const { url } = await logInAs(visitor);
  await page.goto(`${url}/terminals?host=node09&user=root`);
  await expect(page.getByLabel("Host", { exact: true })).toHaveValue("node09");
  await expect(tabs(page)).toHaveCount(0);
  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await expect(page.getByRole("alert")).toContainText("allows it only as nobody");
  await inspect(page, "terminals-denied");
  await page.getByRole("button", { name: "Connect as nobody" }).click();
  // The account has no shell, so these sessions end at once.
  await expect(page.getByRole("link", { name: /^Session \w{8}$/ })).toBeVisible();
  await page.getByRole("link", { name: "Hosts" }).click();
  await page.getByRole("button", { name: "Connect to node10" }).click();
  await expect(tabs(page)).toHaveText(["nobody@node09", "nobody@node10"]);

  await page.getByRole("link", { name: "Change account or reason" }).click();
  await expect(page.getByLabel("Host", { exact: true })).toHaveValue("node10");
  await expect(page.getByLabel("Account")).toHaveValue("nobody");

  await admin.run(`fleet operator put ${name} --may StartSession:nobody`);
  const listed = await logInAs(visitor);
  await page.goto(`${listed.url}/hosts`);
  await page.getByRole("button", { name: "Connect to node16" }).click();
  await expect(tabs(page)).toHaveText(["nobody@node16"]);
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});

test("a phone has keys for Tab, Ctrl, Esc and the arrows", async ({ page }) => {
  await connect(page, "node11");
  await page.setViewportSize({ width: 390, height: 800 });
  const press = (name: string) => page.getByRole("group", { name: "Keys" }).getByRole("button", { name }).click();

  // In raw mode, od shows each byte that arrives.
  await enter(page, "clear; stty raw -echo; echo $((6*7)); head -c 7 | od -An -tx1; stty sane");
  await expect(line(page, "42")).toBeVisible();
  for (const key of ["Esc", "Tab", "Up", "Ctrl"]) await press(key);
  await page.keyboard.type("cc");
  await expect(screen(page)).toContainText("1b 09 1b 5b 41 03 63");
  await inspect(page, "terminal-keys");
});
