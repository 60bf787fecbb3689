import { readFileSync } from "node:fs";
import type { Page } from "@playwright/test";
import { examples } from "../src/pages/query/examples";
import { expect, inspect, markup, shownCommand, test, unique } from "./test";

const editor = (page: Page) => page.getByRole("textbox", { name: "SQL" });

async function run(page: Page, sql?: string) {
  if (sql !== undefined) await editor(page).fill(sql);
  await Promise.all([page.waitForResponse("**/api/query.run"), editor(page).press("Control+Enter")]);
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
}

async function download(page: Page, button: string): Promise<string> {
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: button }).click()]);
  return readFileSync(await file.path(), "utf8");
}

test("a linked query runs on request, and its values and CSV are exact", async ({ page, admin }) => {
  const sql = `-- it's a comment
SELECT NULL AS a, '' AS a, 9223372036854775807 AS big, -1.5 AS n, '${markup}' AS html, '=1+1' AS "@f", 'Zoë,' || char(10) || '東京' AS text`;
  let calls = 0;
  page.on("request", (r) => r.url().endsWith("/query.run") && calls++);
  await page.goto(`/query?sql=${encodeURIComponent(sql)}`);
  await expect(editor(page)).toHaveValue(sql);
  await expect(page.locator("summary", { hasText: "application" })).toBeVisible();
  await expect(page.getByText("This query has not run yet")).toBeVisible();
  expect(calls).toBe(0);

  await run(page);
  await expect(page.getByRole("columnheader")).toHaveText(["a", "a", "big", "n", "html", "@f", "text"]);
  expect(await page.getByRole("cell").allInnerTexts()).toEqual([
    "NULL",
    "",
    "9223372036854775807",
    "-1.5",
    markup,
    "=1+1",
    "Zoë,\n東京",
  ]);
  const csv = await download(page, "Download CSV");
  expect(csv).toBe(`a,a,big,n,html,'@f,text\n,,9223372036854775807,-1.5,"${markup.replaceAll('"', '""')}",'=1+1,"Zoë,\n東京"\n`);
  expect(await admin.run((await shownCommand(page)).replace("query", "query -o csv"))).toBe(csv);
  expect(await download(page, "CSV for Excel")).toBe(`\ufeff${csv}`);
});

test("the examples and the schema work, and problems are named", async ({ page }) => {
  await page.goto("/query");
  await page.getByRole("searchbox").fill("usedperc");
  await page.getByRole("button", { name: "Insert mount" }).click();
  await expect(editor(page)).toHaveValue("SELECT * FROM mount LIMIT 100");
  for (const [sql, label] of examples) {
    await page.getByLabel("Example").selectOption({ label });
    await expect(editor(page)).toHaveValue(sql);
    await run(page);
    await expect(page.getByRole("button", { name: "Download CSV" }), label).toBeVisible();
  }
  await page.getByRole("searchbox").fill("");
  await run(
    page,
    "SELECT node, name, FullVersion, InstalledTime FROM application\nWHERE name = 'bash' AND version < '99-1' ORDER BY node",
  );
  await expect(page.getByText("compare this value with FullVersion")).toBeVisible();
  await expect(page.getByRole("link", { name: "node07" })).toHaveAttribute("href", "/hosts/node07");
  await inspect(page, "query");

  await run(page, "SELECT node FROM patch_summary");
  await expect(page.getByText("no current data for 20 of 20 hosts")).toBeVisible();
  await run(page, "SELECT 1 FROM node a, node b, node c, node d");
  await expect(page.getByText("truncated to 10,000 rows")).toBeVisible();
  await run(page, "SELECT nmae FROM application");
  await expect(page.getByRole("alert")).toContainText("nmae");
  await expect(page.getByRole("table")).toHaveCount(0);
  await run(page, `SELECT length('${"é".repeat(9000)}')  AS n`);
  await expect(page.getByText("too long for a link")).toBeVisible();
  await expect(page.getByRole("cell")).toHaveText(["9000"]);
  await page.getByLabel("As of").fill(" Jan 2, 2020 ");
  await run(page, "SELECT node FROM instance");
  await expect(page.getByText("no data for 2020-01-02")).toBeVisible();
});

test("a scoped operator queries only their hosts", async ({ page, admin, logInAs }) => {
  const name = unique("query");
  const { url } = await logInAs(await admin.operator(name, "--may SendCommand --label role=db"));
  await page.goto(`${url}/query`);
  await run(page, "SELECT node FROM instance ORDER BY 1");
  await expect(page.getByRole("cell")).toHaveText(["node16", "node17", "node18", "node19", "node20"]);
  await expect(page.getByRole("alert")).toHaveCount(0);
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});
