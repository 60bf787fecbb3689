import type { FleetLeaseView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Check, useSearch } from "../../ui/forms";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href, useParams } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { plain } from "../../ui/words";
import { PeoplePage } from "./frame";
import { PersonLink } from "./parts";
import { RevokeLease } from "./Revoke";
import { rolesOrPermissions } from "./Rules";

function kindOf(lease: FleetLeaseView) {
  if (lease.Login) return `Login through ${lease.Login.Provider}`;
  if (lease.Request) return <a href={href(["approvals", lease.Request])}>Approved for {lease.Parent}</a>;
  if (lease.Creator) return `Issued by ${lease.Creator} for service account ${lease.Parent}`;
  return `Issued by ${lease.Parent}`;
}

export const leaseColumns: Column<FleetLeaseView>[] = [
  {
    title: "Name",
    class: "wrap",
    cell: (lease) => (lease.Login ? <PersonLink name={lease.Name} user={lease.Login.User} /> : lease.Name),
  },
  { title: "Kind", class: "wide wrap", cell: kindOf },
  { title: "Roles", class: "wide wrap", cell: rolesOrPermissions },
  {
    title: "Status",
    cell: (lease) => (
      <span class="row">
        <Status value={lease.LoggedOut ? "Logged out" : lease.Status} />
        {plain(lease.Reason ?? "")}
      </span>
    ),
  },
  { title: "Began", class: "wide", cell: (lease) => <Time at={lease.Created} /> },
  { title: "Expires", class: "wide", cell: (lease) => lease.Status !== "revoked" && <Time at={lease.Until} /> },
];

export function Logins() {
  const [params, setParams] = useParams();
  const { request, box } = useSearch("Search by name or role");
  const Ended = params.has("ended");
  const query = useQuery("people.leases", { ...request, Ended }, { every: 5, keep: true });

  const actions: Column<FleetLeaseView> = {
    title: "Actions",
    class: "actions",
    cell: (lease) => <RevokeLease lease={lease} onDone={query.reload} />,
  };

  return (
    <PeoplePage tab="logins" command={["lease", "ls"]}>
      <div class="row">
        {box}
        <Check label="Include ended ones" checked={Ended} onChange={(on) => setParams({ ended: on && 1, page: "" })} />
      </div>
      <Load query={query}>
        {(page) => (
          <Table
            label="Logins"
            rows={page.Leases}
            columns={[...leaseColumns, actions]}
            rowKey={(lease) => lease.Key}
            paging={page.Paging}
            empty={<Empty title="No logins or temporary credentials" limited />}
          />
        )}
      </Load>
    </PeoplePage>
  );
}
