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
  const ruleVersions = compliance.data?.Rules?.map((rule) => `${rule.Rule}:${rule.Version}`).join();

  return (
    <>
      <Card title="Patch trend" actions={period}>
        <Load query={patches}>{(now) => <Trend route="overview.patchesOn" now={now} version={scope} />}</Load>
      </Card>
      <Card title="Compliance trend" actions={period}>
        <Load query={compliance}>
          {(now) =>
            now.Rules?.length ? <Trend route="overview.complianceOn" now={now} version={scope + ruleVersions} /> : <NoRules />
          }
        </Load>
      </Card>
    </>
  );
}

/** From the bottom of a bar to its top. */
const parts = [
  { key: "Compliant", tone: "good", title: "Compliant" },
  { key: "NonCompliant", tone: "bad", title: "Non-compliant" },
  { key: "Unknown", tone: "none", title: "Unknown" },
] as const;

const total = (t?: OverviewTally | null) => (t ? t.Compliant + t.NonCompliant + t.Unknown : 0);

function describe({ day, tally }: Day): string {
  if (tally === undefined) return `${day}: not read`;
  if (tally === null || !total(tally)) return `${day}: no data`;

  const shares = parts.map(({ key, title }) => `${number(tally[key])} ${title.toLowerCase()}`);
  return `${day}: ${shares.join(", ")}`;
}

const short = (day = "") => new Date(day).toLocaleDateString("en", { month: "short", day: "numeric", timeZone: "UTC" });

// A bar's left margin and width, as shares of its day's width.
const barMargin = 0.14;
const barWidth = 0.72;

interface BarProps {
  day: Day;
  index: number;
  /** The width of a day, in percent. */
  step: number;
  /** The number of hosts in a bar of full height. */
  most: number;
  /** The ID of the pattern for non-compliant hosts. */
  stripes: string;
}

function Bar({ day, index, step, most, stripes }: BarProps) {
  const column = { x: `${(index + barMargin) * step}%`, width: `${barWidth * step}%` };

  const segments = [];
  let top = 100;
  for (const { key, tone } of parts) {
    const hosts = day.tally?.[key];
    if (!hosts) continue;

    const height = (100 * hosts) / most;
    top -= height;
    const style = tone === "bad" ? { fill: `url(#${stripes})` } : undefined;
    segments.push(<rect key={key} {...column} y={`${top}%`} height={`${height}%`} class={tone} style={style} />);
  }

  return (
    <g>
      <title>{describe(day)}</title>
      <rect {...column} height="100%" fill="transparent" />
      {!total(day.tally) && <circle cx={`${(index + 0.5) * step}%`} cy="95%" r="1.5" class="gap" />}
      {segments}
    </g>
  );
}

interface TrendProps {
  route: Parameters<typeof usePastDays>[0];
  now: { Today: string; Tally: OverviewTally };
  version: string;
}

function Trend(props: TrendProps) {
  const past = usePastDays(props.route, props.now.Today, props.version);
  const stripes = useId();

  const days = [...(past.data ?? []), { day: props.now.Today, tally: props.now.Tally }];
  const most = Math.max(...days.map((d) => total(d.tally)));
  const step = 100 / days.length;
  const hasGaps = days.some((d) => !total(d.tally));

  return (
    <div class="trend" aria-busy={past.loading}>
      <Failure problem={past.problem} retry={past.reload} />
      <small class="axis muted">
        <span>{count(most, "host")}</span>
        {hasGaps && <span>A dot marks a day without data</span>}
      </small>
      <svg aria-hidden="true">
        <pattern id={stripes} class="bad" width="4" height="4" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">
          <rect width="4" height="4" opacity="0.45" />
          <rect width="2.5" height="4" />
        </pattern>
        {days.map((day, index) => (
          <Bar key={day.day} day={day} index={index} step={step} most={most} stripes={stripes} />
        ))}
      </svg>
      <small class="axis muted">
        <span>{short(days[0]?.day)}</span>
        <span>Today</span>
      </small>
      <ul class="legend" aria-hidden="true">
        {parts.map(({ key, tone, title }) => (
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
