import { useState } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { fleetStatus } from "../../api/status";
import { instantOf, wallTime, zone } from "../../api/zone";
import { useStore } from "../../store";
import { Check, Checks, Field } from "../../ui/forms";
import { splitLabels } from "../../ui/HostPicker";
import { Card } from "../../ui/Page";
import { capitalized, permissionWords } from "../../ui/words";
import { SchedulePicker } from "./schedule";
import { TargetsCard, TaskFields } from "./task";
import { checked, Items, integer, ListField, list, listOf, type Part, partOf, type Tree, text } from "./tree";

type Props = { file: Part };

function nextTask(others: Tree[]): Tree {
  const priorities = others.flatMap((t) => (t.Priority === undefined ? [] : Number(t.Priority)));
  return { Patch: "Scan", ...(priorities.length > 0 && { Priority: Math.max(...priorities) + 1 }) };
}

export const WindowForm = ({ file }: Props) => (
  <>
    <Card title="Schedule">
      <SchedulePicker of={file} type="window" />
      <div class="fields">
        <Field label="Duration" {...text(file, "Duration")} help="1m to 24h" />
        <Field label="Cutoff" {...text(file, "Cutoff")} help="No host starts in this time before the end" />
      </div>
    </Card>
    <TargetsCard of={file} />
    <Card title="Tasks">
      <Items of={file} name="Tasks" noun="Task" create={nextTask}>
        {(task) => (
          <>
            <TaskFields task={task} inWindow />
            {"Targets" in task.value && <p class="muted">This task selects its own hosts, in the YAML.</p>}
          </>
        )}
      </Items>
    </Card>
  </>
);

export const AssociationForm = ({ file }: Props) => (
  <>
    <Card title="What to apply">
      <TaskFields task={file} />
    </Card>
    <TargetsCard of={file} />
    <Card title="Schedule">
      <SchedulePicker of={file} type="association" />
      {/^cron/i.test(String(file.value.Schedule)) && (
        <Check label="Run only at these times, also after a change" {...checked(file, "ApplyOnlyAtCronInterval")} />
      )}
    </Card>
  </>
);

/** Edits an instant. It keeps a partly typed date, which has no value. */
function InstantField({ label, of, name }: { label: string; of: Part; name: string }) {
  const ms = Date.parse(String(of.value[name]));
  const [typed, setTyped] = useState(Number.isNaN(ms) ? "" : wallTime(ms));
  const change = (wall: string) => {
    setTyped(wall);
    of.set({ [name]: instantOf(wall) });
  };
  return <Field label={label} type="datetime-local" value={typed} onChange={change} help={zone.value} />;
}

export function FreezeForm({ file }: Props) {
  const windows = useQuery("windows.list", {}).data?.Windows?.map((w) => w.Name);
  return (
    <Card title="Periods">
      <ListField
        label="Windows"
        {...list(file, "Windows")}
        placeholder="All"
        suggestions={windows}
        help="Names, or patterns such as prod-*"
      />
      <Items of={file} name="Periods" noun="Period" create={() => ({})}>
        {(period) => (
          <div class="fields">
            <InstantField label="From" of={period} name="From" />
            <InstantField label="Until" of={period} name="Until" />
            <Field label="Summary" {...text(period, "Summary")} />
          </div>
        )}
      </Items>
    </Card>
  );
}

export const eventTitles: Record<string, string> = {
  failure: "Anything that needs attention",
  "patch-report": "Patch reports",
  "window-upcoming": "Upcoming windows",
  approval: "Requests for approval",
  host: "Hosts lost or back",
  warning: "Status warnings",
  command: "Commands",
  window: "Window runs",
  runbook: "Runbook runs",
  association: "Desired state",
  compliance: "Compliance",
  session: "Sessions",
  parameter: "Parameter changes",
  denial: "Denied requests",
  audit: "The audit trail",
};

const secret = "The path of a secret parameter, not the secret itself";

/** The fields of each destination: key, label, placeholder and help. */
export const destinations: Record<string, readonly (readonly string[])[]> = {
  Mail: [
    ["Server", "Server", "smtp://mail.example.com:587"],
    ["From", "From", "fleet@example.com"],
    ["To", "To", "ops@example.com"],
    ["User", "User name"],
    ["Password", "Password", "/mail/password", secret],
  ],
  Slack: [["URL", "Webhook URL", "/slack/url", secret]],
  Teams: [["URL", "Webhook URL", "/teams/url", secret]],
  Webhook: [
    ["URL", "URL", "https://alerts.example.com/fleet"],
    ["SigningKey", "Signing key", "", secret],
    ["Authorization", "Authorization header", "", secret],
  ],
  Syslog: [["Server", "Server", "tls://logs.example.com:6514"]],
  S3: [
    ["Location", "Location", "s3://bucket/prefix"],
    ["Endpoint", "Endpoint"],
    ["Region", "Region"],
    ["AccessKey", "Access key ID"],
    ["SecretKey", "Secret access key", "", secret],
  ],
};

/** Adds the values that a list of options lacks. */
const withOthers = (options: [string, string][], values: string[], title = (v: string) => v) => [
  ...options,
  ...values.filter((v) => !options.some(([known]) => known === v)).map((v) => [v, title(v)] as const),
];

