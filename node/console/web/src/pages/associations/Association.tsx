import { useLocation } from "preact-iso";
import type { AssociationDetail, AssociationGroup, FleetAssociationHost } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Facts, Page } from "../../ui/Page";
import { Cut, Empty, Load, Notes, Warnings } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number, operand } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, sentence, Time } from "../../ui/values";
import { capitalized, plain } from "../../ui/words";
import { EditButton } from "../edit/kinds";
import { scheduleWords } from "../edit/schedule";
import { ActionButton } from "../windows/ActionButton";
import { TaskInput } from "../windows/parts";
import { RunHistory, useRunLimit } from "../windows/RunHistory";
import { AssociationState } from "./status";

export function AssociationPage({ name }: { name: string }) {
  const detail = useQuery("associations.describe", { Name: name }, { every: 5 });
  const limit = useRunLimit();
  const history = useQuery("associations.history", { Name: name, Limit: limit }, { every: 3, keep: true });
  const reload = () => {
    detail.reload();
    history.reload();
  };

  return (
    <Page
      title={name}
      parent={{ title: "Desired state", href: "/associations" }}
      command={["state", "show", operand(name)]}
      status={detail.data && <AssociationState association={detail.data} />}
      actions={detail.data && <Actions association={detail.data} onDone={reload} />}
    >
      <Load query={detail}>{(d) => <Details detail={d} />}</Load>
      {(detail.data || history.data) && (
        <RunHistory title="Rollouts" query={history} command={["state", "history", operand(name)]} />
      )}
    </Page>
  );
}

function Actions({ association, onDone }: { association: AssociationDetail; onDone(): void }) {
  const { route } = useLocation();
  const { Name, Paused, Version } = association;
  const hosts = { route: "associations.preview", name: Name } as const;

  return (
    <>
      <ActionButton
        verb="Run now"
        title={`Roll out ${Name} now?`}
        disabled={association.Busy || Paused}
        route="associations.start"
        needs={["SignalExecution"]}
        request={{ Name, Version }}
        command={["state", "run", Name, "--detach"]}
        hosts={hosts}
        onDone={onDone}
      >
        Version {Version} is applied with the permissions of {association.Owner}, on the online hosts below that those permissions
        cover.
      </ActionButton>
      <ActionButton
        verb={Paused ? "Resume" : "Pause"}
        title={`${Paused ? "Resume" : "Pause"} ${Name}?`}
        route="associations.pause"
        needs={["DefineAssociation"]}
        request={{ Name, Paused: !Paused }}
        command={["state", Paused ? "resume" : "pause", Name]}
        hosts={hosts}
        onDone={onDone}
      >
        {Paused
          ? "Hosts apply the association again. Changes that were made during the pause are rolled out now."
          : "Hosts stop applying the association, and a rollout in progress is stopped. Offline hosts continue until they reconnect."}
      </ActionButton>
      <EditButton kind="association" name={Name} />
      <ActionButton
        verb="Delete"
        title={`Delete ${Name}?`}
        danger
        route="associations.delete"
        needs={["DefineAssociation"]}
        request={{ Name }}
        command={["state", "rm", Name]}
        hosts={hosts}
        onDone={() => route("/associations")}
      >
        Hosts stop applying the association, but keep what it has applied. Offline hosts continue until they reconnect.
      </ActionButton>
    </>
  );
}

/** Links to the runs of an association on a host. */
const RunsLink = ({ association, host }: { association: string; host: string }) => (
  <a href={href(["associations", association], { host })}>{host}</a>
);

function GroupHosts({ association, group }: { association: string; group: AssociationGroup }) {
  const omitted = group.All.Count - (group.Hosts?.length ?? 0);
  const text = `and ${number(omitted)} more`;
  // A truncated node set would not find all the hosts.
  const rest = group.All.Cut ? text : <a href={href(["hosts"], { q: group.All.Set })}>{text}</a>;

  return (
    <div class="row">
      {group.Hosts?.map((host) => (
        <RunsLink key={host} association={association} host={host} />
      ))}
      {omitted > 0 && rest}
    </div>
  );
}

/** Puts the expression and the time zone at the start of a schedule's text into words. */
function describeSchedule(text: string): string {
  const expressionAndZone = /^(\w+\(.*?\)|boot|once)(?: ([^,]+))?/;
  return text.replace(expressionAndZone, (_, expression, zone) => scheduleWords(expression, zone));
}

function Details({ detail }: { detail: AssociationDetail }) {
  const notes = detail.Notes && !detail.Paused ? [capitalized(detail.Notes)] : [];

  const groups: Column<AssociationGroup>[] = [
    { title: "Status", cell: (g) => <Status value={g.Status} /> },
    { title: "Count", cell: (g) => number(g.All.Count) },
    { title: "Hosts", cell: (g) => <GroupHosts association={detail.Name} group={g} /> },
    { title: "Details", class: "wrap", cell: (g) => [g.Reason, g.Changes].filter(Boolean).join("; ") },
  ];

  const drift: Column<FleetAssociationHost>[] = [
    { title: "Host", cell: (h) => <RunsLink association={detail.Name} host={h.Host || h.InstanceId} /> },
    { title: "Corrections in 7 days", class: "number", cell: (h) => h.Corrections },
    { title: "Last", class: "wide", cell: (h) => <Time at={h.LastCorrected} /> },
    { title: "Changes", class: "wrap", cell: (h) => h.Changes },
  ];

  return (
    <>
      <Notes notes={notes} />
      <Warnings warnings={detail.Warnings} />
      <Card title="Hosts">
        <Table
          label="Hosts by status"
          rows={detail.Groups}
          columns={groups}
          pageSize={20}
          empty={
            <Empty
              title={detail.ActiveVersion ? "This association has no hosts" : "No version is active"}
              limited={!!detail.ActiveVersion}
            />
          }
        />
        <Cut shown={detail.Groups} total={detail.TotalGroups} noun="groups" />
      </Card>
      {detail.Drift && (
        <Card title="Recurring drift">
          <Table
            label="Recurring drift"
            rows={detail.Drift}
            columns={drift}
            rowKey={(h) => h.InstanceId}
            pageSize={10}
            empty={null}
          />
          <Cut shown={detail.Drift} total={detail.Hosts.RecurringDrift} noun="hosts" />
        </Card>
      )}
      <Card title="Definition">
        {detail.Description && <p>{detail.Description}</p>}
        <Facts
          facts={{
            Action: detail.Task.Action,
            Targets: detail.Task.Targets,
            Schedule: describeSchedule(detail.ScheduleText),
            Mode: detail.Mode === "ssm" && "SSM: a new version becomes active even if it fails",
            "Rollout limits": plain(detail.Task.Limits),
            Severity: sentence(detail.Severity),
            Owner: detail.Owner,
            Version: detail.Version,
            "Active version": detail.ActiveVersion || "None",
            Changed: <Time at={detail.Modified} />,
          }}
        />
        {detail.Task.Parameters && <h3>Parameters</h3>}
        <TaskInput task={detail.Task} />
      </Card>
    </>
  );
}
