// The columns of the list of hosts, other than the name and the actions.
import type { ListedHost } from "../../../api.gen";
import { useLimit } from "../../api/access";
import type { Column } from "../../ui/Table";
import { count } from "../../ui/text";
import { href } from "../../ui/url";
import { Labels, quorumRole, Status, Time, type Tone } from "../../ui/values";
import { plain } from "../../ui/words";

const unknown = <span class="muted">Unknown</span>;

/** By the patch states in hostrow.go. */
const patchStates: Record<string, [title: string, tone: Tone]> = {
  critical: ["Critical missing", "bad"],
  missing: ["Not patched", "warn"],
  patched: ["Patched", "good"],
};

function patchCell(host: ListedHost) {
  const state = patchStates[host.Patches];
  if (!state) return unknown;

  const [title, tone] = state;
  return (
    <a href={href(["hosts", host.InstanceId, "patches"])}>
      <Status value={title} tone={tone} />
    </a>
  );
}

function rebootCell(host: ListedHost) {
  if (host.Reboot) return <Status value="Pending" tone="warn" />;
  return host.Patches === "unknown" || host.PingStatus !== "Online" ? unknown : <span class="muted">No</span>;
}

/** A role can hide the associations of a host, and with them their failures. */
function NoProblem({ doubt }: { doubt: string }) {
  const none = useLimit() ? "None visible" : "None";
  return (
    <span class="muted" title={plain(doubt)}>
      {doubt ? "Unknown" : none}
    </span>
  );
}

const maxProblems = 2;

function problemCell(host: ListedHost) {
  const problems = host.Problems ?? [];
  const offline = host.PingStatus === "ConnectionLost";
  if (!offline && problems.length === 0) return <NoProblem doubt={host.Doubt} />;

  return (
    <span class="row">
      {offline && <Status value="Offline" />}
      {problems.slice(0, maxProblems).map(({ Title, Cause, Severe }) => (
        <span key={Title} title={Cause} data-verbatim>
          <Status value="" tone={Severe ? "bad" : "warn"}>
            {plain(Title)}
          </Status>
        </span>
      ))}
      {problems.length > maxProblems && <small class="muted">{problems.length - maxProblems} more</small>}
    </span>
  );
}

function problemText(host: ListedHost): string {
  const problems = (host.Problems ?? []).map(({ Title, Cause }) => (Cause ? `${Title}: ${Cause}` : Title));
  if (host.Doubt) problems.push(`Unknown: ${host.Doubt}`);
  return problems.join("\n");
}

const statusCell = (host: ListedHost) => (
  <span class="row">
    <Status value={host.PingStatus ?? ""} />
    <small class="muted">
      {host.PingStatus === "Online" ? quorumRole(host) : !!host.LastPing && <Time at={host.LastPing} />}
    </small>
  </span>
);

const conditionColumns: Column<ListedHost>[] = [
  { title: "System", class: "wide", sort: "system", cell: (host) => host.System || unknown },
  { title: "Patches", sort: "patches", cell: patchCell },
  { title: "Reboot", class: "wide", sort: "reboot", cell: rebootCell },
  { title: "Problems", class: "hosts-problems", sort: "problems", cell: problemCell, value: problemText },
];

const labelColumn: Column<ListedHost> = { title: "Labels", class: "wide wrap", cell: (host) => <Labels labels={host.Labels} /> };

/** While the conditions are pending, their cells say nothing. */
export function hostColumns(pending: boolean): Column<ListedHost>[] {
  const waiting = () => <span class="muted pending">…</span>;
  return [
    { title: "Status", class: "wide", sort: "status", cell: statusCell },
    ...conditionColumns.map((column) => (pending ? { ...column, cell: waiting } : column)),
    labelColumn,
  ];
}

/** Spreadsheets may rely on the order of these, so add columns only at the end. */
export const downloadColumns: Column<ListedHost>[] = [
  { title: "Name", cell: (host) => host.Name || host.InstanceId },
  {
    title: "Status",
    cell: (host) => (
      <span class="row">
        <Status value={host.PingStatus ?? ""} />
        {!!host.Warnings?.length && <span>{count(host.Warnings.length, "warning")}</span>}
      </span>
    ),
  },
  labelColumn,
  { title: "Address", cell: (host) => host.Address },
  { title: "Quorum", cell: quorumRole },
  { title: "Version", cell: (host) => host.AgentVersion },
  { title: "Last seen", cell: (host) => <Time at={host.LastPing} /> },
  ...conditionColumns,
];
