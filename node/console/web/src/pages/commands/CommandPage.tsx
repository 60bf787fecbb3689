// The page of one command. It has two sources: the command as it was sent, which is not polled, and a stream of snapshots
// with its progress and output. If the URL names a host, only the output of that host is shown.
import { Ban, RotateCw } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import type { CommandRow, CommandSnapshot, HostSet } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction, useQuery } from "../../api/hooks";
import { Exact, Values } from "../../ui/Exact";
import { Confirm, SearchBox, verbatim } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { builtInTitles, titleOf } from "../../ui/names";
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

type DialogName = "cancel" | "rerun" | "rerunFailed";

/**
 * Loads a command by its ID, a prefix of that, or "last". The latter two could later find another command, so they are
 * replaced with the full ID as soon as it is known.
 */
function useCommand(reference: string) {
  const [id, setID] = useState(reference);
  const query = useQuery("commands.get", { ID: id }, { keep: true });
  const command = query.data;
  useEffect(() => setID((current) => command?.CommandId ?? current), [command]);
  return { id, query, command };
}

export function CommandPage({ id: reference }: { id: string }) {
  const [params] = useParams();
  const host = params.get("host")?.trim() ?? "";
  const stream = params.get("stream") === "stderr" ? "stderr" : "stdout";
  const page = usePage();

  const { id, query, command } = useCommand(reference);
  const watch = useWatch(command?.CommandId, page, host);
  const snapshot = watch.data;
  const counts = snapshot?.Counts;
  const status = counts ?? command; // until the first snapshot arrives, the command's own status is shown

  // A new key makes HostOutput load again, so that it shows the final output once the command has ended.
  const finishedWhenLoaded = command?.CompletedCount === command?.TargetCount;
  const finished = finishedWhenLoaded || !!counts?.Ended;
  const hostOutputKey = `${host} ${stream} ${finished}`;

  // When the status becomes Cancelling or Cancelled, the command is read again to show who cancelled it.
  const cancelled = !!counts?.Status.startsWith("Cancel");
  useEffect(() => {
    if (cancelled) query.reload();
  }, [cancelled]);

  const [dialog, setDialog] = useState<DialogName>();
  const close = () => setDialog(undefined);

  const isSession = command?.DocumentName === "Fleet-Session";
  const hostArguments = host !== "" && [operand(host), stream === "stderr" && "--stderr"];
  return (
    <Page
      title={id.slice(0, 8)}
      parent={{ title: "Commands", href: "/commands" }}
      status={status && <CommandStatus of={status} />}
      command={["command", "output", operand(id), hostArguments]}
      actions={isSession ? <SessionLink id={id} /> : <Actions snapshot={snapshot} onOpen={setDialog} />}
    >
      <Load query={query}>{(c) => <Request command={c} />}</Load>
      <Load query={watch}>
        {(s) => (
          <>
            <ProgressCard snapshot={s} />
            {!host && <AllOutput id={id} snapshot={s} />}
          </>
        )}
      </Load>
      {host && command && (
        <HostOutput
          key={hostOutputKey}
          id={command.CommandId}
          host={host}
          title={hostName(host, snapshot)}
          stream={stream}
          snapshot={snapshot}
        />
      )}
      {dialog === "cancel" && snapshot && <Cancel id={id} hosts={snapshot.Unfinished} onClose={close} />}
      {(dialog === "rerun" || dialog === "rerunFailed") && command && (
        <RerunDialog command={command} onlyFailed={dialog === "rerunFailed"} onClose={close} />
      )}
    </Page>
  );
}

/** Returns the name of a host that the URL identifies by its ID, if the snapshot has it. */
function hostName(host: string, snapshot?: CommandSnapshot): string {
  // Hosts with the same result form a group. Example and Name are the ID and the name of one of them.
  const groups = [...(snapshot?.Groups ?? []), ...(snapshot?.Live ?? [])];
  return groups.find((group) => group.Example === host)?.Name || host;
}

const SessionLink = ({ id }: { id: string }) => (
  <a class="button" href={href(["sessions", id])}>
    Show the session
  </a>
);

