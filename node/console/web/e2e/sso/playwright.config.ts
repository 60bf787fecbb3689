import { defineConfig } from "@playwright/test";
import shared from "../../playwright.config";

if (!process.env.SSO_DIR) throw new Error("run these specs with: make test-sso");

export default defineConfig({
  ...shared,
  testDir: ".",
  testIgnore: [],
  outputDir: "../../test-results/sso",
  globalSetup: undefined,
  workers: 1, // the provider knows one redirect URL, and so one console
  projects: undefined,
  use: { ...shared.use, baseURL: "https://localhost:18443", ignoreHTTPSErrors: true },
});
