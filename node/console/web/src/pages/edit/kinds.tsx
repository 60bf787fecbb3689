import { Pencil, Plus } from "lucide-preact";
import type { ComponentType } from "preact";
import { useMay } from "../../api/access";
import { zone } from "../../api/zone";
import { announce } from "../../ui/outcome";
import { operand } from "../../ui/text";
import { href } from "../../ui/url";
import { ActionButton } from "../windows/ActionButton";
import { AssociationForm, DocumentForm, FreezeForm, NotificationForm, RoleForm, scriptStep, WindowForm } from "./forms";
import type { Part, Tree } from "./tree";

export interface Kind {
  /** The type in the API. */
  type: string;
  noun: string;
  /** The CLI's command. */
  command: string;
  parent: { title: string; href: string };
  /** Each definition has a page below the parent. */
  pages?: boolean;
  form?: ComponentType<{ file: Part }>;
  /** A new file, as a form's values or else as text. */
  blank(): Tree | string;
  /** It acts with the permissions of an owner. */
  owned?: boolean;
  /** Unsaved changes are kept only in memory, because a secret could be pasted by mistake. */
  sensitive?: boolean;
}

const maintenance = { title: "Maintenance", href: "/windows" };

export const kinds = {
  window: {
    type: "Window",
    noun: "window",
    command: "window",
    parent: maintenance,
    pages: true,
    form: WindowForm,
    owned: true,
    blank: () => ({
      kind: "window",
      Schedule: "cron(0 2 ? * SUN *)",
      ScheduleTimezone: zone.value,
      Duration: "3h",
      Targets: [{}],
      Tasks: [{ Patch: "Install" }],
    }),
  },
  freeze: {
    type: "Freeze",
    noun: "change freeze",
    command: "freeze",
    parent: maintenance,
    form: FreezeForm,
    blank: () => ({ kind: "freeze", Periods: [{}] }),
  },
  association: {
    type: "Association",
    noun: "association",
    command: "state",
    parent: { title: "Desired state", href: "/associations" },
    pages: true,
    form: AssociationForm,
    owned: true,
    blank: () => ({ kind: "association", Schedule: "rate(30 minutes)", Targets: [{}] }),
  },
  notification: {
    type: "Notification",
    noun: "notification",
    command: "notify",
    parent: { title: "Notifications", href: "/notifications" },
    form: NotificationForm,
    owned: true,
    blank: () => ({ kind: "notification", On: ["failure"] }),
    sensitive: true,
  },
  document: {
    type: "Document",
    noun: "document",
    command: "document",
    parent: { title: "Documents", href: "/documents" },
    pages: true,
    form: DocumentForm,
    blank: () => ({ schemaVersion: "2.2", mainSteps: [scriptStep([])] }),
  },
  baseline: {
    type: "Baseline",
    noun: "baseline",
    command: "baseline",
    parent: { title: "Baselines", href: "/patching/baselines" },
    pages: true,
    blank: () => `kind: baseline
OperatingSystem: DEBIAN
PatchGroups: [web] # hosts with the label PatchGroup=web
ApprovalRules:
  - Classification: Security
`,
  },
  runbook: {
    type: "Runbook",
    noun: "runbook",
    command: "runbook",
    parent: { title: "Runbooks", href: "/runbooks" },
    pages: true,
    blank: () => `schemaVersion: "0.3"
mainSteps:
  - name: check
    action: aws:runCommand
    inputs:
      DocumentName: AWS-RunShellScript
      Targets: [{Key: "tag:role", Values: [web]}]
      Parameters: {commands: [uptime]}
`,
  },
  role: {
    type: "Role",
    noun: "role",
    command: "role",
    parent: { title: "People", href: "/people/roles" },
    form: RoleForm,
    blank: () => ({ kind: "role", Rules: [{}] }),
  },
  provider: {
    type: "IdentityProvider",
    noun: "identity provider",
    command: "sso",
    parent: { title: "People", href: "/people/providers" },
    blank: () => "kind: provider\n",
    sensitive: true,
  },
} satisfies Record<string, Kind>;

export type KindName = keyof typeof kinds;

function useMayDefine(kind: KindName): boolean {
  const may = useMay();
  return may(kind === "provider" ? "Admin" : `Define${kinds[kind].type}`);
}

export function NewButton({ kind, primary }: { kind: KindName; primary?: boolean }) {
  if (!useMayDefine(kind)) return null;
  return (
    <a class={primary ? "button primary" : "button"} href={href(["edit", kind])}>
      <Plus />
      New {kinds[kind].noun}
    </a>
  );
}

export function EditButton({ kind, name }: { kind: KindName; name: string }) {
  if (!useMayDefine(kind)) return null;
  return (
    <a class="button" aria-label={`Edit ${name}`} href={href(["edit", kind, name])}>
      <Pencil />
      Edit
    </a>
  );
}

export function DeleteButton({ kind, name, onDone }: { kind: KindName; name: string; onDone(): void }) {
  const { type, noun, command, parent } = kinds[kind];
  if (!useMayDefine(kind)) return null;
  return (
    <ActionButton
      verb="Delete"
      label={`Delete ${name}`}
      title={`Delete ${noun} ${name}?`}
      danger
      route="drafts.remove"
      consequences
      request={{ Type: type, Name: name }}
      command={[command, "rm", operand(name)]}
      onDone={(outcome) => {
        announce(`Deleted ${noun} ${name}.`, outcome, parent.href);
        onDone();
      }}
    >
      All its versions are deleted, and cannot be restored.
    </ActionButton>
  );
}
