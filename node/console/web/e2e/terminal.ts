// Drives the terminal that is visible.
import type { Page } from "@playwright/test";
import { expect } from "./test";

export const screen = (page: Page) => page.locator(".xterm-rows:visible");

/** Finds a row of the screen that has only this text. */
export const line = (page: Page, text: string) => screen(page).getByText(text, { exact: true }).first();

export async function enter(page: Page, command: string): Promise<void> {
  await page.keyboard.insertText(command);
  await page.keyboard.press("Enter");
}

/** Waits for the shell, keeps it from saving a history, and returns its process and session IDs. */
export async function ready(page: Page): Promise<{ pid: number; id: string }> {
  const link = page.getByRole("link", { name: /^Session \w{8}$/ });
  const id = (await link.getAttribute("href"))?.split("/")[2] as string;
  await enter(page, `unset HISTFILE PROMPT_COMMAND; PS1='$ '; clear; echo "$FLEET_SESSION=$$."`);
  const answer = new RegExp(`${id}=(\\d+)\\.`);
  await expect(screen(page)).toContainText(answer);
  return { id, pid: Number((await screen(page).innerText()).match(answer)?.[1]) };
}

export async function connect(page: Page, host: string, url = ""): Promise<{ pid: number; id: string }> {
  await page.goto(`${url}/hosts?q=${host}`);
  await page.getByRole("button", { name: `Connect to ${host}` }).click();
  return ready(page);
}
