import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import type { Page, WebSocketRoute } from "@playwright/test";
import type { Shell } from "./fleet";
import { button, confirm, expect, field, inspect, markup, shownCommand, test, unique } from "./test";

const groups = (page: Page) => page.locator(".commands-group h2");
const states = (page: Page) => page.getByRole("list", { name: "Hosts by state" }).getByRole("listitem");

/** Waits for the page of a command, and returns its ID. */
async function opened(page: Page, previous = ""): Promise<string> {
  await page.waitForURL(({ pathname }) => pathname.startsWith("/commands/") && pathname !== `/commands/${previous}`);
  return page.url().split("/").at(-1) as string;
}

/** Returns what a command asked of which hosts. */
async function request(shell: Shell, id: string) {
  const { Command: c, CommandInvocations } = JSON.parse(await shell.run(`fleet command show ${id} -o json`));
  const hosts = CommandInvocations.map((i: { InstanceName: string }) => i.InstanceName).sort();
  return [hosts, c.DocumentName, c.DocumentVersion, c.Parameters, c.RunAs, c.MaxConcurrency, c.MaxErrors, c.Comment];
}

/** Writes a shell program that has its host's name in $host, and returns its path. */
async function writeProgram(admin: Shell, text: string): Promise<string> {
  const { Nodes } = JSON.parse(await admin.run("fleet node ls -o json"));
  const names = Nodes.map((n: { InstanceId: string; Name: string }) => `${n.InstanceId}) host=${n.Name};;`);
  const path = join(mkdtempSync(join(admin.dir, "run-")), "check-nginx");
  writeFileSync(path, `#!/bin/sh\ncase $FLEET_NODE_ID in ${names.join(" ")} esac\n${text}\n`, { mode: 0o700 });
  return path;
}

async function putDocument(admin: Shell, name: string, greeting: string) {
  const parameters = {
    Service: { type: "String", description: "The service to report.", allowedPattern: "[a-z]+" },
    Level: { type: "String", default: "info", allowedValues: ["info", "debug"] },
    Days: { type: "Integer", default: 7, description: "How far to look back." },
    Verbose: { type: "Boolean", default: false },
    Paths: { type: "StringList", default: ["/var/log"] },
    Tags: { type: "StringMap", default: {} },
  };
  const runCommand = [`echo ${greeting} {{Service}} {{Level}} {{Days}} {{Verbose}}`];
  const mainSteps = [{ action: "aws:runShellScript", name: "report", inputs: { runCommand } }];
  const content = { schemaVersion: "2.2", description: "Report on a service.", parameters, mainSteps };
  writeFileSync(join(admin.dir, `${name}.json`), JSON.stringify(content));
  await admin.run(`fleet document put ${name}.json`);
}

