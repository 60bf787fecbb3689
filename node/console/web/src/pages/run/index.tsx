import "./run.css";
import { Play } from "lucide-preact";
import { useState } from "preact/hooks";
import { access } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { useStore } from "../../store";
import { Choice, Confirm } from "../../ui/forms";
import { HostPicker, selectionFlags, useSelection } from "../../ui/HostPicker";
import { Card, Page } from "../../ui/Page";
import { Failure, Notice } from "../../ui/states";
import { count, flag } from "../../ui/text";
import { useParams } from "../../ui/url";
import { DocumentForm } from "./DocumentForm";
import { draft, edit, markSent, parameterField, parameterWords } from "./draft";
import { Input } from "./Input";
import { Preview, useSend } from "./send";

export function Run(_: { path: string[] }) {
  const [params, setParams] = useParams();
  const typed = useStore(draft);
  const [confirming, setConfirming] = useState(false);
  const hosts = useSelection();
  const reference = params.get("document")?.trim() ?? "";
  const [name = "", version = ""] = reference.split(":");
  const scripts = useStore(access)?.May?.includes("RunScripts") ?? true;
  const isScript = scripts && !reference && params.get("tab") !== "document";
  const document = useQuery("run.document", reference ? { Reference: reference } : null);

  const option = (field: string) => typed.get(field)?.trim() ?? "";
  const form = {
    Hosts: hosts,
    // The server ignores a byte order mark, but the command line would show it.
    Script: isScript ? (typed.get("Script") ?? "").replace(/^\ufeff/, "") : "",
    Document: reference,
    Parameters: document.data?.Parameters?.flatMap((p) => parameterWords(p, typed.get(parameterField(name, p)))) ?? [],
    User: option("User"),
    Timeout: isScript ? option("Timeout") : "",
    Concurrency: option("Concurrency"),
    MaxErrors: option("MaxErrors"),
    Comment: option("Comment"),
  };
  const { preview, plan, ready, action, send } = useSend(isScript || document.data ? form : null, () => markSent(name));
  const input = (field: string) => ({
    value: typed.get(field) ?? "",
    onChange: (text: string) => edit(field, text),
    problem: option(field) ? plan?.Fields?.[field] : undefined,
  });
  const invalid = Object.keys(plan?.Fields ?? {}).map((field) =>
    field.replace("Parameters.", "").replace(/^MaxErrors$/, "Error limit"),
  );
  const accounts = plan?.Accounts ?? [];
  const untouched = isScript && !form.Script && plan?.Problem?.Kind === "denied";
  const verb = plan?.Targets ? `Run on ${count(plan.Targets.Count, "host")}` : "Run";

  return (
    <Page
      title="Run"
      command={[
        "run",
        selectionFlags(hosts),
        flag("--user", form.User),
        flag("--timeout", form.Timeout),
        flag("--concurrency", form.Concurrency),
        flag("--max-errors", form.MaxErrors),
        flag("--comment", form.Comment),
        isScript
          ? ["--args", "join", "--", form.Script || "SCRIPT"]
          : ["--document", reference || "NAME", flag("--param", form.Parameters)],
      ]}
    >
      <Card
        title="What to run"
        actions={
          scripts && (
            <Choice
              label="Kind"
              value={isScript ? "script" : "document"}
              options={[
                ["script", "Script"],
                ["document", "Document"],
              ]}
              onChange={(tab) => setParams(tab === "script" ? { tab: "", document: "" } : { tab })}
            />
          )
        }
      >
        {isScript ? (
          <Input
            label="Script"
            {...input("Script")}
            {
              ...(preview.loading && { problem: undefined }) /* the last preview may be of the empty script */
            }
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
        {accounts.length > 0 ? (
          <Notice tone="info">
            <p>Your roles do not allow this as {form.User || "root"}.</p>
            <div class="row">
              {accounts.map((account) => (
                <button key={account} type="button" onClick={() => edit("User", account)}>
                  Use the account {account}
                </button>
              ))}
            </div>
          </Notice>
        ) : untouched ? (
          <p class="muted">Enter a script, or choose Document, to see the hosts on which your roles allow it.</p>
        ) : (
          <Preview query={preview} />
        )}
      </Card>
      <Card title="Options">
        <div class="fields">
          <Input label="Account" {...input("User")} placeholder="root" />
          {isScript && <Input label="Timeout" {...input("Timeout")} placeholder="1h" help="On each host, 5s to 48h" />}
          <Input label="Concurrency" {...input("Concurrency")} help="Hosts at a time: 10 or 25%" />
          <Input label="Error limit" {...input("MaxErrors")} help="0 stops at the first failure" />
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
          title={`${verb}?`}
          verb="Run"
          action={{ ...action, busy: action.busy || !ready }}
          onConfirm={send}
          onClose={() => setConfirming(false)}
        >
          <Preview query={preview} />
        </Confirm>
      )}
    </Page>
  );
}
