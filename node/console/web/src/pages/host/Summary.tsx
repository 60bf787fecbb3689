import { RefreshCw } from "lucide-preact";
import type { FleetNodeView, HostSummary } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Card, Facts } from "../../ui/Page";
import { Empty, Failure, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { HostLink, Labels, quorumRole, Time } from "../../ui/values";
import { History } from "../commands/History";
import { Condition, Usage } from "./Condition";
import { HostActions } from "./HostActions";
import { Problems } from "./Problems";
import { type Row, sizeOf, tableOf } from "./tables";

export function Summary({ host, onChange }: { host: FleetNodeView; onChange(): void }) {
  const query = useQuery("host.summary", host.Removed ? null : { ID: host.InstanceId }, { every: 15 });
  if (host.Removed) return <Identity host={host} onChange={onChange} />;

  const summary = query.data;
  return (
    <>
      <Problems host={host} problems={summary?.Problems} />
      <ConditionHead host={host} onCollected={query.reload} />
      <Condition host={host} summary={query} />
      <RecentActivity host={host} />
      <Identity host={host} sessions={summary?.Sessions} onChange={onChange} />
      {summary && <System host={host} summary={summary} />}
    </>
  );
}

/** Hosts report about every ten minutes, which is too slow for someone who has just fixed one. */
function ConditionHead({ host, onCollected }: { host: FleetNodeView; onCollected(): void }) {
  const may = useMay();
  const action = useAction("host.collect");
  const collect = async () => {
    await action.run({ ID: host.InstanceId });
    onCollected(); // also after a failure, because the other tables may have been collected
  };

  return (
    <>
      <div class="page-head">
        <h2>Condition</h2>
        {may("SendCommand") && host.PingStatus === "Online" && (
          <button type="button" disabled={action.busy} onClick={collect}>
            <RefreshCw />
            Collect now
          </button>
        )}
      </div>
      <Failure problem={action.problem} />
    </>
  );
}

const recentCommands = 5;

function RecentActivity({ host }: { host: FleetNodeView }) {
  const query = useQuery(
    "commands.list",
    { Node: host.InstanceId, Limit: recentCommands, All: true, OnHost: true },
    { every: 15 },
  );
  return (
    <Card title="Recent activity">
      <History
        query={query}
        more={<a href={href(["hosts", host.InstanceId, "history"])}>Show more</a>}
        empty={<Empty title="No commands or sessions" limited />}
      />
    </Card>
  );
}

function Identity({ host, sessions, onChange }: { host: FleetNodeView; sessions?: string; onChange(): void }) {
  const { Removed: removed } = host;
  const link = (id?: string) => id && <HostLink name={id} />;
  const lastSeen = host.LastPing ? <Time at={host.LastPing} /> : "never";

  return (
    <Card title="Host" actions={!removed && <HostActions host={host} onChange={onChange} />}>
      <Facts
        facts={{
          ID: <code>{host.InstanceId}</code>,
          Removed: removed && <Time at={removed.At} absolute />,
          "Removed by": removed && (removed.Operator || "itself"),
          "Replaced by": link(removed?.ReplacedBy),
          Address: host.Address && <code>{host.Address}</code>,
          Quorum: quorumRole(host),
          "Last seen": !removed && lastSeen,
          Reach: host.Reach && (
            <>
              {host.Reach} {link(host.ReachVia)}
            </>
          ),
          "Agent version": host.AgentVersion,
          Enrolled: <Time at={host.Enrolled} absolute />,
          "Join token": host.ActivationId && <code>{host.ActivationId}</code>,
          Replaces: link(host.Replaces),
          Labels: host.Labels ? <Labels labels={host.Labels} /> : "none",
          Sessions: sessions,
        }}
      />
    </Card>
  );
}

const joined = (separator: string, ...parts: (string | undefined)[]) => parts.filter(Boolean).join(separator);

function System({ host, summary }: { host: FleetNodeView; summary: HostSummary }) {
  const rows = (table: string) => tableOf(host, summary, table).rows;
  const [instance = {}] = rows("instance");
  const [system = {}] = rows("system");
  const kernel = rows("kernel").find((row) => row.Running === "1");
  const captured = summary.Captured?.instance;

  return (
    <Card
      title="System"
      actions={
        captured && (
          <span class="muted">
            Collected <Time at={captured} />
          </span>
        )
      }
    >
      <Notes notes={summary.Inventory.Notes} />
      <Facts
        facts={{
          "Operating system": joined(" ", instance.PlatformName, instance.PlatformVersion) || "unknown",
          Kernel: kernel?.Release ?? "unknown",
          Architecture: instance.Architecture,
          Hostname: instance.ComputerName,
          CPU: joined(" × ", system.CPUs, system.CPUModel) || "unknown",
          Disks: disks(rows("disk")),
          Hardware: joined(" ", system.Vendor, system.Product),
          Virtualization: system.Virtualization,
          "Time zone": instance.TimeZone,
        }}
      />
      <Table label="File systems" rows={rows("mount")} pageSize={10} empty={null} columns={mountColumns} />
    </Card>
  );
}

const mountColumns: Column<Row>[] = [
  { title: "File system", class: "mono wrap", cell: (m) => m.Path },
  { title: "Device", class: "mono wide", cell: (m) => m.Device },
  { title: "Type", class: "wide", cell: (m) => m.FileSystem },
  { title: "Size", class: "number", cell: (m) => sizeOf(m.Size) },
  { title: "Used", class: "number", cell: (m) => m.UsedPercent && <Usage path={m.Path} percent={Number(m.UsedPercent)} /> },
];

const maxNamedDisks = 4;

function disks(all: Row[]): string {
  const parts = all.slice(0, maxNamedDisks).map((disk) => joined(" ", disk.Name, sizeOf(disk.Size)));
  if (all.length > maxNamedDisks) parts.push(`and ${all.length - maxNamedDisks} more`);
  return joined(", ", ...parts);
}
