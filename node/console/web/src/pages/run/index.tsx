// The Run page, which sends a script or a document to hosts.
//
// The form's state is in two places. The URL has the hosts and the document, so that other pages can link here. The script,
// parameters and options are in the draft store, so that a link cannot fill them in. The server previews each change and
// returns a plan: the hosts that the command would reach, the invalid fields, and whether the user must confirm.
import "./run.css";
import { Play } from "lucide-preact";
import { useState } from "preact/hooks";
import type { RunForm, RunPlan } from "../../../api.gen";
import { access } from "../../api/access";
import { type Query, useQuery } from "../../api/hooks";
import { Problem } from "../../api/problem";
import { useStore } from "../../store";
import { Exact } from "../../ui/Exact";
import { Choice, Confirm } from "../../ui/forms";
import { HostPicker, selectionFlags, useSelection } from "../../ui/HostPicker";
import { Card, Page } from "../../ui/Page";
import { Failure, Notice, RoleOffer, UseAccessButton } from "../../ui/states";
import { count, date, flag, type Word } from "../../ui/text";
import { useParams } from "../../ui/url";
import { DocumentForm } from "./DocumentForm";
import { draft, edit, markSent, parameterField, parameterWords } from "./draft";
import { Input } from "./Input";
import { Preview, useSend } from "./send";

const kinds = [
  ["script", "Script"],
  ["document", "Document"],
] as const;

/** Returns the arguments of the CLI command that does the same as the form. */
function runCommand(form: Partial<RunForm>, isScript: boolean): Word {
  const options = [
    flag("--user", form.User),
    flag("--timeout", form.Timeout),
    flag("--concurrency", form.Concurrency),
    flag("--max-errors", form.MaxErrors),
    flag("--comment", form.Comment),
  ];
  const what = isScript
    ? ["--args", "join", "--", form.Script || "SCRIPT"]
    : ["--document", form.Document || "NAME", flag("--param", form.Parameters)];
  return ["run", selectionFlags(form.Hosts ?? null), options, what];
}

const labels: Record<string, string> = { Concurrency: "Hosts at a time", MaxErrors: "Error limit" };

/** Returns the label of a field that the server names in a problem. */
const labelOf = (field: string) => labels[field] ?? field.replace("Parameters.", "");

/** Builds the request from the URL and the text that was typed into each field. */
function useRunForm(typed: ReadonlyMap<string, string>) {
  const [params] = useParams();
  const hosts = useSelection();

  const reference = params.get("document")?.trim() ?? ""; // NAME or NAME:VERSION
  const [name = "", version = ""] = reference.split(":");
  const document = useQuery("run.document", reference ? { Reference: reference } : null);

  // The script form is the default, also while the user's permissions are still unknown.
  const mayRunScripts = useStore(access)?.May?.includes("RunScripts") ?? true;
  const wantsDocument = reference !== "" || params.get("tab") === "document";
  const isScript = mayRunScripts && !wantsDocument;

  // The server ignores a byte order mark, but the command line would show it.
  const script = (typed.get("Script") ?? "").replace(/^\ufeff/, "");
  const parameters = (document.data?.Parameters ?? []).flatMap((parameter) => {
    const text = typed.get(parameterField(name, parameter));
    return parameterWords(parameter, text);
  });

  const option = (field: string) => typed.get(field)?.trim() ?? "";
  const form = {
    Hosts: hosts,
    Script: isScript ? script : "",
    Document: reference,
    Parameters: parameters,
    User: option("User"),
    Timeout: isScript ? option("Timeout") : "",
    Concurrency: option("Concurrency"),
    MaxErrors: option("MaxErrors"),
    Comment: option("Comment"),
  };

  return { form, isScript, mayRunScripts, document, name, version };
}

