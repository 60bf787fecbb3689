import { ChevronLeft, ChevronRight } from "lucide-preact";
import type { CalendarDay, CalendarRun } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { wallTime, zone } from "../../api/zone";
import { Card } from "../../ui/Page";
import { Load } from "../../ui/states";
import { href, useParams } from "../../ui/url";

const weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const utc = (day: string) => new Date(`${day}T00:00Z`);
const weekdayOf = (day: string) => (utc(day).getUTCDay() + 6) % 7;

export function Calendar() {
  const [params, setParams] = useParams();
  const today = wallTime(Date.now()).slice(0, 10);
  const month = params.get("month")?.match(/^2\d{3}-(0[1-9]|1[0-2])$/)?.[0] ?? today.slice(0, 7);
  const query = useQuery("windows.calendar", { Month: month }, { every: 30 });
  const first = utc(`${month}-01`);
  const move = (by: number) =>
    setParams({ month: new Date(Date.UTC(first.getUTCFullYear(), first.getUTCMonth() + by)).toJSON().slice(0, 7) });
  return (
    <Card
      title={first.toLocaleDateString("en", { month: "long", year: "numeric", timeZone: "UTC" })}
      actions={
        <>
          <span class="muted">Future runs, in {zone.value}</span>
          <button type="button" aria-label="Previous month" onClick={() => move(-1)}>
            <ChevronLeft />
          </button>
          <button type="button" aria-label="Next month" onClick={() => move(1)}>
            <ChevronRight />
          </button>
        </>
      }
    >
      <Load query={query}>
        {(days) => (
          <ol class="calendar" aria-label="Calendar">
            {days?.map((day) => (
              <Day key={day.Date} day={day} today={day.Date === today} />
            ))}
          </ol>
        )}
      </Load>
    </Card>
  );
}

const skipped = (run: CalendarRun) => (run.Problem ? "cannot run" : run.Paused ? "paused" : run.Frozen && "frozen");

function Day({ day: { Date: date, Runs, More, Freezes }, today }: { day: CalendarDay; today: boolean }) {
  const weekday = weekdayOf(date);
  return (
    <li style={{ "--column": weekday + 1 }} aria-current={today ? "date" : undefined} data-empty={!Runs && !Freezes}>
      <time dateTime={date}>
        <span class="muted">{weekdays[weekday]}</span> {Number(date.slice(8))}
      </time>
      {Freezes?.map((name) => (
        <span key={name} class="entry warn">
          Freeze {name}
        </span>
      ))}
      {Runs?.map((run) => (
        <a key={run.Window} class={skipped(run) ? "entry none" : "entry info"} href={href(["windows", run.Window])}>
          {wallTime(Date.parse(run.Start)).slice(11)} {run.Window}
          {skipped(run) && ` (${skipped(run)})`}
          {run.Repeats && ", and later"}
        </a>
      ))}
      {More > 0 && <small class="muted">and {More} more</small>}
    </li>
  );
}
