// The fixtures and checks that all specs share.

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { test as base, expect, type Locator, type Page } from "@playwright/test";
import axe from "axe-core";
import { type Program, Shell } from "./fleet";
import { jargonOn } from "./jargon";

export { expect };

/** Text that must be displayed as it is. */
export const markup = `<img src=x onerror=alert(1)><b>"bold"</b>`;

/** Returns a name that no earlier run has used. */
export const unique = (prefix: string) => `${prefix}-${randomBytes(3).toString("hex")}`;

interface Fixtures {
  /** Logs the page in to a new console, and returns it. Use url for page.goto. */
  logInAs(shell: Shell, flags?: string): Promise<{ url: string; program: Program }>;
}

interface WorkerFixtures {
  /** The administrator of the shared fleet. */
  admin: Shell;
  adminConsole: { url: string; token: string };
}

/** In each test, page is logged in as the administrator, and page.goto takes a path. */
export const test = base.extend<Fixtures, WorkerFixtures>({
  // biome-ignore lint/correctness/noEmptyPattern: Playwright requires a destructuring pattern
  admin: [({}, use) => use(new Shell(process.env.FLEET_E2E_DIR as string)), { scope: "worker" }],
  adminConsole: [
    async ({ admin }, use) => {
      const { program, link, url } = await admin.console("--identity fleet/auditor.key");
      const headers = { Origin: url, Authorization: `Bearer ${link.split("#login=")[1]}` };
      const { Token } = await (await fetch(`${url}/api/login`, { method: "POST", headers })).json();
      await use({ url, token: Token });
      await program.stop();
    },
    { scope: "worker" },
  ],
  baseURL: ({ adminConsole }, use) => use(adminConsole.url),
  storageState: ({ adminConsole: { url, token } }, use) =>
    use({ cookies: [], origins: [{ origin: url, localStorage: [{ name: "fleet.token", value: token }] }] }),
  page: async ({ page }, use) => {
    const faults: string[] = [];
    page.on("pageerror", (e) => faults.push(String(e)));
    page.on("console", (m) => /Content.Security.Policy|Trusted/i.test(m.text()) && faults.push(m.text()));
    page.on(
      "request",
      (r) => !/^(data:|blob:|file:|http:\/\/(127\.0\.0\.1|localhost|rebound\.test):)/.test(r.url()) && faults.push(r.url()),
    );
    await use(page);
    expect(faults, "exceptions, policy violations and outside requests").toEqual([]);
  },
  logInAs: async ({ page }, use) => {
    const started: Program[] = [];
    await use(async (shell, flags) => {
      const { program, link, url } = await shell.console(flags);
      started.push(program);
      await page.goto(link);
      await expect(page.getByRole("navigation", { name: "Main" })).toBeVisible();
      return { url, program };
    });
    await Promise.all(started.map((p) => p.stop()));
  },
});

/** Returns the command line that the current view shows. */
export const shownCommand = (page: Page) => page.locator(".page:visible > .command code").innerText();

export const button = (page: Page | Locator, name: string) => page.getByRole("button", { name, exact: true });
export const field = (page: Page | Locator, name: string) => page.getByLabel(name, { exact: true });
export const rows = (page: Page, table: string) => page.getByRole("region", { name: table, exact: true }).locator("tbody tr");

/** Opens a page from the menu. If it is in a closed group, that group is opened first. */
export async function openPage(page: Page, name: string): Promise<void> {
  const menu = page.getByRole("navigation", { name: "Main" });
  const link = page.getByRole("link", { name: new RegExp(`^${name} ?\\d*$`), includeHidden: true }); // a count may follow
  await menu.locator(link).waitFor({ state: "attached" });

  const closedGroup = menu.locator(".menu-group", { has: link }).getByRole("button", { expanded: false });
  if (await closedGroup.count()) await closedGroup.click();
  await menu.locator(link).click();
}

/** Presses a button, and then the one that confirms its dialog. */
export async function confirm(page: Page, name: string, verb = name): Promise<void> {
  await button(page, name).click();
  await button(page.getByRole("dialog"), verb).click();
  await expect(page.getByRole("dialog")).toHaveCount(0);
}

async function violations(page: Page, options: axe.RunOptions): Promise<string[]> {
  if (await page.evaluate(() => !("axe" in window))) await page.evaluate(axe.source);
  const { violations } = await page.evaluate((o) => (window as unknown as { axe: typeof axe }).axe.run(o), {
    ...options,
    resultTypes: ["violations" as const],
  });
  return violations
    .filter((v) => v.impact === "serious" || v.impact === "critical")
    .flatMap((v) => v.nodes.slice(0, 3).map((n) => `${v.id}: ${n.html.slice(0, 160)}: ${n.failureSummary}`));
}

/**
 * Checks the current view with axe in both themes, that it shows no flag or internal name, and that it fits a phone.
 * If SCREENSHOTS names a directory, it also saves NAME.png, NAME-dark.png and NAME-narrow.png.
 */
export async function inspect(page: Page, name: string): Promise<void> {
  const shoot = async (suffix: string) => {
    if (process.env.SCREENSHOTS) await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}${suffix}.png`) });
  };
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
  await shoot("");
  expect.soft(await jargonOn(page), `flags and internal names on ${name}`).toEqual([]);
  expect.soft(await violations(page, {}), `axe on ${name}`).toEqual([]);
  await page.emulateMedia({ colorScheme: "dark" });
  await shoot("-dark");
  expect.soft(await violations(page, { runOnly: ["color-contrast"] }), `axe on ${name}, dark`).toEqual([]);
  await page.emulateMedia({ colorScheme: "light" });
  const size = page.viewportSize() as { width: number; height: number };
  await page.setViewportSize({ width: 390, height: 800 });
  await expect.poll(() => page.evaluate(() => document.documentElement.scrollWidth), `width of ${name}`).toBeLessThanOrEqual(390);
  await shoot("-narrow");
  await page.setViewportSize(size);
}
