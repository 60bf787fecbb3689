import { defineConfig } from "@playwright/test";
import shared from "../../playwright.config";

export default defineConfig({
  outputDir: "../../test-results/manual",
  forbidOnly: true,
  reporter: "list",
  timeout: shared.timeout,
  expect: shared.expect,
  use: { ...shared.use, offline: true },
});
