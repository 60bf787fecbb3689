import type { FleetWindowView, WindowFreeze } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Command, Page, Tabs } from "../../ui/Page";
import { Cut, Empty, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { date, number } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { DeleteButton, EditButton, NewButton } from "../edit/kinds";
import { scheduleWords } from "../edit/schedule";
import { Calendar } from "./Calendar";
import { WindowState } from "./schedule";
import { WindowPage } from "./Window";

export const Windows = ({ path: [name] }: { path: string[] }) => (name ? <WindowPage name={name} /> : <WindowList />);

function nextRun({ Next, Paused, Problem }: FleetWindowView) {
  const willRun = Next && !Paused && !Problem;
  return willRun ? date(Next, true) : <Time />;
}

const columns: Column<FleetWindowView>[] = [
  { title: "Name", cell: (w) => <a href={href(["windows", w.Name])}>{w.Name}</a> },
  { title: "State", cell: (w) => <WindowState window={w} /> },
  { title: "Schedule", class: "wide wrap", cell: (w) => scheduleWords(w.Schedule, w.ScheduleTimezone, w.ScheduleOffset) },
  { title: "Next run", class: "wide", cell: nextRun },
  {
    title: "Last run",
    cell: (w) => (
      <span class="row">
        {w.Last && <Status value={w.Last.Status} />}
        <Time at={w.Last?.Due} />
      </span>
    ),
  },
];

const bound = (time?: string) => time && date(Date.parse(time) / 1000, true);

const freezeColumns: Column<WindowFreeze>[] = [
  {
    title: "Name",
    class: "wrap",
    cell: (f) => (
      <>
        {f.Name}
        <div class="muted clamped">{f.Description}</div>
      </>
    ),
  },
  { title: "State", cell: (f) => <Status value={f.State} tone={f.State === "active" ? "warn" : "none"} /> },
  { title: "Starts", class: "wide wrap", cell: (f) => bound(f.Nearest?.From) },
  { title: "Ends", class: "wrap", cell: (f) => bound(f.Nearest?.Until) },
  { title: "Periods", class: "wide number", cell: (f) => number(f.Periods) },
  { title: "Windows", class: "wide wrap", cell: (f) => f.Windows?.join(", ") || "all" },
];

const tabs = [
  { id: "", title: "Windows", href: "/windows" },
  { id: "calendar", title: "Calendar", href: "/windows?view=calendar" },
];

function WindowList() {
  const [params] = useParams();
  const calendar = params.get("view") === "calendar";
  const windows = useQuery("windows.list", calendar ? null : {}, { every: 5 });

  return (
    <Page
      title="Maintenance"
      command={["window", calendar ? "next" : "ls"]}
      actions={
        <>
          <NewButton kind="freeze" />
          <NewButton kind="window" primary />
        </>
      }
    >
      <Tabs label="Maintenance" current={calendar ? "calendar" : ""} tabs={tabs} />
      {calendar && <Calendar />}
      <Load query={windows}>
        {({ Windows: all, Total }) => (
          <>
            <Notes notes={all?.filter((w) => w.Problem).map((w) => `Window ${w.Name} cannot run: ${w.Problem}`)} />
            <Table
              label="Windows"
              rows={all}
              columns={columns}
              rowKey={(w) => w.Name}
              empty={
                <Empty title="No maintenance windows" limited>
                  <p>A window patches hosts or runs commands on a schedule. </p>
                </Empty>
              }
            />
            <Cut shown={all} total={Total} noun="windows" />
          </>
        )}
      </Load>
      <FreezeList />
    </Page>
  );
}

function FreezeList() {
  const freezes = useQuery("windows.freezes", {}, { every: 30 });
  const actions = (freeze: WindowFreeze) => (
    <span class="row end">
      <EditButton kind="freeze" name={freeze.Name} />
      <DeleteButton kind="freeze" name={freeze.Name} onDone={freezes.reload} />
    </span>
  );

  return (
    <Card title="Change freezes">
      <Load query={freezes}>
        {({ Freezes, Total }) => (
          <>
            <Table
              label="Change freezes"
              rows={Freezes}
              columns={[...freezeColumns, { title: "Actions", class: "actions", cell: actions }]}
              rowKey={(f) => f.Name}
              empty={
                <Empty title="No change freezes" limited>
                  <p>Windows do not start during a change freeze.</p>
                </Empty>
              }
            />
            <Cut shown={Freezes} total={Total} noun="freezes" />
            {Total > 0 && <Command words={["freeze", "ls"]} />}
          </>
        )}
      </Load>
    </Card>
  );
}
