import { ChevronLeft, ChevronRight } from "lucide-preact";
import type { CalendarDay, CalendarRun } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { wallTime, zone } from "../../api/zone";
import { Card } from "../../ui/Page";
import { Load } from "../../ui/states";
import { href, useParams } from "../../ui/url";

const weekdays = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const utc = (day: string) => new Date(`${day}T00:00Z`);

/** Counts from Monday, whereas getUTCDay counts from Sunday. */
const weekdayOf = (day: string) => (utc(day).getUTCDay() + 6) % 7;

const monthPattern = /^2\d{3}-(0[1-9]|1[0-2])$/;
const monthOf = (day: string) => day.slice(0, "2006-01".length);

export function Calendar() {
  const [params, setParams] = useParams();
  const today = wallTime(Date.now()).slice(0, 10);
  const asked = params.get("month") ?? "";
  const month = monthPattern.test(asked) ? asked : monthOf(today);
  const query = useQuery("windows.calendar", { Month: month }, { every: 30 });

  const first = utc(`${month}-01`);
  const move = (months: number) => {
    const other = new Date(first);
    other.setUTCMonth(first.getUTCMonth() + months);
    setParams({ month: monthOf(other.toJSON()) });
  };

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

function whySkipped(run: CalendarRun): string | undefined {
  if (run.Problem) return "cannot run";
  if (run.Paused) return "paused";
  if (run.Frozen) return "frozen";
  return undefined;
}

function RunEntry({ run }: { run: CalendarRun }) {
  const skipped = whySkipped(run);
  const timeOfDay = wallTime(Date.parse(run.Start)).slice("2006-01-02T".length);

  return (
    <a class={skipped ? "entry none" : "entry info"} href={href(["windows", run.Window])}>
      {timeOfDay} {run.Window}
      {skipped && ` (${skipped})`}
      {run.Repeats && ", and later"}
    </a>
  );
}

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
        <RunEntry key={run.Window} run={run} />
      ))}
      {More > 0 && <small class="muted">and {More} more</small>}
    </li>
  );
}