function Actions({ snapshot, onOpen }: { snapshot?: CommandSnapshot; onOpen(dialog: DialogName): void }) {
  const may = useMay();
  if (!snapshot) return null;

  const canCancel = !snapshot.Counts.Ended && may("SendCommand", "CancelCommand");
  const canRun = may("SendCommand");
  return (
    <>
      {canCancel && (
        <button type="button" onClick={() => onOpen("cancel")}>
          <Ban />
          Cancel
        </button>
      )}
      {canRun && snapshot.FailureCount > 0 && (
        <button type="button" onClick={() => onOpen("rerunFailed")}>
          Run again on failed hosts
        </button>
      )}
      {canRun && (
        <button type="button" onClick={() => onOpen("rerun")}>
          <RotateCw />
          Run again
        </button>
      )}
    </>
  );
}

function ProgressCard({ snapshot }: { snapshot: CommandSnapshot }) {
  const [, setParams] = useParams();
  const openHost = (e: SubmitEvent) => {
    e.preventDefault();
    const form = new FormData(e.currentTarget as HTMLFormElement);
    setParams({ host: String(form.get("host")).trim() });
  };

  return (
    <section class="card" aria-label="Progress">
      <header>
        <h2>{snapshot.Totals}</h2>
        <form class="row" onSubmit={openHost}>
          <input {...verbatim} name="host" aria-label="Host" placeholder="Host name" size={14} required />
          <button type="submit">Show output</button>
        </form>
      </header>
      <Progress snapshot={snapshot} />
    </section>
  );
}

/** Shows the output of all hosts, or the lines that match the search. */
function AllOutput({ id, snapshot }: { id: string; snapshot: CommandSnapshot }) {
  const [params, setParams] = useParams();
  const typed = params.get("q") ?? "";
  const search = typed.trim();

  return (
    <>
      <div class="row">
        <SearchBox label="Search the output" value={typed} onChange={(q) => setParams({ q })} />
        <DownloadButton request={{ ID: id }} file={`command-${id.slice(0, 8)}.txt`} disabled={!snapshot.Counts.CompletedCount} />
      </div>
      {search ? <Matches id={id} text={search} snapshot={snapshot} /> : <Results snapshot={snapshot} />}
    </>
  );
}

/** Shows what was sent. */
function Request({ command }: { command: CommandRow }) {
  // 100% means that there is no limit. Facts leaves out a value that is false.
  const limit = (value?: string) => value !== "100%" && value;
  return (
    <section class="card commands-request" aria-label="Request">
      <Facts
        facts={{
          Sent: (
            <>
              <Time at={command.RequestedDateTime} /> by {titleOf(withPerson(command))}
            </>
          ),
          ...documentFacts(command),
          "Hosts at a time": limit(command.MaxConcurrency),
          "Error limit": limit(command.MaxErrors),
          Comment: command.Comment,
          "Cancelled by": command.CancelledBy?.join(", "),
        }}
      />
      <Content command={command} />
    </section>
  );
}

function documentFacts(command: CommandRow) {
  const isNumbered = /^\d+$/.test(command.DocumentVersion ?? "");
  const version = isNumbered ? command.DocumentVersion : "";
  return {
    Document: builtInTitles.get(command.DocumentName) ?? [command.DocumentName, version].filter(Boolean).join(":"),
    Account: command.RunAs || "root",
  };
}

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
  const cancel = async () => {
    const cancelled = await action.run({ ID: id });
    if (cancelled) onClose();
  };

  return (
    <Confirm title="Cancel this command?" verb="Cancel the command" danger action={action} onConfirm={cancel} onClose={onClose}>
      <Targets preview={{ ...hosts, Notes: null }} />
      <p>Running processes get SIGTERM, then SIGKILL, and their output is kept. Hosts that have not started never will.</p>
      <Command words={["command", "cancel", id]} />
    </Confirm>
  );
}

/** Shows what the user signs by running a command again. Someone else may have written it, so nothing is cut or folded. */
function RerunDetails({ command }: { command: CommandRow }) {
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

function RerunDialog({ command, onlyFailed, onClose }: { command: CommandRow; onlyFailed: boolean; onClose(): void }) {
  const { preview, plan, ready, action, send } = useSend({ Again: command.CommandId, Failed: onlyFailed });
  return (
    <Confirm
      title={onlyFailed ? "Run again on the failed hosts?" : "Run this command again?"}
      verb="Run"
      danger={!!plan?.Warning}
      action={{ ...action, busy: action.busy || !ready }}
      onConfirm={send}
      onClose={onClose}
    >
      <Preview query={preview} />
      <RerunDetails command={command} />
      <Command words={["command", "rerun", command.CommandId, onlyFailed && "--failed"]} />
    </Confirm>
  );
}
