import { execFileSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

export default defineConfig({
  testDir: "e2e",
  testIgnore: ["lab/**", "sso/**", "manual/**"], // scripts/lab, scripts/sso and "make test-manual" run those
  globalSetup: "./e2e/setup.ts",
  // Most tests share one fleet, so they run in order. Those tagged @independent neither change it nor
  // depend on its state, and they mostly wait.
  workers: 2,
  projects: [
    { name: "independent", grep: /@independent/, workers: 1 },
    { name: "shared", grepInvert: /@independent/, workers: 1 },
  ],
  forbidOnly: true,
  reporter: "list",
  timeout: 180_000,
  expect: { timeout: 30_000 },
  use: {
    timezoneId: "UTC",
    viewport: { width: 1360, height: 860 },
    actionTimeout: 30_000,
    permissions: ["clipboard-read", "clipboard-write"],
    launchOptions: {
      executablePath: process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
      // No name resolves, except one that stands for a site whose DNS points to this machine.
      args: [
        "--disable-gpu",
        "--host-resolver-rules=MAP rebound.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
      ],
    },
  },
});
