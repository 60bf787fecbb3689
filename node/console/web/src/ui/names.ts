// What the console calls the things that fleet itself defines. Names that users chose are shown as they are.
import { sentence } from "./values";

/** The built-in service account, policy.PatchOwner. */
export const patchOwner = "builtin:patcher";

/** Stands for each person's own account among those that a role allows. */
export const personalAccount = "+personal";

/** Built-in owners, compliance rules, and the documents behind features that have their own commands. */
export const builtInTitles = new Map([
  [patchOwner, "Patching service"],
  ["fleet:exploited", "No exploited vulnerabilities"],
  ["fleet:patches", "Fully patched"],
  ["Fleet-Collect", "File download"],
  ["Fleet-Copy", "File upload"],
  ["Fleet-CreateSnapshot", "Repository snapshot"],
  ["Fleet-DescribePackages", "Package lookup"],
  ["Fleet-HardeningScan", "Hardening scan"],
  ["Fleet-KeepFiles", "File retention"],
  ["Fleet-Reboot", "Reboot"],
  ["Fleet-RunShellScript", "Shell script"],
  ["Fleet-Session", "Session"],
  ["Fleet-StoreFiles", "File storage"],
  ["Fleet-Upgrade", "Agent upgrade"],
]);

/** Returns the title of something built in, and any other name unchanged. */
export const titleOf = (name = "") => builtInTitles.get(name) ?? name;

const inventoryTitles = new Map([
  ["application", "Packages"],
  ["association", "Desired state results"],
  ["certificate", "Certificates"],
  ["component", "Installed software"],
  ["cve", "Known vulnerabilities"],
  ["disk", "Disks"],
  ["file", "Files"],
  ["file_pattern", "File patterns"],
  ["instance", "Operating system"],
  ["kernel", "Kernels"],
  ["mount", "File systems"],
  ["network", "Network interfaces"],
  ["patch", "Patch details"],
  ["patch_change", "Patch changes"],
  ["port", "Listening ports"],
  ["replaced", "Replaced packages"],
  ["repository", "Repositories"],
  ["scap_result", "Hardening results"],
  ["scap_summary", "Hardening summary"],
  ["service", "Services"],
  ["system", "Hardware"],
  ["timer", "Scheduled jobs"],
  ["user", "User accounts"],
]);

/** Returns the title of an inventory table: "mount" is "File systems", and "patch_summary" is "Patch summary". */
export const inventoryTitle = (table: string) => inventoryTitles.get(table) ?? sentence(table);

/** Replaces the names of built-in documents in a text, such as the title of an association's rule. */
export const withDocumentTitles = (text = "") => text.replace(/\bFleet-\w+/g, (name) => titleOf(name));
