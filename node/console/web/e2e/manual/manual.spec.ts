// Tests the site that "make manual" builds, opened from its files.
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { expect, test } from "@playwright/test";

const site = process.env.MANUAL_DIR ?? "";
if (!site) throw new Error("run these specs with: make test-manual");

const files = readdirSync(site, { recursive: true, encoding: "utf8" });
const pages = files.filter((file) => file.endsWith(".html"));

function urlOf(file: string) {
  return pathToFileURL(join(site, file)).href;
}

function read(file: string) {
  return readFileSync(join(site, file), "utf8");
}

// Runs in the browser.
function anchorsAndLinks() {
  return {
    anchors: Array.from(document.querySelectorAll("[id]"), (element) => element.id),
    links: Array.from(document.links, (link) => link.href),
  };
}

let problems: string[];

test.beforeEach(({ page }) => {
  problems = [];
  page.on("pageerror", (error) => problems.push(`${page.url()}: ${error.message}`));
  // The browser is offline, so this reports requests to other sites as well as missing files.
  page.on("requestfailed", (request) => problems.push(`${page.url()}: cannot load ${request.url()}`));
});

test.afterEach(() => {
  expect(problems).toEqual([]);
});

test("every page loads, and its links and anchors exist", async ({ page }) => {
  const targets = new Set(files.map(urlOf));
  const linkedFrom = new Map<string, string>();
  for (const file of pages) {
    await page.goto(urlOf(file));
    const { anchors, links } = await page.evaluate(anchorsAndLinks);
    for (const anchor of anchors) targets.add(new URL(`#${anchor}`, page.url()).href);
    for (const link of links) linkedFrom.set(link, file);
  }

  expect(linkedFrom.has(urlOf("CHANGELOG.html"))).toBe(true);
  for (const [link, file] of linkedFrom) {
    const broken = link.startsWith("file:") && !targets.has(link);
    if (broken) problems.push(`${file}: broken link to ${link}`);
  }
});

test("a search leads to the guide", async ({ page }) => {
  await page.goto(urlOf("index.html"));
  await page.getByRole("button", { name: "Toggle Searchbar" }).click();
  await page.getByRole("searchbox").pressSequentially("restore backup");

  const result = page.locator('#mdbook-searchresults a[href*="operate/recovery.html"]').first();
  await result.click();
  await page.waitForURL(/operate\/recovery\.html/);
  await expect(page.locator("main mark").first()).toBeVisible();
});

test("hidden setup commands are not searchable", () => {
  const marker = "setup: $";
  const withSetup = pages.filter((file) => read(file).includes(`<!-- ${marker}`));
  expect(withSetup).not.toEqual([]);
  expect(read("searchindex.js").includes(marker)).toBe(false);
});

test("a file's name is shown above its content", async ({ page }) => {
  await page.goto(urlOf("docs/configure/web-server.html"));
  const caption = page.locator(".caption:has(+ pre)", { hasText: ".yaml" }).first();
  await expect(caption).toBeVisible();
});
