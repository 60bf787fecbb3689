import type { Page } from "@playwright/test";
import type { OverviewHosts, OverviewTally } from "../api.gen";
import { expect, inspect, markup, shownCommand, test, unique } from "./test";

const [rule, scans, state] = [unique("no-db"), unique("scanned"), unique("app")];
const [nightly, freeze, comment] = [unique("nightly"), unique("launch"), unique("restart")];
const card = (page: Page, title: string) => page.locator(".card", { has: page.getByRole("heading", { name: title }) });
const figure = (page: Page, title: string) => page.locator(".figure", { hasText: title }).locator(".value");
const legend = (page: Page) => page.getByRole("list", { name: "Legend" }).getByRole("listitem");
/** fleet compliance exits with 2 if a host violates a rule. */
const violated = (command: string) => `${command} -o json || [ $? = 2 ]`;

interface Standing {
  Rule: string;
  Compliant: number;
  NonCompliant: string[];
  Unknown: string[];
  Hosts: { Name: string; Status: string }[];
}

test.beforeAll(async ({ admin }) => {
  const soon = new Date(Date.now() + 600_000);
  await admin.run(`
    fleet rule put - --name ${rule} <<'SQL'
-- title: ${markup}
-- severity: high
SELECT node, labels->>'env' AS env, '${markup}' AS note FROM node WHERE node IN ('node14', 'node16', 'node17')
SQL
    fleet rule put - --name ${scans} <<< "SELECT node FROM patch WHERE State = 'Missing'"
    touch ${state}
    fleet freeze put ${freeze} --window ${nightly} --from ${new Date().toJSON().slice(0, 10)} --until ${soon.toJSON().slice(0, 10)}
    fleet window put ${nightly} --schedule 'cron(${soon.getUTCMinutes()} ${soon.getUTCHours()} * * ? *)' --duration 1h --node node04 -- false
    fleet window run ${nightly} --ignore-freeze || [ $? = 2 ]
    fleet state put ${state} --node node16 -- test -e ${admin.dir}/${state}
    rm ${state}
    fleet state run ${state} || [ $? = 2 ]
    ! fleet run node05 --comment ${comment} -- false`);
  // The host's report follows the rollout.
  await expect
    .poll(() => admin.run(violated("fleet compliance")).then((out) => JSON.parse(out).Rules), { timeout: 90_000 })
    .toContainEqual(expect.objectContaining({ Rule: `state:${state}`, NonCompliant: ["node16"] }));
});

test.afterAll(({ admin }) =>
  admin.run(`fleet state rm ${state}; fleet window rm ${nightly}; fleet freeze rm ${freeze}; fleet rule rm ${rule} ${scans}`),
);

test("the overview agrees with the CLI, and links to what needs attention", async ({ page, admin }) => {
  await page.goto("/?all=1");
  const attention = card(page, "Needs attention");
  await expect(attention.getByRole("link", { name: `Last run of window ${nightly}: failed` })).toHaveAttribute(
    "href",
    `/windows/${nightly}`,
  );
  await expect(attention.getByRole("link", { name: comment })).toHaveAttribute("href", /^\/commands\/[0-9a-f-]{36}$/);
  await expect(attention.getByRole("listitem").filter({ hasText: `3 hosts violate ${rule}` })).toContainText("node[14,16-17]");
  await expect(attention.getByRole("link", { name: `20 hosts without current data for ${scans}` })).toBeVisible();
  await expect(attention.getByRole("link", { name: `Association ${state} failed on 1 host` })).toBeVisible();
  const order = ["Outage", "Severe", "Warning", "Unknown", "Notice"];
  const levels = await attention.getByRole("img").evaluateAll((icons) => icons.map((i) => i.ariaLabel as string));
  expect([...new Set(levels)]).toEqual(expect.arrayContaining(["Severe", "Unknown", "Notice"]));
  expect(levels).toEqual(levels.toSorted((a, b) => order.indexOf(a) - order.indexOf(b)));

  const { Fleet: status, Attention: listed } = JSON.parse(await admin.run(`${await shownCommand(page)} --full -o json`));
  const ofThisTest = new RegExp([rule, scans, state, nightly].join("|"));
  const titles: string[] = listed.Items.map((item: { Title: string }) => item.Title);
  await expect(attention.locator("a.title", { hasText: ofThisTest })).toHaveText(
    titles.filter((title) => ofThisTest.test(title)),
    { ignoreCase: true },
  );
  await expect(figure(page, "Hosts online")).toHaveText(`${status.PingStatus.Online} of ${status.Nodes}`);
  await expect(figure(page, "Voters reachable")).toHaveText(`${status.Reachable} of ${status.Voters}`);
  const { Hosts: sums } = JSON.parse(await admin.run("fleet patch status -o json"));
  await expect(figure(page, "Hosts patched")).toHaveText(`${sums.Compliant} of 20`);
  const today = (title: string) => card(page, title).locator(".days li").first();
  await expect(today("Patch trend")).toContainText(
    `: ${sums.Compliant} compliant, ${sums.Missing} non-compliant, ${sums.Unknown} unknown`,
  );
  await expect(card(page, "Patch trend").locator(".days li").last()).toContainText("no data");
  const rules: Standing[] = JSON.parse(await admin.run(violated("fleet compliance"))).Rules;
  const bad = new Set(rules.flatMap((r) => r.NonCompliant)).size;
  await expect(today("Compliance trend")).toContainText(`: 0 compliant, ${bad} non-compliant, ${20 - bad} unknown`);

  const next: { Window: string }[] = JSON.parse(await admin.run("fleet window next -o json")).Upcoming;
  const upcoming = card(page, "Upcoming windows").getByRole("listitem");
  await expect(upcoming.getByRole("link")).toHaveText(next.slice(0, 3).map((run) => run.Window));
  await expect(upcoming.filter({ hasText: nightly }).first()).toContainText(`Frozen by ${freeze}`);

  await attention.getByRole("button", { name: "Show fewer" }).click();
  await expect(attention.getByRole("listitem")).toHaveCount(5);
  await inspect(page, "overview");

  await page.getByRole("button", { name: "Compliance" }).click();
  await page.getByLabel("Group by").selectOption("role");
  await page.reload();
  await expect(page.locator(".map h3")).toHaveText(["role=control 3", "role=db 5", "role=web 12"]);
  await expect(legend(page)).toHaveText(["Compliant 0", `Non-compliant ${bad}`, `Unknown ${20 - bad}`]);
  await page.getByRole("link", { name: "node16: Non-compliant" }).press("Enter");
  await expect(page).toHaveURL(/\/hosts\/mi-/);
});

