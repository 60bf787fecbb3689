// The hosts and the task of a window or an association.
import { useRef, useState } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { Check, Field } from "../../ui/forms";
import { splitLabels } from "../../ui/HostPicker";
import { Card } from "../../ui/Page";
import { Load } from "../../ui/states";
import { count } from "../../ui/text";
import { control } from "../run/DocumentForm";
import { defaultText, parameterWords } from "../run/draft";
import { Input } from "../run/Input";
import { checked, Items, integer, ListField, list, listOf, type Part, partOf, type Tree, text } from "./tree";

export function TargetsCard({ of }: { of: Part }) {
  return (
    <Card title="Hosts">
      <Items of={of} name="Targets" noun="Group of hosts" create={() => ({})}>
        {(target) => <Target target={target} />}
      </Items>
    </Card>
  );
}

function Target({ target }: { target: Part }) {
  const choices = useQuery("selection.choices", {}).data;
  const [labels, without] = [listOf(target, "Labels"), listOf(target, "Without")];
  const simple = [...labels, ...without].every((l) => typeof l === "string") && without.every((l) => l.includes("="));
  const byID = listOf(target, "InstanceIds").length;
  return (
    <>
      <Check
        label="All hosts"
        checked={!!target.value.All}
        onChange={(All) => target.set({ All, Labels: "", Without: "", Nodes: "", InstanceIds: "" })}
      />
      <div class="fields">
        {!target.value.All && simple && (
          <ListField
            label="Labels"
            items={[...labels, ...without.map((l) => l.replace("=", "!="))]}
            split={splitLabels}
            onChange={(Labels) => target.set({ Labels, Without: "" })}
            placeholder="role=web env!=test"
            suggestions={choices?.Labels?.map((label) => label.replace(/=(.* .*)/, '="$1"'))}
            help="All must match, at each run"
          />
        )}
        {!target.value.All && (
          <ListField label="Host names" {...list(target, "Nodes")} placeholder="web[01-20]" suggestions={choices?.Sets} />
        )}
        <ListField label="Exclude" {...list(target, "Exclude")} suggestions={choices?.Sets} />
      </div>
      {!simple && <p class="muted">These labels can be edited only in the YAML.</p>}
      {byID > 0 && <p class="muted">The YAML lists {count(byID, "host")} by ID. Host names replace them.</p>}
    </>
  );
}

const actions = {
  Install: "Install patches",
  Scan: "Scan for patches",
  Script: "Run a script",
  Document: "Run a document",
  Runbook: "Start a runbook",
};
type Action = keyof typeof actions;

const actionOf = ({ value }: Part) => (value.Patch ?? ["Script", "Document", "Runbook"].find((key) => key in value)) as Action;

/** The keys that belong to one action. */
const actionKeys = "Patch Script Document Runbook Parameters Baseline TargetParameter RunAs FollowDocuments Like Via".split(" ");

const rebootOptions = Object.entries({ "": "If needed", NoReboot: "Never" });

