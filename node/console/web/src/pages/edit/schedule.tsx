// Edits and describes schedules. A schedule is stored as an expression, in the syntax of AWS Systems Manager. The picker
// parses it on each render, and writes a new one on each change. It knows these kinds:
//
//   daily     cron(30 2 * * ? *)         minute, hour, day of the month, month, weekday, year
//   weekly    cron(30 2 ? * MON,THU *)
//   monthly   cron(30 2 ? * TUE#2 *)     the second Tuesday
//   rate      rate(30 minutes)
//   at        at(2026-11-30T02:30:00)
//
// The expressions "boot", "once" and "" (on request) are their own kinds. Any other is "custom", and is edited as text.
import { useState } from "preact/hooks";
import { allZones, wallTime, zone } from "../../api/zone";
import { Checks, Field } from "../../ui/forms";
import { count } from "../../ui/text";
import { integer, type Part, type Tree, text } from "./tree";

const days = Object.entries({
  MON: "Monday",
  TUE: "Tuesday",
  WED: "Wednesday",
  THU: "Thursday",
  FRI: "Friday",
  SAT: "Saturday",
  SUN: "Sunday",
});
const weeks = Object.entries({ 1: "first", 2: "second", 3: "third", 4: "fourth" });
const units = Object.entries({ minute: "minutes", hour: "hours", day: "days" });

const dayMs = 86_400_000;

const ratePattern = /^rate\((\d*) (minute|hour|day)s?\)$/; // the number is missing while its field is empty
const atPattern = /^at\((\d{4}-\d\d-\d\dT\d\d:\d\d):00\)$/;
/** Captures the minute, the hour and, if they follow "? *", the weekdays. */
const cronPattern = /^cron\((\d\d?) (\d\d?) (?:\* \* \?|\? \* (\S+)) \*\)$/;

const dayCode = `(?:${days.map(([code]) => code).join("|")})`;
const dayListPattern = new RegExp(`^${dayCode}(,${dayCode})*$`); // MON,THU
const nthDayPattern = new RegExp(`^${dayCode}#[1-4]$`); // TUE#2

/** A schedule as the picker shows it. Only the fields that apply to its kind are set. */
interface Picked {
  kind: string;
  time?: string;
  days?: string[];
  week?: string;
  every?: string;
  unit?: string;
  at?: string;
}

/** Reads the expressions that the picker writes. Others are "custom". */
function parseSchedule(expression: string): Picked {
  if (["", "boot", "once"].includes(expression)) return { kind: expression };

  const [, every, unit] = expression.match(ratePattern) ?? [];
  if (unit) return { kind: "rate", every, unit };

  const [, at] = expression.match(atPattern) ?? [];
  if (at) return { kind: "at", at };

  const cron = expression.match(cronPattern);
  if (!cron) return { kind: "custom" };

  const [, minute = "", hour = "", weekdays = "*"] = cron;
  const time = `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
  if (weekdays === "*") return { kind: "daily", time };
  if (dayListPattern.test(weekdays)) return { kind: "weekly", time, days: weekdays.split(",") };
  if (nthDayPattern.test(weekdays)) {
    const [day = "", week] = weekdays.split("#");
    return { kind: "monthly", time, days: [day], week };
  }
  return { kind: "custom" };
}

/** Reverses parseSchedule. The defaults fill in what is missing after a change of kind. */
function expressionOf({ kind, time = "02:00", days = ["SUN"], week = "2", every = "1", unit = "hour", at }: Picked): string {
  const minuteAndHour = time.split(":").map(Number).reverse().join(" "); // "02:30" becomes "30 2"

  switch (kind) {
    case "daily":
      return `cron(${minuteAndHour} * * ? *)`;
    case "weekly":
      return `cron(${minuteAndHour} ? * ${days.join(",")} *)`;
    case "monthly":
      return `cron(${minuteAndHour} ? * ${days[0]}#${week} *)`;
    case "rate":
      return every === "1" ? `rate(1 ${unit})` : `rate(${every} ${unit}s)`;
    case "at": {
      const tomorrow = wallTime(Date.now() + dayMs).slice(0, "2006-01-02".length);
      const start = at ?? `${tomorrow}T${time}`;
      return `at(${start}:00)`;
    }
    default:
      return kind;
  }
}

/** Describes a schedule in words, if the picker could have written it. */
export function scheduleWords(expression = "", timeZone = "", offset = 0): string {
  const words = expressionWords(expression, timeZone);
  return offset ? `${words}, ${count(offset, "day")} later` : words;
}

