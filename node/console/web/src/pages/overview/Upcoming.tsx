import type { WindowsOccurrence } from "../../../api.gen";
import { access, useMay } from "../../api/access";
import { useStore } from "../../store";
import { Card } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { date, duration } from "../../ui/text";
import { href } from "../../ui/url";
import { Time } from "../../ui/values";
import { Obstacle } from "../edit";
import { NewButton } from "../edit/kinds";
import type { Sources } from "./sources";

export function Upcoming({ query }: { query: Sources["upcoming"] }) {
  const may = useMay();
  const accessKnown = !!useStore(access);
  const partial = accessKnown && !may("ReadFleet");

  return (
    <Card
      title="Upcoming windows"
      actions={may("ReadFleet", "DefineWindow", "SignalExecution") && <a href="/windows?view=calendar">Calendar</a>}
    >
      <Load query={query}>
        {(runs) =>
          runs?.length ? (
            <ul class="upcoming">
              {runs.map((run) => (
                <Run key={run.Window + run.Start} run={run} />
              ))}
            </ul>
          ) : (
            <Empty title="No scheduled runs" limited>
              <NewButton kind="window" />
            </Empty>
          )
        }
      </Load>
      {partial && <small class="muted">Other windows may run on your hosts: your roles do not show all.</small>}
    </Card>
  );
}

function Run({ run }: { run: WindowsOccurrence }) {
  const start = Date.parse(run.Start) / 1000;
  const end = Date.parse(run.End) / 1000;
  const blocked = run.Problem || run.Frozen || run.Paused;

  return (
    <li>
      <div>
        <a href={href(["windows", run.Window])}>{run.Window}</a>
        <small class="muted">
          {date(start, true)}, {duration(end - start)}
        </small>
      </div>
      {blocked ? <Obstacle run={run} /> : <Time at={start} />}
    </li>
  );
}
