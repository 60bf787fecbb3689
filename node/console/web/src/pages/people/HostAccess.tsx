import type { FleetHostAccess, FleetNodeView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Cut, Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { sentence, Time } from "../../ui/values";

const columns: Column<FleetHostAccess>[] = [
  { title: "Who", class: "wrap", cell: (a) => <b>{a.Who}</b> },
  { title: "Kind", class: "wide", cell: (a) => sentence(a.Kind) },
  { title: "Account", cell: (a) => a.Accounts?.join(", ") ?? "Any" },
  { title: "Can run", class: "wide wrap", cell: (a) => a.Allows },
  { title: "How", class: "wide wrap", cell: (a) => a.How },
  { title: "Ends", class: "wide", cell: (a) => <Time at={a.Until} /> },
];

/** Shows who can reach a host. */
export function HostAccess({ host }: { host: FleetNodeView }) {
  const query = useQuery("people.reach", { ID: host.InstanceId }, { every: 15 });
  return (
    <Load query={query}>
      {({ Access, Total }) => (
        <>
          <Table
            label="Who can reach this host"
            rows={Access}
            columns={columns}
            empty={<Empty title="No one has access to this host" />}
          />
          <Cut shown={Access} total={Total} noun="ways" />
          <p class="muted">
            The members of a group are known only while they are logged in. Change or revoke access under{" "}
            <a href="/people">People</a>.
          </p>
        </>
      )}
    </Load>
  );
}
