import { Ban, RotateCw } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import type { CommandRow, HostSet } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Exact, Values } from "../../ui/Exact";
import { Confirm, SearchBox, verbatim } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { Command, Facts, Output, Page } from "../../ui/Page";
import { Load } from "../../ui/states";
import { operand, withPerson } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { Time } from "../../ui/values";
import { Preview, useSend } from "../run/send";
import { DownloadButton } from "./DownloadButton";
import { CommandStatus } from "./History";
import { HostOutput } from "./HostOutput";
import { Matches } from "./Matches";
import { Progress, Results } from "./Results";
import { useWatch } from "./watch";

export function CommandPage({ id: asked }: { id: string }) {
  const [params, setParams] = useParams();
  // "last" and a prefix must keep meaning the command that they first found.
  const [id, setID] = useState(asked);
  const query = useQuery("commands.get", { ID: id }, { keep: true });
  const command = query.data;
  useEffect(() => setID((id) => command?.CommandId ?? id), [command]);
  const host = params.get("host")?.trim() ?? "";
  const search = params.get("q") ?? "";
  const may = useMay();
  const watch = useWatch(command?.CommandId, usePage(), host);
  const snapshot = watch.data;
  const counts = snapshot?.Counts;
  const [dialog, setDialog] = useState<"cancel" | "again" | "failed">();
  const close = () => setDialog(undefined);
  const stream = params.get("stream") === "stderr" ? "stderr" : "stdout";
  const status = counts ?? command;
  const cancelled = !!counts?.Status.startsWith("Cancel");
  useEffect(() => void (cancelled && query.reload()), [cancelled]); // to show who cancelled it

  const openHost = (e: SubmitEvent) => {
    e.preventDefault();
    setParams({ host: String(new FormData(e.currentTarget as HTMLFormElement).get("host")).trim() });
  };
  const session = command?.DocumentName === "Fleet-Session";
  return (
    <Page
      title={id.slice(0, 8)}
      parent={{ title: "Commands", href: "/commands" }}
      status={status && <CommandStatus of={status} />}
      command={["command", "output", operand(id), !!host && [operand(host), stream === "stderr" && "--stderr"]]}
      actions={
        session ? (
          <a class="button" href={href(["sessions", id])}>
            Show the session
          </a>
        ) : (
          snapshot && (
            <>
              {!snapshot.Counts.Ended && may("SendCommand", "CancelCommand") && (
                <button type="button" onClick={() => setDialog("cancel")}>
                  <Ban />
                  Cancel
                </button>
              )}
              {snapshot.FailureCount > 0 && may("SendCommand") && (
                <button type="button" onClick={() => setDialog("failed")}>
                  Run again on failed hosts
                </button>
              )}
              {may("SendCommand") && (
                <button type="button" onClick={() => setDialog("again")}>
                  <RotateCw />
                  Run again
                </button>
              )}
            </>
          )
        )
      }
    >
      <Load query={query}>{(c) => <Request command={c} />}</Load>
      <Load query={watch}>
        {(s) => (
          <>
            <section class="card" aria-label="Progress">
              <header>
                <h2>{s.Totals}</h2>
                <form class="row" onSubmit={openHost}>
                  <input {...verbatim} name="host" aria-label="Host" placeholder="Host name" size={14} required />
                  <button type="submit">Show output</button>
                </form>
              </header>
              <Progress snapshot={s} />
            </section>
            {!host && (
              <div class="row">
                <SearchBox label="Search the output" value={search} onChange={(q) => setParams({ q })} />
                <DownloadButton request={{ ID: id }} file={`command-${id.slice(0, 8)}.txt`} disabled={!s.Counts.CompletedCount} />
              </div>
            )}
            {!host && (search.trim() ? <Matches id={id} text={search.trim()} snapshot={s} /> : <Results snapshot={s} />)}
          </>
        )}
      </Load>
      {host && command && (
        <HostOutput
          key={`${host} ${stream} ${command.CompletedCount === command.TargetCount || !!counts?.Ended}`}
          id={command.CommandId}
          host={host}
          title={[...(snapshot?.Groups ?? []), ...(snapshot?.Live ?? [])].find((g) => g.Example === host)?.Name || host}
          stream={stream}
          snapshot={snapshot}
        />
      )}
      {dialog === "cancel" && snapshot && <Cancel id={id} hosts={snapshot.Unfinished} onClose={close} />}
      {(dialog === "again" || dialog === "failed") && command && (
        <Again command={command} failed={dialog === "failed"} onClose={close} />
      )}
    </Page>
  );
}