test("rules and their evidence agree with the commands that the pages show", async ({ page, admin }) => {
  await page.goto("/compliance?patches=1");
  const row = (name: string) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });
  await expect(row(rule)).toContainText(markup);
  const rules: Standing[] = JSON.parse(await admin.run(violated(await shownCommand(page)))).Rules;
  const titleOf = (r: Standing) => (r.Rule === "fleet:patches" ? "Fully patched" : r.Rule);
  await expect(page.locator("tbody td:first-child")).toHaveText(rules.map(titleOf));
  for (const r of rules)
    await expect(row(titleOf(r)).locator(".number")).toHaveText(
      [r.Compliant, r.NonCompliant.length, r.Unknown.length].map(String),
    );
  await inspect(page, "compliance");

  await page.getByRole("link", { name: rule }).click();
  await expect(row("node16")).toContainText(`env=test note=${markup}`);
  await inspect(page, "compliance-rule");
  await page.getByRole("button", { name: "Non-compliant 3" }).click();
  const evidence: Standing[] = JSON.parse(await admin.run(violated(await shownCommand(page)))).Rules;
  const violators = evidence.find((r) => r.Rule === rule)?.Hosts.filter((h) => h.Status === "NON_COMPLIANT") ?? [];
  await expect(page.locator("tbody td:first-child")).toHaveText(violators.map((h) => h.Name));

  await page.getByRole("link", { name: "node16", exact: true }).click();
  await page.getByRole("main").getByRole("link", { name: "Compliance" }).click();
  await expect(row(rule)).toContainText(`Non-compliantenv=test note=${markup}`);
  await inspect(page, "compliance-host");
  await page.getByRole("link", { name: `state:${state}` }).click();
  await expect(page.locator("tbody tr")).toHaveText([/^node16Non-compliant.*Status=Failed/]);

  await page.goto(`/compliance/${scans}?q=+NODE07`);
  await expect(page.locator("tbody tr")).toHaveText([/^node07Unknownnever scanned/]);
  await page.goto(`/compliance/${scans}?at=2020-01-01`);
  await expect(page.getByText("no data for 2020-01-01")).toBeVisible();
  await page.goto("/compliance/nothing");
  await expect(page.getByRole("alert")).toContainText('rule "nothing" not found');
});

test("operators see only what their roles cover, and cause no denials", async ({ page, admin, logInAs }) => {
  const [db, none] = [unique("db"), unique("secrets")];
  await logInAs(await admin.operator(db, "--may Read --label role=db"));
  await expect(figure(page, "Hosts online")).toHaveText("5 of 5");
  await expect(figure(page, "Hosts patched")).toHaveText("0 of 5");
  await expect(page.getByRole("link", { name: `2 hosts violate ${rule}` })).toBeVisible();
  await expect(page.locator(".tiles .name")).toHaveText(["node16", "node17", "node18", "node19", "node20"]);
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
  await expect(page.locator("main")).not.toContainText(new RegExp(`node14|${nightly}|${comment}|Not checked`));

  await logInAs(await admin.operator(none, "--may GetSecrets --path /nothing/"));
  await expect(page.getByText("Not checked: patches, rules")).toBeVisible();
  await expect(card(page, "Patch trend").getByRole("alert")).toContainText("Permission denied");
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
  await expect(page.getByText("All clear")).toHaveCount(0);
  await admin.run(`fleet operator rm ${db} ${none}; fleet role rm ${db} ${none}`);
  for (const name of [db, none]) expect(await admin.run(`fleet audit ls --operator ${name} --kind denial -o name`)).toBe("");
});

