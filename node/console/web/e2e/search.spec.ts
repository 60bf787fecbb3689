import type { Page } from "@playwright/test";
import { expect, inspect, markup, test, unique } from "./test";

const box = (page: Page) => page.getByRole("searchbox", { name: "Search everything" });
const group = (page: Page, title: string) => page.getByRole("dialog").getByRole("region", { name: title }).getByRole("link");
const groupTitles = (page: Page) => page.getByRole("dialog").getByRole("heading", { level: 3 });

async function search(page: Page, text: string): Promise<void> {
  if (!(await box(page).isVisible())) await page.keyboard.press("Control+k");
  await box(page).fill(text);
  await expect(page.locator(".finder-results")).toHaveAttribute("aria-busy", "false");
}

test("one search finds hosts, commands, people, definitions and pages, within the roles", async ({ page, admin, logInAs }) => {
  const name = unique("orion");
  const narrow = await admin.operator(name, `--may Read --label role=db --path /${name}/db/`);
  const command = await admin.run(`
    fleet node label node04,node16 project=${name} >/dev/null
    fleet param put /${name}/db/url=a /${name}/web/url=b >/dev/null
    fleet window put ${name} --schedule 'cron(0 2 ? * SUN *)' --duration 1h --node node04 -- true >/dev/null
    fleet run node04 --detach --comment '${name} ${markup}' -- true`);
  const commandID = command.trim();

  try {
    await test.step("an administrator finds everything", async () => {
      await logInAs(admin);
      await search(page, ` ${name.toUpperCase()} `);
      await expect(groupTitles(page)).toHaveText(["Hosts", "People", "Maintenance windows", "Parameters", "Roles", "Commands"]);
      await expect(group(page, "Hosts")).toHaveText([/^node04/, /^node16/]);
      await expect(group(page, "Commands")).toContainText([markup]);
      await inspect(page, "search");

      await group(page, "Parameters").first().click();
      await expect(page.getByRole("heading", { level: 1 })).toHaveText(`/${name}/db/url`);
    });

    await test.step("Enter opens the first result", async () => {
      for (const [text, url] of [
        [commandID.slice(0, 8), `/commands/${commandID}`],
        ["secrets", "/parameters"],
        ["full disk", "only=problems"],
        ["node07", "/hosts/mi-"],
      ] as const) {
        await page.keyboard.press("Control+k");
        await page.keyboard.type(`${text}\n`);
        await expect(page).toHaveURL(new RegExp(url));
      }
      await expect(page.getByRole("heading", { level: 1 })).toHaveText("node07");
    });

    await test.step("a narrow role finds only what it can read", async () => {
      await logInAs(narrow);
      await search(page, name);
      await expect(groupTitles(page)).toHaveText(["Hosts", "People", "Parameters", "Roles"]);
      await expect(group(page, "Hosts")).toHaveText([/^node16/]);
      await expect(group(page, "Parameters")).toHaveText([`/${name}/db/url`]);

      for (const hidden of [commandID, "node04", "audit", "a=[b"]) {
        await search(page, hidden);
        await expect(page.getByRole("dialog")).toContainText("Nothing matches");
      }
      expect(await admin.run(`fleet audit ls --operator ${name} --kind denial -o name`)).toBe("");
    });
  } finally {
    await admin.run(`fleet window rm ${name}; fleet param rm --force /${name}/db/url /${name}/web/url
      fleet node label node04,node16 project-; fleet operator rm ${name} --yes; fleet role rm ${name}`);
  }
});

test("the menu has ten entries, and opens the group of the current page", async ({ page }) => {
  const menu = page.getByRole("navigation", { name: "Main" });
  const daily = ["Overview", "Hosts", "Patching", "Run", "Commands", "Terminals"];
  await page.goto("/hosts");
  await expect(menu.locator("a:visible, button")).toHaveText([...daily, "Automate", "Configure", "Inspect", /^Access/]);

  await page.goto("/runbooks");
  await expect(menu.getByRole("link")).toHaveText([...daily, "Maintenance", "Desired state", "Runbooks"]);
});
