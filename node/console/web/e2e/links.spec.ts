// Anyone can write a link to the console.
import { expect, inspect, shownCommand, test } from "./test";

test("a name in a link cannot become a flag of the shown command", async ({ page }) => {
  for (const [url, command] of Object.entries({
    "/terminals?host=--help&user=app": "fleet shell --user app -- --help",
    "/hosts/--help": "fleet node show -- --help",
    "/windows/--help": "fleet window show -- --help",
    "/associations/a?host=--help": "fleet state history --limit 0 -- a --help",
    "/parameters?name=--help": "fleet param show -- --help",
    "/sessions/--help": "fleet session show -- --help",
    "/commands/0000?host=--help": "fleet command output -- 0000 --help",
  })) {
    await page.goto(url);
    expect(await shownCommand(page)).toBe(command);
  }
});

test("the copied command is the shown one, without control characters", async ({ page, context }) => {
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(`/hosts?q=${encodeURIComponent("a\x15b\x1b[201~\rc\u{e0041}")}`);
  const command = String.raw`fleet node ls --search 'a\x15b\x1b[201~\x0dc\U000e0041'`;
  expect(await shownCommand(page)).toBe(command);
  await page.getByRole("button", { name: "Show the CLI command" }).click();
  await page.getByRole("button", { name: "Copy the command" }).click();
  await expect.poll(() => page.evaluate(() => navigator.clipboard.readText())).toBe(command);
});

test("an address that is not UTF-8 fails only its view", async ({ page }) => {
  await page.goto("/hosts/%E0");
  await expect(page.getByRole("alert")).toContainText("URIError");
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Hosts" }).click();
  await expect(page.getByRole("heading", { name: "Hosts" })).toBeVisible();
});

test("the command list looks up a host only when its filter is submitted", async ({ page }) => {
  await page.goto("/commands");
  await page.getByLabel("Host", { exact: true }).pressSequentially("node01");
  expect(await shownCommand(page)).toBe("fleet command ls");
  await page.keyboard.press("Enter");
  await expect.poll(() => shownCommand(page)).toBe("fleet command ls --node node01");
  await inspect(page, "commands-filtered");
});

test("a value from a link cannot look empty", async ({ page }) => {
  await page.goto(`/patching/plan?reboot=always&allow-remove=${"+".repeat(200)}sudo&only=a%0Ab`);
  await expect(page.locator(".field .exact")).toHaveText(["a b", "sudo"]);
  await expect(page.getByLabel("Reboot", { exact: true })).toHaveValue("always");
});
