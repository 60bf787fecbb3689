import type { ApprovalRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { call } from "../../api/client";
import { useQuery } from "../../api/hooks";
import type { List } from "../../api/lists";
import { Card, Page } from "../../ui/Page";
import { Cut, Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { Outcome, progress, purpose } from "./parts";
import { RequestPage } from "./Request";

export const Approvals = ({ path: [id] }: { path: string[] }) => (id ? <RequestPage id={id} /> : <RequestList />);

/** Describes who asks for what. */
const headline = (r: ApprovalRow) => r.Sentence || `${r.Approval.Requester}: ${purpose(r)}`;

const commonColumns: Column<ApprovalRow>[] = [
  { title: "Request", class: "wrap", cell: (r) => <a href={href(["approvals", r.ID])}>{headline(r)}</a> },
  {
    title: "Reason",
    class: "wide wrap",
    cell: (r) => (
      <span class="clamped" data-verbatim>
        {r.Approval.Message}
      </span>
    ),
  },
];

const waitingColumns: Column<ApprovalRow>[] = [
  ...commonColumns,
  { title: "Approvals", class: "wide", cell: progress },
  {
    title: "Waits for",
    cell: (r) => (r.Approval.Obstacle ? <Status value="Others" tone="none" /> : <Status value="You" tone="warn" />),
  },
  { title: "Expires", class: "wide", cell: (r) => <Time at={r.Approval.Expires} /> },
];

const pastColumns: Column<ApprovalRow>[] = [
  ...commonColumns,
  { title: "Outcome", cell: (r) => <Outcome request={r} /> },
  { title: "Answered by", class: "wide wrap", cell: (r) => r.Approval.Answers?.map((a) => a.Person).join(", ") },
  { title: "Time", class: "wide", cell: (r) => <Time at={r.Due} /> },
];

/** Formats a duration without rounding, such as "1h 30m". Only temporary access has one. */
function exactDuration(seconds: number): string {
  const units = { h: Math.floor(seconds / 3600), m: Math.floor(seconds / 60) % 60, s: seconds % 60 };
  return Object.entries(units)
    .flatMap(([unit, n]) => (n ? [`${n}${unit}`] : []))
    .join(" ");
}

const downloadOnlyColumns: Column<ApprovalRow>[] = [
  { title: "ID", cell: (r) => r.ID },
  { title: "Requester", cell: (r) => r.Approval.Requester },
  { title: "Role", cell: (r) => r.Role },
  { title: "Accounts and hosts", cell: (r) => r.Access },
  { title: "Duration", cell: (r) => exactDuration(r.Seconds) },
  {
    title: "Comments",
    cell: (r) => r.Approval.Answers?.flatMap((a) => (a.Comment ? [`${a.Person}: ${a.Comment}`] : [])).join("; "),
  },
];

async function allRequests(route: "approvals.allPending" | "approvals.allAnswered"): Promise<List<ApprovalRow>> {
  const rows = await call(route, {});
  return { rows: rows ?? [], cut: false };
}

function RequestList() {
  const may = useMay();
  const older = may("ReadFleet") && <a href={href(["audit"], { action: "SignalExecution" })}>Find older requests</a>;
  const past = useQuery("approvals.history", {}, { every: 10 });
  const list = useQuery("approvals.list", {}, { every: 3 });

  return (
    <Page title="Approvals" command="approve">
      <Load query={list}>
        {({ Requests, Total }) => (
          <>
            <Table
              label="Requests"
              rows={Requests}
              columns={waitingColumns}
              downloadColumns={[...waitingColumns, ...downloadOnlyColumns]}
              allRows={() => allRequests("approvals.allPending")}
              rowKey={(r) => r.ID}
              empty={
                <Empty title="No waiting requests" limited>
                  <p>Requests come from the approval steps of runbooks, and from roles that have approvers.</p>
                </Empty>
              }
            />
            <Cut shown={Requests} total={Total} noun="requests" />
          </>
        )}
      </Load>
      <Card title="History" actions={older}>
        <Load query={past}>
          {({ Requests, Total }) => (
            <>
              <Table
                label="History"
                rows={Requests}
                columns={pastColumns}
                downloadColumns={[...pastColumns, ...downloadOnlyColumns]}
                allRows={() => allRequests("approvals.allAnswered")}
                rowKey={(r) => r.ID}
                pageSize={20}
                empty={<Empty title="No earlier requests" />}
              />
              <Cut shown={Requests} total={Total} noun="requests" />
            </>
          )}
        </Load>
      </Card>
    </Page>
  );
}
