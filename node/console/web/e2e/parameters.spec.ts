import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "@playwright/test";
import { button, expect, inspect, markup, shownCommand, test, unique } from "./test";

const open = (page: Page, name: string, url = "") => page.goto(`${url}/parameters?name=${encodeURIComponent(name)}`);
const valueField = (page: Page) => page.getByRole("textbox", { name: "Value" });
const clipboard = (page: Page) => page.evaluate(() => navigator.clipboard.readText());

async function paste(page: Page, text: string) {
  await page.evaluate((t) => navigator.clipboard.writeText(t), text);
  await valueField(page).press("Control+v");
}

async function save(page: Page, version: number) {
  await button(page, "Save").click();
  await expect(page.getByText(`Saved version ${version}.`)).toBeVisible();
  await expect(page.getByRole("link", { name: `${version}`, exact: true })).toBeVisible();
}

let root: string;
test.beforeEach(() => {
  root = `/${unique("shop")}`;
});
test.afterEach(({ admin }) => admin.run(`fleet param ls ${root} -o name | xargs -r fleet param rm --force`));

test("paths and search list the same parameters as the command", async ({ page, admin }) => {
  await admin.run(`
    fleet param put ${root}/db/url=postgres://db1/shop ${root}/db/pool=20 ${root}/port=80 ${root}-other/port=81
    fleet param put ${root}/web/banner '${markup}' --description 'Shown at Login'
    echo hunter2 | fleet param put ${root}/db/password --secret
    fleet param put ${root}/port 8080; fleet param label ${root}/port:1 default`);
  const expectNames = async (...names: string[]) => {
    const want = names.map((n) => `${root}/${n}`);
    await expect(page.locator("tbody td:first-child")).toHaveText(want);
    expect((await admin.run(`${await shownCommand(page)} -o name`)).trim().split("\n")).toEqual(want);
  };
  await page.goto(`/parameters?path=${root}`);
  await expectNames("db/password", "db/pool", "db/url", "port", "web/banner");
  await expect(page.locator("tbody td:nth-child(2)")).toHaveText(["Hidden", "20", "postgres://db1/shop", "80", markup]);
  await inspect(page, "parameters");
  await page.getByRole("searchbox").fill(" LOGIN  web ");
  await expectNames("web/banner");
  await page.getByRole("searchbox").fill("");
  await page.getByRole("link", { name: "db 3" }).click();
  await expectNames("db/password", "db/pool", "db/url");

  await open(page, `${root}/port`);
  await expect(page.locator("pre")).toHaveText("80");
  await inspect(page, "parameter");
  await page.getByRole("link", { name: "2", exact: true }).click();
  await expect(page.locator("pre")).toHaveText("8080");
  expect(await admin.run(`${await shownCommand(page)} --content`)).toBe("8080");
});

test("values are stored exactly, and a concurrent change is not overwritten", async ({ page, admin }) => {
  const name = `${root}/config`;
  const stored = () => admin.run(`fleet param get ${name} --raw`);
  const create = async (value: string) => {
    await page.goto("/parameters");
    await button(page, "Create").click();
    await page.getByLabel("Name").fill(` ${name} `);
    await paste(page, value);
  };
  const text = ` ${markup}\r\nzwölf 🙂\nlast\r\n\r\n`;
  await create(text);
  await save(page, 1);
  expect(await stored()).toBe(text);
  expect(await page.locator("pre").textContent()).toBe(text.replaceAll("\r", ""));
  await expect(page.getByText("CRLF and LF line endings, starts with a space, ends with a line break")).toBeVisible();
  await button(page, "Copy the value").click();
  await expect.poll(() => clipboard(page)).toBe(text);

  await button(page, "Edit").click();
  await valueField(page).press("Control+Home");
  await page.keyboard.type("first\n");
  await valueField(page).press("Control+End");
  await page.keyboard.press("Backspace");
  await save(page, 2);
  expect(await stored()).toBe(`first\r\n${text.slice(0, -2)}`);

  await button(page, "Edit").click();
  await valueField(page).fill("mine");
  await page.keyboard.press("Escape"); // Playwright answers the question with no
  await expect(valueField(page)).toHaveValue("mine");
  await admin.run(`fleet param put ${name} theirs`);
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("its latest version is 3, not 2");
  expect(await stored()).toBe("theirs");
  await expect(page.getByRole("dialog").locator("pre")).toHaveText("theirs");
  await inspect(page, "parameter-conflict");
  await button(page, "Replace version 3 when I save").click();
  await save(page, 4);
  expect(await stored()).toBe("mine");

  await create("again");
  await button(page, "Save").click();
  await expect(page.getByRole("alert")).toContainText("already exists");

  const confirmDelete = page.getByRole("dialog").getByRole("button", { name: "Delete" });
  await open(page, name);
  await button(page, "Delete").click();
  await admin.run(`fleet param put ${name} newer`);
  await confirmDelete.click();
  await expect(page.getByRole("alert")).toContainText("its latest version is 5, not 4");
  await page.keyboard.press("Escape");
  await expect(page.locator("pre")).toHaveText("newer");
  await button(page, "Delete").click();
  await confirmDelete.click();
  await expect(page.getByText(`Deleted ${name}.`)).toBeVisible();

  // The shown command creates a parameter again that was deleted.
  await create("again");
  writeFileSync(join(admin.dir, root), "again");
  await admin.run((await page.getByRole("dialog").locator("code").innerText()).replace("FILE", `.${root}`));
  expect(await stored()).toBe("again");
});

