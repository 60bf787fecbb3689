import { defineConfig } from "@playwright/test";
import shared from "../../playwright.config";

export default defineConfig({
  outputDir: "../../test-results/manual",
  forbidOnly: true,
  reporter: "list",
  timeout: 10 * 60_000, // one test opens every page
  expect: shared.expect,
  use: { ...shared.use, offline: true },
});
