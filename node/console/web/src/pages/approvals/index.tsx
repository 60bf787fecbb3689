import type { ApprovalRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Cut, Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { progress, purpose } from "./parts";
import { RequestPage } from "./Request";

export const Approvals = ({ path: [id] }: { path: string[] }) => (id ? <RequestPage id={id} /> : <RequestList />);

const columns: Column<ApprovalRow>[] = [
  { title: "Request", class: "wrap", cell: (r) => <a href={href(["approvals", r.ID])}>{purpose(r)}</a> },
  { title: "Requester", class: "wide", cell: (r) => r.Approval.Requester },
  { title: "Message", class: "wide wrap", cell: (r) => <span class="clamped">{r.Approval.Message}</span> },
  { title: "Approvals", class: "wide", cell: progress },
  {
    title: "Waits for",
    cell: (r) => (r.Approval.Obstacle ? <Status value="Others" tone="none" /> : <Status value="You" tone="warn" />),
  },
  { title: "Expires", class: "wide", cell: (r) => <Time at={r.Approval.Expires} /> },
];

function RequestList() {
  const list = useQuery("approvals.list", {}, { every: 3 });
  return (
    <Page title="Approvals" command="approve">
      <Load query={list}>
        {({ Requests, Total }) => (
          <>
            <Table
              label="Requests"
              rows={Requests}
              columns={columns}
              rowKey={(r) => r.ID}
              empty={
                <Empty title="No requests that you can read are waiting">
                  <p>Requests come from the approval steps of runbooks, and from roles that have approvers.</p>
                </Empty>
              }
            />
            <Cut shown={Requests} total={Total} noun="requests" />
          </>
        )}
      </Load>
    </Page>
  );
}