export function TaskFields({ task, inWindow }: { task: Part; inWindow?: boolean }) {
  const [chosen, setChosen] = useState<Action>("Document"); // applies while the action's own field is empty
  const action = actionOf(task) ?? chosen;
  const earlier = useRef<Partial<Record<string, Tree>>>({}); // the settings of the actions that were chosen before
  const choose = (next: string) => {
    setChosen(next as Action);
    const keys = [...actionKeys, ...(inWindow ? ["Name", "Canary"] : [])];
    earlier.current[action] = Object.fromEntries(keys.map((key) => [key, task.value[key] ?? ""]));
    const cleared = Object.fromEntries(keys.map((key) => [key, ""]));
    task.set(earlier.current[next] ?? { ...cleared, Patch: ["Install", "Scan"].includes(next) && next });
  };
  const own = (key: Action) => ({
    ...text(task, key),
    onChange(typed: string) {
      setChosen(key);
      task.set({ [key]: typed, ...(key !== "Script" && { Parameters: "" }) });
    },
  });
  const parameters = partOf(task, "Parameters");
  const reboot = text(parameters, "RebootOption");
  const patches = action === "Install" || action === "Scan";
  const usual = action === "Install" || !inWindow ? ["1", "10%", action === "Install" ? "0" : "10%"] : [];
  return (
    <>
      <div class="fields">
        <Field
          label="Action"
          value={action}
          options={Object.entries(actions).filter(([key]) => inWindow || key !== "Runbook")}
          onChange={choose}
        />
        {action === "Document" && <DocumentName {...own("Document")} />}
        {action === "Runbook" && <RunbookName {...own("Runbook")} />}
        {action === "Runbook" && (
          <Field label="Host parameter" {...text(task, "TargetParameter")} help="If set, it runs once for each host" />
        )}
        {action === "Install" && (
          <Field label="Reboot" {...reboot} value={reboot.value.replace("RebootIfNeeded", "")} options={rebootOptions} />
        )}
        {patches && <Field label="Baseline" {...text(task, "Baseline")} placeholder="Each host's own" />}
        {!patches && action !== "Runbook" && <Field label="Account" {...text(task, "RunAs")} placeholder="root" />}
      </div>
      {action === "Script" && <Field label="Script" {...own("Script")} rows={5} />}
      {!!(task.value.Document || task.value.Runbook) && <Parameters task={task} />}
      <div class="fields">
        {action !== "Runbook" && (
          <Field
            label="Canaries"
            {...integer(task, "Canary")}
            placeholder={usual[0] ?? "0"}
            help="Hosts that must succeed first"
          />
        )}
        <Field
          label="Hosts at a time"
          {...text(task, "MaxConcurrency")}
          placeholder={usual[1] ?? (action === "Scan" ? "50" : "All")}
          help="A number or a percentage"
        />
        <Field label="Error limit" {...text(task, "MaxErrors")} placeholder={usual[2] ?? "None"} help="More failures stop it" />
      </div>
      {inWindow && <Check label="If this task fails, skip the later ones" {...checked(task, "StopOnFailure")} />}
    </>
  );
}

type NameProps = { value: string; onChange(name: string): void };

const namesWith = (current: string, ...names: (string[] | null | undefined)[]) => [
  ["", "Choose…"] as const,
  ...new Set([...names.flatMap((some) => some ?? []), current].filter(Boolean)),
];

function DocumentName(p: NameProps) {
  const all = useQuery("run.documents", {}).data;
  return <Field label="Document" {...p} options={namesWith(p.value, all?.Stored, all?.BuiltIn)} />;
}

function RunbookName(p: NameProps) {
  const names = useQuery("runbooks.list", {}).data?.Runbooks?.map((rb) => rb.Name);
  return <Field label="Runbook" {...p} options={namesWith(p.value, names)} />;
}

function Parameters({ task }: { task: Part }) {
  const Reference = String(task.value.Document ?? task.value.Runbook);
  const query = useQuery(task.value.Document ? "run.document" : "runbooks.describe", { Reference });
  const values = partOf(task, "Parameters");
  const [typed, setTyped] = useState<Record<string, string>>({});
  return (
    <Load query={query}>
      {({ Parameters }) => (
        <div class="fields run-parameters">
          {Parameters?.filter((p) => p.Name !== task.value.TargetParameter).map((p) => {
            const key = `${Reference} ${p.Name}`;
            const change = (next: string) => {
              const items = parameterWords(p, next).map((word) => word.slice(p.Name.length + 1));
              setTyped({ ...typed, [key]: next });
              values.set({ [p.Name]: items.length === 1 && items[0] ? items[0] : items });
            };
            const value = typed[key] ?? (p.Name in values.value ? listOf(values, p.Name).join("\n") : defaultText(p));
            return <Input key={key} {...control(p)} required={false} label={p.Name} value={value} onChange={change} />;
          })}
          {Object.keys(values.value)
            .filter((name) => !Parameters?.some((p) => p.Name === name))
            .map((name) => (
              <button key={name} type="button" class="link" onClick={() => values.set({ [name]: "" })}>
                Remove the unknown parameter {name}
              </button>
            ))}
        </div>
      )}
    </Load>
  );
}
