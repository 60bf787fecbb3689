import type { FleetAssociationRun } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Facts, Output, Page } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { date, duration, operand } from "../../ui/text";
import { href } from "../../ui/url";
import { HostLink, Status, Time } from "../../ui/values";

const columns: Column<FleetAssociationRun>[] = [
  { title: "Started", cell: (r) => <Time at={r.Started} absolute /> },
  { title: "Status", cell: (r) => <Status value={r.Ended ? r.Status : "Running"} /> },
  { title: "Took", class: "wide", cell: (r) => r.Ended && duration(r.Ended - r.Started) },
  { title: "Version", class: "wide", cell: (r) => r.Version },
  {
    title: "Started by",
    class: "wide",
    cell: (r) => (r.Rollout ? <a href={href(["commands", r.CommandId])}>a rollout</a> : "the host"),
  },
  { title: "Details", class: "wrap", cell: (r) => [r.Reason, ...(r.Changes ?? [])].filter(Boolean).join("; ") },
];

/** Shows the recent runs of an association, which only the host records. */
export function HostRuns({ name, host }: { name: string; host: string }) {
  const query = useQuery("associations.hostRuns", { Name: name, Host: host }, { every: 10 });
  return (
    <Page
      title={host}
      parent={{ title: name, href: href(["associations", name]) }}
      command={["state", "history", operand(name), operand(host), "--limit", "0"]}
    >
      <Load query={query}>
        {({ Runs, Next }) => {
          const last = Runs?.find((r) => r.Ended);
          return (
            <>
              <Facts facts={{ Host: <HostLink name={host} />, "Next run": Next ? <Time at={Next} absolute /> : "None" }} />
              <Table label="Runs" rows={Runs} columns={columns} empty={<Empty title={`${host} has not run ${name}`} />} />
              {last?.Output && (
                <Card title={`Output of the run at ${date(last.Started)}`}>
                  <Output text={last.Output} />
                </Card>
              )}
            </>
          );
        }}
      </Load>
    </Page>
  );
}
