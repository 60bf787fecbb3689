import type { FleetWindowView, WindowFreeze } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Command, Page } from "../../ui/Page";
import { Cut, Empty, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { date, number } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { WindowState, zoneOf } from "./schedule";
import { WindowPage } from "./Window";

export const Windows = ({ path: [name] }: { path: string[] }) => (name ? <WindowPage name={name} /> : <WindowList />);

const columns: Column<FleetWindowView>[] = [
  { title: "Name", cell: (w) => <a href={href(["windows", w.Name])}>{w.Name}</a> },
  { title: "State", cell: (w) => <WindowState window={w} /> },
  { title: "Schedule", class: "wide mono", cell: (w) => w.Schedule },
  { title: "Time zone", class: "wide", cell: (w) => w.Schedule && (w.ScheduleTimezone || "UTC") },
  { title: "Next run", class: "wide", cell: (w) => (w.Next && !w.Paused ? date(w.Next, zoneOf(w)) : <Time />) },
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

const bound = (time?: string) => time && date(Date.parse(time) / 1000);

const freezeColumns: Column<WindowFreeze>[] = [
  { title: "Name", cell: (f) => f.Name },
  { title: "State", cell: (f) => <Status value={f.State} tone={f.State === "active" ? "warn" : "none"} /> },
  { title: "Starts", class: "wide", cell: (f) => bound(f.Nearest?.From) },
  { title: "Ends", class: "wrap", cell: (f) => bound(f.Nearest?.Until) },
  { title: "Periods", class: "wide number", cell: (f) => number(f.Periods) },
  { title: "Windows", class: "wide wrap", cell: (f) => f.Windows?.join(", ") || "all" },
  { title: "Description", class: "wide wrap", cell: (f) => f.Description },
];

const example = ["window", "put", "sunday", "--schedule", "cron(0 2 ? * SUN *)", "--duration", "3h", "--all", "--scan"];

function WindowList() {
  const windows = useQuery("windows.list", {}, { every: 5 });
  const freezes = useQuery("windows.freezes", {}, { every: 30 });
  return (
    <Page title="Windows" command={["window", "ls"]}>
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
                <Empty title="No maintenance windows that you can read">
                  <p>A window patches hosts or runs commands on a schedule. Create one with the CLI:</p>
                  <Command words={example} />
                </Empty>
              }
            />
            <Cut shown={all} total={Total} noun="windows" />
            {Total > 0 && (
              <p class="muted">
                Create and edit windows with <code>fleet window put</code>, or from Git with <code>fleet apply</code>.
              </p>
            )}
          </>
        )}
      </Load>
      <Card title="Change freezes">
        <Load query={freezes}>
          {({ Freezes, Total }) => (
            <>
              <Table
                label="Change freezes"
                rows={Freezes}
                columns={freezeColumns}
                rowKey={(f) => f.Name}
                empty={
                  <Empty title="No change freezes that you can read">
                    <p>Windows do not start during a change freeze.</p>
                    <Command words={["freeze", "put", "NAME", "--from", "DATE", "--until", "DATE"]} />
                  </Empty>
                }
              />
              <Cut shown={Freezes} total={Total} noun="freezes" />
              {Total > 0 && <Command words={["freeze", "ls"]} />}
            </>
          )}
        </Load>
      </Card>
    </Page>
  );
}
