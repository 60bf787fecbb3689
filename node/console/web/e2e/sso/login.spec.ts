// A shared console against a real OIDC provider, slapd and Samba, which scripts/sso starts.
import { readFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { type Browser, expect, type Page, type Route, test } from "@playwright/test";
import { type Program, type Shell, startFleet } from "../fleet";
import { enter, line, ready } from "../terminal";
import { button, confirm, field, inspect } from "../test";

const dir = process.env.SSO_DIR as string;
const url = "https://localhost:18443";
const password = readFileSync(`${dir}/password`, "utf8").trim();
const serve = `fleet console --listen 127.0.0.1:18443 --tls-cert ${dir}/server.pem --tls-key ${dir}/server.key --credential console.key`;

const directory = `--bind-password /sso/bind --console console --console-url ${url} --console-ca ${dir}/ca.pem`;
const providers = {
  oidc: { title: "Example SSO", alice: "alice", flags: "--issuer https://localhost:19443 --client-id fleet" },
  slapd: {
    title: "OpenLDAP",
    alice: " Alice ",
    flags: `--ldap ldap://localhost:13389 --base-dn dc=example,dc=org --bind-dn cn=reader,dc=example,dc=org ${directory}`,
  },
  ad: {
    title: "Active Directory",
    alice: "CORP\\alice",
    flags: `--ldap ldaps://localhost:636 --domain corp.example.org --bind-dn reader@corp.example.org ${directory}`,
  },
};
type Name = keyof typeof providers;
const names = Object.keys(providers) as Name[];

const shortest = 10; // seconds that the first logins last

let admin: Shell;
let server: Program;
let stopFleet: () => Promise<void>;
const faults: string[] = [];

const put = (name: Name, lifetime: string) =>
  admin.run(`fleet sso put ${name} --replace ${providers[name].flags} --description '${providers[name].title}' --ca ${dir}/ca.pem \
    --group web-team=web --group db-team=db --lifetime ${lifetime}`);

test.describe.configure({ mode: "serial" });

test.beforeAll(async () => {
  ({ shell: admin, stop: stopFleet } = await startFleet(3, "--quorum 1"));
  await admin.run(`
    fleet node label node02 role=web
    fleet node label node03 role=db
    fleet role put web --may StartSession --may SendCommand --label role=web
    fleet role put db --may StartSession --may SendCommand --label role=db
    fleet param put /sso/bind --secret --file ${dir}/password
    fleet role put console --may CreateLease --may GetSecrets --path /sso/
    fleet operator add console --role console --role web --role db --new console.key`);
  await Promise.all(names.map((name) => put(name, `${shortest}s`)));
  server = admin.start(`${serve} --socket fleet/node02/fleet.sock`);
  await server.wrote(/serving the shared console at https:\/\/localhost:18443;/);
});

test.afterEach(() => expect(faults.splice(0), "exceptions and policy violations").toEqual([]));

test.afterAll(async () => {
  await server?.stop();
  await stopFleet?.();
  expect(await server.exited, "after SIGTERM").toEqual([0, null]);
  expect(server.out + server.err).not.toContain(password);
});

async function newBrowser(browser: Browser, path: string): Promise<Page> {
  const page = await (await browser.newContext()).newPage();
  page.on("pageerror", (e) => faults.push(String(e)));
  page.on("console", (m) => /Content.Security.Policy|Trusted/i.test(m.text()) && faults.push(m.text()));
  await page.goto(path);
  return page;
}

async function logIn(page: Page, name: Name, user: string, secret = password): Promise<void> {
  if (name === "oidc") {
    await page.getByRole("button", { name: "Log in with Example SSO" }).click();
    await page.locator("[name=login]").fill(user);
  } else {
    await page.getByRole("form", { name: providers[name].title }).getByLabel("User name").fill(user);
  }
  await page.keyboard.press("Tab");
  await enter(page, secret);
}

async function openShell(page: Page, host: string): Promise<number> {
  await page.getByRole("button", { name: `Connect to ${host}` }).click();
  return (await ready(page)).pid;
}

const exits = (pid: number) => expect.poll(() => admin.run(`kill -0 ${pid} 2>/dev/null || echo gone`)).toBe("gone\n");
const person = (page: Page) => page.locator(".person");

async function isDenied(page: Page, host: string): Promise<void> {
  await page.goto("/terminals?new=1");
  await page.getByLabel("Host", { exact: true }).fill(host);
  await page.getByRole("button", { name: "Connect", exact: true }).click();
  await expect(page.getByRole("alert")).toContainText(new RegExp(`Permission denied.*${host}`));
}

/**
 * Opens a shell with a login that expires soon. If the machine is too busy to do that within the
 * lifetime, it starts again at once with twice as much. A real fault fails a step before the third is over.
 */
async function shortLogin(browser: Browser, name: Name, seconds = shortest): Promise<Expiring> {
  const view = "/hosts?q=node02";
  const page = await newBrowser(browser, view);
  await logIn(page, name, providers[name].alice);
  const work = async () => {
    await expect(person(page)).toContainText(`alice@${name}`);
    await expect(page).toHaveURL(view);
    const token = await page.evaluate(() => localStorage.getItem("fleet.token"));
    return { page, token, shell: await openShell(page, "node02") };
  };
  const done = await Promise.race([work(), delay(seconds * 1000, undefined, { ref: false })]);
  if (!done) {
    await Promise.all([page.context().close(), put(name, `${seconds * 2}s`)]);
    return shortLogin(browser, name, seconds * 2);
  }
  await put(name, "1h");
  return done;
}

// These logins come first, so that they expire while the other tests run.
type Expiring = { page: Page; token: string | null; shell: number };
let expiring: Expiring[] = [];

test("each provider gives a permitted shell", async ({ browser }) => {
  expiring = await Promise.all(names.map((name) => shortLogin(browser, name)));
});

for (const name of ["oidc", "slapd"] as const) {
  test(`a login by ${name} is renewed without losing its terminal`, async ({ browser }) => {
    await put(name, "25s");
    const page = await newBrowser(browser, "/hosts");
    await logIn(page, name, "bob");
    await expect(person(page)).toContainText(`bob@${name}`);
    const firstLoginEnded = delay(27_000);
    await put(name, "1h");
    await openShell(page, "node03");

    await button(page.getByRole("main"), "Renew login").click();
    if (name === "oidc") {
      await button(page, "Log in with Example SSO").click(); // the provider still has the session
    } else {
      await logIn(page, name, "bob");
    }
    await expect(page.getByText("Your login now lasts until")).toBeVisible();
    await expect.poll(() => page.context().pages()).toHaveLength(1);

    await button(page, "Renew login").click();
    await inspect(page, `renew-${name}`);
    await button(page, "Close").click();

    await firstLoginEnded;
    await page.locator(".xterm").click();
    await enter(page, "clear; echo open$((1+1))");
    await expect(line(page, "open2")).toBeVisible();
    await page.getByRole("link", { name: "Hosts" }).click();
    await openShell(page, "node03");
    await page.context().close();
  });
}

test("the login page mentions emergency access while the fleet does not respond", async ({ browser }) => {
  const page = await newBrowser(browser, "about:blank");
  const unanswered: Route[] = [];
  await page.route("**/api/sso.providers", (route) => unanswered.push(route));
  await page.goto("/");
  await expect(page.getByText("For emergency access")).toBeVisible();
  await inspect(page, "sign-on-outage");

  for (const route of unanswered) await route.continue();
  await expect(button(page, "Log in with Example SSO")).toBeVisible();
  await expect(page.getByText("For emergency access")).toBeHidden();
  await page.context().close();
});

test("two people use the console at once, each within their roles", async ({ browser }) => {
  const [alice, bob] = await Promise.all([newBrowser(browser, "/hosts"), newBrowser(browser, "/hosts")]);
  await Promise.all([logIn(alice, "oidc", "alice"), logIn(bob, "ad", "bob@corp.example.org")]);
  await expect(alice.getByRole("button", { name: /^Connect to/ })).toHaveAccessibleName("Connect to node02");
  await expect(bob.getByRole("button", { name: /^Connect to/ })).toHaveAccessibleName("Connect to node03");
  await expect(person(bob)).toHaveText(/^bob@aduntil \d{4}-\d\d-\d\d \d\d:\d\d /);
  if (process.env.SCREENSHOTS) await bob.screenshot({ path: `${process.env.SCREENSHOTS}/shared-frame.png` });
  const [shell] = await Promise.all([openShell(alice, "node02"), openShell(bob, "node03")]);

  const tab = await alice.context().newPage();
  await isDenied(tab, "node03");
  await expect(person(tab)).toContainText("alice@oidc");
  await tab.getByRole("link", { name: "Hosts" }).click();
  await confirm(tab, "Log out");
  await expect(alice.getByText("You are logged out.")).toBeVisible();
  await exits(shell);
  await enter(bob, "echo open$((1+1))");
  await expect(line(bob, "open2")).toBeVisible();

  // Whoever logs in next in her browser sees only their own hosts, in every tab.
  await logIn(alice, "slapd", "bob");
  await expect(person(tab)).toContainText("bob@slapd");
  await expect(tab.getByRole("button", { name: /^Connect to/ })).toHaveAccessibleName("Connect to node03");
  await Promise.all([isDenied(tab, "node02"), isDenied(await bob.context().newPage(), "node02")]);

  await admin.run("fleet revoke bob@ad");
  await bob.getByRole("link", { name: "Hosts" }).click();
  await expect(bob.getByText("Your login was revoked or suspended. Log in again to continue.")).toBeVisible();
  await Promise.all([alice.context().close(), bob.context().close()]);
});

test("failed logins say no more than they should", async ({ browser }) => {
  await expect(admin.run(serve)).rejects.toThrow(/this host is a voter.*\n.*--on-voter/);
  const page = await newBrowser(browser, "/");
  await expect(page.getByRole("button", { name: "Log in with Example SSO" })).toBeFocused();
  const wrong = "The login failedthe user name or password is incorrect, or the account cannot log in";
  for (const [name, user, secret, logged] of [
    ["ad", "dave", password, /provider ad, user "dave": the account is disabled/],
    ["ad", password, "alice", /provider ad, unconfirmed user: no entry/],
    ["slapd", "bob", "wrong", /source 127\.0\.0\.1, provider slapd, user "bob": the user name or the password is wrong/],
  ] as const) {
    const form = page.getByRole("form", { name: providers[name].title });
    await logIn(page, name, user, secret);
    await server.wrote(logged);
    await expect(form.getByRole("alert")).toHaveText(wrong);
    await expect(form.getByLabel("Password")).toHaveValue("");
  }
  await expect.poll(() => admin.run("fleet audit ls --operator bob@slapd --action Login --kind denial")).toContain("user bob");
  expect(await admin.run("fleet audit ls --action Login --limit 0 -o json")).not.toContain(password);
  await inspect(page, "sign-on");
  await logIn(page, "oidc", "carol");
  await expect(page.getByRole("alert")).toContainText(/The login failed.*group/);
  await expect(page).toHaveURL("/");

  // After a refusal or a logout, the provider asks again although it has a session.
  await logIn(page, "oidc", "bob");
  await expect(person(page)).toContainText("bob@oidc");
  await page.getByRole("button", { name: "Log out" }).click();
  await page.getByRole("button", { name: "Log in with Example SSO" }).click();
  await expect(page.locator("[name=login]")).toBeVisible();
  await page.context().close();
});

test("the command line sends its password to the console, which limits guesses", async () => {
  const login = (user: string, input: string) =>
    admin.run(
      `unset FLEET_CREDENTIAL; ${input} | fleet login --sso --provider ad --user ${user} --password-stdin && fleet node ls`,
    );
  for (let i = 0; i < 5; i++)
    await expect(login("nobody", "echo guess")).rejects.toThrow("the user name or password is incorrect");
  await expect(login("NOBODY@corp.example.org", "echo guess")).rejects.toThrow("too many failed logins");
  expect(await login("alice", `cat ${dir}/password`)).toMatch(/alice@ad, has role web\n.*\nNAME [^\n]*\nnode02 [^\n]*\n$/s);
});

test("access ends when a login expires", async () => {
  expect(expiring).toHaveLength(names.length);
  for (const { page, token, shell } of expiring) {
    await expect(page.getByText("Your login has expired. Log in again to continue.")).toBeVisible({ timeout: 80_000 });
    await exits(shell);
    const headers = { Origin: url, Authorization: `Bearer ${token}` };
    expect((await page.request.post("/api/hosts.search", { headers, data: {} })).status()).toBe(401);
    await page.context().close();
  }
});

test("an administrator schedules a first patch night, and nothing else that outlives their login", async ({ browser }) => {
  await admin.run(`fleet operator put console --role admin
    fleet sso put slapd ${providers.slapd.flags} --description OpenLDAP --ca ${dir}/ca.pem --group web-team=admin --replace`);
  const page = await newBrowser(browser, "/edit/window");
  await logIn(page, "slapd", "alice");
  await field(page, "Name").fill("night");
  await field(page, "All hosts").check();
  await expect(field(page, "Owner")).toHaveValue("builtin:patcher");

  await field(page, "Action").selectOption("Script");
  await field(page, "Script").fill("id");
  await expect(page.getByRole("alert")).toContainText("Permission denied");
  await inspect(page, "patch-night-script");

  // Every host is this machine, so the window only scans.
  await field(page, "Action").selectOption("Scan");
  await expect(page.locator(".targets")).toContainText("3 hosts");
  await inspect(page, "patch-night");
  await button(page, "Save").click();
  await expect(page.getByText("Saved window night.")).toBeVisible();
  await inspect(page, "patch-night-saved");

  await admin.run("fleet revoke alice@slapd");
  const shown = await admin.run("fleet window show night 2>&1");
  expect(shown).toContain("builtin:patcher");
  expect(shown).not.toContain("cannot run");
  await page.context().close();
});
