// The overview's map of all hosts. Each host is a cell, colored by its health, patch status or compliance, and the cells
// can be grouped by a label.
//
// The server sends the hosts as parallel arrays: IDs[i], Names[i] and Values[i] (that label) describe one host.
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

/** For each way to color the map, how each state of a host is shown. */
const looks = {
  health: {
    Online: { tone: "good", title: "Online" },
    Warning: { tone: "warn", title: "Warnings" },
    Failed: { tone: "warn", title: "Problems" },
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

const colorOptions = [
  ["health", "Health"],
  ["patches", "Patches"],
  ["compliance", "Compliance"],
] as const;

/** Up to this many hosts are shown with their names. More are drawn as small marks. */
const maxTiles = 48;
/** Any further groups are merged into one. */
const maxGroups = 24;

export function HostMap({ sources }: { sources: Sources }) {
  const [params, setParams] = useParams();
  const asked = params.get("color");
  const color = asked === "patches" || asked === "compliance" ? asked : "health";

  // Health comes with the list of hosts. The other two colors each need the results of another query.
  const verdicts = color === "health" ? undefined : sources[color];

  const label = params.get("group") ?? "";
  const knownLabels = sources.hosts.data?.Labels ?? [];
  const groupOptions = [...new Set(["", ...knownLabels, label])];

  const content = (hosts: OverviewHosts) => {
    if (!hosts.IDs?.length) return <NoHosts />;
    if (verdicts?.problem) return <Failure problem={verdicts.problem} retry={verdicts.reload} />;
    if (verdicts?.loading) return <Loading />;

    const failed = [...(sources.associations.data?.FailedOn ?? []), ...(sources.attention.data?.Troubled ?? [])];
    return <Groups hosts={hosts} color={color} states={verdicts?.data?.States} failed={failed} label={label} />;
  };

  return (
    <Card
      title="Host map"
      actions={
        <>
          <Choice
            label="Color by"
            value={color}
            options={colorOptions}
            onChange={(c) => setParams({ color: c !== "health" && c })}
          />
          <select
            class="map-group"
            aria-label="Group by"
            value={label}
            onChange={(e) => setParams({ group: e.currentTarget.value })}
          >
            {groupOptions.map((key) => (
              <option key={key} value={key}>
                {key ? `By ${key}` : "No groups"}
              </option>
            ))}
          </select>
        </>
      }
    >
      <Load query={sources.hosts}>{content}</Load>
    </Card>
  );
}

interface GroupsProps {
  hosts: OverviewHosts;
  color: Color;
  /** Host IDs by state, unless the color is health. */
  states?: Record<string, string[] | null> | null;
  /** The hosts on which an association has failed. */
  failed?: string[] | null;
  label: string;
}

/** Returns the IDs of the hosts in a health state. hosts.States lists them as indexes into hosts.IDs. */
function idsWithHealth(hosts: OverviewHosts, state: string) {
  return hosts.States?.[state]?.map((index) => hosts.IDs?.[index]);
}

/** Returns a cell for each host, in the order of hosts.IDs. */
function cellsOf({ hosts, color, states, failed }: GroupsProps): Cell[] {
  const ids = hosts.IDs ?? [];

  const lookOf = new Map<string | undefined, Look>();
  for (const [state, look] of Object.entries(looks[color])) {
    const inState = states ? states[state] : idsWithHealth(hosts, state);
    for (const id of inState ?? []) lookOf.set(id, look);
  }

  // A failed association shows only on a host that has no other problem.
  for (const id of failed ?? []) {
    if (lookOf.get(id) === looks.health.Online) lookOf.set(id, looks.health.Failed);
  }

  const defaultLook = color === "compliance" ? noResult : unknown;
  return ids.map((id, i) => ({
    id,
    name: hosts.Names?.[i] ?? id,
    look: lookOf.get(id) ?? defaultLook,
  }));
}

/** Groups cells by the value of a label. The hosts without it come last. */
function groupByLabel(cells: Cell[], hosts: OverviewHosts, label: string): [title: string, cells: Cell[]][] {
  const byValue = Map.groupBy(cells, (_, i) => hosts.Values?.[i] ?? "");
  const unlabeled = byValue.get("");
  byValue.delete("");

  const { compare } = new Intl.Collator("en", { numeric: true });
  const groups = [...byValue].sort(([a], [b]) => compare(a, b));

  const overflow = groups.splice(maxGroups);
  if (overflow.length) {
    const merged = overflow.flatMap(([, members]) => members);
    groups.push([count(overflow.length, "other value"), merged]);
  }

  if (unlabeled) {
    // If the map is not grouped, all hosts are in this group, and it needs no title.
    const title = hosts.Values && label ? `Without ${label}` : "";
    groups.push([title, unlabeled]);
  }
  return groups;
}

function arrange(props: GroupsProps) {
  const cells = cellsOf(props);
  const groups = groupByLabel(cells, props.hosts, props.label);

  // The legend also lists the looks that no host has.
  const legend = new Map<Look, number>();
  for (const look of Object.values(looks[props.color])) legend.set(look, 0);
  for (const { look } of cells) legend.set(look, (legend.get(look) ?? 0) + 1);

  return { groups, legend: [...legend], total: cells.length };
}

function Groups(props: GroupsProps) {
  const { groups, legend, total } = useMemo(
    () => arrange(props),
    [props.hosts, props.color, props.states, props.failed, props.label],
  );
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
