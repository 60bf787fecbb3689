import type { FleetRunbookView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Cut, Empty, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { NewButton } from "../edit/kinds";
import { RunbookState } from "./parts";
import { RunPage } from "./Run";
import { RunbookPage } from "./Runbook";
import { RunbookHistory } from "./RunList";

export function Runbooks({ path: [name, id] }: { path: string[] }) {
  if (name === "runs" && id) return <RunPage id={id} />;
  return name ? <RunbookPage name={name} /> : <RunbookList />;
}

const columns: Column<FleetRunbookView>[] = [
  { title: "Name", cell: (rb) => <a href={href(["runbooks", rb.Name])}>{rb.Name}</a> },
  { title: "State", class: "wide", cell: (rb) => <RunbookState runbook={rb} /> },
  { title: "Version", class: "wide number", cell: (rb) => rb.Version },
  { title: "Steps", class: "wide number", cell: (rb) => rb.Steps },
  {
    title: "Last run",
    cell: (rb) => (
      <span class="row">
        {rb.Last && <Status value={rb.Last.Status} />}
        <Time at={rb.Last?.Due} />
      </span>
    ),
  },
  { title: "Description", class: "wide wrap", cell: (rb) => <span class="clamped">{rb.Description}</span> },
];

function RunbookList() {
  const list = useQuery("runbooks.list", {}, { every: 5 });
  return (
    <Page title="Runbooks" command={["runbook", "ls"]} actions={<NewButton kind="runbook" />}>
      <Load query={list}>
        {({ Runbooks: all, Total }) => (
          <>
            <Notes notes={all?.filter((rb) => rb.Problem).map((rb) => `Runbook ${rb.Name}: ${rb.Problem}`)} />
            <Table
              label="Runbooks"
              rows={all}
              columns={columns}
              rowKey={(rb) => rb.Name}
              empty={
                <Empty title="No runbooks" limited>
                  <p>A runbook runs commands, checks and approvals in order, on the voters. </p>
                </Empty>
              }
            />
            <Cut shown={all} total={Total} noun="runbooks" />
          </>
        )}
      </Load>
      {list.data && <RunbookHistory />}
    </Page>
  );
}
