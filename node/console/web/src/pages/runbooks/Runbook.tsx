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
  const detail = useQuery("runbooks.describe", { Reference: reference }, { every: 5, keep: true });
  const d = detail.data;
  const may = useMay();

  return (
    <Page
      title={name}
      parent={{ title: "Runbooks", href: "/runbooks" }}
      command={["runbook", "show", operand(reference)]}
      status={d && <RunbookState runbook={d.State} />}
      actions={d && <EditButton kind="runbook" name={name} />}
    >
      <Load query={detail}>
        {(d) => (
          <>
            <Notes notes={d.State.Problem ? [d.State.Problem] : null} />
            {d.Description && <p class="runbook-description">{d.Description}</p>}
            {may("SignalExecution", "DefineRunbook", "Request") && (
              <StartForm detail={d} version={version} loading={detail.loading} />
            )}
          </>
        )}
      </Load>
      {detail.problem?.kind !== "denied" && <RunbookHistory name={name} />}
      {d && (
        <Card title={`Version ${d.Version}`}>
          <Facts facts={{ "Stored by": d.Author, Stored: <Time at={d.Modified} />, Owner: d.State.Owner, Host: d.State.Host }} />
          <Output text={d.Text} />
          <Command words={["runbook", "show", `${d.State.Name}:${d.Version}`, "--content"]} />
        </Card>
      )}
    </Page>
  );
}

/** The values stay out of the URL, so that a link cannot fill them in. */
function StartForm({ detail: d, version, loading }: { detail: RunbookDetail; version: string; loading: boolean }) {
  const { route } = useLocation();
  const [, setParams] = useParams();
  const [typed, setTyped] = useState<ReadonlyMap<string, string>>(new Map());
  const [role, setRole] = useState("");
  const [reason, setReason] = useState("");
  const roles = useQuery("runbooks.roles", {});
  const roleApprovers = roles.data?.find((r) => r.Name === role)?.Approvers;

  const { Name, Owner, Delegated, Version: defaultVersion } = d.State;
  const runsAsOwner = Delegated && d.Version === defaultVersion;

  const parameters = d.Parameters ?? [];
  const wordsOf = (parameter: RunParameter) => parameterWords(parameter, typed.get(parameter.Name));
  const request = {
    Name,
    Version: d.Version,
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
        {parameters.map((p) => (
          <Input
            key={p.Name}
            {...control(p)}
            label={p.Name}
            value={typed.get(p.Name) ?? defaultText(p)}
            onChange={(text) => setTyped((old) => new Map(old).set(p.Name, text))}
          />
        ))}
      </div>
      <div class="fields run-parameters">
        {d.Newest > 1 && (
          <Field
            label="Version"
            value={version}
            options={[["", `Default (${defaultVersion})`], ...versionOptions(d.Newest, version)]}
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
          title={`Start version ${d.Version} of ${Name}?`}
          primary
          disabled={loading || missing.length > 0}
          route="runbooks.start"
          request={request}
          command={[
            ["runbook", "run", `${Name}:${d.Version}`, request.Parameters],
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
