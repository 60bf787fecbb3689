import type { RunbookRunRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Command } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, operand } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { useRunLimit } from "../windows/RunHistory";
import { Elapsed, runHref, starter } from "./parts";

const columns = (origin: Column<RunbookRunRow>): Column<RunbookRunRow>[] => [
  { title: "Run", class: "mono", cell: (r) => <a href={runHref(r.ID)}>{r.ID.slice(0, 8)}</a> },
  { title: "Runbook", class: "wide", cell: (r) => `${r.Name}:${r.Version}` },
  { title: "Status", cell: (r) => <Status value={r.Status} /> },
  origin,
  { title: "Started", class: "wide", cell: (r) => <Time at={r.Due} /> },
  { title: "Duration", class: "wide number", cell: (r) => <Elapsed from={r.Due} to={r.Ended} status={r.Status} /> },
  { title: "Details", class: "wide wrap", cell: (r) => r.Summary },
];

/** Lists the runs of one runbook, or without a name those of all. */
export function RunbookHistory({ name = "" }: { name?: string }) {
  const [params, setParams] = useParams();
  const limit = useRunLimit();
  const history = useQuery("runbooks.history", { Name: name, Limit: limit }, { every: 3, keep: true });
  if (name && history.problem?.kind === "not found") return null; // the page says so

  return (
    <Card title="Runs">
      <Load query={history}>
        {({ Runs, More }) => (
          <>
            <Table
              label="Runs"
              rows={Runs}
              columns={columns({ title: "Started by", cell: starter })}
              rowKey={(r) => r.ID}
              empty={<Empty title="No runs yet" />}
            />
            {More && (
              <p class="muted">
                Showing the newest {count(Runs?.length ?? 0, "run")}.{" "}
                {!params.has("older") && (
                  <button type="button" class="link" onClick={() => setParams({ older: 1 })}>
                    Show older ones
                  </button>
                )}
              </p>
            )}
          </>
        )}
      </Load>
      <Command words={["runbook", "history", name !== "" && operand(name), "--limit", String(limit)]} />
    </Card>
  );
}

function target({ Target }: RunbookRunRow) {
  const isHostID = /^mi-[0-9a-f]+$/.test(Target);
  return isHostID ? <a href={href(["hosts", Target])}>{Target}</a> : Target;
}

/** Lists the runs that a run has started. open is whether that run is still in progress. */
export function ChildRuns({ id, open }: { id: string; open: boolean }) {
  const page = usePage();
  // The interval changes when the parent ends, which also reloads the list at once.
  const children = useQuery("runbooks.children", { ID: id, Page: page }, { every: open ? 2 : 30, keep: true });

  return (
    <Card title="Child runs">
      <Load query={children}>
        {({ Runs, Paging }) => (
          <Table
            label="Child runs"
            rows={Runs}
            paging={Paging}
            columns={columns({ title: "Target", class: "wrap", cell: target })}
            rowKey={(r) => r.ID}
            empty={<Empty title={open ? "No child run has started yet" : "No child runs are stored"} />}
          />
        )}
      </Load>
    </Card>
  );
}
