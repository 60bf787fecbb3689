import type { AuditVerdict } from "../../../api.gen";
import type { Problem } from "../../api/problem";
import { Dialog } from "../../ui/forms";
import { Command } from "../../ui/Page";
import { Failure, Loading, Notice, Warnings } from "../../ui/states";
import { Table } from "../../ui/Table";
import { count } from "../../ui/text";
import { HostLink, Status } from "../../ui/values";

export function Verification(p: { verdict?: AuditVerdict; problem?: Problem; onClose(): void }) {
  return (
    <Dialog title="Verify the audit trail" onClose={p.onClose}>
      <Command words={["audit", "verify"]} />
      {p.verdict ? <Verdict verdict={p.verdict} /> : p.problem ? <Failure problem={p.problem} /> : <Loading />}
    </Dialog>
  );
}

function Verdict({ verdict: { Result: result, Unverified: unverified, Damage: damage } }: { verdict: AuditVerdict }) {
  const findings = (result.Voters ?? []).flatMap((v) =>
    [
      v.Reason,
      ...(v.Problems ?? []).map((p) => `${p.File ?? ""}${p.Line ? `:${p.Line}` : ""}: ${p.Message}`),
      v.MoreProblems && count(v.MoreProblems, "more problem"),
    ].flatMap((text) => (text ? `${v.Name}: ${text}` : [])),
  );
  return (
    <>
      {damage ? (
        <Notice tone="bad">
          <strong>{damage.Message}</strong>
          <p>{damage.Hint}</p>
        </Notice>
      ) : unverified?.length ? (
        <Warnings warnings={unverified} />
      ) : (
        <p role="status">The trail is intact on every voter, up to line {result.Last}.</p>
      )}
      <Table
        label="Voters"
        rows={result.Voters}
        rowKey={(v) => v.InstanceId}
        empty={null}
        columns={[
          { title: "Voter", cell: (v) => <HostLink name={v.Name} id={v.InstanceId} /> },
          {
            title: "Status",
            cell: (v) => (
              <Status value={v.Status} tone={v.Status === "intact" ? "good" : v.Status === "unknown" ? "none" : "bad"} />
            ),
          },
          { title: "Lines", cell: (v) => (v.First ? `${v.First}–${result.Last}` : "") },
        ]}
      />
      {findings.map((text) => (
        <p key={text} class="mono audit-finding">
          {text}
        </p>
      ))}
    </>
  );
}
