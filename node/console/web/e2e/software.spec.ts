import { resolve } from "node:path";
import { button, confirm, expect, field, inspect, rows, shownCommand, test, unique } from "./test";

test("a package's default version is changed, and its installation is prepared", async ({ page, admin }) => {
  const name = unique("agent");
  for (const version of ["1.0", "2.0"])
    await admin.run(`mkdir -p ${name}; cd ${name}; echo true | tee install.sh >uninstall.sh
      python3 -m zipfile -c a.zip install.sh uninstall.sh
      echo '{"schemaVersion": "2.0", "version": "${version}", "packages": {"_any": {"_any": {"_any": {"file": "a.zip"}}}},
        "files": {"a.zip": {"checksums": {"sha256": "'$(sha256sum <a.zip | cut -c-64)'"}}}}' >manifest.json
      fleet package put ../${name}`);
  await page.goto("/packages");
  await expect(rows(page, "Packages")).toContainText([name]);
  await inspect(page, "packages");
  await page.getByRole("link", { name, exact: true }).click();
  const other = (await page.getByRole("button", { name: /^Make default/ }).getAttribute("aria-label")) as string;
  const version = other.slice(-3);
  await confirm(page, other, "Make default");
  await expect(rows(page, "Versions").filter({ hasText: "(default)" })).toContainText(version);
  expect(await admin.run(await shownCommand(page))).toContain(version);
  await inspect(page, "package");
  await page.getByRole("link", { name: `Install ${name} ${version}` }).click();
  await expect(field(page, "version")).toHaveValue(version);
  await expect(button(page, "Run")).toBeDisabled();
  await admin.run(`fleet package rm --force ${name}`);
});

test("pages without data claim nothing", async ({ page, admin }) => {
  for (const [path, text] of [
    ["/cves", "some hosts could not be assessed"],
    ["/hardening/rules", "No stored scan"],
    ["/patching/snapshots", "No package snapshots"],
    ["/patching/reports", "No patch runs"],
    ["/people/providers", "No identity providers"],
  ] as const) {
    await page.goto(path);
    await expect(page.locator(".empty")).toContainText(text);
    await admin.run(`${await shownCommand(page)} || [ $? != 64 ]`);
    await inspect(page, `empty${path.replaceAll("/", "-")}`);
  }
});

test("a hardening scan is started with stored content", async ({ page, admin }) => {
  const content = `${unique("ds")}.xml`;
  const sample = resolve(import.meta.dirname, "../../../spec/scap/testdata/ds.xml"); // it reads only files in @DIR@
  await admin.run(`sed s,@DIR@,$PWD, ${sample} >${content}; fleet hardening content put ${content}`);

  await page.goto("/hardening");
  await page.getByRole("link", { name: "Scan", exact: true }).click();
  await field(page, "Content").selectOption(content);
  await field(page, "Profile").selectOption("Base");
  await field(page, "Hosts").fill("node09");
  await expect(page.locator(".targets")).toHaveText("1 host node09");
  expect(await shownCommand(page)).toBe(`fleet hardening scan --node node09 --content ${content} --profile Base`);
  await inspect(page, "hardening-scan");

  await button(page, "Scan").click();
  await expect(page.locator(".page-head .status")).toHaveText("Success");
  await expect.poll(() => admin.run("fleet hardening ls -o csv")).toMatch(/^node09,base,NON_COMPLIANT,/im);
  await admin.run(`fleet hardening rm --node node09 --profile Base; fleet hardening content rm ${content}`);
});
