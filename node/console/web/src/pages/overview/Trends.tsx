import { useId } from "preact/hooks";
import type { OverviewTally } from "../../../api.gen";
import { Card } from "../../ui/Page";
import { Failure, Load } from "../../ui/states";
import { count, number } from "../../ui/text";
import { NoRules } from "../compliance/parts";
import { type Day, trendDays, usePastDays } from "./history";
import type { Sources } from "./sources";

export function Trends({ sources: { patches, compliance, status } }: { sources: Sources }) {
  const period = <small class="muted">{trendDays} days, UTC</small>;
  const scope = status?.Access?.Scope ?? "";
  return (
    <>
      <Card title="Patch trend" actions={period}>
        <Load query={patches}>{(now) => <Trend route="overview.patchesOn" now={now} version={scope} />}</Load>
      </Card>
      <Card title="Compliance trend" actions={period}>
        <Load query={compliance}>
          {(now) =>
            now.Rules?.length ? (
              <Trend route="overview.complianceOn" now={now} version={scope + now.Rules.map((r) => `${r.Rule}:${r.Version}`)} />
            ) : (
              <NoRules />
            )
          }
        </Load>
      </Card>
    </>
  );
}

/** From the bottom of a bar to its top. */
const parts = [
  ["Compliant", "good", "Compliant"],
  ["NonCompliant", "bad", "Non-compliant"],
  ["Unknown", "none", "Unknown"],
] as const;

const total = (t?: OverviewTally | null) => (t ? t.Compliant + t.NonCompliant + t.Unknown : 0);

function describe({ day, tally }: Day): string {
  if (!tally || !total(tally)) return `${day}: ${tally === undefined ? "not read" : "no data"}`;
  return `${day}: ${parts.map(([key, , title]) => `${number(tally[key])} ${title.toLowerCase()}`).join(", ")}`;
}

const short = (day = "") => new Date(day).toLocaleDateString("en", { month: "short", day: "numeric", timeZone: "UTC" });

function Trend(p: { route: Parameters<typeof usePastDays>[0]; now: { Today: string; Tally: OverviewTally }; version: string }) {
  const past = usePastDays(p.route, p.now.Today, p.version);
  const stripes = useId();
  const days = [...(past.data ?? []), { day: p.now.Today, tally: p.now.Tally }];
  const most = Math.max(...days.map((d) => total(d.tally)));
  const step = 100 / days.length;
  return (
    <div class="trend" aria-busy={past.loading}>
      <Failure problem={past.problem} retry={past.reload} />
      <small class="axis muted">
        <span>{count(most, "host")}</span>
        {days.some((d) => !total(d.tally)) && <span>A dot marks a day without data</span>}
      </small>
      <svg aria-hidden="true">
        <pattern id={stripes} class="bad" width="4" height="4" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
          <rect width="4" height="4" opacity="0.45" />
          <rect width="2.5" height="4" />
        </pattern>
        {days.map((d, i) => {
          const column = { x: `${(i + 0.14) * step}%`, width: `${0.72 * step}%` };
          let top = 100;
          return (
            <g key={d.day}>
              <title>{describe(d)}</title>
              <rect {...column} height="100%" fill="transparent" />
              {!total(d.tally) && <circle cx={`${(i + 0.5) * step}%`} cy="95%" r="1.5" class="gap" />}
              {parts.map(([key, tone]) => {
                if (!d.tally?.[key]) return null;
                const height = (100 * d.tally[key]) / most;
                top -= height;
                const style = tone === "bad" ? { fill: `url(#${stripes})` } : undefined;
                return <rect key={key} {...column} y={`${top}%`} height={`${height}%`} class={tone} style={style} />;
              })}
            </g>
          );
        })}
      </svg>
      <small class="axis muted">
        <span>{short(days[0]?.day)}</span>
        <span>Today</span>
      </small>
      <ul class="legend" aria-hidden="true">
        {parts.map(([key, tone, title]) => (
          <li key={key}>
            <i class={tone} />
            {title}
          </li>
        ))}
      </ul>
      <details>
        <summary>Daily counts</summary>
        <ul class="days">
          {days.toReversed().map((d) => (
            <li key={d.day}>{describe(d)}</li>
          ))}
        </ul>
      </details>
    </div>
  );
}