function expressionWords(expression: string, timeZone: string): string {
  const picked = parseSchedule(expression);
  const names = days.filter(([code]) => picked.days?.includes(code)).map(([, name]) => name);
  const inZone = ` (${timeZone || "UTC"})`;

  switch (picked.kind) {
    case "":
      return "On request";
    case "boot":
      return "At each boot";
    case "once":
      return "Once for each change";
    case "daily":
      return `Daily at ${picked.time}${inZone}`;
    case "weekly":
      return `${names.join(", ")} at ${picked.time}${inZone}`;
    case "monthly": {
      const [, ordinal] = weeks.find(([week]) => week === picked.week) ?? [];
      return `The ${ordinal} ${names[0]} of the month at ${picked.time}${inZone}`;
    }
    case "rate":
      return picked.every === "1" ? `Every ${picked.unit}` : `Every ${picked.every} ${picked.unit}s`;
    case "at":
      return `Once, on ${picked.at?.replace("T", " at ")}${inZone}`;
    default:
      // An interval does not depend on the time zone.
      return /^rate/i.test(expression) ? expression : expression + inZone;
  }
}

const common = Object.entries({ daily: "Daily", weekly: "Weekly", monthly: "Monthly", rate: "At an interval" });
const kinds = {
  window: [...common, ["at", "Once"], ["", "Only on request"]],
  association: [...common, ["boot", "At each boot"], ["once", "Once for each change"]],
} as const;

export function SchedulePicker({ of, type }: { of: Part; type: keyof typeof kinds }) {
  const expression = String(of.value.Schedule ?? "");

  // Once the user has chosen to type an expression, its field stays, even if the text matches one of the known kinds.
  const [custom, setCustom] = useState(false);
  const picked = custom ? { kind: "custom" } : parseSchedule(expression);

  const set = (change: Partial<Picked>) => {
    const Schedule = expressionOf({ ...picked, ...change });
    const changes: Tree = { Schedule };

    // Remove the settings that do not apply to the new expression. Setting a key to "" or false removes it.
    if (change.kind) {
      const hasTimeOfDay = /^(cron|at)/.test(Schedule);
      const timeZone = of.value.ScheduleTimezone ?? zone.value;
      changes.ScheduleTimezone = hasTimeOfDay ? timeZone : "";
    }
    if (!Schedule.startsWith("cron")) {
      changes.ScheduleOffset = "";
      changes.ApplyOnlyAtCronInterval = false;
    }
    of.set(changes);
  };

  const choose = (kind: string) => {
    setCustom(kind === "custom");
    if (kind !== "custom") set({ kind });
  };

  // The last day cannot be unchecked.
  const setDays = (chosen: string[]) => set({ days: chosen.length ? chosen : picked.days });

  const showsZone = picked.time || picked.at || picked.kind === "custom";
  const showsOffset = picked.week || !!of.value.ScheduleOffset;
  return (
    <>
      <div class="fields">
        <Field label="Repeat" value={picked.kind} options={[...kinds[type], ["custom", "By an expression"]]} onChange={choose} />
        {picked.kind === "custom" && <Field label="Expression" {...text(of, "Schedule")} placeholder="cron(0 2 ? * SUN *)" />}
        {picked.week && <Field label="Week" value={picked.week} options={weeks} onChange={(week) => set({ week })} />}
        {picked.week && <Field label="Day" value={picked.days?.[0] ?? ""} options={days} onChange={(d) => set({ days: [d] })} />}
        {picked.time && <Field label="Time" type="time" value={picked.time} onChange={(time) => time && set({ time })} />}
        {picked.at && (
          <Field label="Date and time" type="datetime-local" value={picked.at} onChange={(at) => at && set({ at })} />
        )}
        {picked.unit && <Field label="Every" value={picked.every ?? ""} onChange={(n) => set({ every: n.replace(/\D/g, "") })} />}
        {picked.unit && <Field label="Unit" value={picked.unit} options={units} onChange={(unit) => set({ unit })} />}
        {showsZone && <Field label="Time zone" {...text(of, "ScheduleTimezone")} placeholder="UTC" suggestions={allZones()} />}
        {showsOffset && (
          <Field label="Days later" {...integer(of, "ScheduleOffset")} placeholder="0" help="Up to 6 days after that date" />
        )}
      </div>
      {picked.kind === "weekly" && <Checks label="Days" values={picked.days ?? []} options={days} onChange={setDays} />}
    </>
  );
}
