import { useMemo } from "preact/hooks";
import type { OverviewHosts } from "../../../api.gen";
import { Choice } from "../../ui/forms";
import { Card } from "../../ui/Page";
import { Failure, Load, Loading, NoHosts } from "../../ui/states";
import { count, number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { type Cell, Cells, type Look, Tiles } from "./cells";
import { Mark } from "./marks";
import type { Sources } from "./sources";

const unknown: Look = { tone: "none", title: "Unknown" };
const noResult: Look = { tone: "none", title: "No result" };
const compliant: Look = { tone: "good", title: "Compliant" };

const looks = {
  health: {
    Online: { tone: "good", title: "Online" },
    Warning: { tone: "warn", title: "Warnings" },
    Failed: { tone: "warn", title: "Desired state failed" },
    ConnectionLost: { tone: "bad", title: "Offline" },
    Unknown: unknown,
  },
  patches: {
    COMPLIANT: compliant,
    NON_COMPLIANT: { tone: "warn", title: "Not fully patched" },
    Critical: { tone: "bad", title: "Critical missing" },
    UNKNOWN: unknown,
  },
  compliance: { COMPLIANT: compliant, NON_COMPLIANT: { tone: "bad", title: "Non-compliant" }, UNKNOWN: unknown },
} satisfies Record<string, Record<string, Look>>;

type Color = keyof typeof looks;

const maxTiles = 48;
const maxGroups = 24;

export function HostMap({ sources }: { sources: Sources }) {
  const [params, setParams] = useParams();
  const color = (["patches", "compliance"] as const).find((c) => c === params.get("color")) ?? "health";
  const label = params.get("group") ?? "";
  const verdicts = color === "health" ? undefined : sources[color];
  return (
    <Card
      title="Host map"
      actions={
        <>
          <Choice
            label="Color by"
            value={color}
            options={[
              ["health", "Health"],
              ["patches", "Patches"],
              ["compliance", "Compliance"],
            ]}
            onChange={(c) => setParams({ color: c !== "health" && c })}
          />
          <select
            class="map-group"
            aria-label="Group by"
            value={label}
            onChange={(e) => setParams({ group: e.currentTarget.value })}
          >
            {[...new Set(["", ...(sources.hosts.data?.Labels ?? []), label])].map((key) => (
              <option key={key} value={key}>
                {key ? `By ${key}` : "No groups"}
              </option>
            ))}
          </select>
        </>
      }
    >
      <Load query={sources.hosts}>
        {(hosts) =>
          !hosts.IDs?.length ? (
            <NoHosts />
          ) : verdicts?.problem ? (
            <Failure problem={verdicts.problem} retry={verdicts.reload} />
          ) : verdicts?.loading ? (
            <Loading />
          ) : (
            <Groups
              hosts={hosts}
              color={color}
              states={verdicts?.data?.States}
              failed={sources.associations.data?.FailedOn}
              label={label}
            />
          )
        }
      </Load>
    </Card>
  );
}

interface GroupsProps {
  hosts: OverviewHosts;
  color: Color;
  /** Host IDs by state, unless the colour is health. */
  states?: Record<string, string[] | null> | null;
  /** The hosts on which an association has failed. */
  failed?: string[] | null;
  label: string;
}

function arrange({ hosts, color, states, failed, label }: GroupsProps) {
  const ids = hosts.IDs ?? [];
  const lookOf = new Map<string | undefined, Look>();
  for (const [state, look] of Object.entries(looks[color]))
    for (const id of (states ? states[state] : hosts.States?.[state]?.map((i) => ids[i])) ?? []) lookOf.set(id, look);

  for (const id of failed ?? []) if (lookOf.get(id) === looks.health.Online) lookOf.set(id, looks.health.Failed);
  const legend = new Map<Look, number>(Object.values(looks[color]).map((look) => [look, 0]));
  const byValue = new Map<string, Cell[]>();
  for (const [i, id] of ids.entries()) {
    const look = lookOf.get(id) ?? (color === "compliance" ? noResult : unknown);
    const value = hosts.Values?.[i] ?? "";
    legend.set(look, (legend.get(look) ?? 0) + 1);
    if (!byValue.has(value)) byValue.set(value, []);
    byValue.get(value)?.push({ id, name: hosts.Names?.[i] ?? id, look });
  }

  const { compare } = new Intl.Collator("en", { numeric: true });
  const groups = [...byValue].filter(([value]) => value).sort(([a], [b]) => compare(a, b));
  const rest = groups.splice(maxGroups);
  if (rest.length) groups.push([count(rest.length, "other value"), rest.flatMap(([, cells]) => cells)]);
  const unlabelled = byValue.get("");
  if (unlabelled) groups.push([hosts.Values && label ? `Without ${label}` : "", unlabelled]);
  return { groups, legend: [...legend], total: ids.length };
}

function Groups(p: GroupsProps) {
  const { groups, legend, total } = useMemo(() => arrange(p), [p.hosts, p.color, p.states, p.failed, p.label]);
  return (
    <>
      <div class="map">
        {groups.map(([title, cells]) => (
          <div key={title}>
            {title && (
              <h3>
                {title} <span class="muted">{number(cells.length)}</span>
              </h3>
            )}
            {total <= maxTiles ? <Tiles cells={cells} /> : <Cells cells={cells} total={total} />}
          </div>
        ))}
      </div>
      <ul class="legend" aria-label="Legend">
        {legend.map(([look, n]) => (
          <li key={look.title}>
            <Mark tone={look.tone} />
            {look.title} <b>{number(n)}</b>
          </li>
        ))}
      </ul>
    </>
  );
}
