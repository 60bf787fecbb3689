import type { AccessMember, FleetLeaseView } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Card, Facts, Page } from "../../ui/Page";
import { Load, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { PersonApprovals, PersonCommands, PersonSessions, rowsPerPart } from "./Activity";
import { leaseColumns } from "./Logins";
import { NoRecords, Part } from "./Part";
import { kindOfMember, PersonLink, rolesOfMember } from "./parts";
import { RevokeLease, RevokeMember } from "./Revoke";
import { roleColumns } from "./Roles";

/** Shows what one person can do and has done. */
export function Person({ name }: { name: string }) {
  const may = useMay();
  const query = useQuery("people.member", { Name: name }, { every: 10 });
  const member = query.data?.Member;

  return (
    <Page
      title={name}
      parent={{ title: "People", href: "/people" }}
      status={member && <Status value={member.Status} />}
      command={["audit", "ls", flag("--operator", name)]}
      actions={
        <>
          {may("ReadFleet") && (
            <a class="button" href={href(["audit"], { operator: name })}>
              Audit trail
            </a>
          )}
          {member && <RevokeMember member={member} onDone={query.reload} />}
        </>
      }
    >
      <Load query={query}>
        {({ Member, Namesakes }) => (
          <>
            {Namesakes && <SimilarNames names={Namesakes} />}
            {Member ? <Access member={Member} /> : <NoCredentials name={name} />}
            {Member && <Credentials member={Member} onChange={query.reload} />}
          </>
        )}
      </Load>
      <PersonApprovals name={name} />
      <PersonSessions name={name} />
      <PersonCommands name={name} />
    </Page>
  );
}

const SimilarNames = ({ names }: { names: string[] }) => (
  <Notice tone="info">
    <p>These names may belong to the same person. Each has its own access, and must be revoked separately.</p>
    <p class="row">
      {names.map((name) => (
        <PersonLink key={name} name={name} />
      ))}
    </p>
  </Notice>
);

function NoCredentials({ name }: { name: string }) {
  const may = useMay();
  if (!may("ReadFleet")) return <Notice>Your roles do not allow you to read this person's roles and logins.</Notice>;

  return (
    <Notice>
      No operator or recent login is named {name}. If they use single sign-on, they may still be able to log in, and the audit
      trail has their earlier logins. <a href={href(["people"], { q: name, revoked: 1 })}>Search for similar names</a>
    </Notice>
  );
}

function canLogIn({ Status, Operator, LastLogin }: AccessMember): string {
  if (LastLogin) return `Yes, as long as the identity provider ${LastLogin.Login?.Provider} allows it`;
  if (Operator?.Service) return "No, a service account has no key";
  if (Status === "revoked") return "No, their key was revoked";
  if (Status === "expired") return "No, their key has expired";
  return "Yes, with their key";
}

function personalAccount({ Status, Operator, LastLogin }: AccessMember): string | undefined {
  const account = Operator?.Account ?? LastLogin?.Account;
  if (account) return `${account.Name} (UID ${account.UID})`;

  // The voters do not report the account of a former operator.
  if (Status === "revoked" || Operator?.Service) return undefined;
  return "None yet";
}

function Access({ member }: { member: AccessMember }) {
  const may = useMay();
  const { Operator, LastLogin } = member;
  const reviewLink = <a href={href(["people", "review"], { q: member.Name })}>Hosts that they can reach</a>;

  return (
    <Card title="Access" actions={may("ReadFleet") && member.Status === "active" && reviewLink}>
      <Facts
        facts={{
          Kind: kindOfMember(member),
          "User name": LastLogin?.Login?.User,
          "Can log in": canLogIn(member),
          Roles: rolesOfMember(member),
          "Personal account": personalAccount(member),
          "Groups at last login": LastLogin?.Login?.Groups?.join(", "),
          Added: Operator && <Time at={Operator.Created} />,
          Expires: !!Operator?.Until && <Time at={Operator.Until} />,
          Revoked: !!Operator?.Ended && <Time at={Operator.Ended} />,
        }}
      />
      {member.Roles && <HeldRoles names={member.Roles} />}
    </Card>
  );
}

function HeldRoles({ names }: { names: string[] }) {
  const query = useQuery("people.roles", {});
  const held = query.data?.filter((role) => names.includes(role.Name)) ?? [];

  return (
    <Load query={query}>
      {() => (
        <>
          {held.length < names.length && <Notice>Some of these roles are hidden from you, or no longer exist.</Notice>}
          <Table label="Roles" rows={held} columns={roleColumns} rowKey={(role) => role.Name} empty={null} />
        </>
      )}
    </Load>
  );
}

/** Names the active credentials that a member issued for service accounts. Revoking the member does not end those. */
function issuedForServices(member: AccessMember): string[] {
  const issued = (member.Leases ?? []).filter((lease) => lease.Creator === member.Name && lease.Status === "active");
  return issued.map((lease) => lease.Name);
}

function Credentials({ member, onChange }: { member: AccessMember; onChange(): void }) {
  const surviving = issuedForServices(member);

  // Logins are revoked together, with the button at the top of the page.
  const actions: Column<FleetLeaseView> = {
    title: "Actions",
    class: "actions",
    cell: (lease) => !lease.Login && <RevokeLease lease={lease} onDone={onChange} />,
  };

  return (
    <Part title="Logins and temporary access">
      {surviving.length > 0 && (
        <Notice>
          They issued {surviving.join(", ")} for a service account, and may have kept the key. Revoking {member.Name} does not end
          that access: revoke it below.
        </Notice>
      )}
      <Table
        label="Logins and temporary access"
        rows={member.Leases}
        columns={[...leaseColumns, actions]}
        rowKey={(lease) => lease.Key}
        pageSize={rowsPerPart}
        empty={<NoRecords title="No recent logins or temporary access" />}
      />
    </Part>
  );
}
