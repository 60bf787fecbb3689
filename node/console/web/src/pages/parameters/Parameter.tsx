import { useState } from "preact/hooks";
import type { FleetWarning, ParameterChanged, ParameterVersion } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Confirm } from "../../ui/forms";
import { Card, Command, Facts, Page } from "../../ui/Page";
import { Load, Notice, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand } from "../../ui/text";
import { href } from "../../ui/url";
import { Time } from "../../ui/values";
import { parentOf, valueColumns, versionText } from "./columns";
import { Editor } from "./Editor";
import { Value } from "./Value";

export interface Change {
  /** Where to go, and to show the rest. */
  url: string;
  text: string;
  warnings: FleetWarning[] | null;
}

export function ChangeReport({ change }: { change?: Change }) {
  if (!change) return null;
  return (
    <>
      <Notice tone="info">{change.text}</Notice>
      <Warnings warnings={change.warnings} />
    </>
  );
}

export const saved = (r: { Name: string; Version: number; Unchanged?: boolean; Warnings: FleetWarning[] | null }): Change => ({
  url: href(["parameters"], { name: r.Name }),
  text: r.Unchanged ? `Version ${r.Version} is unchanged.` : `Saved version ${r.Version}.`,
  warnings: r.Warnings,
});

const versionColumns: Column<ParameterVersion>[] = [
  {
    title: "Version",
    cell: (v) => (v.Removed ? v.Version : <a href={href(["parameters"], { name: v.Name, version: v.Version })}>{v.Version}</a>),
  },
  ...valueColumns,
];

export function Parameter(p: { name: string; version: string; change?: Change; onChange(change: Change): void }) {
  const reference = p.version ? `${p.name}:${p.version}` : p.name;
  const query = useQuery("parameters.describe", { Name: reference }, { every: 10 });
  const [editing, setEditing] = useState(false);
  const [deleting, setDeleting] = useState<ParameterVersion>();
  const may = useMay();
  const newest = query.data?.Newest;

  const onSaved = (result: ParameterChanged) => {
    setEditing(false);
    query.reload();
    p.onChange(saved(result));
  };

  return (
    <Page
      title={p.name}
      parent={{ title: "Parameters", href: parentOf(p.name) }}
      command={["param", "show", operand(reference)]}
      actions={
        newest &&
        may("DefineParameter") && (
          <>
            <button type="button" onClick={() => setEditing(true)}>
              Edit
            </button>
            <button type="button" onClick={() => setDeleting(newest)}>
              Delete
            </button>
          </>
        )
      }
    >
      <ChangeReport change={p.change} />
      <Load query={query}>{({ Selected, Versions }) => <Details selected={Selected} versions={Versions} />}</Load>
      {editing && <Editor newest={newest} onFailed={query.reload} onClose={() => setEditing(false)} onSaved={onSaved} />}
      {deleting && (
        <Delete newest={deleting} onFailed={query.reload} onDeleted={p.onChange} onClose={() => setDeleting(undefined)} />
      )}
    </Page>
  );
}

function Details({ selected: v, versions }: { selected: ParameterVersion; versions: ParameterVersion[] | null }) {
  return (
    <>
      {v.Version !== v.Newest && (
        <Notice tone="info">
          This is version {v.Version}
          {v.Labels?.includes("default") && ", which is in use because it has the label default"}. Editing starts from the newest
          version, {v.Newest}.
        </Notice>
      )}
      <Value version={v} />
      <Card title="Details">
        <Facts
          facts={{
            Type: v.Type,
            Version: versionText(v),
            Labels: v.Labels?.join(", "),
            Changed: <Time at={v.Modified} absolute />,
            By: v.Operator,
            Description: v.Description,
            "Allowed pattern": v.Pattern && <code>{v.Pattern}</code>,
          }}
        />
      </Card>
      <Card title="Versions">
        <Table label="Versions" rows={versions} columns={versionColumns} rowKey={(r) => r.Version} pageSize={20} empty={null} />
        <Command words={["param", "versions", operand(v.Name)]} />
      </Card>
    </>
  );
}

function Delete(p: { newest: ParameterVersion; onFailed(): void; onDeleted(change: Change): void; onClose(): void }) {
  const { Name, Version } = p.newest;
  const action = useAction("parameters.delete");

  const confirm = async () => {
    const result = await action.run({ Name, Version });
    if (result) p.onDeleted({ url: parentOf(Name), text: `Deleted ${Name}.`, warnings: result.Warnings });
    else p.onFailed();
  };

  return (
    <Confirm title={`Delete ${Name}?`} verb="Delete" danger action={action} onConfirm={confirm} onClose={p.onClose}>
      <p>All its versions are deleted and cannot be restored. Applications, documents and associations that read it will fail.</p>
      <Command words={["param", "rm", operand(Name)]} />
    </Confirm>
  );
}
