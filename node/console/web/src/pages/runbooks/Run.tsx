import { useEffect, useState } from "preact/hooks";
import type { RunbookRun, RunbookStep } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Values } from "../../ui/Exact";
import { Message } from "../../ui/Message";
import { titleOf } from "../../ui/names";
import { Card, Facts, Page } from "../../ui/Page";
import { Empty, Load, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, operand } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, sentence, Time } from "../../ui/values";
import { approvers, progress } from "../approvals/parts";
import { ActionButton } from "../windows/ActionButton";
import { Elapsed, isOpen, runHref, starter } from "./parts";
import { ChildRuns } from "./RunList";

export function RunPage({ id }: { id: string }) {
  const [ended, setEnded] = useState(false);
  const query = useQuery("runbooks.run", { ID: id }, { every: ended ? 0 : 1 });
  const run = query.data;
  useEffect(() => setEnded(!!run && !isOpen(run.Status)), [run?.Status]);

  const isRunbook = !run || run.Type === "Runbook";
  return (
    <Page
      title={`Run ${id.slice(0, 8)}`}
      parent={parentOf(run)}
      command={[isRunbook ? "runbook" : "window", "show", operand(id)]}
      status={run && <Status value={run.Status} />}
      actions={run && isRunbook && <Actions run={run} onDone={query.reload} />}
    >
      <Load query={query}>{(r) => <Details run={r} />}</Load>
    </Page>
  );
}

function parentOf(run?: RunbookRun) {
  if (run?.Type === "Window") return { title: run.Name, href: href(["windows", run.Name]) };
  if (run?.Type === "Runbook") return { title: run.Name, href: href(["runbooks", run.Name]) };
  return { title: "Runbooks", href: "/runbooks" };
}

function Actions({ run: { ID, Name, Status, StoppedBy, PausedAt, Steps }, onDone }: { run: RunbookRun; onDone(): void }) {
  return (
    <>
      <ActionButton
        verb="Continue"
        title={`Continue after step ${Steps?.[PausedAt - 1]?.Name}?`}
        primary={PausedAt > 0}
        disabled={!PausedAt}
        route="runbooks.resume"
        needs={["SignalExecution", "DefineRunbook", "Request"]}
        request={{ ID, Step: PausedAt }}
        command={["runbook", "continue", ID]}
        onDone={onDone}
      >
        The pause ends, and the next step starts at once.
      </ActionButton>
      <ActionButton
        verb="Stop"
        title={`Stop this run of ${Name}?`}
        danger
        disabled={!isOpen(Status) || !!StoppedBy}
        route="runbooks.stop"
        needs={["SignalExecution", "DefineRunbook", "Request"]}
        request={{ ID }}
        command={["runbook", "stop", ID]}
        onDone={onDone}
      >
        The running command and child runs are cancelled. If the current step has onCancel, that step runs next. A rollback that
        has started finishes first.
      </ActionButton>
    </>
  );
}

function Details({ run }: { run: RunbookRun }) {
  const request = run.Approval;
  const open = isOpen(run.Status);
  const startsChildren = run.Steps?.some((step) => step.Runbook);

  return (
    <>
      {request?.Approval.Waiting && (
        <Notice tone="info">
          <p>
            Waiting for approval by {approvers(request.Approval.Approvers)}.{" "}
            <a href={href(["approvals", run.ID])}>Review the request</a>
          </p>
        </Notice>
      )}
      {run.Reason && run.Status !== "Waiting" && (
        <Notice tone={run.Status === "Failed" ? "bad" : "warn"}>
          <Message text={run.Reason} />
        </Notice>
      )}
      <Facts
        facts={{
          Version: run.Version > 0 && run.Version,
          "Started by": starter(run),
          Event: run.Event,
          Target: run.Target,
          "Permissions of": [titleOf(run.Owner), run.Role && `role ${run.Role}`].filter(Boolean).join(" and "),
          Started: <Time at={run.Due} absolute />,
          Duration: <Elapsed from={run.Due} to={run.Ended} status={run.Status} />,
          "Stopped by": run.StoppedBy,
          Approvals: request && <a href={href(["approvals", run.ID])}>{progress(request)}</a>,
        }}
      />
      <div class="stack runbook-steps run-history">
        <Table
          label="Steps"
          rows={run.Steps}
          columns={columns}
          pageSize={500}
          empty={<Empty title={open ? "No step has started yet" : "No step ran"} />}
        />
      </div>
      {startsChildren && <ChildRuns id={run.ID} open={open} />}
      <div class="grid">
        <ValuesCard title="Parameters" values={run.Parameters} />
        <ValuesCard title="Variables" values={run.Variables} />
        <ValuesCard title="Outputs" values={run.Outputs} />
      </div>
    </>
  );
}

function ValuesCard({ title, values }: { title: string; values: RunbookRun["Parameters"] }) {
  if (Object.keys(values ?? {}).length === 0) return null;
  return (
    <Card title={title}>
      <Values values={values} />
    </Card>
  );
}

const columns: Column<RunbookStep>[] = [
  {
    title: "Step",
    cell: (s) => (
      <>
        {s.Command ? <a href={href(["commands", s.Command])}>{s.Name}</a> : s.Name}
        {s.Attempt > 1 && <span class="muted"> attempt {s.Attempt}</span>}
      </>
    ),
  },
  { title: "Action", class: "wide", cell: (s) => sentence(s.Action?.replace(/^\w+:/, "") ?? "") },
  { title: "Status", cell: (s) => <Status value={s.Status} /> },
  { title: "Duration", class: "number", cell: (s) => <Elapsed from={s.Started} to={s.Ended} status={s.Status} /> },
  { title: "Details", class: "wrap", cell: (s) => <StepDetails step={s} /> },
];

const waits: Record<string, string> = {
  "aws:approve": "Waiting for approval",
  "aws:pause": "Paused until someone continues the run",
  "aws:waitForAwsResourceProperty": "Waiting for its condition",
};

function childRuns(step: RunbookStep) {
  if (step.Runs === 1) return <a href={runHref(step.Child)}>Run of {step.Runbook}</a>;
  return `${count(step.Runs, "run")} of ${step.Runbook}`;
}

function StepDetails({ step }: { step: RunbookStep }) {
  const open = isOpen(step.Status);
  const summary = step.Summary || (open && waits[step.Action]);

  return (
    <div class="stack">
      {step.Runbook && <div>{childRuns(step)}</div>}
      {summary && <div>{summary}</div>}
      {open && step.Deadline > 0 && (
        <div class="muted">
          {step.Action === "aws:sleep" ? "Ends" : "Times out"} <Time at={step.Deadline} />
        </div>
      )}
      {step.Outputs && (
        <div class="step-outputs" tabIndex={0}>
          <Values values={step.Outputs} />
        </div>
      )}
    </div>
  );
}
