import { useState } from "preact/hooks";
import { allZones, wallTime, zone } from "../../api/zone";
import { Checks, Field } from "../../ui/forms";
import { count } from "../../ui/text";
import { integer, type Part, text } from "./tree";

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
const day = `(?:${days.map(([code]) => code).join("|")})`;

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
function pick(expression: string): Picked {
  if (["", "boot", "once"].includes(expression)) return { kind: expression };
  const [, every, unit] = expression.match(/^rate\((\d*) (minute|hour|day)s?\)$/) ?? [];
  if (unit) return { kind: "rate", every, unit };
  const [, at] = expression.match(/^at\((\d{4}-\d\d-\d\dT\d\d:\d\d):00\)$/) ?? [];
  if (at) return { kind: "at", at };
  const [, minute = "", hour = "", on = ""] = expression.match(/^cron\((\d\d?) (\d\d?) (?:\* \* \?|\? \* (\S+)) \*\)$/) ?? [];
  const time = `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
  if (hour && ["", "*"].includes(on)) return { kind: "daily", time };
  if (new RegExp(`^${day}(,${day})*$`).test(on)) return { kind: "weekly", time, days: on.split(",") };
  if (new RegExp(`^${day}#[1-4]$`).test(on)) return { kind: "monthly", time, days: [on.slice(0, 3)], week: on.slice(4) };
  return { kind: "custom" };
}

function expressionOf({ kind, time = "02:00", days = ["SUN"], week = "2", every = "1", unit = "hour", at }: Picked): string {
  const cron = (on: string) => `cron(${time.split(":").map(Number).reverse().join(" ")} ${on} *)`;
  const expressions: Record<string, string> = {
    daily: cron("* * ?"),
    weekly: cron(`? * ${days.join(",")}`),
    monthly: cron(`? * ${days[0]}#${week}`),
    rate: `rate(${every} ${unit}${every === "1" ? "" : "s"})`,
    at: `at(${at ?? `${wallTime(Date.now() + 864e5).slice(0, 10)}T${time}`}:00)`,
  };
  return expressions[kind] ?? kind;
}

/** Describes a schedule in words, if the picker could have written it. */
export function scheduleWords(expression = "", timeZone = "", offset = 0): string {
  const p = pick(expression);
  const names = days.filter(([code]) => p.days?.includes(code)).map(([, name]) => name);
  const inZone = ` (${timeZone || "UTC"})`;
  const words: Record<string, string> = {
    "": "On request",
    boot: "At each boot",
    once: "Once for each change",
    daily: `Daily at ${p.time}${inZone}`,
    weekly: `${names.join(", ")} at ${p.time}${inZone}`,
    monthly: `The ${weeks.find(([n]) => n === p.week)?.[1]} ${names[0]} of the month at ${p.time}${inZone}`,
    rate: p.every === "1" ? `Every ${p.unit}` : `Every ${p.every} ${p.unit}s`,
    at: `Once, on ${p.at?.replace("T", " at ")}${inZone}`,
  };
  const later = offset ? `, ${count(offset, "day")} later` : "";
  return (words[p.kind] ?? expression + (/^rate/i.test(expression) ? "" : inZone)) + later;
}

const common = Object.entries({ daily: "Daily", weekly: "Weekly", monthly: "Monthly", rate: "At an interval" });
const kinds = {
  window: [...common, ["at", "Once"], ["", "Only on request"]],
  association: [...common, ["boot", "At each boot"], ["once", "Once for each change"]],
} as const;

export function SchedulePicker({ of, type }: { of: Part; type: keyof typeof kinds }) {
  const expression = String(of.value.Schedule ?? "");
  const [custom, setCustom] = useState(false);
  const p = custom ? { kind: "custom" } : pick(expression);
  const set = (change: Partial<Picked>) => {
    const Schedule = expressionOf({ ...p, ...change });
    const [cron, zoned] = [Schedule.startsWith("cron"), /^(cron|at)/.test(Schedule)];
    of.set({
      Schedule,
      ...(change.kind && { ScheduleTimezone: zoned && (of.value.ScheduleTimezone ?? zone.value) }),
      ...(!cron && { ScheduleOffset: "", ApplyOnlyAtCronInterval: false }),
    });
  };
  const choose = (kind: string) => {
    setCustom(kind === "custom");
    if (kind !== "custom") set({ kind });
  };
  return (
    <>
      <div class="fields">
        <Field label="Repeat" value={p.kind} options={[...kinds[type], ["custom", "By an expression"]]} onChange={choose} />
        {p.kind === "custom" && <Field label="Expression" {...text(of, "Schedule")} placeholder="cron(0 2 ? * SUN *)" />}
        {p.week && <Field label="Week" value={p.week} options={weeks} onChange={(week) => set({ week })} />}
        {p.week && <Field label="Day" value={p.days?.[0] ?? ""} options={days} onChange={(d) => set({ days: [d] })} />}
        {p.time && <Field label="Time" type="time" value={p.time} onChange={(time) => time && set({ time })} />}
        {p.at && <Field label="Date and time" type="datetime-local" value={p.at} onChange={(at) => at && set({ at })} />}
        {p.unit && <Field label="Every" value={p.every ?? ""} onChange={(n) => set({ every: n.replace(/\D/g, "") })} />}
        {p.unit && (
          <Field
            label="Unit"
            value={p.unit}
            options={["minute", "hour", "day"].map((u) => [u, `${u}s`] as const)}
            onChange={(unit) => set({ unit })}
          />
        )}
        {(p.time || p.at || p.kind === "custom") && (
          <Field label="Time zone" {...text(of, "ScheduleTimezone")} placeholder="UTC" suggestions={allZones()} />
        )}
        {(p.week || !!of.value.ScheduleOffset) && (
          <Field label="Days later" {...integer(of, "ScheduleOffset")} placeholder="0" help="Up to 6 days after that date" />
        )}
      </div>
      {p.kind === "weekly" && (
        <Checks label="Days" values={p.days ?? []} options={days} onChange={(d) => set({ days: d.length ? d : p.days })} />
      )}
    </>
  );
}
