// Finds what no page may show: flags and internal names.
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import type { Page } from "@playwright/test";

const warningReference = readFileSync(resolve(import.meta.dirname, "../../../../docs/reference/warning.md"), "utf8");

/** The first column of the reference. Codes of one word are left out, because they are ordinary English. */
const warningCodes = warningReference.match(/(?<=^\| `)(?:[A-Z][a-z]+){2,}(?=`)/gm) ?? [];

const forbidden = [
  /(?<![\w-])--[a-z][a-z-]+/,
  /\b[Ll]eases?\b/,
  /\(portal\)/,
  /\b(fleet|builtin):[a-z]+/,
  /\b(AWS|Fleet):[A-Z]\w+/,
  /\bFleet-(Session|RunShellScript)\b/,
  /\b(patch|scap)_[a-z]+/,
  /\b((Max)?Concurrency|MaxErrors|Maximum errors)\b/,
  new RegExp(`\\b(${warningCodes.join("|")})\\b`),
];

/** Users' own content, commands that they asked for, and the names that they need to write SQL. */
const verbatim = "pre, textarea, .xterm, .exact, [data-verbatim], figure.command, .query-schema";

/** Runs in the browser. It returns the visible texts outside the elements that match a selector. */
function visibleTexts(except: string): string[] {
  const texts: string[] = [];
  for (const element of document.body.querySelectorAll("*")) {
    const box = element.closest("select") ?? element; // the options of a closed list have no box of their own
    if (element.closest(except) || !box.checkVisibility()) continue;

    const own = [...element.childNodes].filter((node) => node instanceof Text);
    texts.push(own.map((node) => node.data).join(""));
    texts.push(element.getAttribute("placeholder") ?? "", element.getAttribute("title") ?? "");
  }
  return texts;
}

const hasJargon = (text: string) => forbidden.some((pattern) => pattern.test(text));

/** Returns the visible texts that contain a flag or an internal name. */
export async function jargonOn(page: Page): Promise<string[]> {
  const texts = await page.evaluate(visibleTexts, verbatim);
  return texts.filter(hasJargon);
}
