import { button, expect, field, inspect, shownCommand, test, unique } from "./test";

test("search finds the same hosts as the command that it shows", async ({ page, admin }) => {
  const names = page.locator("tbody td:first-child");
  await page.goto("/hosts");
  await expect(names).toHaveCount(20);
  await inspect(page, "hosts");

  for (const [text, want] of [
    ["DE07", ["node07"]],
    ["role=control", ["node01", "node02", "node03"]],
    ["node[02-05]!node04 role!=control", ["node05"]],
    [" test  node1* role= ", ["node16", "node17", "node18", "node19"]],
    ["node01,node20,node99", ["node01", "node20"]],
  ] as const) {
    await page.getByRole("searchbox").fill(text);
    await expect(names).toHaveText(want);
    expect((await admin.run(await shownCommand(page))).match(/^node\d+/gm)).toEqual(want);
  }
  await expect(page.getByText("no such hosts: node99")).toBeVisible();
  await page.reload();
  await expect(names).toHaveText(["node01", "node20"]);
  await expect(page.getByRole("link", { name: "Run on 2 hosts" })).toHaveAttribute("href", "/run?node=node%5B01%2C20%5D");

  await page.getByRole("searchbox").fill("node[01-");
  await expect(page.getByRole("alert")).toContainText("Invalid input");
  await page.getByRole("searchbox").fill("nothing");
  await expect(page.getByText("No hosts match")).toBeVisible();
});

test("rows are sorted, selected and labeled, and a changed filter clears the selection", async ({ page, admin }) => {
  const key = unique("wave");
  const names = page.locator("tbody td:first-child");
  const selection = page.getByRole("region", { name: "Selected hosts" });
  await page.goto("/hosts?q=role=db");
  await field(page, "Select node16").check();
  await button(page, "Name").click();
  await expect(names).toHaveText(["node20", "node19", "node18", "node17", "node16"]);
  await field(page, "Select node19").check();
  await expect(selection.getByRole("link", { name: "Run" })).toHaveAttribute("href", "/run?node=node16%2Cnode19");
  await inspect(page, "hosts-selected");

  await button(selection, "Label").click();
  const dialog = page.getByRole("dialog");
  await field(dialog, "Set").fill(` ${key} = 1 \n`);
  await field(dialog, "Remove").fill(key);
  await expect(dialog).toContainText("cannot be both set and removed");
  await field(dialog, "Remove").clear();
  await expect(dialog.locator(".targets")).toHaveText("2 hosts node[16,19]");
  await inspect(page, "hosts-label");
  await button(dialog, "Save").click();
  await expect(page.getByRole("link", { name: `${key}=1` })).toHaveCount(2);
  expect(await admin.run(`fleet node ls --label ${key}=1 | cut -d ' ' -f 1`)).toBe("NAME\nnode16\nnode19\n");
  await admin.run(`fleet node label node16,node19 ${key}-`);

  await button(selection, "Select all 5").click();
  await admin.run("fleet node label node20 role=cache");
  await expect(selection, "a host that has left the list").toContainText("4 hosts selected");
  await admin.run("fleet node label node20 role=db");
  await button(page, "Patches unknown 5").click();
  await expect(selection).toHaveCount(0);
  await button(page, "Critical patches 0").click();
  await expect(page.getByText("No hosts match")).toBeVisible();
});

test("the keyboard alone reaches a host", async ({ page }) => {
  await page.goto("/nowhere");
  await expect(page.getByRole("heading", { name: "Not found" })).toBeVisible();
  await page.keyboard.press("?");
  await inspect(page, "shortcuts");
  await page.keyboard.press("Escape");
  await page.keyboard.type("gh");
  await expect(page).toHaveURL("/hosts");
  await page.keyboard.type("/role=db");
  await expect(page.locator("tbody tr")).toHaveCount(5);
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("ArrowDown");
  await expect(page.getByRole("link", { name: "node17" })).toBeFocused();
  await page.keyboard.press("Enter");
  await expect(page).toHaveURL(/\/hosts\/mi-/);
  await page.goBack();
  await expect(page.getByRole("searchbox")).toHaveValue("role=db");
});

test("a banner names the objects of a newer release, only on their page", async ({ page }) => {
  // This release cannot store such an object. omissions_test.go checks the header.
  await page.route("**/api/windows.list", async (route) => {
    await route.fulfill({ response: await route.fetch(), headers: { "Fleet-Omitted": "window%20nightly" } });
  });
  await page.goto("/windows");
  const banner = page.getByText("It cannot read what a newer release stored: window nightly.");
  await expect(banner).toBeVisible();

  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Hosts" }).click();
  await expect(banner).toHaveCount(0);
});
