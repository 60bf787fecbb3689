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

// Runs in the browser. Parsing a page is much cheaper than opening it.
function parsePage(html: string) {
  const parsed = new DOMParser().parseFromString(html, "text/html");
  function values(tag: string, attribute: string) {
    const elements = parsed.querySelectorAll(`${tag}[${attribute}]`);
    return Array.from(elements, (element) => element.getAttribute(attribute) ?? "");
  }

  return {
    anchors: values("*", "id"),
    links: values("a", "href"),
    resources: [...values("*", "src"), ...values("link", "href")],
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

test("links, anchors, images and scripts are all in the site", async ({ page }) => {
  const targets = new Set(files.map(urlOf));
  const neededBy = new Map<string, string>();
  for (const file of pages) {
    const base = urlOf(file);
    const { anchors, links, resources } = await page.evaluate(parsePage, read(file));
    for (const anchor of anchors) targets.add(new URL(`#${anchor}`, base).href);

    // A link may lead to another site, but nothing that the browser loads by itself.
    const localLinks = links.filter((link) => !/^(https?|mailto):/.test(link));
    for (const reference of [...localLinks, ...resources]) neededBy.set(new URL(reference, base).href, file);
  }

  expect(neededBy.has(urlOf("CHANGELOG.html"))).toBe(true);
  for (const [url, file] of neededBy) {
    if (!targets.has(url)) problems.push(`${file}: ${url} is not in the site`);
  }
});

test("a search leads to the guide", async ({ page }) => {
  await page.goto(urlOf("index.html"));
  await page.getByRole("button", { name: "Toggle Searchbar" }).click();
  await page.getByRole("searchbox").pressSequentially("restore backup");

  const result = page.locator('#mdbook-searchresults a[href*="operate/restore.html"]').first();
  await result.click();
  await page.waitForURL(/operate\/restore\.html/);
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
