// The page that creates or edits a definition, such as a window or a role. kinds.tsx describes each kind.
//
// A definition is a YAML file. The user edits it either in a form, which works on the file as JSON, or as text. The
// server previews each change, and converts the form's values to YAML. Nothing converts edited YAML back, so the form
// is unavailable from then on, unless the user discards those edits.
import "./edit.css";
import { useEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { DraftPreview, FoldersDraft, WindowsOccurrence } from "../../../api.gen";
import { useLimit, useMay } from "../../api/access";
import { type Query, useAction, useQuery } from "../../api/hooks";
import { Problem } from "../../api/problem";
import { readSaved, save } from "../../api/saved";
import { fleetStatus } from "../../api/status";
import { useStore } from "../../store";
import { Choice, Field } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { Message } from "../../ui/Message";
import { patchOwner, titleOf } from "../../ui/names";
import { announce } from "../../ui/outcome";
import { Card, Output, Page } from "../../ui/Page";
import { Empty, Failure, Load, Loading, Notice, Warnings } from "../../ui/states";
import { date } from "../../ui/text";
import { Status } from "../../ui/values";
import { capitalized } from "../../ui/words";
import { type Kind, type KindName, kinds } from "./kinds";
import { merge, type Part, type Tree, text } from "./tree";

export function Edit({ path: [kindName = "", name = ""] }: { path: string[] }) {
  const kind: Kind | undefined = Object.hasOwn(kinds, kindName) ? kinds[kindName as KindName] : undefined;
  const stored = useQuery("drafts.open", kind && name ? { Type: kind.type, Name: name } : null);
  const operatorKnown = !!useStore(fleetStatus);
  if (!kind) return <Empty title="The console has no page at this address" />;

  // Unsaved edits are stored under the operator's name, which the editor needs to restore them.
  const editor = (start: FoldersDraft) => (operatorKnown ? <Editor kind={kind} start={start} /> : <Loading />);
  return (
    <Page title={name ? `Edit ${name}` : `New ${kind.noun}`} parent={kind.parent} command={["apply", "FOLDER"]}>
      {name ? <Load query={stored}>{(draft) => draft && editor(draft)}</Load> : editor(blankDraft(kind))}
    </Page>
  );
}

function blankDraft(kind: Kind): FoldersDraft {
  const blank = kind.blank();
  const draft = { Type: kind.type, Name: "", Version: 0, Text: "", Fields: "" };
  if (typeof blank === "string") return { ...draft, Text: blank };
  return { ...draft, Fields: JSON.stringify(blank) };
}

interface Edits {
  name: string;
  /** The version that the edits started from. */
  version: number;
  /** The form's values. */
  fields?: Tree;
  /** The YAML, once it has been edited. It then replaces the form. */
  yaml?: string;
}

/** Starts with the form if the draft has one, and with the YAML otherwise. */
function initialEdits(kind: Kind, start: FoldersDraft): Edits {
  const identity = { name: start.Name, version: start.Version };
  if (kind.form && start.Fields) return { ...identity, fields: JSON.parse(start.Fields) };
  return { ...identity, yaml: start.Text };
}

/** Returns the preview only if it is of the current edits. The query keeps the previous one for display. */
function currentPlan(preview: Query<DraftPreview>): DraftPreview | undefined {
  if (preview.loading || preview.problem) return undefined;
  return preview.data;
}

/** Holds the user's edits and the chosen view. It stores the edits in the tab, and restores those of an earlier visit. */
function useEdits(kind: Kind, start: FoldersDraft) {
  const key = `${kind.type} ${start.Name}`;
  const original = initialEdits(kind, start);
  const [restored, setRestored] = useState(() => readSaved<Edits>(key));
  const [edits, setEdits] = useState(restored ?? original);
  const [view, setView] = useState(edits.yaml === undefined ? "form" : "yaml");

  const change = (changes: Partial<Edits>) => {
    const next = { ...edits, ...changes };
    setEdits(next);
    save(key, next, kind.sensitive);
  };

  const forgetStored = () => save(key, null);

  const discard = () => {
    forgetStored();
    setRestored(null);
    setEdits(original);

    // Leaving the form for one render resets the state of its fields.
    setView("yaml");
    if (original.fields) queueMicrotask(() => setView("form"));
  };

  return { original, edits, restored, view, setView, change, discard, forgetStored };
}

function Editor({ kind, start }: { kind: Kind; start: FoldersDraft }) {
  const { route } = useLocation();
  const { original, edits, restored, view, setView, change, discard, forgetStored } = useEdits(kind, start);

  const name = edits.name.trim();
  const content = edits.yaml === undefined ? { Fields: JSON.stringify(edits.fields) } : { Text: edits.yaml };
  const draft = { Type: kind.type, Name: name, Version: edits.version, ...content };

  const preview = useQuery("drafts.preview", draft, { delay: 300, keep: true });
  const action = useAction("drafts.save");
  const plan = currentPlan(preview);
  const canSave = plan && !plan.Problem && !plan.Unchanged && !action.busy;

  // A failed save reloads the preview, which may then report the same problem. It is shown only once.
  const previewShowsFailure = action.problem?.message === plan?.Problem?.Message;

  const submit = async () => {
    const outcome = await action.run(draft);
    if (!outcome) return preview.reload();

    const url = kind.pages ? `${kind.parent.href}/${encodeURIComponent(name)}` : kind.parent.href;
    forgetStored();
    announce(`Saved ${kind.noun} ${name}.`, outcome, url);
    route(url);
  };

  const fields = edits.fields ?? {};
  const file: Part = {
    value: fields,
    set: (changes) => change({ fields: merge(fields, changes) }),
  };

  const exceedsPatching = fields.Owner === patchOwner && plan?.Problem?.Kind === "denied";
  const showsForm = view === "form" && edits.yaml === undefined;
  const formReplaced = view === "form" && edits.yaml !== undefined;
  const descriptionKey = kind.type === "Document" ? "description" : "Description";

  return (
    <div class="edit">
      <div class="stack">
        {restored && (
          <Notice tone="info">
            These are your unsaved changes.{" "}
            <button type="button" class="link" onClick={discard}>
              Discard them
            </button>
          </Notice>
        )}
        <Card
          title="Definition"
          actions={edits.fields && <Choice label="View" value={view} options={views} onChange={setView} />}
        >
          <div class="fields">
            {!start.Name && <Field label="Name" required value={edits.name} onChange={(name) => change({ name })} />}
            {showsForm && <Field label="Description" {...text(file, descriptionKey)} />}
            {showsForm && kind.owned && (
              <OwnerField type={kind.type} file={file} isNew={!start.Name} hasOwner={!!original.fields?.Owner} />
            )}
          </div>
          {view === "yaml" && <YamlField yaml={edits.yaml ?? plan?.Text} onChange={(yaml) => change({ yaml })} />}
          {formReplaced && (
            <Notice tone="info">
              You have edited the YAML, so the form no longer applies.{" "}
              <button type="button" class="link" onClick={() => change({ yaml: undefined })}>
                Discard the edits to the YAML
              </button>
            </Notice>
          )}
        </Card>
        {showsForm && kind.form && <kind.form file={file} />}
      </div>
      <Card title="Preview">
        <Load query={preview}>
          {(p) => (name ? <Preview preview={p} type={kind.type} /> : <p class="muted">Enter a name to see the preview.</p>)}
        </Load>
        {exceedsPatching && (
          <p>{titleOf(patchOwner)} can only scan and patch. Other tasks need another service account as Owner.</p>
        )}
        {!previewShowsFailure && <Failure problem={action.problem} />}
        <div class="row">
          <button type="button" class="primary" disabled={!canSave} onClick={submit}>
            Save
          </button>
          <a class="button" href={kind.parent.href} onClick={forgetStored}>
            Discard
          </a>
        </div>
      </Card>
    </div>
  );
}

function YamlField({ yaml, onChange }: { yaml?: string; onChange(yaml: string): void }) {
  if (yaml === undefined) return <Loading />;
  return <Field label="YAML" rows={24} value={yaml} onChange={onChange} help="The format of fleet apply" />;
}

interface OwnerProps {
  type: string;
  file: Part;
  isNew: boolean;
  hasOwner: boolean;
}

/**
 * Chooses whose permissions a definition runs with. An empty value means the user, which requires the ability "Own":
 * temporary credentials lack it. Choosing a service account requires "ActAs".
 */
function OwnerField({ type, file, isNew, hasOwner }: OwnerProps) {
  const may = useMay();
  const query = useQuery("drafts.owners", may("ActAs") ? { Type: type } : null);
  const accounts = query.data ?? [];
  const field = text(file, "Owner");

  // If there is only one possible owner, choose it.
  const needsAccount = isNew && !may("Own");
  const onlyOwner = needsAccount && accounts.length === 1 ? accounts[0] : undefined;
  useEffect(() => {
    if (onlyOwner && !field.value) field.onChange(onlyOwner);
  }, [onlyOwner]);

  const hasNoOwner = needsAccount && !field.value && !query.loading && accounts.length === 0;
  if (hasNoOwner) {
    return (
      <Notice>
        This keeps running after your login ends, so a service account must own it. Ask an administrator who has a key to add one
        that your role may act as.
      </Notice>
    );
  }
  if (!field.value && !may("ActAs")) return null;

  const names = [...new Set([...accounts, field.value])].filter(Boolean);
  const owners = names.map((name) => [name, titleOf(name)] as const);
  const noAccount = ["", may("Own") ? "You" : "Choose…"] as const;
  // A definition cannot go back from a service account to a person.
  const options = hasOwner ? owners : [noAccount, ...owners];
  const help =
    field.value === patchOwner
      ? "It can only scan, patch and reboot, and no one can log in as it"
      : "It runs with its owner's permissions";
  return <Field label="Owner" {...field} options={options} help={help} />;
}

const views = [
  ["form", "Form"],
  ["yaml", "YAML"],
] as const;

/** Says why a scheduled run will not start, if it will not. */
export function Obstacle({ run }: { run: WindowsOccurrence }) {
  if (run.Problem) return <Status value="Cannot run" tone="bad" />;
  if (!run.Paused && !run.Frozen) return null;
  return (
    <Status value="" tone="warn">
      {run.Paused ? "Paused" : `Frozen by ${run.Frozen}`}
    </Status>
  );
}

function Preview({ preview, type }: { preview: DraftPreview; type: string }) {
  const limit = useLimit();
  if (preview.Problem) return <Failure problem={Problem.of(preview.Problem)} />;

  const freeze = type === "Freeze";
  const runsTitle = freeze ? "Skipped runs" : "Next runs";
  const runs = preview.Runs ?? [];
  const diff = preview.Diff ?? [];
  const hasRuns = runs.length > 0;
  const hasDiff = diff.length > 0;
  const harmless = !preview.Unchanged && !preview.Warnings?.length;

  return (
    <>
      {preview.Unchanged && <p class="muted">Nothing has changed.</p>}
      <Warnings warnings={preview.Warnings} />
      {preview.Notes?.map((note) => (
        <p key={note}>
          <Message text={capitalized(note)} />.
        </p>
      ))}
      {preview.Hosts && <h3>Matching hosts</h3>}
      {preview.Hosts && <Targets preview={preview.Hosts} />}
      {(hasRuns || freeze) && <h3>{runsTitle}</h3>}
      {freeze && !hasRuns && <p class="muted">No window{limit} runs in these periods.</p>}
      {hasRuns && (
        <ul class="edit-runs" aria-label={runsTitle} tabIndex={0}>
          {runs.map((run) => (
            <li key={run.Window + run.Start} class="row">
              {date(Date.parse(run.Start) / 1000, true)}
              {freeze ? <b>{run.Window}</b> : <Obstacle run={run} />}
            </li>
          ))}
        </ul>
      )}
      {hasDiff && <h3>Changes</h3>}
      {hasDiff && <Output text={diff.join("\n")} />}
      {harmless && <p class="muted">It is valid, and stops no scheduled work{limit}.</p>}
      {type === "Document" && hasDiff && <p class="muted">The runbooks that use this document are not checked.</p>}
    </>
  );
}
