import { useState } from "preact/hooks";
import type { SnapshotRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Confirm, Field } from "../../ui/forms";
import { announce, Consequences, useConsequences } from "../../ui/outcome";
import { Command } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand, size } from "../../ui/text";
import { Status, Time, type Tone } from "../../ui/values";
import { PatchPage } from "./shared";

function copiesTone(complete: number, total: number): Tone {
  if (complete === 0) return "bad";
  return complete < total ? "warn" : "good";
}

function Copies({ snapshot: { Copies } }: { snapshot: SnapshotRow }) {
  const all = Copies ?? [];
  const bad = all.filter((copy) => copy.Problem);
  const complete = all.length - bad.length;

  return (
    <>
      <Status value={`${complete} of ${all.length} complete`} tone={copiesTone(complete, all.length)} />
      {bad.map((c) => `\n${c.Name}: ${c.Problem}`)}
    </>
  );
}

export function Snapshots() {
  const may = useMay();
  const query = useQuery("snapshots.list", {}, { every: 30 });
  const [labeling, setLabeling] = useState("");

  const columns: Column<SnapshotRow>[] = [
    { title: "Name", cell: (s) => <b>{s.Name}</b> },
    { title: "Labels", class: "wrap", cell: (s) => s.Labels?.join(", ") },
    { title: "Created", class: "wide", cell: (s) => <Time at={s.Created} /> },
    {
      title: "Expires",
      class: "wide",
      cell: (s) => (s.Expires * 1000 < Date.now() ? <Status value="Expired" tone="bad" /> : <Time at={s.Expires} />),
    },
    { title: "Size", class: "wide number", cell: (s) => size(s.Size) },
    { title: "Copies", class: "wide wrap", cell: (s) => <Copies snapshot={s} /> },
    { title: "Origin", class: "wide", cell: (s) => s.Origin },
    {
      title: "Actions",
      class: "actions",
      cell: (s) =>
        may("DefineSnapshotLabel") && (
          <button type="button" aria-label={`Label ${s.Name}`} onClick={() => setLabeling(s.Name)}>
            Label
          </button>
        ),
    },
  ];

  const close = () => {
    setLabeling("");
    query.reload();
  };

  return (
    <PatchPage tab="snapshots" command={["snapshot", "ls"]}>
      <Load query={query}>
        {(all) => (
          <Table
            label="Snapshots"
            rows={all}
            columns={columns}
            rowKey={(s) => s.Name}
            empty={
              <Empty title="No package snapshots">
                <p>
                  A snapshot holds the repositories as they were at one time. Create one with <code>fleet snapshot create</code>,
                  or import a bundle.
                </p>
              </Empty>
            }
          />
        )}
      </Load>
      {labeling && <Label name={labeling} labels={query.data?.flatMap((s) => s.Labels ?? [])} onClose={close} />}
    </PatchPage>
  );
}

function Label({ name, labels, onClose }: { name: string; labels?: string[]; onClose(): void }) {
  const [label, setLabel] = useState("");
  const request = { Name: name, Label: label.trim() };
  const action = useAction("snapshots.label");
  const preview = useConsequences("snapshots.label", request.Label ? request : null);

  const move = async () => {
    const outcome = await action.run(request);
    if (!outcome) return;
    announce(`The label ${request.Label} is on ${name}.`, outcome);
    onClose();
  };

  const blocked = action.busy || preview.loading || !!preview.problem;
  const isNew = request.Label && !labels?.includes(request.Label);
  const effect = "Hosts and windows that follow it patch from this snapshot next";
  return (
    <Confirm
      title={`Label ${name}`}
      verb="Move the label"
      action={{ ...action, busy: blocked }}
      onConfirm={move}
      onClose={onClose}
    >
      <Field
        label="Label"
        required
        value={label}
        onChange={setLabel}
        suggestions={labels}
        help={isNew ? `This is a new label. ${effect}` : effect}
      />
      <Consequences query={preview} />
      <Command words={["snapshot", "label", operand(name), operand(request.Label || "LABEL")]} />
    </Confirm>
  );
}