export function Run(_: { path: string[] }) {
  const [, setParams] = useParams();
  const typed = useStore(draft);
  const [confirming, setConfirming] = useState(false);
  const { form, isScript, mayRunScripts, document, name, version } = useRunForm(typed);

  const chooseKind = (kind: string) => {
    if (kind === "script") {
      setParams({ tab: "", document: "" });
    } else {
      setParams({ tab: kind });
    }
  };

  // The form lacks a document's parameters until that document has loaded.
  const canPreview = isScript || !!document.data;
  const { preview, plan, ready, action, send } = useSend(canPreview ? form : null, () => markSent(name));

  /** Returns the props that bind an Input to the draft. A blank field shows no problem; it is listed beside the button. */
  const input = (field: string) => {
    const value = typed.get(field) ?? "";
    const problem = value.trim() ? plan?.Fields?.[field] : undefined;
    return { value, problem, onChange: (text: string) => edit(field, text) };
  };

  // While a preview loads, the previous plan is kept. It may still report that the script is empty.
  const scriptInput = input("Script");
  if (preview.loading) scriptInput.problem = undefined;

  const invalid = Object.keys(plan?.Fields ?? {}).map(labelOf);
  const verb = plan?.Targets ? `Run on ${count(plan.Targets.Count, "host")}` : "Run";

  return (
    <Page title="Run" command={runCommand(form, isScript)}>
      <Card
        title="What to run"
        actions={
          mayRunScripts && <Choice label="Kind" value={isScript ? "script" : "document"} options={kinds} onChange={chooseKind} />
        }
      >
        {isScript ? (
          <Input
            label="Script"
            {...scriptInput}
            rows={7}
            placeholder="uname -r"
            help="Runs with /bin/sh, bash if it has bash syntax, the interpreter on its #! line, or PowerShell on Windows. Other operators can read it in the history."
          />
        ) : (
          <DocumentForm name={name} version={version} document={document} problems={plan?.Fields} />
        )}
      </Card>
      <Card title="Targets">
        <HostPicker />
        <TargetsPreview preview={preview} user={form.User} awaitsScript={isScript && !form.Script} />
      </Card>
      <Card title="Options">
        <div class="fields">
          <Input label="Account" {...input("User")} placeholder="root" />
          {isScript && <Input label="Timeout" {...input("Timeout")} placeholder="1h" help="On each host, 5s to 48h" />}
          <Input label="Hosts at a time" {...input("Concurrency")} help="Such as 10 or 25%" />
          <Input
            label="Error limit"
            {...input("MaxErrors")}
            placeholder={form.Concurrency ? "0" : "None"}
            help="0 stops at the first failure"
          />
          <Input label="Comment" {...input("Comment")} help="Up to 100 characters" />
        </div>
      </Card>
      {!confirming && <Failure problem={action.problem} />}
      <div class="row">
        <button
          type="button"
          class="primary"
          disabled={!ready || action.busy}
          onClick={() => (plan?.Confirm ? setConfirming(true) : send())}
        >
          <Play />
          {verb}
        </button>
        {invalid.length > 0 && <span class="muted">Missing or invalid: {invalid.join(", ")}</span>}
      </div>
      {confirming && (
        <Confirm
          title={`${verb} as ${form.User || "root"}?`}
          danger={plan?.AsRoot}
          verb="Run"
          action={{ ...action, busy: action.busy || !ready }}
          onConfirm={send}
          onClose={() => setConfirming(false)}
        >
          <Exact text={isScript ? form.Script : [form.Document, ...form.Parameters].join("\n")} />
          <Preview query={preview} />
        </Confirm>
      )}
    </Page>
  );
}

/** Shows the hosts that the command would reach, or what the user must change so that their roles allow it. */
function TargetsPreview({ preview, user, awaitsScript }: { preview: Query<RunPlan>; user: string; awaitsScript: boolean }) {
  const plan = preview.data;

  // The user's roles deny the command, but temporary access that they already hold allows it.
  if (plan?.Approved) {
    return (
      <Notice tone="info">
        <p>
          Your approved role <b>{plan.Approved.Role}</b> allows this as {user || "root"}, until {date(plan.Approved.Until)}.
        </p>
        <UseAccessButton lease={plan.Approved} />
      </Notice>
    );
  }

  // Their roles deny the chosen account, but allow others.
  if (plan?.Accounts?.length) {
    const requestable = plan.Problem && Problem.of(plan.Problem).subjectOf("NeedsApproval");
    return (
      <Notice tone="info">
        <p>Your roles do not allow this as {user || "root"}.</p>
        <div class="row">
          {plan.Accounts.map((account) => (
            <button key={account} type="button" onClick={() => edit("User", account)}>
              Use the account {account}
            </button>
          ))}
          {requestable && <RoleOffer role={requestable} />}
        </div>
      </Notice>
    );
  }

  if (awaitsScript && plan?.Problem?.Kind === "denied") {
    return <p class="muted">Enter a script, or choose Document, to see the hosts on which your roles allow it.</p>;
  }
  return <Preview query={preview} />;
}
