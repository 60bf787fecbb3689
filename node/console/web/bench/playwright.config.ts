import { defineConfig } from "@playwright/test";
import tests from "../playwright.config";

export default defineConfig({
  outputDir: "../test-results",
  reporter: "list",
  timeout: 30 * 60_000,
  expect: tests.expect,
  use: tests.use,
});
