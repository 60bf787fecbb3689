// Shared consoles behind nginx and haproxy.
import { readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { expect, test } from "@playwright/test";
import { type Program, startFleet } from "../fleet";
import { haproxy, nginx } from "../proxies";
import { connect, enter, line } from "../terminal";
import { button } from "../test";

const dir = process.env.SSO_DIR as string;
const tls = `${dir}/server`;
const password = readFileSync(`${dir}/password`, "utf8").trim();

test("a terminal survives silence and a break, behind nginx and behind haproxy with two consoles", async ({ browser }) => {
  const { shell: admin, stop } = await startFleet(2, "--quorum 1");
  const programs: Program[] = [];
  const serve = async (port: number, url: string) => {
    const program =
      admin.start(`fleet console --listen 127.0.0.1:${port} --url ${url} --tls-cert ${tls}.pem --tls-key ${tls}.key \
      --credential console.key --socket fleet/node02/fleet.sock --replay-key fleet/auditor.key`);
    programs.push(program);
    await program.wrote(/serving the shared console/);
  };
  const work = async (url: string, startProxy: () => Promise<Program>, user: string) => {
    const proxy = await startProxy();
    programs.push(proxy);
    const page = await (await browser.newContext({ baseURL: url })).newPage();
    await page.goto("/");
    if (user === "alice") {
      await button(page, "Log in with sso").click();
      await page.locator("[name=login]").fill(user);
    } else await page.getByLabel("User name").fill(user);
    await page.keyboard.press("Tab");
    await enter(page, password);
    await expect(page.locator(".person")).toContainText(user);
    const { id } = await connect(page, "node02");
    await delay(65_000); // longer than either proxy waits
    await enter(page, "echo quiet$((1+1)); sleep 1; seq 3000; echo printed$((1+1))");
    await expect(line(page, "quiet2")).toBeVisible();
    await proxy.stop();
    const status = page.locator(".page-head").getByRole("status");
    await expect(status).toContainText("Reconnecting");
    await delay(3000);
    programs.push(await startProxy());
    await expect(line(page, "printed2")).toBeVisible();
    await enter(page, "exit");
    await expect(status).toContainText("Ended");
    await page.goto(`/sessions/${id}`);
    await expect(page.locator(".page-head .status")).toHaveText("Closed");
    await button(page, "Replay").click();
    await expect(page.getByRole("slider")).toBeVisible();
    await page.context().close();
  };
  try {
    const [balanced, plain] = ["https://localhost:18443", "https://localhost:18444"];
    await admin.run(`
      fleet role put staff --may StartSession,ReplaySession
      fleet param put /sso/bind --secret --file ${dir}/password
      fleet role put console --may CreateLease --may GetSecrets --path /sso/
      fleet operator add console --role console --role staff --new console.key
      fleet sso put sso --issuer https://localhost:19443 --client-id fleet --ca ${dir}/ca.pem --group web-team=staff
      fleet sso put ldap --ldap ldap://localhost:13389 --base-dn dc=example,dc=org --bind-dn cn=reader,dc=example,dc=org \
        --bind-password /sso/bind --console console --console-url ${plain} --ca ${dir}/ca.pem --group db-team=staff`);
    await Promise.all([serve(18451, balanced), serve(18452, balanced), serve(18453, plain)]);
    await Promise.all([
      work(balanced, () => haproxy(admin, tls, 18443, [18451, 18452]), "alice"),
      work(plain, () => nginx(admin, tls, 18444, 18453), "bob"),
    ]);
  } finally {
    await Promise.all(programs.map((p) => p.stop()));
    await stop();
  }
});
