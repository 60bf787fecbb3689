import type { TeamRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Check, useSearch } from "../../ui/forms";
import { Empty, Load, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { useParams } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { PeoplePage } from "./frame";
import { kindOfMember, PersonLink, rolesOfMember } from "./parts";

const columns: Column<TeamRow>[] = [
  {
    title: "Name",
    class: "wrap tight",
    cell: (member) => <PersonLink name={member.Name} user={member.LastLogin?.Login?.User} />,
  },
  { title: "Status", cell: (member) => <Status value={member.Status} /> },
  { title: "Roles", class: "wrap tight", cell: rolesOfMember },
  { title: "Temporary access", class: "wide wrap", cell: (member) => member.Approved?.join(", ") },
  { title: "Kind", class: "wide", cell: kindOfMember },
  { title: "Last login", class: "wide", cell: (member) => <Time at={member.LastLogin?.Created} /> },
];

/** Lists everyone once, however they authenticate. */
export function Team() {
  const may = useMay();
  const [params, setParams] = useParams();
  const { request, box } = useSearch("Search by name or role");
  const Revoked = params.has("revoked");
  const query = useQuery("people.team", { ...request, Revoked }, { every: 10, delay: 150, keep: true });

  return (
    <PeoplePage tab="" command={["operator", "ls"]}>
      <div class="row">
        {box}
        <Check label="Include revoked operators" checked={Revoked} onChange={(on) => setParams({ revoked: on && 1, page: "" })} />
      </div>
      <Load query={query}>
        {(page) => (
          <>
            {!may("ReadFleet") && <Notice tone="info">Your roles show only you and the people whom you manage.</Notice>}
            <Table
              label="Team"
              rows={page.Members}
              columns={columns}
              rowKey={(member) => member.Name}
              paging={page.Paging}
              empty={<Empty title="No one matches" />}
            />
            <p class="muted">
              People who use single sign-on are listed only after a recent login. Your identity provider knows who else can log
              in.
            </p>
          </>
        )}
      </Load>
    </PeoplePage>
  );
}