export function NotificationForm({ file }: Props) {
  const [chosen, setChosen] = useState("Mail");
  const kind = Object.keys(destinations).find((key) => key in file.value) ?? chosen;
  const sink = partOf(file, kind);
  const choose = (next: string) => {
    setChosen(next);
    file.set({ [kind]: "" });
  };
  const on = listOf(file, "On");
  return (
    <>
      <Card title="Events">
        <Checks
          label="Send"
          values={on}
          options={withOthers(Object.entries(eventTitles), on)}
          onChange={(On) => file.set({ On })}
        />
        {"Pattern" in file.value && <p class="muted">It also sends the events that match the pattern in the YAML.</p>}
      </Card>
      <Card title="Destination">
        <div class="fields" onInput={(e) => e.target instanceof HTMLInputElement && setChosen(kind)}>
          <Field label="Send to" value={kind} options={Object.keys(destinations)} onChange={choose} />
          {destinations[kind]?.map(([key = "", label = "", placeholder, help]) =>
            key === "To" ? (
              <ListField key={key} label={label} {...list(sink, key)} placeholder={placeholder} />
            ) : (
              <Field key={kind + key} label={label} {...text(sink, key)} placeholder={placeholder} help={help} />
            ),
          )}
        </div>
      </Card>
    </>
  );
}

export const scriptStep = (others: Tree[]): Tree => {
  let n = others.length + 1;
  while (others.some((step) => step.name === `step${n}`)) n++;
  return { action: "aws:runShellScript", name: `step${n}` };
};

export function DocumentForm({ file }: Props) {
  const parameters = partOf(file, "parameters");
  const names = Object.keys(parameters.value);
  const rename = (next: string[]) =>
    file.set({ parameters: Object.fromEntries(next.map((name) => [name, parameters.value[name] ?? { type: "String" }])) });
  return (
    <>
      <Card title="Parameters">
        <ListField
          label="Parameter names"
          items={names}
          onChange={rename}
          placeholder="Service"
          help="A script uses one as {{ Service }}"
        />
        {names.map((name) => (
          <div key={name} class="fields">
            <Field
              label={`Default of ${name}`}
              {...text(partOf(parameters, name), "default")}
              placeholder="None: it is required"
            />
            <Field
              label={`Pattern of ${name}`}
              {...text(partOf(parameters, name), "allowedPattern")}
              placeholder="^[a-z0-9-]+$"
            />
          </div>
        ))}
      </Card>
      <Card title="Steps">
        <Items of={file} name="mainSteps" noun="Step" create={scriptStep}>
          {(step) => (
            <>
              <Field label="Step name" {...text(step, "name")} />
              <Field
                label="Script"
                rows={6}
                value={listOf(partOf(step, "inputs"), "runCommand").join("\n")}
                onChange={(script) => partOf(step, "inputs").set({ runCommand: script ? script.split("\n") : "" })}
              />
            </>
          )}
        </Items>
      </Card>
    </>
  );
}

const permissionTitle = (name: string) => capitalized(permissionWords(name));
const permissions = `Read StartSession SendCommand CancelCommand ReplaySession CreateActivation DefineWindow DefineAssociation
  SignalExecution DefineDocument DefineParameter GetSecrets ActAs`
  .split(/\s+/)
  .map((name): [string, string] => [name, permissionTitle(name)]);

export function RoleForm({ file }: Props) {
  const approvers = partOf(file, "Approvers");
  const self = useStore(fleetStatus)?.Operator;
  return (
    <>
      <Card title="Rules">
        <Items of={file} name="Rules" noun="Rule" create={() => ({})}>
          {(rule) => <RuleFields rule={rule} />}
        </Items>
      </Card>
      <Card title="Approval">
        <Check
          label="Holders must request this role, and someone else must approve"
          checked={"Approvers" in file.value}
          onChange={(on) => file.set({ Approvers: on && { Required: 1, From: [...(self ? [self] : []), "role:admin"] } })}
        />
        <div class="fields">
          {"Approvers" in file.value && (
            <>
              <ListField
                label="Approvers"
                items={listOf(approvers, "From")}
                onChange={(From) => approvers.set({ From, Required: approvers.value.Required ?? 1 })}
                help="Operators, or role:NAME"
              />
              <Field label="Approvals required" {...integer(approvers, "Required")} />
            </>
          )}
          <Field
            label="Maximum duration"
            {...text(file, "MaxDuration")}
            placeholder="None"
            help="Of a login or approved access, such as 2h"
          />
        </div>
      </Card>
    </>
  );
}

function RuleFields({ rule }: { rule: Part }) {
  const { Labels = [], Documents, Tunnels } = rule.value;
  const labels = Array.isArray(Labels) ? Labels : Object.entries(Labels as Tree).map(([key, value]) => `${key}=${value}`);
  const operations = listOf(rule, "Operations");
  return (
    <>
      <Checks
        label="Permissions"
        values={operations}
        options={withOthers(permissions, operations, permissionTitle)}
        onChange={(Operations) => rule.set({ Operations })}
      />
      {operations.includes("SendCommand") && !Documents && (
        <p class="muted">Running any command also permits sessions. To allow only some documents, list them in the YAML.</p>
      )}
      <div class="fields">
        {" "}
        <ListField
          label="Host labels"
          items={labels}
          split={splitLabels}
          onChange={(Labels) => rule.set({ Labels })}
          placeholder="All hosts"
        />
        <ListField label="Accounts" {...list(rule, "Accounts")} placeholder="Any, including root" />
        <ListField label="Name prefixes" {...list(rule, "Prefixes")} help="Of the windows and documents that it may change" />
        <ListField label="Parameter paths" {...list(rule, "Paths")} />
      </div>
      {labels.length > 0 && <Check label="Include voters that have these labels" {...checked(rule, "Voters")} />}
      {!!(Documents || Tunnels) && <p class="muted">The YAML also limits this rule to some documents or tunnels.</p>}
    </>
  );
}
