import { defineConfig } from "@playwright/test";
import shared from "../../playwright.config";

// These specs change packages, so only scripts/lab runs them, against its own fleet.
if (!process.env.FLEET_LAB) throw new Error("run these specs with: make test-lab LAB_RUN=TestConsolePatching");

export default defineConfig({
  ...shared,
  testDir: ".",
  testIgnore: [],
  outputDir: `${process.env.SCREENSHOTS ?? process.env.FLEET_E2E_DIR}/results`,
  globalSetup: undefined,
  timeout: 600_000,
  expect: { timeout: 60_000 },
});
