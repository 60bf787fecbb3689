import type { FleetWarning } from "../../../api.gen";
import { href } from "../../ui/url";

/** The page for the warnings whose code matches, and whether it has a page for each subject. */
const pages: readonly (readonly [code: RegExp, title: string, path: string[], bySubject?: boolean])[] = [
  [/^Approval/, "Open the request", ["approvals"], true],
  [/^(AssociationCannotRun|Rollout)/, "Open the association", ["associations"], true],
  [/^(Window|HostsMissWindow)/, "Open the window", ["windows"], true],
  [/^CalendarEnding/, "Edit the freeze", ["edit", "freeze"], true],
  [/^(RunbookCannotRun|Trigger)/, "Open the runbook", ["runbooks"], true],
  [/^(Notification|Events|Findings|DestinationUnserved|TranscriptDropped)/, "Open the notifications", ["notifications"]],
  [/^Advisories/, "Open the vulnerabilities", ["cves"]],
  [/^Snapshot/, "Open the snapshots", ["patching", "snapshots"]],
  [/^PackageMissing/, "Open the package", ["packages"], true],
  [/^ScanOld/, "Scan", ["patching", "scan"]],
  [/^Patch/, "Open the patch reports", ["patching", "reports"]],
  [/^(SecretNotGranted|DormantGrants|DefinitionsNearlyFull)/, "Open the parameters", ["parameters"]],
  [/^(Emergency|SessionsNotRecorded)/, "Open the sessions", ["sessions"]],
  [/^Audit/, "Open the audit trail", ["audit"]],
];

/** The pages of the objects that warnings of many kinds name. */
const objects: Record<string, (name: string) => string[]> = {
  window: (name) => ["windows", name],
  association: (name) => ["associations", name],
  runbook: (name) => ["runbooks", name],
  document: (name) => ["documents", name],
  notification: (name) => ["edit", "notification", name],
  role: (name) => ["edit", "role", name],
  "identity provider": (name) => ["edit", "provider", name],
  lease: () => ["people", "logins"],
  operator: () => ["people"],
};

/** Returns the text and the URL of the link to the page on which a warning is fixed. */
export function fixOf({ Code, Subject = "", Message }: FleetWarning, hosts: readonly string[]): [string, string] {
  const noun = Object.keys(objects).find((n) => Subject && Message.includes(`${n} ${Subject}`));
  const [, title, path, bySubject] = pages.find(([code]) => code.test(Code ?? "")) ?? [];
  if (noun && (!path || bySubject)) return [`Open the ${noun}`, href(objects[noun]?.(Subject) ?? [])];
  if (title && path) return [title, href(bySubject && Subject ? [...path, Subject] : path)];
  return hosts.includes(Subject) ? ["Open the host", href(["hosts", Subject])] : ["Open the hosts", "/hosts"];
}
