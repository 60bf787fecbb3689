import type { AssociationRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Command, Page } from "../../ui/Page";
import { Cut, Empty, Load, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { sentence } from "../../ui/values";
import { AssociationPage } from "./Association";
import { HostRuns } from "./HostRuns";
import { AssociationState } from "./status";

export function Associations({ path: [name] }: { path: string[] }) {
  const host = useParams()[0].get("host");
  if (!name) return <AssociationList />;
  return host ? <HostRuns name={name} host={host} /> : <AssociationPage name={name} />;
}

const columns: Column<AssociationRow>[] = [
  { title: "Name", cell: (a) => <a href={href(["associations", a.Name])}>{a.Name}</a> },
  { title: "State", cell: (a) => <AssociationState association={a} /> },
  ...(["InSync", "Corrected", "Drifted", "Failed", "Unknown"] as const).map((status) => ({
    title: sentence(status),
    class: status === "Failed" ? "number" : "number wide",
    cell: (a: AssociationRow) => (a.Hosts[status] ? <b>{number(a.Hosts[status])}</b> : <span class="muted">0</span>),
  })),
  { title: "Schedule", class: "wide mono", cell: (a) => a.Schedule },
  { title: "Notes", class: "wide wrap", cell: (a) => a.Notes },
];

const example = "state put ssh --all --document Fleet-Service Name=ssh State=running --check".split(" ");

function AssociationList() {
  const query = useQuery("associations.list", {}, { every: 5 });
  return (
    <Page title="Associations" command={["state", "ls"]}>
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
                <Empty title="No associations that you can read">
                  <p>
                    An association keeps hosts in a desired state by applying a document on a schedule. Create one with the CLI:
                  </p>
                  <Command words={example} />
                </Empty>
              }
            />
            <Cut shown={list.Associations} total={list.Total} noun="associations" />
            {list.Total > 0 && (
              <p class="muted">
                Create and edit associations with <code>fleet state put</code>, or from Git with <code>fleet apply</code>.
              </p>
            )}
          </>
        )}
      </Load>
    </Page>
  );
}
