import type { ComponentChildren } from "preact";
import type { SessionList, SessionRow, SessionsView } from "../../../api.gen";
import { Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { withPerson } from "../../ui/text";
import { href } from "../../ui/url";
import { HostLink, Status, sentence, Time, type Tone } from "../../ui/values";
import { endings } from "./endings";

function endingTone(ending: string): Tone {
  if (ending === "open") return "info";
  return endings[ending] ? "warn" : "none";
}

export function Ending({ session }: { session: SessionsView }) {
  return <Status value={session.Ending.replaceAll("-", " ")} tone={endingTone(session.Ending)} />;
}

const columns: Column<SessionRow>[] = [
  {
    title: "ID",
    class: "mono",
    cell: ({ Session: s }) => <a href={href(["sessions", s.CommandId])}>{s.CommandId.slice(0, 8)}</a>,
  },
  { title: "Host", cell: ({ Session: s }) => <HostLink name={s.Name} id={s.InstanceId} /> },
  { title: "Account", class: "wide", cell: (r) => r.Session.User },
  {
    title: "Operator",
    class: "wide",
    cell: ({ Session: s }) => (s.Emergency ? <Status value="Emergency" tone="bad" /> : withPerson(s)),
  },
  { title: "Began", cell: (r) => <Time at={r.Session.Began} /> },
  { title: "Took", class: "wide number", cell: (r) => r.Took },
  { title: "Ending", cell: (r) => <Ending session={r.Session} /> },
  { title: "Exit", class: "wide", cell: (r) => r.Exit },
  { title: "Recorded", class: "wide", cell: (r) => sentence(r.Session.Recorded) },
  {
    title: "Activity and reason",
    class: "wide session-activity",
    cell: (r) => (
      <>
        <div>
          <code>{r.FirstEvent}</code>
          {r.MoreEvents > 0 && <span class="muted"> ({r.MoreEvents} more)</span>}
        </div>
        <div class="muted">{r.Session.Reason}</div>
      </>
    ),
  },
];

export function SessionTable({ list, oneHost, empty }: { list: SessionList; oneHost?: boolean; empty: ComponentChildren }) {
  return (
    <>
      <Notes notes={list.Notes} />
      <Table
        label="Sessions"
        rows={list.Rows}
        columns={columns.filter((c) => !oneHost || c.title !== "Host")}
        rowKey={(r) => r.Session.CommandId}
        empty={empty}
      />
    </>
  );
}
