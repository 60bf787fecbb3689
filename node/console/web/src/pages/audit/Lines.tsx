import type { ComponentChildren } from "preact";
import type { AuditLine } from "../../../api.gen";
import { Dialog } from "../../ui/forms";
import { Facts, Output } from "../../ui/Page";
import { Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href, useParams } from "../../ui/url";
import { HostLink, Status, Time } from "../../ui/values";
import { actionWords, plain } from "../../ui/words";

export const seconds = (time: string) => Date.parse(time) / 1000;

function summary({ Action, Kind, Summary }: AuditLine): string {
  if (Action === "EndCommand") return Summary.replace("(not ", "(failed or not run: ");
  if (Kind === "denial") return plain(Summary);
  return Summary;
}

function Outcome({ line }: { line: AuditLine }) {
  if (!line.Outcome) return null;
  return <Status value={line.Outcome} tone={line.Kind === "denial" ? "bad" : undefined} />;
}

/** Links to the command or the session that a line is about. */
function Subject({ line, children }: { line: AuditLine; children: ComponentChildren }) {
  if (!line.Command) return children;

  const area = line.Kind === "session" ? "sessions" : "commands";
  return <a href={href([area, line.Command])}>{children}</a>;
}

export function Lines({ lines, empty }: { lines: AuditLine[] | null; empty: ComponentChildren }) {
  const [params, setParams] = useParams();
  const seq = params.get("line");
  const selected = lines?.find((line) => String(line.Seq) === seq);

  const columns: Column<AuditLine>[] = [
    {
      title: "Line",
      cell: (line) => (
        <button type="button" class="link" aria-label={`Line ${line.Seq}`} onClick={() => setParams({ line: line.Seq })}>
          {line.Seq}
        </button>
      ),
    },
    { title: "Time", class: "wide", cell: (line) => <Time at={seconds(line.Time)} absolute /> },
    { title: "Operator", class: "audit-name", cell: (line) => line.Who },
    { title: "Action", class: "audit-name", cell: (line) => <Subject line={line}>{actionWords(line.Action)}</Subject> },
    {
      title: "Outcome",
      cell: (line) => (
        <span data-kind={line.Kind}>
          <Outcome line={line} />
        </span>
      ),
    },
    { title: "Details", class: "wide wrap", cell: summary },
  ];

  return (
    <div class="stack audit-lines">
      {seq && !selected && <Notice>Line {seq} is not among these lines. Show older lines, or change the filters.</Notice>}
      <Table
        label="Audit trail"
        rows={lines}
        rowKey={(line) => line.Seq}
        pageSize={lines?.length}
        empty={empty}
        columns={columns}
      />
      {selected && <Details line={selected} onClose={() => setParams({ line: "" })} />}
    </div>
  );
}

function Details({ line, onClose }: { line: AuditLine; onClose(): void }) {
  const { Who, Summary, Command, ...record } = line;
  return (
    <Dialog title={`Line ${line.Seq}: ${actionWords(line.Action)}`} onClose={onClose}>
      <Facts
        facts={{
          Time: <Time at={seconds(line.Time)} absolute />,
          Observed: line.Observed && <Time at={seconds(line.Observed)} absolute />,
          Kind: line.Kind,
          "Name in filters": <code>{line.Action}</code>,
          Outcome: line.Outcome && <Outcome line={line} />,
          Operator: line.Operator && <a href={href(["audit"], { operator: line.Operator })}>{Who}</a>,
          "Client address": line.Address,
          Target: line.Target && <Subject line={line}>{line.Target}</Subject>,
          Count: line.Count,
          "Reported by": line.Voter && <HostLink name={line.Voter} />,
        }}
      />
      {line.Hosts && (
        <div class="row">
          <span class="muted">Hosts</span>
          {line.Hosts.map((h) => (
            <HostLink key={h.InstanceId} name={h.Name} id={h.InstanceId} />
          ))}
        </div>
      )}
      <Values title="Parameters" values={line.Parameters} />
      <Values title="Details" values={line.Detail} />
      <details>
        <summary>JSON</summary>
        <Output text={JSON.stringify(record, null, 2)} />
      </details>
    </Dialog>
  );
}

function Values({ title, values }: { title: string; values?: Record<string, string> }) {
  if (!values) return null;
  return (
    <>
      <h3>{title}</h3>
      <dl class="audit-values">
        {Object.entries(values).map(([name, value]) => (
          <div key={name}>
            <dt class="muted">{name}</dt>
            <dd class="mono">{value}</dd>
          </div>
        ))}
      </dl>
    </>
  );
}