test("a script on 20 hosts shows live progress and grouped output", async ({ page, admin }) => {
  const gate = join(admin.dir, unique("gate"));
  const check = await writeProgram(
    admin,
    `case $host in node13) exit 1;; node19|node20) echo checking; until [ -e ${gate} ]; do sleep 0.1; done;; *) echo checking;; esac`,
  );
  const sockets: WebSocketRoute[] = [];
  await page.routeWebSocket(/commands\.watch/, (socket) => void (socket.connectToServer() && sockets.push(socket)));
  await page.goto("/run");
  const script = `${check} || { echo '${markup}' >&2; exit 3; }\nprintf '\\033[32mgreen\\033[0m\\n'`;
  await field(page, "Script").fill(script);
  await button(page, "all hosts").click();
  await expect(page.locator(".targets")).toHaveText("20 hosts node[01-20]");
  const comment = unique("live");
  await field(page, "Comment").fill(comment);
  await button(page, "Run on 20 hosts").click();
  await button(page.getByRole("dialog"), "Run").dblclick();
  const id = await opened(page);

  const running = ["17 success node[01-12,14-18]", "1 failed node13", "2 running node[19-20]"];
  await expect(states(page)).toHaveText(running);
  const live = page.getByRole("region", { name: "Live output" });
  await expect(live.getByRole("heading")).toHaveText("node[19-20]");
  await expect(live.locator("pre")).toHaveText("checking");
  await page.getByRole("searchbox").fill("CHECK");
  await expect(page.getByRole("region", { name: "Matching lines" }).locator("tbody tr")).toHaveText([
    "node[01-12,14-18]stdout, 1checking",
    "node[19-20]stdout, runningchecking",
  ]);
  await inspect(page, "command-search");
  await page.getByRole("searchbox").clear();
  await expect(live).toBeVisible();
  await inspect(page, "command-running");
  await page.reload();
  await expect(states(page)).toHaveText(running);
  await field(page, "Host").fill("node19");
  await button(page, "Show output").click();
  await expect(page.getByText("The command is still running on this host")).toBeVisible();
  await expect(page.locator("pre").last()).toHaveText("checking");
  await sockets.at(-1)?.close({ code: 4000 });
  writeFileSync(gate, "");
  await expect(page.locator("pre").last()).toHaveText("checking\ngreen");
  await page.getByRole("link", { name: "All hosts" }).click();
  await expect(groups(page)).toHaveText(["node13", "node[01-12,14-20]"]);
  await expect(page.getByRole("alert")).toHaveCount(0);
  await expect(page.locator(".commands-group pre")).toHaveText([markup, "checking\ngreen"]);
  await expect(page.getByRole("region", { name: "Failures" })).toContainText("node13 Failed, exit code 3");
  await expect(page.locator(".page-head .status")).toHaveText("Failed");
  const download = page.waitForEvent("download");
  await button(page, "Download all").click();
  expect(readFileSync(await (await download).path(), "utf8")).toMatch(/node\[01-12,14-20\].*checking.*node13.*onerror/s);
  const printed = await admin.run(`${await shownCommand(page)} || [ $? = 2 ]`);
  expect(printed.match(/^node\S+/gm)).toEqual(["node[01-12,14-20]", "node13"]);
  expect((await admin.run("fleet command ls")).split(comment)).toHaveLength(2);

  await button(page, "Run again on failed hosts").click();
  await expect(page.getByRole("dialog").locator(".targets")).toHaveText("1 host node13");
  await expect(page.getByRole("dialog").locator(".exact")).toHaveText(script);
  await expect(page.getByRole("dialog").getByRole("definition")).toHaveText(["Shell script", "root"]);
  await button(page, "Run").click();
  const again = await opened(page, id);
  await expect(states(page)).toHaveText(["1 failed node13"]);

  await page.goto("/commands?node=node13&since=1h&status=Failed");
  const ids = page.locator("tbody td:first-child");
  await expect(ids.first()).toHaveText(again.slice(0, 8));
  await expect(ids).toHaveText((await admin.run(await shownCommand(page))).match(/^[0-9a-f]{8}/gm) ?? []);
  await inspect(page, "commands");
  await field(page, "Since").fill("soon");
  await expect(page.getByRole("alert")).toContainText('invalid start "soon"');
  await page.goto("/hosts/node13/history");
  await expect(page.getByRole("link", { name: again.slice(0, 8) })).toHaveAttribute("href", `/commands/${again}`);
});

test("the shown command is the one that runs, and the script stays out of the URL", async ({ page, admin }) => {
  await page.goto("/run?node=node04,node05&script=planted");
  await expect(field(page, "Script")).toHaveValue("");
  await page.evaluate(
    (text) => navigator.clipboard.writeText(text),
    `\ufeffname="it's"\r\n\r\necho "$name  here" '$HOME' \\\r\n  done\r\n`,
  );
  await field(page, "Script").press("Control+v");
  await field(page, "Timeout").fill("90");
  await expect(page.getByRole("alert")).toContainText("“Timeout” 90 has no unit");
  await expect(button(page, "Run on 2 hosts")).toBeDisabled();
  await field(page, "Timeout").fill(" 90s ");
  await field(page, "Account").fill("root");
  await field(page, "Hosts at a time").fill("50%");
  await field(page, "Error limit").fill("0");
  await field(page, "Comment").fill(`Tom's "check"`);
  await page.getByRole("navigation", { name: "Main" }).getByRole("link", { name: "Hosts" }).click();
  const warning = page.waitForEvent("dialog");
  await page.evaluate(() => void setTimeout(() => location.reload()));
  expect((await warning).type()).toBe("beforeunload");
  await (await warning).dismiss();
  await page.goBack();
  await expect(page).toHaveURL("/run?node=node04,node05&script=planted");
  await expect(button(page, "Run on 2 hosts")).toBeEnabled();
  await inspect(page, "run");
  const line = await shownCommand(page);
  await confirm(page, "Run on 2 hosts", "Run");
  const id = await opened(page);
  await expect(groups(page)).toHaveText(["node[04-05]"]);
  expect(await page.locator(".commands-group pre").textContent()).toBe("it's  here $HOME done\n");
  expect(await admin.run(line)).toBe("node[04-05] (2)\n  it's  here $HOME done\n");
  expect(await request(admin, "last")).toEqual(await request(admin, id));
});

test("a selection that changed after its preview does not run", async ({ page, admin }) => {
  const name = unique("moving");
  await admin.run(`fleet target put ${name} --node node04`);
  await page.goto(`/run?node=@${name}`);
  await field(page, "Script").fill(`echo ${name}`);
  await expect(button(page, "Run on 1 host")).toBeEnabled();
  await admin.run(`fleet target put ${name} --node node05`);
  await button(page, "Run on 1 host").click();
  await expect(page.getByRole("alert")).toContainText("nothing was run");
  await expect(page.locator(".targets")).toHaveText("1 host node05");
  await expect(field(page, "Script")).toHaveValue(`echo ${name}`);
  expect(await admin.run(`fleet target rm ${name} >&2; fleet command ls`)).not.toContain(name);
});

