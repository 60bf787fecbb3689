import { useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { RunbookDetail, RunParameter } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { Card, Command, Facts, Output, Page } from "../../ui/Page";
import { Failure, Load, Notes } from "../../ui/states";
import { flag, operand } from "../../ui/text";
import { useParams } from "../../ui/url";
import { Time } from "../../ui/values";
import { approvers } from "../approvals/parts";
import { EditButton } from "../edit/kinds";
import { control, versionOptions } from "../run/DocumentForm";
import { defaultText, parameterWords } from "../run/draft";
import { Input } from "../run/Input";
import { ActionButton } from "../windows/ActionButton";
import { RunbookState, runHref } from "./parts";
import { RunbookHistory } from "./RunList";

export function RunbookPage({ name }: { name: string }) {
  const [params] = useParams();
  const version = params.get("version")?.trim() ?? "";
  const reference = version ? `${name}:${version}` : name;
  const query = useQuery("runbooks.describe", { Reference: reference }, { every: 5, keep: true });
  const detail = query.data;
  const may = useMay();

  return (
    <Page
      title={name}
      parent={{ title: "Runbooks", href: "/runbooks" }}
      command={["runbook", "show", operand(reference)]}
      status={detail && <RunbookState runbook={detail.State} />}
      actions={detail && <EditButton kind="runbook" name={name} />}
    >
      <Load query={query}>
        {(detail) => (
          <>
            <Notes notes={detail.State.Problem ? [detail.State.Problem] : null} />
            {detail.Description && <p class="runbook-description">{detail.Description}</p>}
            {may("SignalExecution", "DefineRunbook", "Request") && (
              <StartForm detail={detail} version={version} loading={query.loading} />
            )}
          </>
        )}
      </Load>
      {query.problem?.kind !== "denied" && <RunbookHistory name={name} />}
      {detail && (
        <Card title={`Version ${detail.Version}`}>
          <Facts
            facts={{
              "Stored by": detail.Author,
              Stored: <Time at={detail.Modified} />,
              Owner: detail.State.Owner,
              Host: detail.State.Host,
            }}
          />
          <Output text={detail.Text} />
          <Command words={["runbook", "show", `${detail.State.Name}:${detail.Version}`, "--content"]} />
        </Card>
      )}
    </Page>
  );
}

/** The values stay out of the URL, so that a link cannot fill them in. */
function StartForm({ detail, version, loading }: { detail: RunbookDetail; version: string; loading: boolean }) {
  const { route } = useLocation();
  const [, setParams] = useParams();
  const [typed, setTyped] = useState<ReadonlyMap<string, string>>(new Map());
  const [role, setRole] = useState("");
  const [reason, setReason] = useState("");
  const roles = useQuery("runbooks.roles", {});
  const roleApprovers = roles.data?.find((r) => r.Name === role)?.Approvers;

  const { Name, Owner, Delegated, Version: defaultVersion } = detail.State;
  const runsAsOwner = Delegated && detail.Version === defaultVersion;

  const parameters = detail.Parameters ?? [];
  const wordsOf = (parameter: RunParameter) => parameterWords(parameter, typed.get(parameter.Name));
  const request = {
    Name,
    Version: detail.Version,
    Parameters: parameters.flatMap(wordsOf),
    Role: role,
    Reason: role ? reason.trim() : "",
  };

  const isMissing = (parameter: RunParameter) => parameter.Required && wordsOf(parameter).length === 0;
  const missing = parameters.filter(isMissing).map((parameter) => parameter.Name);
  if (role && !request.Reason) missing.push("Reason");

  return (
    <Card title="Start">
      <div class="fields run-parameters">
        {parameters.map((parameter) => (
          <Input
            key={parameter.Name}
            {...control(parameter)}
            label={parameter.Name}
            value={typed.get(parameter.Name) ?? defaultText(parameter)}
            onChange={(text) => setTyped((old) => new Map(old).set(parameter.Name, text))}
          />
        ))}
      </div>
      <div class="fields run-parameters">
        {detail.Newest > 1 && (
          <Field
            label="Version"
            value={version}
            options={[["", `Default (${defaultVersion})`], ...versionOptions(detail.Newest, version)]}
            onChange={(v) => setParams({ version: v })}
          />
        )}
        {!!roles.data?.length && (
          <Field
            label="Role to request"
            value={role}
            options={[["", "None"], ...roles.data.map((r) => r.Name)]}
            help={roleApprovers ? `Approvers: ${approvers(roleApprovers)}` : "Its permissions apply once the run is approved."}
            onChange={setRole}
          />
        )}
        {role && <Field label="Reason" required value={reason} help="The approvers read it." onChange={setReason} />}
      </div>
      <Failure problem={roles.problem} retry={roles.reload} />
      <div class="row">
        <ActionButton
          verb="Start"
          title={`Start version ${detail.Version} of ${Name}?`}
          primary
          disabled={loading || missing.length > 0}
          route="runbooks.start"
          request={request}
          command={[
            ["runbook", "run", `${Name}:${detail.Version}`, request.Parameters],
            [flag("--request", role), flag("--reason", request.Reason), "--detach"],
          ]}
          onDone={(id) => route(runHref(id))}
        >
          {role && `The run first waits for the approvers of role ${role}. `}
          Its steps have {runsAsOwner ? `the permissions of ${Owner}` : "your permissions"}. The voters run them, so you can close
          the console.
        </ActionButton>
        {missing.length > 0 && <span class="muted">Missing: {missing.join(", ")}</span>}
      </div>
    </Card>
  );
}
