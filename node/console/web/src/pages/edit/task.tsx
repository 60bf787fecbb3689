// The form fields for the hosts and the task of a window or an association.
//
// Each component edits a Part, which is one object in the definition's file. Setting a key to "" removes it.

import { useRef, useState } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { Check, Field } from "../../ui/forms";
import { quoteLabel, splitLabels } from "../../ui/HostPicker";
import { titleOf } from "../../ui/names";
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
  const labels = listOf(target, "Labels");
  const without = listOf(target, "Without");
  const byID = listOf(target, "InstanceIds").length;

  // The file lists required labels under Labels and excluded ones under Without. One field edits both, and shows an
  // excluded env=test as env!=test. It cannot show a label that is not a string, or an excluded one without a value.
  const allStrings = [...labels, ...without].every((label) => typeof label === "string");
  const labelsEditable = allStrings && without.every((label) => label.includes("="));

  return (
    <>
      <Check
        label="All hosts"
        checked={!!target.value.All}
        onChange={(All) => target.set({ All, Labels: "", Without: "", Nodes: "", InstanceIds: "" })}
      />
      <div class="fields">
        {!target.value.All && labelsEditable && (
          <ListField
            label="Labels"
            items={[...labels, ...without.map((l) => l.replace("=", "!="))]}
            split={splitLabels}
            onChange={(Labels) => target.set({ Labels, Without: "" })}
            placeholder="role=web env!=test"
            suggestions={choices?.Labels?.map(quoteLabel)}
            help="All must match, at each run"
          />
        )}
        {!target.value.All && (
          <ListField label="Host names" {...list(target, "Nodes")} placeholder="web[01-20]" suggestions={choices?.Sets} />
        )}
        <ListField label="Exclude" {...list(target, "Exclude")} suggestions={choices?.Sets} />
      </div>
      {!labelsEditable && <p class="muted">These labels can be edited only in the YAML.</p>}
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

/** Finds a task's action by its keys: {Patch: "Scan"} gives Scan, and {Script: "uptime"} gives Script. */
function actionOf({ value }: Part): Action | undefined {
  const named = ["Script", "Document", "Runbook"].find((key) => key in value);
  return (value.Patch ?? named) as Action | undefined;
}

const isPatching = (action: string) => action === "Install" || action === "Scan";

/** The keys that belong to one action. */
const actionKeys = [
  "Patch",
  "Script",
  "Document",
  "Runbook",
  "Parameters",
  "Baseline",
  "TargetParameter",
  "RunAs",
  "FollowDocuments",
  "Like",
  "Via",
];

const rebootOptions = Object.entries({ "": "If needed", NoReboot: "Never" });

/** Tracks which action a task has, and switches between actions without losing what was typed. */
function useTaskAction(task: Part, inWindow?: boolean) {
  // Until a script, document or runbook is entered, the task has no key that shows the user's choice.
  const [chosen, setChosen] = useState<Action>("Document");
  const action = actionOf(task) ?? chosen;
  const settingsByAction = useRef<Partial<Record<string, Tree>>>({});

  const choose = (next: string) => {
    setChosen(next as Action);

    // Put the current action's settings aside, in case the user switches back.
    const keys = inWindow ? [...actionKeys, "Name", "Canary"] : actionKeys;
    settingsByAction.current[action] = Object.fromEntries(keys.map((key) => [key, task.value[key] ?? ""]));

    const blank = Object.fromEntries(keys.map((key) => [key, ""]));
    if (isPatching(next)) blank.Patch = next;
    task.set(settingsByAction.current[next] ?? blank);
  };

  /** Binds the field that holds an action's script, document or runbook. */
  const actionField = (key: Action) => ({
    ...text(task, key),
    onChange(typed: string) {
      setChosen(key);
      const changes: Tree = { [key]: typed };
      if (key !== "Script") changes.Parameters = ""; // they were those of the previous document or runbook
      task.set(changes);
    },
  });

  return { action, choose, actionField };
}

export function TaskFields({ task, inWindow }: { task: Part; inWindow?: boolean }) {
  const { action, choose, actionField } = useTaskAction(task, inWindow);

  const actionOptions = Object.entries(actions).filter(([key]) => inWindow || key !== "Runbook");
  const reboot = text(partOf(task, "Parameters"), "RebootOption");
  const patches = isPatching(action);
  const takesParameters = !!(task.value.Document || task.value.Runbook);

  return (
    <>
      <div class="fields">
        <Field label="Action" value={action} options={actionOptions} onChange={choose} />
        {action === "Document" && <DocumentName {...actionField("Document")} />}
        {action === "Runbook" && <RunbookName {...actionField("Runbook")} />}
        {action === "Runbook" && (
          <Field label="Host parameter" {...text(task, "TargetParameter")} help="If set, it runs once for each host" />
        )}
        {action === "Install" && (
          <Field label="Reboot" {...reboot} value={reboot.value.replace("RebootIfNeeded", "")} options={rebootOptions} />
        )}
        {patches && <Field label="Baseline" {...text(task, "Baseline")} placeholder="Each host's own" />}
        {!patches && action !== "Runbook" && <Field label="Account" {...text(task, "RunAs")} placeholder="root" />}
      </div>
      {action === "Script" && <Field label="Script" {...actionField("Script")} rows={5} />}
      {takesParameters && <Parameters task={task} />}
      <RateFields task={task} action={action} inWindow={inWindow} />
      {inWindow && <Check label="If this task fails, skip the later ones" {...checked(task, "StopOnFailure")} />}
    </>
  );
}

/** Returns the placeholders of the rate control fields. */
function defaultRates(action: Action, inWindow: boolean | undefined, rolling: boolean) {
  if (action === "Install") return { canaries: "1", concurrency: "10%", errors: "0" };
  if (!inWindow) return { canaries: "1", concurrency: "10%", errors: "10%" };
  if (action === "Scan") return { canaries: "0", concurrency: "50", errors: "None" };
  return { canaries: "0", concurrency: "All", errors: rolling ? "0" : "None" };
}

function RateFields({ task, action, inWindow }: { task: Part; action: Action; inWindow?: boolean }) {
  const defaults = defaultRates(action, inWindow, Boolean(text(task, "MaxConcurrency").value));
  return (
    <div class="fields">
      {action !== "Runbook" && (
        <Field
          label="Canaries"
          {...integer(task, "Canary")}
          placeholder={defaults.canaries}
          help="Hosts that must succeed first"
        />
      )}
      <Field
        label="Hosts at a time"
        {...text(task, "MaxConcurrency")}
        placeholder={defaults.concurrency}
        help="A number or a percentage"
      />
      <Field label="Error limit" {...text(task, "MaxErrors")} placeholder={defaults.errors} help="More failures stop it" />
    </div>
  );
}

type NameProps = { value: string; onChange(name: string): void };

/** Lists names as options, and adds the current one if it is not among them. */
function namesWith(current: string, ...lists: (string[] | null | undefined)[]) {
  const known = lists.flatMap((list) => list ?? []);
  const names = new Set([...known, current].filter(Boolean));
  const titled = [...names].map((name) => [name, titleOf(name)] as const);
  return [["", "Choose…"] as const, ...titled];
}

function DocumentName(props: NameProps) {
  const all = useQuery("run.documents", {}).data;
  return <Field label="Document" {...props} options={namesWith(props.value, all?.Stored, all?.BuiltIn)} />;
}

function RunbookName(props: NameProps) {
  const names = useQuery("runbooks.list", {}).data?.Runbooks?.map((rb) => rb.Name);
  return <Field label="Runbook" {...props} options={namesWith(props.value, names)} />;
}

function Parameters({ task }: { task: Part }) {
  const Reference = String(task.value.Document ?? task.value.Runbook);
  const query = useQuery(task.value.Document ? "run.document" : "runbooks.describe", { Reference });
  const values = partOf(task, "Parameters");

  // The file has normalized values, so the fields show the raw text. Otherwise, a new line would vanish as it is typed.
  const [typed, setTyped] = useState<Record<string, string>>({});

  const declared = query.data?.Parameters ?? [];
  const editable = declared.filter((parameter) => parameter.Name !== task.value.TargetParameter);
  const declaredNames = declared.map((parameter) => parameter.Name);
  const unknown = Object.keys(values.value).filter((name) => !declaredNames.includes(name));

  const inputs = editable.map((parameter) => {
    const name = parameter.Name;
    const key = `${Reference} ${name}`;
    const stored = name in values.value ? listOf(values, name).join("\n") : defaultText(parameter);

    const change = (next: string) => {
      setTyped({ ...typed, [key]: next });

      // parameterWords returns NAME=VALUE for each value.
      const items = parameterWords(parameter, next).map((word) => word.slice(`${name}=`.length));

      // An empty value stays in a list, because setting "" would remove the key.
      const isSingle = items.length === 1 && items[0] !== "";
      values.set({ [name]: isSingle ? items[0] : items });
    };

    return (
      <Input key={key} {...control(parameter)} required={false} label={name} value={typed[key] ?? stored} onChange={change} />
    );
  });

  return (
    <Load query={query}>
      {() => (
        <div class="fields run-parameters">
          {inputs}
          {unknown.map((name) => (
            <button key={name} type="button" class="link" onClick={() => values.set({ [name]: "" })}>
              Remove the unknown parameter {name}
            </button>
          ))}
        </div>
      )}
    </Load>
  );
}
