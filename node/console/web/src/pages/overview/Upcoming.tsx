import { Card, Command } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { date, duration } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import type { Sources } from "./sources";

export const Upcoming = ({ query }: { query: Sources["upcoming"] }) => (
  <Card title="Upcoming windows" actions={<a href="/windows">All windows</a>}>
    <Load query={query}>
      {(runs) =>
        runs?.length ? (
          <ul class="upcoming">
            {runs.map((run) => {
              const start = Date.parse(run.Start) / 1000;
              return (
                <li key={run.Window + run.Start}>
                  <div>
                    <a href={href(["windows", run.Window])}>{run.Window}</a>
                    <small class="muted">
                      {date(start).replace(/:00 /, " ")}, {duration(Date.parse(run.End) / 1000 - start)}
                    </small>
                    {run.Frozen && <small class="muted">Skipped by freeze {run.Frozen}</small>}
                  </div>
                  {run.Frozen || run.Paused ? (
                    <Status value={run.Paused ? "Paused" : "Frozen"} tone="warn" />
                  ) : (
                    <Time at={start} />
                  )}
                </li>
              );
            })}
          </ul>
        ) : (
          <Empty title="No scheduled runs">
            <p>A maintenance window runs tasks on a schedule.</p>
            <Command
              words={[
                "window",
                "put",
                "daily",
                "--schedule",
                "rate(1 day)",
                "--duration",
                "1h",
                "--label",
                "role=web",
                "--",
                "uptime",
              ]}
            />
          </Empty>
        )
      }
    </Load>
  </Card>
);
