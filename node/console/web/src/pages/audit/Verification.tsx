import type { AuditVerdict, FleetVoterAudit } from "../../../api.gen";
import type { Problem } from "../../api/problem";
import { Dialog } from "../../ui/forms";
import { Command } from "../../ui/Page";
import { Failure, Loading, Notice, Warnings } from "../../ui/states";
import { Table } from "../../ui/Table";
import { count } from "../../ui/text";
import { HostLink, Status, type Tone } from "../../ui/values";

export function Verification(props: { verdict?: AuditVerdict; problem?: Problem; onClose(): void }) {
  let content = <Loading />;
  if (props.verdict) {
    content = <Verdict verdict={props.verdict} />;
  } else if (props.problem) {
    content = <Failure problem={props.problem} />;
  }

  return (
    <Dialog title="Verify the audit trail" onClose={props.onClose}>
      <Command words={["audit", "verify"]} />
      {content}
    </Dialog>
  );
}

/** Lists what is wrong with one voter's trail. */
function findingsOf(voter: FleetVoterAudit): string[] {
  const findings: string[] = [];
  if (voter.Reason) findings.push(voter.Reason);

  for (const problem of voter.Problems ?? []) {
    const line = problem.Line ? `:${problem.Line}` : "";
    findings.push(`${problem.File ?? ""}${line}: ${problem.Message}`);
  }
  if (voter.MoreProblems) findings.push(count(voter.MoreProblems, "more problem"));

  return findings.map((text) => `${voter.Name}: ${text}`);
}

function voterTone(voter: FleetVoterAudit): Tone {
  if (voter.Status === "intact") return "good";
  if (voter.Status === "unknown") return "none";
  return "bad";
}

function Conclusion({ verdict }: { verdict: AuditVerdict }) {
  if (verdict.Damage) {
    return (
      <Notice tone="bad">
        <strong>{verdict.Damage.Message}</strong>
        <p>{verdict.Damage.Hint}</p>
      </Notice>
    );
  }
  if (verdict.Unverified?.length) return <Warnings warnings={verdict.Unverified} />;
  return <p role="status">The trail is intact on every voter, up to line {verdict.Result.Last}.</p>;
}

function Verdict({ verdict }: { verdict: AuditVerdict }) {
  const result = verdict.Result;
  const findings = (result.Voters ?? []).flatMap(findingsOf);

  return (
    <>
      <Conclusion verdict={verdict} />
      <Table
        label="Voters"
        rows={result.Voters}
        rowKey={(v) => v.InstanceId}
        empty={null}
        columns={[
          { title: "Voter", cell: (v) => <HostLink name={v.Name} id={v.InstanceId} /> },
          { title: "Status", cell: (v) => <Status value={v.Status} tone={voterTone(v)} /> },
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
