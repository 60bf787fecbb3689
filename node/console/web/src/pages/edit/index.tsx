import "./edit.css";
import { useEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { DraftPreview, FoldersDraft, WindowsOccurrence } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Problem } from "../../api/problem";
import { readSaved, save } from "../../api/saved";
import { fleetStatus } from "../../api/status";
import { useStore } from "../../store";
import { Choice, Field } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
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
  const known = !!useStore(fleetStatus); // unsaved changes belong to an operator
  if (!kind) return <Empty title="The console has no page at this address" />;
  const editor = (start: FoldersDraft) => (known ? <Editor kind={kind} start={start} /> : <Loading />);
  return (
    <Page title={name ? `Edit ${name}` : `New ${kind.noun}`} parent={kind.parent} command={["apply", "FOLDER"]}>
      {name ? <Load query={stored}>{(draft) => draft && editor(draft)}</Load> : editor(blankDraft(kind))}
    </Page>
  );
}

function blankDraft(kind: Kind): FoldersDraft {
  const blank = kind.blank();
  const [Text, Fields] = typeof blank === "string" ? [blank, ""] : ["", JSON.stringify(blank)];
  return { Type: kind.type, Name: "", Version: 0, Text, Fields };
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

function Editor({ kind, start }: { kind: Kind; start: FoldersDraft }) {
  const { route } = useLocation();
  const key = `${kind.type} ${start.Name}`;
  const original: Edits = {
    name: start.Name,
    version: start.Version,
    ...(kind.form && start.Fields ? { fields: JSON.parse(start.Fields) } : { yaml: start.Text }),
  };
  const [restored, setRestored] = useState(() => readSaved<Edits>(key));
  const [edits, setEdits] = useState(restored ?? original);
  const [view, setView] = useState(edits.yaml === undefined ? "form" : "yaml");
  const change = (changes: Partial<Edits>) => {
    const next = { ...edits, ...changes };
    setEdits(next);
    save(key, next, kind.sensitive);
  };
  const discard = () => {
    save(key, null);
    setRestored(null);
    setEdits(original);
    setView("yaml"); // the form starts afresh
    if (original.fields) queueMicrotask(() => setView("form"));
  };

  const name = edits.name.trim();
  const content = edits.yaml === undefined ? { Fields: JSON.stringify(edits.fields) } : { Text: edits.yaml };
  const draft = { Type: kind.type, Name: name, Version: edits.version, ...content };
  const preview = useQuery("drafts.preview", draft, { delay: 300, keep: true });
  const action = useAction("drafts.save");
  const plan = preview.loading || preview.problem ? undefined : preview.data;
  const submit = async () => {
    const outcome = await action.run(draft);
    if (!outcome) return preview.reload();
    const url = kind.pages ? `${kind.parent.href}/${encodeURIComponent(name)}` : kind.parent.href;
    save(key, null);
    announce(`Saved ${kind.noun} ${name}.`, outcome, url);
    route(url);
  };

  const file: Part = { value: edits.fields ?? {}, set: (changes) => change({ fields: merge(edits.fields ?? {}, changes) }) };
  const yaml = edits.yaml ?? plan?.Text;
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
            {view === "form" && edits.yaml === undefined && (
              <Field label="Description" {...text(file, kind.type === "Document" ? "description" : "Description")} />
            )}
            {view === "form" && edits.yaml === undefined && kind.owned && (
              <OwnerField file={file} isNew={!start.Name} hasOwner={!!original.fields?.Owner} />
            )}
          </div>
          {view === "yaml" &&
            (yaml === undefined ? (
              <Loading />
            ) : (
              <Field label="YAML" rows={24} value={yaml} onChange={(yaml) => change({ yaml })} help="The format of fleet apply" />
            ))}
          {view === "form" && edits.yaml !== undefined && (
            <Notice tone="info">
              You have edited the YAML, so the form no longer applies.{" "}
              <button type="button" class="link" onClick={() => change({ yaml: undefined })}>
                Discard the edits to the YAML
              </button>
            </Notice>
          )}
        </Card>
        {view === "form" && edits.yaml === undefined && kind.form && <kind.form file={file} />}
      </div>
      <Card title="Preview">
        <Load query={preview}>
          {(p) => (name ? <Preview preview={p} type={kind.type} /> : <p class="muted">Enter a name to see the preview.</p>)}
        </Load>
        {action.problem?.message !== plan?.Problem?.Message && <Failure problem={action.problem} />}
        <div class="row">
          <button
            type="button"
            class="primary"
            disabled={!plan || !!plan.Problem || plan.Unchanged || action.busy}
            onClick={submit}
          >
            Save
          </button>
          <a class="button" href={kind.parent.href} onClick={() => save(key, null)}>
            Discard
          </a>
        </div>
      </Card>
    </div>
  );
}

function OwnerField({ file, isNew, hasOwner }: { file: Part; isNew: boolean; hasOwner: boolean }) {
  const may = useMay();
  const accounts = useQuery("drafts.owners", may("ActAs") ? {} : null).data ?? [];
  const field = text(file, "Owner");
  const only = isNew && !may("Own") && accounts.length === 1 && accounts[0];
  useEffect(() => void (only && !field.value && field.onChange(only)), [only]);
  // A definition cannot go back from a service account to a person.
  const none = hasOwner ? [] : [["", may("Own") ? "You" : "Choose…"] as const];
  const options = [...none, ...new Set([...accounts, field.value].filter(Boolean))];
  if (!field.value && !may("ActAs")) return null;
  return <Field label="Owner" {...field} options={options} help="It runs with its owner's permissions" />;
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

function Preview({ preview: p, type }: { preview: DraftPreview; type: string }) {
  if (p.Problem) return <Failure problem={Problem.of(p.Problem)} />;
  const freeze = type === "Freeze";
  return (
    <>
      {p.Unchanged && <p class="muted">Nothing has changed.</p>}
      <Warnings warnings={p.Warnings} />
      {p.Notes?.map((note) => (
        <p key={note}>{capitalized(note)}.</p>
      ))}
      {p.Hosts && <h3>Matching hosts</h3>}
      {p.Hosts && <Targets preview={p.Hosts} />}
      {(p.Runs?.length || freeze) && <h3>{freeze ? "Skipped runs" : "Next runs"}</h3>}
      {freeze && !p.Runs?.length && <p class="muted">None of the windows that you can read runs in these periods.</p>}
      {!!p.Runs?.length && (
        <ul class="edit-runs" aria-label={freeze ? "Skipped runs" : "Next runs"} tabIndex={0}>
          {p.Runs.map((run) => (
            <li key={run.Window + run.Start} class="row">
              {date(Date.parse(run.Start) / 1000, true)}
              {freeze ? <b>{run.Window}</b> : <Obstacle run={run} />}
            </li>
          ))}
        </ul>
      )}
      {!!p.Diff?.length && <h3>Changes</h3>}
      {!!p.Diff?.length && <Output text={p.Diff.join("\n")} />}
      {!p.Unchanged && !p.Warnings?.length && <p class="muted">It is valid, and stops no scheduled work that you can read.</p>}
      {type === "Document" && !!p.Diff?.length && <p class="muted">The runbooks that use this document are not checked.</p>}
    </>
  );
}
