import type { FleetLeaseView, ProviderRow, RoleRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Check, useSearch } from "../../ui/forms";
import { announce } from "../../ui/outcome";
import { Empty, Load, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number, operand } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { capitalized } from "../../ui/words";
import { approvers } from "../approvals/parts";
import { DeleteButton, EditButton, NewButton } from "../edit/kinds";
import { ActionButton } from "../windows/ActionButton";
import { PeoplePage } from "./frame";
import { Operators } from "./Operators";
import { Rules, rolesOrPermissions } from "./Rules";

export function People({ path: [tab] }: { path: string[] }) {
  if (tab === "logins") return <Logins />;
  if (tab === "roles") return <Roles />;
  if (tab === "providers") return <Providers />;
  return <Operators />;
}

function kindOf(lease: FleetLeaseView) {
  if (lease.Login) return `Login through ${lease.Login.Provider}`;
  if (lease.Request) return <a href={href(["approvals", lease.Request])}>Approved for {lease.Parent}</a>;
  return `Issued by ${lease.Parent}`;
}

const isRevocable = (lease: FleetLeaseView) => lease.Status === "active" || lease.Status === "suspended";

function Logins() {
  const may = useMay();
  const [params, setParams] = useParams();
  const { request, box } = useSearch("Search by name or role");
  const Ended = params.has("ended");
  const query = useQuery("people.leases", { ...request, Ended }, { every: 5, keep: true });

  const revoke = (lease: FleetLeaseView) => (
    <ActionButton
      verb="Revoke"
      label={`Revoke ${lease.Name}`}
      title={`Revoke ${lease.Name}?`}
      danger
      route="people.revoke"
      consequences
      request={{ Name: lease.Name }}
      command={["lease", "rm", operand(lease.Name)]}
      onDone={(outcome) => {
        announce(`${capitalized(outcome.Notes?.join("; ") ?? "")}.`);
        query.reload();
      }}
    >
      {lease.Login
        ? "All logins of this person end, with their terminals and approved access. They can log in again unless you disable their account at the provider."
        : "Its key stops working, and its terminals are closed."}
    </ActionButton>
  );

  const columns: Column<FleetLeaseView>[] = [
    { title: "Name", class: "wrap", cell: (lease) => lease.Name },
    { title: "Kind", class: "wide", cell: kindOf },
    { title: "Roles", class: "wide wrap", cell: rolesOrPermissions },
    {
      title: "Status",
      cell: (lease) => (
        <>
          <Status value={lease.Status} /> {lease.Reason}
        </>
      ),
    },
    { title: "Began", class: "wide", cell: (lease) => <Time at={lease.Created} /> },
    { title: "Ends", class: "wide", cell: (lease) => <Time at={lease.Until} /> },
    { title: "Actions", class: "actions", cell: (lease) => may("RevokeLease") && isRevocable(lease) && revoke(lease) },
  ];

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
            columns={columns}
            rowKey={(lease) => lease.Key}
            paging={page.Paging}
            empty={<Empty title="No logins or temporary credentials" />}
          />
        )}
      </Load>
    </PeoplePage>
  );
}

/** Lists the holders of a role, and their number if the list is truncated. */
function holdersOf(role: RoleRow): string {
  const holders = [...(role.Holders ?? [])];
  if (role.Held > holders.length) holders.push(`${number(role.Held)} in all`);
  return holders.join(", ");
}

function Roles() {
  const query = useQuery("people.roles", {}, { every: 10 });

  const columns: Column<RoleRow>[] = [
    { title: "Name", cell: (r) => <b>{r.Name}</b> },
    { title: "Allows", class: "wrap", cell: (r) => (r.BuiltIn ? `${r.Description} (built in)` : <Rules rules={r.Rules} />) },
    { title: "Approval", class: "wide wrap", cell: (r) => (r.Approvers ? approvers(r.Approvers) : "None") },
    { title: "Held by", class: "wide wrap", cell: holdersOf },
    {
      title: "Actions",
      class: "actions",
      cell: (r) =>
        !r.BuiltIn && (
          <span class="row end">
            <EditButton kind="role" name={r.Name} />
            <DeleteButton kind="role" name={r.Name} onDone={query.reload} />
          </span>
        ),
    },
  ];

  return (
    <PeoplePage tab="roles" command={["role", "ls"]} actions={<NewButton kind="role" />}>
      <Load query={query}>
        {(all) => <Table label="Roles" rows={all} columns={columns} rowKey={(r) => r.Name} empty={null} />}
      </Load>
    </PeoplePage>
  );
}

function groupRoles(provider: ProviderRow): string | undefined {
  const lines = provider.Groups?.map(({ Group, Roles }) => `${Group}: ${Roles?.join(", ")}`);
  return lines?.join("\n");
}

const providerColumns: Column<ProviderRow>[] = [
  { title: "Name", cell: (p) => <b>{p.Name}</b> },
  { title: "Description", class: "wide wrap", cell: (p) => p.Description },
  { title: "Roles of groups", class: "wrap", cell: groupRoles },
  { title: "Logins", class: "wide number", cell: (p) => number(p.ActiveLogins) },
  { title: "Actions", class: "actions", cell: (p) => <EditButton kind="provider" name={p.Name} /> },
];

function Providers() {
  const query = useQuery("people.providers", {}, { every: 10 });
  return (
    <PeoplePage tab="providers" command={["sso", "ls"]}>
      <Load query={query}>
        {(all) => (
          <>
            <Warnings warnings={all?.flatMap((p) => p.Warnings ?? [])} />
            <Table
              label="Identity providers"
              rows={all}
              columns={providerColumns}
              empty={
                <Empty title="No identity providers">
                  <p>
                    To set up single sign-on, use <code>fleet sso put</code>.
                  </p>
                </Empty>
              }
            />
          </>
        )}
      </Load>
    </PeoplePage>
  );
}
