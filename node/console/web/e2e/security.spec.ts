import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { button, expect, field, inspect, test, unique } from "./test";

test("another origin gets nothing, even with the token", async ({ page, adminConsole: { url, token } }) => {
  const site = createServer((_, response) =>
    response.setHeader("Content-Type", "text/html").end(`<iframe src="${url}/hosts"></iframe>`),
  );
  await once(site.listen(0, "127.0.0.1"), "listening");
  const other = await page.context().newPage();
  const attempt = ([url, token]: readonly [string, string]) =>
    Promise.all([
      fetch(`${url}/api/hosts.search`, { method: "POST", headers: { Authorization: `Bearer ${token}` }, body: "{}" }).then(
        (r) => r.status,
        () => "blocked",
      ),
      new Promise((resolve) => {
        const socket = new WebSocket(`${url.replace("http", "ws")}/api/terminal`, ["fleet", token]);
        socket.onopen = () => resolve("open");
        socket.onerror = () => resolve("blocked");
      }),
    ]);
  try {
    await other.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}/`);
    expect(await other.evaluate(attempt, [url, token] as const)).toEqual(["blocked", "blocked"]);
    expect(other.frames()[1]?.url()).toBe("chrome-error://chromewebdata/");
    expect(await other.evaluate(() => [document.cookie, localStorage.length])).toEqual(["", 0]);

    await page.goto("/hosts");
    expect(await page.evaluate(attempt, [url, token] as const), "from the console's own origin").toEqual([200, "open"]);
  } finally {
    site.close();
    site.closeAllConnections();
  }
});

test("a rebound host name is rejected", async ({ page, adminConsole: { url } }) => {
  expect((await page.goto(url.replace("127.0.0.1", "rebound.test")))?.status()).toBe(421);
  expect((await page.goto(url.replace("127.0.0.1", "localhost")))?.status()).toBe(200);
  await expect(page.getByRole("heading", { name: "Log in to the fleet console" })).toBeVisible();
  await inspect(page, "login");
});

test("the browser refuses to insert HTML or to load from elsewhere", async ({ context }) => {
  const page = await context.newPage();
  await page.goto("/hosts");
  await expect(page.evaluate(() => document.body.insertAdjacentHTML("beforeend", "<b>x</b>"))).rejects.toThrow("TrustedHTML");
  const directive = await page.evaluate(
    () =>
      new Promise((resolve) => {
        document.addEventListener(
          "securitypolicyviolation",
          (e) => e.blockedURI.includes("localhost") && resolve(e.effectiveDirective),
        );
        new Image().src = location.origin.replace("127.0.0.1", "localhost");
      }),
  );
  expect(directive).toBe("img-src");
});

test("the browser is logged in through a private file, once", async ({ page, browser, admin }) => {
  const seen = unique("browser");
  await admin.run(`printf '#!/bin/sh\\necho "$@" >${seen}.new; mv ${seen}.new ${seen}\\n' >${seen}.sh; chmod +x ${seen}.sh`);
  const program = admin.start(`env BROWSER=./${seen}.sh fleet console`);
  try {
    const file = (await admin.run(`until [ -e ${seen} ]; do sleep 0.05; done; cat ${seen}`)).trim();
    const link = (await admin.run(`cat ${new URL(file).pathname}`)).match(/href="(.*?)"/)?.[1] as string;
    await page.goto(file);
    await expect(page.getByRole("heading", { name: "Overview" })).toBeVisible();
    expect(page.url()).toBe(`${new URL(link).origin}/`);
    expect(program.out + program.err).not.toContain("login=");

    const second = await browser.newPage();
    await second.goto(link);
    await expect(second.getByRole("heading", { name: "This login link was already used or has expired" })).toBeVisible();
    await second.close();

    const tab = await page.context().newPage();
    await tab.goto(`${page.url()}hosts`);
    await expect(tab.getByRole("link", { name: "node01", exact: true })).toBeVisible();
    await page.getByRole("button", { name: "Log out" }).click();
    await expect(tab.getByRole("heading", { name: "You are logged out" })).toBeVisible();
  } finally {
    await program.stop();
  }
});

test("an open page does not keep an idle console alive", { tag: "@independent" }, async ({ page, admin, logInAs }) => {
  const { program } = await logInAs(admin, "--idle-timeout 9s");
  await expect(page.getByText("You will be logged out within a minute")).toBeVisible();
  expect(await program.exited).toEqual([0, null]);
  await expect(page.getByRole("heading", { name: "Your console session has ended" })).toBeVisible();
});

test("a scoped operator sees only their hosts, until they are removed", async ({ page, admin, logInAs }) => {
  const name = unique("dba");
  const { url } = await logInAs(await admin.operator(name, "--may SendCommand --label role=db"));
  await page.goto(`${url}/hosts`);
  await expect(page.locator("tbody td:first-child")).toHaveText(["node16", "node17", "node18", "node19", "node20"]);
  await expect(page.getByText("You see only hosts")).toContainText("role=db");
  await inspect(page, "hosts-scoped");

  await admin.run(`fleet operator rm ${name} --yes`);
  await expect(page.getByRole("alert").first()).toBeVisible();
  await expect(page.locator("tbody tr")).toHaveCount(0);
});

test("a tab that missed a new login keeps its own token", async ({ page, adminConsole: { token } }) => {
  await page.goto("/run");
  await expect(field(page, "Script")).toBeVisible();
  await page.evaluate(() => localStorage.setItem("fleet.token", "another")); // a tab gets no event for its own change

  const request = page.waitForRequest("**/api/hosts.search");
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Hosts" }).click();
  expect((await request).headers().authorization === `Bearer ${token}`).toBe(true);
});

test("unsent work survives an expiry and a new login in another tab", async ({ page, adminConsole: { token } }) => {
  const saved = () => page.evaluate(() => JSON.stringify(sessionStorage));
  await page.goto("/run");
  await field(page, "Script").fill("echo unsent");
  await expect.poll(saved).toContain("echo unsent");

  const other = await page.context().newPage();
  await other.route("**/api/status", (route) => route.fulfill({ status: 401, json: {} }));
  await other.goto("/run");
  await expect(field(page, "Script")).toHaveCount(0);
  expect(await saved()).toContain("echo unsent");

  await other.evaluate((token) => localStorage.setItem("fleet.token", token), token);
  await expect(field(page, "Script")).toHaveValue("echo unsent");
});

test("a logout discards the unsent work of a tab that was away", async ({ page, admin, logInAs }) => {
  const saved = () => page.evaluate(() => JSON.stringify(sessionStorage));
  const { url } = await logInAs(admin);
  await page.goto(`${url}/run`);
  await field(page, "Script").fill("echo unsent");
  await expect.poll(saved).toContain("echo unsent");
  await page.goto("about:blank"); // like a closed tab, it keeps its storage and gets no events

  const other = await page.context().newPage();
  await other.goto(`${url}/run`);
  await button(other, "Log out").click();

  await page.goto(`${url}/run`);
  await expect(page.getByRole("heading", { name: "Log in to the fleet console" })).toBeVisible();
  expect(await saved()).not.toContain("echo unsent");
});
