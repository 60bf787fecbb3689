import type { AssociationOnHost, FleetNodeView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { NewButton } from "../edit/kinds";

const columns: Column<AssociationOnHost>[] = [
  { title: "Name", cell: (a) => <a href={href(["associations", a.Name])}>{a.Name}</a> },
  { title: "Status", cell: (a) => <Status value={a.Status} /> },
  { title: "Version", class: "wide", cell: (a) => a.Version },
  { title: "Since", class: "wide", cell: (a) => <Time at={a.Since} /> },
  { title: "Details", class: "wrap", cell: (a) => a.Details },
  { title: "Actions", class: "actions", cell: (a) => <a href={href(["associations", a.Name], { host: a.Host })}>Runs</a> },
];

export function HostAssociations({ host }: { host: FleetNodeView }) {
  const query = useQuery("associations.ofHost", { ID: host.InstanceId }, { every: 5 });
  return (
    <Load query={query}>
      {(all) => (
        <Table
          label="Associations"
          rows={all}
          columns={columns}
          rowKey={(a) => a.Name}
          empty={
            <Empty title="This host has no associations" limited>
              <p>An association keeps hosts in a desired state by applying a document on a schedule.</p>
              <NewButton kind="association" />
            </Empty>
          }
        />
      )}
    </Load>
  );
}