// A real fleet of this size and age does not fit into a test, so the answers are made up.
test("the map draws 10,000 hosts, past days are read once, and all clear needs every source", async ({ page }) => {
  const IDs = Array.from({ length: 10_000 }, (_, i) => `mi-${i.toString(16).padStart(17, "0")}`);
  const indexes = [...IDs.keys()];
  const hosts: Partial<OverviewHosts> = {
    IDs,
    Names: indexes.map((i) => `web${i}`),
    States: { Online: indexes },
  };
  const Tally: OverviewTally = { Compliant: 10_000, NonCompliant: 0, Unknown: 0 };
  const asked: string[] = [];
  let attention: object = { Unchecked: [{ Part: "commands", Reason: "try later" }] };
  await page.route("/api/overview.*", (route) => {
    const name = route.request().url().split(".").at(-1) as string;
    if (name === "patchesOn") {
      const ago = asked.push(route.request().postDataJSON().Day);
      const past = { Compliant: 9900 - ago * 600, NonCompliant: ago * 500, Unknown: 100 + ago * 100 };
      return route.fulfill({ contentType: "application/json", body: JSON.stringify(ago > 10 ? null : past) });
    }
    const States = { COMPLIANT: IDs.filter((_, i) => i % 97 !== 5), Critical: IDs.filter((_, i) => i % 97 === 5) };
    const verdicts = { Today: "2026-03-02", Tally, States };
    return route.fulfill({ json: { attention, hosts, patches: verdicts, compliance: verdicts }[name] ?? [] });
  });

  await page.goto("/?color=patches");
  await expect(page.getByText("Not checked: commands")).toBeVisible();
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
  await expect(page.getByText("All clear")).toHaveCount(0);
  attention = {};
  await page.getByRole("link", { name: "Terminals" }).click();
  await expect(page.locator(".figures")).toHaveCount(0);
  await page.goBack();
  await expect(page.getByText("All clear")).toBeVisible();
  const days = card(page, "Patch trend").locator(".days li");
  await expect(days.nth(2)).toHaveText("2026-02-28: 8,700 compliant, 1,000 non-compliant, 300 unknown");
  await expect(days.filter({ hasText: "no data" })).toHaveCount(3);
  expect(asked).toHaveLength(11);

  await expect(legend(page)).toHaveText(["Compliant 9,896", "Not fully patched 0", "Critical missing 104", "Unknown 0"]);
  await expect(page.locator(".map path")).toHaveCount(2);
  const map = page.locator(".cells");
  await map.hover({ position: { x: 14, y: 2 } });
  await expect(map.getByRole("status")).toHaveText("web2: Compliant");
  await map.press("n");
  await expect(map.getByRole("status")).toHaveText("web5: Critical missing");
  await map.press("ArrowRight");
  await expect(map).toHaveAttribute("href", `/hosts/${IDs[6]}`);
  await expect(map.locator(".cursor")).toHaveCSS("left", "36px");
  await map.click({ position: { x: 20, y: 2 } });
  await expect(page).toHaveURL(`/hosts/${IDs[3]}`);

  const refused = "notification mail has been failing since 09:00: dial tcp [::1]:2525: connection refused";
  const item = (Kind: string, Level: string, Title: string, set: string, Remedy = "", Detail = "") => ({
    Item: { Kind, Level, Title, Remedy, Detail, WarningCode: Remedy.includes("notify") ? "NotificationFailing" : "" },
    Hosts: { Set: set },
  });
  attention = {
    Items: [
      item("HostsOffline", "severe", "2 hosts offline", "web[7-8]", "run on the host: fleet doctor"),
      item("CriticalPatches", "severe", "104 hosts missing critical patches", ""),
      item("StatusWarning", "severe", "The disk is full", "", "run fleet status on the host for details", "web9"),
      item("StatusWarning", "warning", "A notification is failing", "", "fleet notify show mail", refused),
      item("RebootNeeded", "warning", "1 host waiting for a reboot", "web5"),
    ],
  };
  asked.length = 0;
  await page.goto("/?color=patches");
  await expect(page.locator(".attention li")).toHaveText([
    /^2 hosts offline web\[7-8\].*fleet doctor/,
    /^104 hosts missing critical patches.*Install them$/,
    "The disk is full web9 Run fleet status on the host for details",
    `A notification is failing ${refused} Open the notifications`,
    /^1 host waiting for a reboot web5 Patch and reboot$/,
  ]);
  await card(page, "Patch trend").scrollIntoViewIfNeeded();
  await inspect(page, "overview-large");
  await page.unrouteAll({ behavior: "ignoreErrors" });
});
