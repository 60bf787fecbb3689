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

export const saved = (result: {
  Name: string;
  Version: number;
  Unchanged?: boolean;
  Warnings: FleetWarning[] | null;
}): Change => ({
  url: href(["parameters"], { name: result.Name }),
  text: result.Unchanged ? `Version ${result.Version} is unchanged.` : `Saved version ${result.Version}.`,
  warnings: result.Warnings,
});

const versionColumns: Column<ParameterVersion>[] = [
  {
    title: "Version",
    cell: (v) => (v.Removed ? v.Version : <a href={href(["parameters"], { name: v.Name, version: v.Version })}>{v.Version}</a>),
  },
  ...valueColumns,
];

interface ParameterProps {
  name: string;
  version: string;
  change?: Change;
  onChange(change: Change): void;
}

export function Parameter(props: ParameterProps) {
  const reference = props.version ? `${props.name}:${props.version}` : props.name;
  const query = useQuery("parameters.describe", { Name: reference }, { every: 10 });
  const [editing, setEditing] = useState(false);
  const [deleting, setDeleting] = useState<ParameterVersion>();
  const may = useMay();
  const newest = query.data?.Newest;

  const onSaved = (result: ParameterChanged) => {
    setEditing(false);
    query.reload();
    props.onChange(saved(result));
  };

  return (
    <Page
      title={props.name}
      parent={{ title: "Parameters", href: parentOf(props.name) }}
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
      <ChangeReport change={props.change} />
      <Load query={query}>{({ Selected, Versions }) => <Details selected={Selected} versions={Versions} />}</Load>
      {editing && <Editor newest={newest} onFailed={query.reload} onClose={() => setEditing(false)} onSaved={onSaved} />}
      {deleting && (
        <Delete newest={deleting} onFailed={query.reload} onDeleted={props.onChange} onClose={() => setDeleting(undefined)} />
      )}
    </Page>
  );
}

function Details({ selected, versions }: { selected: ParameterVersion; versions: ParameterVersion[] | null }) {
  return (
    <>
      {selected.Version !== selected.Newest && (
        <Notice tone="info">
          This is version {selected.Version}
          {selected.Labels?.includes("default") && ", which is in use because it has the label default"}. Editing starts from the
          newest version, {selected.Newest}.
        </Notice>
      )}
      <Value version={selected} />
      <Card title="Details">
        <Facts
          facts={{
            Type: selected.Type,
            Version: versionText(selected),
            Labels: selected.Labels?.join(", "),
            Changed: <Time at={selected.Modified} absolute />,
            By: selected.Operator,
            Description: selected.Description,
            "Allowed pattern": selected.Pattern && <code>{selected.Pattern}</code>,
          }}
        />
      </Card>
      <Card title="Versions">
        <Table label="Versions" rows={versions} columns={versionColumns} rowKey={(r) => r.Version} pageSize={20} empty={null} />
        <Command words={["param", "versions", operand(selected.Name)]} />
      </Card>
    </>
  );
}

interface DeleteProps {
  newest: ParameterVersion;
  onFailed(): void;
  onDeleted(change: Change): void;
  onClose(): void;
}

function Delete(props: DeleteProps) {
  const { Name, Version } = props.newest;
  const action = useAction("parameters.delete");

  const confirm = async () => {
    const result = await action.run({ Name, Version });
    if (result) {
      props.onDeleted({ url: parentOf(Name), text: `Deleted ${Name}.`, warnings: result.Warnings });
    } else {
      props.onFailed();
    }
  };

  return (
    <Confirm title={`Delete ${Name}?`} verb="Delete" danger action={action} onConfirm={confirm} onClose={props.onClose}>
      <p>All its versions are deleted and cannot be restored. Applications, documents and associations that read it will fail.</p>
      <Command words={["param", "rm", operand(Name)]} />
    </Confirm>
  );
}
