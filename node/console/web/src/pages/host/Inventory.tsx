import type { FleetNodeView, HostTable, QueryReport } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Choice, SearchBox } from "../../ui/forms";
import { Command, Facts, Tabs } from "../../ui/Page";
import { Empty, Load, Notes, Notice } from "../../ui/states";
import { Table } from "../../ui/Table";
import { count, date, number, type Word } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Time } from "../../ui/values";

const typeOf = (params: URLSearchParams) => params.get("type") || "application";

export function inventoryCommand(host: string, params: URLSearchParams): Word {
  const since = params.get("since");
  return since ? ["inventory", "diff", host, "--since", since] : ["inventory", "show", host, "--type", typeOf(params)];
}

/** Returns a test for rows that contain every word of a search. */
function matcher(search: string): (values: readonly string[]) => boolean {
  const words = search.toLowerCase().split(/\s+/);
  return (values) => words.every((word) => values.some((v) => v.toLowerCase().includes(word)));
}

export function Inventory({ host }: { host: FleetNodeView }) {
  const [params, setParams] = useParams();
  const [type, since, search] = [typeOf(params), params.get("since") ?? "", params.get("q") ?? ""];
  const id = host.InstanceId;
  const query = useQuery("host.reports", { ID: id }, { every: 30 });
  const path = ["hosts", id, "inventory"];
  return (
    <Load query={query}>
      {(all) => {
        const reports = all ?? [];
        const report = reports.find((r) => [r.Table, r.Type].some((name) => name.toLowerCase() === type.toLowerCase()));
        return (
          <div class="host-inventory">
            <Tabs
              label="Inventory types"
              current={since ? "" : (report?.Type ?? type)}
              tabs={[
                { id: "", title: "Recent changes", href: href(path, { since: "24h" }) },
                ...reports.map((r) => ({ id: r.Type, title: r.Table || r.Type, href: href(path, { type: r.Table || r.Type }) })),
              ]}
            />
            <div class="stack">
              <div class="row">
                <SearchBox label={`Search ${since ? "changes" : type}`} value={search} onChange={(q) => setParams({ q })} />
                {since && (
                  <Choice
                    label="Period"
                    value={since}
                    options={["1h", "24h", "7d", "30d"].map((d) => [d, d] as const)}
                    onChange={(since) => setParams({ since })}
                  />
                )}
              </div>
              {since ? (
                <Changes id={id} since={since} search={search} />
              ) : report ? (
                <Report key={report.Type} id={id} report={report} search={search} />
              ) : (
                <Empty title={`This host has no inventory type named ${type}`} />
              )}
            </div>
          </div>
        );
      }}
    </Load>
  );
}

function Report({ id, report, search }: { id: string; report: QueryReport; search: string }) {
  const query = useQuery("host.inventory", report.Table ? { ID: id, Table: report.Table } : null, { every: 60 });
  const unsupported = report.Problem.startsWith("not supported");
  return (
    <>
      <p class="muted">
        {report.Type}
        {report.Help && `: ${report.Help}`}
        {report.Captured > 0 && !unsupported && (
          <>
            {" · collected "}
            <Time at={report.Captured} />
          </>
        )}
      </p>
      {!report.Table && <Notice>{report.Problem}</Notice>}
      <Load query={query}>
        {({ Tables, Notes: notes }) => {
          const table = Tables?.[report.Table];
          const unknown = table?.Unknown || report.Problem;
          const collect = (
            <Command words={[report.Table.startsWith("patch") ? ["patch", "scan"] : ["inventory", "collect"], id]} />
          );
          return (
            <>
              {!!table?.Rows?.length && <Notes notes={notes?.length || !unknown ? notes : [unknown]} />}
              {table?.Rows?.length ? (
                <Rows name={report.Table} table={table} search={search} />
              ) : unknown ? (
                <Empty title="Unknown">
                  <p>{unknown}</p>
                  {!unsupported && collect}
                </Empty>
              ) : report.Captured ? (
                <Empty title="The host reported no rows of this type" />
              ) : (
                <Empty title="The host has not reported this type">{collect}</Empty>
              )}
            </>
          );
        }}
      </Load>
    </>
  );
}

// Packages have more columns than fit, so these come first.
const packageColumns = ["Name", "FullVersion", "Architecture", "InstalledTime", "Summary"];

function Rows({ name, table, search }: { name: string; table: HostTable; search: string }) {
  const all = (table.Rows ?? []).map((row) => new Map(Object.entries(row ?? {})));
  const rank = (column: string) => (name === "application" && packageColumns.indexOf(column) + 1) || packageColumns.length + 1;
  const columns = (table.Columns ?? [])
    .filter((c) => all.some((row) => row.has(c.Name)))
    .sort((a, b) => rank(a.Name) - rank(b.Name));
  const shown = (c: (typeof columns)[number], row?: Map<string, string>) => {
    const at = c.Kind === "time" && Date.parse(`${row?.get(c.Name)?.replace(" ", "T")}Z`);
    return at ? date(at / 1000) : row?.get(c.Name);
  };
  const matches = matcher(search);
  const rows = all.filter((row) => matches([...row.values()]));
  if (all.length === 1 && rows.length === 1 && !table.More) {
    return (
      <div class="card">
        <Facts facts={Object.fromEntries(columns.map((c) => [c.Name, shown(c, rows[0])]))} />
      </div>
    );
  }
  return (
    <>
      {table.More && (
        <Notice>Only the first {count(all.length, "row")} are shown and searched. Query the table for the rest.</Notice>
      )}
      <Table
        key={search}
        label={name}
        rows={rows}
        empty={<Empty title={`None of ${count(all.length, "row")} matches`} />}
        columns={columns.map((c) => ({
          title: c.Name,
          class: c.Kind === "number" ? "number" : all.some((row) => (row.get(c.Name)?.length ?? 0) > 120) ? "wrap long" : "",
          cell: (row: Map<string, string>) => shown(c, row),
        }))}
      />
    </>
  );
}

function Changes({ id, since, search }: { id: string; since: string; search: string }) {
  const query = useQuery("host.changes", { ID: id, Since: since });
  const absent = <span class="muted">absent</span>;
  return (
    <Load query={query}>
      {({ Rows: rows, Total: total, Notes: notes }) => (
        <>
          <Notes notes={notes} />
          {rows && rows.length < total && (
            <Notice>
              Only the first {number(rows.length)} of {count(total, "change")} are shown.
            </Notice>
          )}
          <Table
            label="Changes"
            rows={rows?.map((row) => row ?? []).filter(matcher(search))}
            empty={
              <Empty title={total ? `None of ${count(total, "change")} matches` : "No changes were reported in this period"}>
                Packages, kernels, services, ports, mounts, users, certificates and timers are compared.
              </Empty>
            }
            columns={[
              { title: "Type", cell: (row) => row[0] },
              { title: "Item", class: "wrap", cell: (row) => row[1] },
              { title: "Before", class: "wrap", cell: (row) => row[2] || absent },
              { title: "Now", class: "wrap", cell: (row) => row[3] || absent },
            ]}
          />
        </>
      )}
    </Load>
  );
}