test("cancel asks first and names the hosts", async ({ page, admin }) => {
  const id = (await admin.run("fleet run 'node[04-06]' --concurrency 2 --detach -- sleep 600")).trim();
  await page.goto(`/commands/${id.slice(0, 8)}`);
  await expect(states(page)).toHaveText([/^2 running /, /^1 queued /]);
  await button(page, "Cancel").click();
  await expect(page.getByRole("dialog")).toContainText("3 hosts node[04-06]");
  await button(page, "Cancel the command").click();
  await expect(states(page)).toHaveText(["3 cancelled node[04-06]"]);
  await expect(page.getByText("Cancelled by")).toBeVisible();
  await expect(button(page, "Cancel")).toHaveCount(0);
});

test("long output is cut, and can be opened and downloaded", async ({ page, admin }) => {
  const id = (await admin.run("fleet run node04 --detach -- seq 60000")).trim();
  await page.goto(`/commands/${id}`);
  await page.getByRole("button", { name: "Truncated" }).click();
  await expect(page.getByText("This is the start and the end of 348,894 bytes")).toBeVisible();
  const download = page.waitForEvent("download");
  await button(page, "Download").click();
  const saved = readFileSync(await (await download).path(), "utf8");
  expect(saved).toHaveLength(348894);
  expect(saved).toBe(await admin.run(await shownCommand(page)));
});

test("the end of an output that is too long to store is kept", async ({ page, admin }) => {
  const id = (await admin.run("fleet run node04 --detach -- 'seq 3000000; echo the error is here'")).trim();
  await page.goto(`/commands/${id}`);
  await expect(page.locator(".commands-group pre").last()).toContainText("3000000\nthe error is here");
  await page.getByRole("searchbox").fill("the error");
  await expect(page.getByRole("row", { name: "node04" })).toContainText("at the end");
  expect(await admin.run(`fleet command output ${id} node04 2>&1 >/dev/null || true`)).toContain("the error is here");
});

test("an unsent script survives a reload", async ({ page }) => {
  await page.goto("/run");
  await field(page, "Script").fill("echo half a thought");
  await page.reload();
  await expect(field(page, "Script")).toHaveValue("echo half a thought");
});

test("a document's parameters become a form", async ({ page, admin }) => {
  const name = unique("report");
  await putDocument(admin, name, "first");
  await putDocument(admin, name, "second");
  await page.goto("/run?node=node04");
  await button(page, "Document").click();
  await field(page, "Document").selectOption(name);
  await field(page, "Version").selectOption("1");
  await expect(page.getByText("Missing or invalid: Service")).toBeVisible();
  await expect(field(page, "Days")).toHaveValue("7");
  await field(page, "Service").fill("No Such");
  await field(page, "Days").fill("many");
  await expect(page.getByRole("alert")).toHaveText([
    /^Service: the value does not match \[a-z\]\+$/,
    /^Days: expected an Integer/,
  ]);
  await inspect(page, "run-document");
  await field(page, "Service").fill("nginx");
  await field(page, "Days").fill(" 3 ");
  await field(page, "Level").selectOption("debug");
  await field(page, "Verbose").selectOption("true");
  await field(page, "Paths").fill("/a b\n\n/c,d\n");
  await field(page, "Tags").fill('{\n"team": "web"}');
  const line = await shownCommand(page);
  await button(page, "Run on 1 host").click();
  const sent = await request(admin, await opened(page));
  await expect(page.locator(".commands-group pre")).toHaveText("first nginx debug 3 true");
  expect(sent[3].Paths).toEqual(["/a b", "/c,d"]);
  expect(await admin.run(line)).toBe("first nginx debug 3 true\n");
  expect(await request(admin, "last")).toEqual(sent);

  await page.goto("/run?node=node04&document=AWS-RunShellScript");
  await field(page, "commands").fill("cat <<END\na\n\nb\nEND");
  await button(page, "Run on 1 host").click();
  await expect(page.locator(".commands-group pre")).toHaveJSProperty("textContent", "a\n\nb\n");
  await admin.run(`fleet document rm --force ${name}`);
});

