import "./audit.css";
import type { ComponentChildren } from "preact";
import type { AuditLine, AuditSearch } from "../../../api.gen";
import { Dialog } from "../../ui/forms";
import { Facts, Output } from "../../ui/Page";
import { Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href, useParams } from "../../ui/url";
import { HostLink, Status, Time } from "../../ui/values";
import { actionWords } from "../../ui/words";
import { allLines } from "./search";

export const seconds = (time: string) => Date.parse(time) / 1000;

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

const Sentence = ({ line }: { line: AuditLine }) => (
  <span class="audit-sentence" data-kind={line.Kind} data-verbatim>
    {line.Sentence}
  </span>
);

function WhatHappened({ line }: { line: AuditLine }) {
  return (
    <>
      <div class="audit-time muted">
        <Time at={seconds(line.Time)} absolute />
      </div>
      <Sentence line={line} />
      {line.User && (
        <span class="muted" data-verbatim>
          {" "}
          (user name: {line.User})
        </span>
      )}
      <span class="audit-links">
        {line.Command && <Subject line={line}>{line.Kind === "session" ? "Session" : "Command"}</Subject>}
        {line.Request && <a href={href(["approvals", line.Request])}>Request</a>}
      </span>
    </>
  );
}

/** Returns the line as the voters stored it. */
function recordOf({ Person, User, Account, From, Sentence, Request, Command, ...record }: AuditLine) {
  return record;
}

const textColumn = (title: string, value: (line: AuditLine) => string | number | undefined) => ({ title, cell: value, value });

/** A sentence shortens long text, so a download also has the whole record. */
const downloadColumns: Column<AuditLine>[] = [
  textColumn("Line", (line) => line.Seq),
  textColumn("Time", (line) => line.Time),
  textColumn("What happened", (line) => line.Sentence),
  textColumn("Person", (line) => line.Person),
  textColumn("Action", (line) => line.Action),
  textColumn("Outcome", (line) => line.Outcome),
  textColumn("Account", (line) => line.Account),
  textColumn("Approved by", (line) => line.Detail?.ApprovedBy),
  textColumn("Request", (line) => line.Request),
  textColumn("From", (line) => line.From),
  textColumn("Record", (line) => JSON.stringify(recordOf(line))),
  textColumn("User name", (line) => line.User),
];

interface LinesProps {
  /** The search that found the lines. A download repeats it without its limit. */
  search: AuditSearch;
  lines: AuditLine[] | null;
  empty: ComponentChildren;
}

export function Lines({ search, lines, empty }: LinesProps) {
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
    { title: "What happened", class: "wrap audit-what", cell: (line) => <WhatHappened line={line} /> },
    { title: "From", class: "wide", cell: (line) => line.From },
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
        downloadColumns={downloadColumns}
        allRows={() => allLines(search)}
      />
      {selected && <Details line={selected} onClose={() => setParams({ line: "" })} />}
    </div>
  );
}

function Details({ line, onClose }: { line: AuditLine; onClose(): void }) {
  return (
    <Dialog title={`Line ${line.Seq}: ${actionWords(line.Action)}`} onClose={onClose}>
      <p>
        <Sentence line={line} />
      </p>
      <Facts
        facts={{
          Time: <Time at={seconds(line.Time)} absolute />,
          Observed: line.Observed && <Time at={seconds(line.Observed)} absolute />,
          Outcome: line.Outcome && <Outcome line={line} />,
          Person: line.Person && <a href={href(["audit"], { operator: line.Person })}>{line.Person}</a>,
          Account: line.Account,
          From: line.From,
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
      <details>
        <summary>The complete record</summary>
        <Output text={JSON.stringify(recordOf(line), null, 2)} />
      </details>
    </Dialog>
  );
}

function Values({ title, values }: { title: string; values?: Record<string, string> }) {
  if (!values) return null;
  return (
    <>
      <h3>{title}</h3>
      <dl class="audit-values" data-verbatim>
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
