// The console's benchmark: make bench-console. It checks what the pages show, but not their speed.
import { type Browser, expect, type Page, test } from "@playwright/test";
import { openPage } from "../e2e/test";
import { type Host, type LargeFleet, withLargeFleet } from "./largefleet";
import { type Paint, paintAfter, watchPaints } from "./paint";

const size = Number(process.env.HOSTS || 10_000);
const rounds = Number(process.env.ROUNDS || 5);

const searches: { kind: string; text: string; matches(host: Host): boolean }[] = [
  { kind: "name", text: "fra-web-001", matches: (h) => h.name.startsWith("fra-web-001") },
  { kind: "label", text: "env=prod", matches: (h) => h.facts.includes("env=prod") },
  { kind: "node set", text: "*-db-*,fra-web-[0001-0030]", matches: (h) => /-db-|^fra-web-00([0-2].|30)/.test(h.name) },
  // Most of these names do not exist.
  { kind: "sparse node set", text: "fra-web-[0001-5000]", matches: (h) => h.name.startsWith("fra-web-") },
];

const figures = new Map<string, { unit: string; target?: number; values: number[] }>();

function record(name: string, value: number, target?: number, unit = "ms"): void {
  figures.set(name, { unit, target, values: [...(figures.get(name)?.values ?? []), value] });
}

function printFigures(): void {
  const line = (name: string, ...cells: string[]) => console.log(name.padEnd(48) + cells.map((c) => c.padStart(10)).join(""));
  line(`\n${size} hosts, ${rounds} rounds`.padEnd(49), "samples", "median", "worst", "target");
  for (const [name, { unit, target, values }] of figures) {
    const sorted = values.toSorted((a, b) => a - b);
    const median = ((sorted[(sorted.length - 1) >> 1] ?? 0) + (sorted[sorted.length >> 1] ?? 0)) / 2;
    const cells = [median, sorted.at(-1), target].map((n) => (n === undefined ? "" : `${n.toFixed()} ${unit}`));
    line(name, String(values.length), ...cells);
  }
}

function expectHosts(paint: Paint, hosts: Host[]): void {
  expect(paint.failures).toEqual([]);
  expect(paint.rows).toEqual(hosts.slice(0, 50).map((h) => h.name));
  expect(paint.count.replaceAll(",", "")).toBe(hosts.length === size ? `${size}` : `${hosts.length} of ${size}`);
}

/** Starts a console, and opens a path as soon as it prints its link, with an empty browser cache. */
async function withConsole(
  browser: Browser,
  { shell }: LargeFleet,
  path: string,
  use: (page: Page, first: Paint) => Promise<void>,
) {
  const page = await browser.newPage();
  await page.addInitScript(watchPaints);
  page.on("requestfinished", (request) => {
    const ms = request.timing().responseEnd;
    if (ms > 2000) record(`calls over 2 s: ${new URL(request.url()).pathname}`, ms);
  });
  const { program, link } = await shell.console();
  try {
    await use(page, await paintAfter(page, page.goto(link.replace("/#", `${path}#`), { waitUntil: "commit" })));
  } finally {
    await page.close();
    await program.stop();
  }
}

async function measureHosts(page: Page, first: Paint, { hosts }: LargeFleet): Promise<void> {
  expectHosts(first, hosts);
  record("first rows, console just started", first.ms, 1000);
  await expect(page.locator("tbody .pending")).toHaveCount(0);
  record("their conditions, console just started", await page.evaluate(() => performance.now()));
  const warm = await paintAfter(page, page.reload({ waitUntil: "commit" }));
  expectHosts(warm, hosts);
  record("first rows, console running", warm.ms, 1000);

  for (const { kind, text, matches } of searches) {
    await page.getByRole("searchbox").selectText();
    let paint = warm;
    for (const key of text) {
      paint = await paintAfter(page, page.keyboard.press(key));
      if (!paint.failures.length) record(`search by ${kind}, each key`, paint.ms, 100); // an unclosed [ is an error
    }
    expectHosts(paint, hosts.filter(matches));
    record(`search by ${kind}, last key`, paint.ms, 100);
  }
  await page.getByRole("searchbox").clear();

  const offline = hosts.filter((h) => h.facts.includes("offline=true"));
  const filtered = await paintAfter(page, page.getByRole("button", { name: /^Problems \d/ }).click());
  expectHosts(filtered, offline); // the simulated hosts have no other problems
  record("filter by condition", filtered.ms, 100);

  await paintAfter(page, page.getByRole("button", { name: "All", exact: true }).click());
  const sorted = await paintAfter(page, page.getByRole("button", { name: "Problems", exact: true }).click());
  expect(sorted.rows.slice(0, offline.length)).toEqual(offline.slice(0, 50).map((h) => h.name));
  record("sort by condition", sorted.ms, 100);
}

/** Visits every page without a reload or a forced garbage collection. */
async function measurePages(page: Page, first: Paint): Promise<void> {
  expect.soft(first.failures, "overview").toEqual([]);
  const usable = await page.evaluate(() => window.overviewUsable);
  expect(usable, "the host map").toBeDefined();
  record("overview usable, console just started", usable as number);
  record("overview complete, console just started", first.ms, 1500);
  const devtools = await page.context().newCDPSession(page);
  let heap = 0;
  const visit = async (name: string, click: Promise<void>) => {
    const paint = await paintAfter(page, click);
    expect.soft(paint.failures, name).toEqual([]);
    record(`page: ${name}`, paint.ms);
    const used = await devtools.send("Runtime.getHeapUsage");
    heap = Math.max(heap, used.usedSize + used.embedderHeapUsedSize + used.backingStorageSize);
    if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/large-${name}.png` });
  };
  for (const title of (await page.locator("nav[aria-label=Main] a").allTextContents()).reverse()) {
    const name = title.toLowerCase();
    await visit(name, openPage(page, title));
    if (name === "hosts") await visit("one host", page.locator("main tbody a").first().click());
  }
  record("largest page heap (JavaScript, DOM and buffers)", heap / 1e6, 150, "MB");
}

async function measureCLI({ shell, hosts }: LargeFleet): Promise<void> {
  for (const { text, matches } of [{ text: "", matches: () => true }, ...searches]) {
    const command = `fleet node ls${text && ` --search '${text}'`}`;
    const began = performance.now();
    const table = await shell.run(`${command} | cut -d ' ' -f 1`);
    record(command.replace("fleet ", ""), performance.now() - began);
    expect(table.trim().split("\n").slice(1)).toEqual(hosts.filter(matches).map((h) => h.name));
  }
}

test("the console with a large fleet", async ({ browser }) => {
  expect(size, "HOSTS").toBeGreaterThanOrEqual(100);
  expect(rounds, "ROUNDS").toBeGreaterThanOrEqual(1);
  await withLargeFleet(size, async (fleet) => {
    for (let i = 0; i < rounds; i++)
      await withConsole(browser, fleet, "/hosts", (page, first) => measureHosts(page, first, fleet));
    for (let i = 0; i < rounds; i++) await measureCLI(fleet);
    for (let i = 0; i < rounds; i++) await withConsole(browser, fleet, "/", measurePages);
  }).finally(printFigures);
});