test("a secret reaches the page only on request, which is audited", async ({ page, admin, logInAs }) => {
  const [who, name, word] = [root.slice(1), `${root}/password`, unique("s3cret")];
  const secret = `${word}\r\n`;
  const { url } = await logInAs(await admin.operator(who, `--may DefineParameter,GetSecrets --path ${root}/`));
  const responses: [route: string, body: string][] = [];
  await page.route("**/api/parameters.*", async (route) => {
    const response = await route.fetch();
    responses.push([route.request().url().split("/api/")[1] as string, await response.text()]);
    await route.fulfill({ response });
  });
  const reads = async () =>
    (await admin.run(`fleet audit ls --kind read --operator ${who} --grep ${name} -o name`)).match(/\n/g)?.length;
  await admin.run(`fleet param put ${root}-other/port 81`);
  await page.clock.install();
  await page.goto(`${url}/parameters`);
  await expect(page.getByText("No parameters that you can read")).toBeVisible();

  await button(page, "Create").click();
  await page.getByLabel("Name").fill(name);
  await page.getByLabel("Type", { exact: true }).selectOption("SecureString");
  await paste(page, secret);
  await expect(valueField(page)).toHaveJSProperty("spellcheck", false);
  await expect(valueField(page)).toHaveAttribute("autocomplete", "off");
  await expect(valueField(page)).toHaveCSS("-webkit-text-security", "disc");
  await expect(page.getByRole("dialog").locator("code")).toHaveText(
    `fleet param put ${name} --secret --raw --file FILE --if-version 0`,
  );
  await inspect(page, "parameter-create");
  await save(page, 1);
  expect(await admin.run(`fleet param get ${name} --raw`)).toBe(secret);
  await page.goto(`${url}/parameters`);
  await page.getByRole("link", { name }).click();
  await expect(button(page, "Reveal")).toBeVisible();
  await inspect(page, "parameter-secret");
  expect(await reads()).toBeUndefined();

  const body = page.locator("body");
  const reveal = async () => {
    await button(page, "Reveal").click();
    await expect(page.locator("pre")).toHaveText(word);
  };
  await reveal();
  await expect.poll(reads).toBe(1);
  expect((await page.locator(".command").allInnerTexts()).join()).not.toContain(word);
  await button(page, "Hide").click();
  await expect(body).not.toContainText(word);
  await page.evaluate(() => navigator.clipboard.writeText(""));
  await button(page, "Copy").click();
  await expect.poll(() => clipboard(page)).toBe(secret);
  await expect(body).not.toContainText(word);
  await expect.poll(reads).toBe(2);
  await reveal();
  await page.clock.fastForward(30_000);
  await expect(body).not.toContainText(word, { timeout: 10_000 });
  await reveal();
  await page.locator(".parent").click();
  await expect(page.getByRole("searchbox")).toBeVisible();
  await page.goBack();
  await expect(button(page, "Reveal")).toBeVisible({ timeout: 10_000 });

  await button(page, "Edit").click();
  await expect(valueField(page)).toHaveValue("");
  await page.getByLabel("Description").fill("Rotated yearly");
  await save(page, 2);
  expect(await admin.run(`fleet param get ${name} --raw`)).toBe(secret);

  const { SHA256 } = JSON.parse(await admin.run(`${await shownCommand(page)} -o json`));
  const forbidden = [word, "age-encryption", btoa("age-encryption.org"), SHA256];
  const routes = (all: typeof responses) => [...new Set(all.map(([route]) => route.replace("parameters.", "")))].sort();
  expect(routes(responses)).toEqual(["describe", "list", "put", "reveal"]);
  expect(routes(responses.filter(([, text]) => forbidden.some((f) => text.includes(f))))).toEqual(["reveal"]);
  expect(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage, location.href]))).not.toContain(word);
  expect(await admin.run(`fleet audit ls --kind denial --operator ${who} -o name`)).toBe("");

  await admin.run(`fleet role put ${who} --may DefineParameter --path ${root}/`);
  await button(page, "Reveal").click();
  await expect(page.getByRole("alert")).toContainText("GetSecrets");
  await open(page, `${root}-other/port`, url);
  await expect(page.getByRole("alert")).toContainText("Permission denied");
  await page.unrouteAll({ behavior: "wait" });
  await admin.run(`fleet operator rm ${who}; fleet role rm ${who}`);
});