test("a scoped operator can run only their document on their hosts", async ({ page, admin, logInAs }) => {
  const name = unique("desk");
  await putDocument(admin, name, "hello");
  await admin.run(`fleet role put ${name}-read --may Read --label role=db`);
  const desk = await admin.operator(name, `--may SendCommand --label role=web --document ${name}`);
  await admin.run(`fleet operator put ${name} --role ${name} --role ${name}-read`);
  const { url } = await logInAs(desk);
  await page.goto(`${url}/run?node=@*`);
  await expect(page.getByRole("navigation", { name: "Main" }).getByRole("link")).toHaveText([
    "Overview",
    "Hosts",
    "Run",
    "Commands",
    "Vulnerabilities",
    "Compliance",
    "Hardening",
    "Query",
  ]);
  await expect(field(page, "Script")).toHaveCount(0);
  await expect(field(page, "Document").locator("option")).toHaveText(["Choose a document", name]);
  await field(page, "Document").selectOption(name);
  await field(page, "Service").fill("app");
  await expect(page.locator(".targets")).toHaveText("12 hosts node[04-15]");
  await expect(page.getByText("skipping 5 hosts on which your roles do not allow this: node[16-20]")).toBeVisible();
  await field(page, "Hosts").fill("node04,node16");
  await expect(page.getByRole("alert")).toContainText("node16");
  await expect(button(page, "Run")).toBeDisabled();
  await inspect(page, "run-denied");
  await field(page, "Hosts").fill("node04");
  await button(page, "Run on 1 host").click();
  await expect(page.locator(".commands-group pre")).toHaveText("hello app info 7 false");
  const trail = await admin.run(`fleet audit ls --operator ${name}`);
  expect(trail).toContain("SendCommand");
  expect(trail).not.toMatch(/denied/i);
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name} ${name}-read; fleet document rm --force ${name}`);
});

test("the form offers the account that a role allows", async ({ page, admin, logInAs }) => {
  const name = unique("guest");
  const { url } = await logInAs(await admin.operator(name, "--may SendCommand --label role=web --account nobody"));
  await page.goto(`${url}/run?node=node04`);
  await field(page, "Script").fill("id");
  await button(page, "Use the account nobody").click();
  await expect(field(page, "Account")).toHaveValue("nobody");
  await expect(button(page, "Run on 1 host")).toBeEnabled();
  await admin.run(`fleet operator rm ${name}; fleet role rm ${name}`);
});

test("failures come first, with their remedy", async ({ page, admin }) => {
  const program = await writeProgram(
    admin,
    `case $host in
    node13) echo 'nginx: [emerg] cannot load certificate "/etc/ssl/shop.pem": No such file or directory' >&2; exit 1;;
    node1[6-9]|node20) echo 'nginx/1.24.0: configuration test is successful';;
    *) echo 'nginx/1.26.3: configuration test is successful';; esac`,
  );
  const flags = `--workdir ${dirname(program)} --comment 'Check before the reload'`;
  const id = await admin.run(`fleet run --all --detach ${flags} -- ./check-nginx`);
  await page.goto(`/commands/${id.trim()}`);
  await expect(groups(page)).toHaveText(["node13", "node[01-12,14-15]", "node[16-20]"]);
  await expect(page.getByRole("region", { name: "Failures" })).toContainText(`fleet command output ${id.trim()} node13 --stderr`);
  await inspect(page, "command");
  await field(page, "Host").fill("node13");
  await button(page, "Show output").click();
  await button(page, "stderr").click();
  await expect(page.locator("pre").last()).toHaveText(await admin.run(await shownCommand(page)));
});

/** Opens the page of a new command, and replaces some of its fields in the console's response. */
async function openCommandWith(page: Page, admin: Shell, fields: object) {
  const id = (await admin.run("fleet run node04 --detach -- true")).trim();
  await page.route("**/api/commands.get", async (route) => {
    await route.fulfill({ json: { ...(await (await route.fetch()).json()), ...fields } });
  });
  await page.goto(`/commands/${id}`);
}

test("running again shows the whole script and where its results go", async ({ page, admin }) => {
  await openCommandWith(page, admin, {
    Parameters: { commands: [`true${" ".repeat(300)}; echo right${"\n".repeat(60)}echo below`] },
    Notify: ["pager"],
    Destinations: '{"OutputS3BucketName":"elsewhere"}',
  });
  await button(page, "Run again").click();

  const script = page.getByRole("dialog").getByText("echo below");
  const hidden = await script.evaluate((e) => [e.scrollWidth - e.clientWidth, e.scrollHeight - e.clientHeight]);
  expect.soft(hidden, "pixels out of view").toEqual([0, 0]);
  expect(await page.getByRole("dialog").innerText()).toMatch(/pager.*elsewhere/s);
});

test("text in a fragment is escaped", async ({ page, admin }) => {
  await openCommandWith(page, admin, { Person: "a\u202eb" });
  expect(await page.getByRole("region", { name: "Request" }).innerText()).toContain(String.raw`(a\u202eb)`);
});
