import type { AssociationRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Cut, Empty, Load, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { sentence } from "../../ui/values";
import { NewButton } from "../edit/kinds";
import { scheduleWords } from "../edit/schedule";
import { AssociationPage } from "./Association";
import { HostRuns } from "./HostRuns";
import { AssociationState } from "./status";

export function Associations({ path: [name] }: { path: string[] }) {
  const [params] = useParams();
  const host = params.get("host");

  if (!name) return <AssociationList />;
  return host ? <HostRuns name={name} host={host} /> : <AssociationPage name={name} />;
}

const hostStatuses = ["InSync", "Corrected", "Drifted", "Failed", "Unknown"] as const;

const hostCount = (n: number) => (n ? <b>{number(n)}</b> : <span class="muted">0</span>);

const countColumns: Column<AssociationRow>[] = hostStatuses.map((status) => ({
  title: sentence(status),
  class: status === "Failed" ? "number" : "number wide",
  cell: (a) => hostCount(a.Hosts[status]),
}));

const columns: Column<AssociationRow>[] = [
  { title: "Name", cell: (a) => <a href={href(["associations", a.Name])}>{a.Name}</a> },
  { title: "State", cell: (a) => <AssociationState association={a} /> },
  ...countColumns,
  { title: "Schedule", class: "wide wrap", cell: (a) => scheduleWords(a.Schedule, a.ScheduleTimezone, a.ScheduleOffset) },
  { title: "Notes", class: "wide wrap", cell: (a) => a.Notes },
];

function AssociationList() {
  const query = useQuery("associations.list", {}, { every: 5 });
  return (
    <Page title="Desired state" command={["state", "ls"]} actions={<NewButton kind="association" primary />}>
      <Load query={query}>
        {(list) => (
          <>
            <Warnings warnings={list.Warnings} />
            <Table
              label="Associations"
              rows={list.Associations}
              columns={columns}
              rowKey={(a) => a.Name}
              empty={
                <Empty title="No associations" limited>
                  <p>An association keeps hosts in a desired state by applying a document on a schedule. </p>
                </Empty>
              }
            />
            <Cut shown={list.Associations} total={list.Total} noun="associations" />
          </>
        )}
      </Load>
    </Page>
  );
}