/** Shows what was sent. */
function Request({ command: c }: { command: CommandRow }) {
  const limit = (value?: string) => value !== "100%" && value;
  return (
    <section class="card commands-request" aria-label="Request">
      <Facts
        facts={{
          Sent: (
            <>
              <Time at={c.RequestedDateTime} /> by {withPerson(c)}
            </>
          ),
          ...documentFacts(c),
          Concurrency: limit(c.MaxConcurrency),
          "Error limit": limit(c.MaxErrors),
          Comment: c.Comment,
          "Cancelled by": c.CancelledBy?.join(", "),
        }}
      />
      <Content command={c} />
    </section>
  );
}

const documentFacts = (c: CommandRow) => ({
  Document: [c.DocumentName, /^\d+$/.test(c.DocumentVersion ?? "") && c.DocumentVersion].filter(Boolean).join(":"),
  Account: c.RunAs || "root",
});

/** Shows a command's script and parameters. */
function Content({ command }: { command: CommandRow }) {
  const { commands, ...others } = command.Parameters ?? {};
  const parameters = Object.entries(others).flatMap(([name, values]) => (values ?? []).map((v) => `${name}=${v}`));
  return (
    <>
      {commands && <Output text={commands.join("\n")} />}
      {parameters.length > 0 && (
        <details open={!commands}>
          <summary>Parameters</summary>
          <Output text={parameters.join("\n")} />
        </details>
      )}
    </>
  );
}

function Cancel({ id, hosts, onClose }: { id: string; hosts: HostSet; onClose(): void }) {
  const action = useAction("commands.cancel");
  const cancel = async () => (await action.run({ ID: id })) && onClose();
  return (
    <Confirm title="Cancel this command?" verb="Cancel the command" danger action={action} onConfirm={cancel} onClose={onClose}>
      <Targets preview={{ ...hosts, Notes: null }} />
      <p>Running processes get SIGTERM, then SIGKILL, and their output is kept. Hosts that have not started never will.</p>
      <Command words={["command", "cancel", id]} />
    </Confirm>
  );
}

/** Shows what running a command again signs. Someone else may have written it, so nothing is cut or folded. */
function Repeated({ command }: { command: CommandRow }) {
  const { commands, ...others } = command.Parameters ?? {};
  return (
    <>
      <Facts facts={{ ...documentFacts(command), Notifies: command.Notify?.join(", ") }} />
      {command.Destinations && <Values values={{ "Sends results to": [command.Destinations] }} />}
      {commands && <Exact text={commands.join("\n")} />}
      <Values values={others} />
    </>
  );
}

function Again({ command, failed, onClose }: { command: CommandRow; failed: boolean; onClose(): void }) {
  const { preview, plan, ready, action, send } = useSend({ Again: command.CommandId, Failed: failed });
  return (
    <Confirm
      title={failed ? "Run again on the failed hosts?" : "Run this command again?"}
      verb="Run"
      danger={!!plan?.Warning}
      action={{ ...action, busy: action.busy || !ready }}
      onConfirm={send}
      onClose={onClose}
    >
      <Preview query={preview} />
      <Repeated command={command} />
      <Command words={["command", "rerun", command.CommandId, failed && "--failed"]} />
    </Confirm>
  );
}
