import { Download } from "lucide-preact";
import { useState } from "preact/hooks";
import type { SessionsTranscript, SessionsView } from "../../../api.gen";
import { useAction } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { Card, Command, Output } from "../../ui/Page";
import { Failure, Notes } from "../../ui/states";
import { count, flag } from "../../ui/text";
import { missingParts, partial } from "./caveats";
import { downloadTranscript } from "./download";

interface Loaded {
  transcript: SessionsTranscript;
  search: string;
  /** The session had not ended when it was loaded. */
  wasOpen: boolean;
}

/** Lists the reasons why lines may be missing. */
function caveats(session: SessionsView, { transcript, search, wasOpen }: Loaded): string[] {
  const notes = [...partial(session), ...missingParts(session, wasOpen, transcript.Damage)];
  if (transcript.Cut && search) {
    notes.push("The search stopped before the end of this large recording. The CLI searches all of it.");
  } else if (transcript.Cut) {
    notes.push("This is only the beginning of a large transcript. Search it, or print all of it with the CLI.");
  }
  return notes;
}

/**
 * Shows what was on the screen as text. The console searches the recording itself, so a search also
 * finds lines beyond those that the page can show. The text stays out of the URL: it may be a secret.
 */
export function Transcript({ session }: { session: SessionsView }) {
  const action = useAction("sessions.transcript");
  const [typed, setTyped] = useState("");
  const [shown, setShown] = useState<Loaded>();

  const load = async (search: string): Promise<Loaded | undefined> => {
    const transcript = await action.run({ ID: session.CommandId, Search: search });
    return transcript ? { transcript, search, wasOpen: !session.Ended } : undefined;
  };

  const show = async (e: Event) => {
    e.preventDefault();
    if (!action.busy) setShown(await load(typed.trim()));
  };

  const save = async () => {
    const all = await load("");
    if (all) downloadTranscript(session, all.transcript.Text, caveats(session, all));
  };

  const selection = shown?.search ? flag("--search", shown.search) : "--text";
  return (
    <Card
      title="Transcript"
      actions={
        <button type="button" onClick={save}>
          <Download />
          Download transcript
        </button>
      }
    >
      <form class="filters" onSubmit={show}>
        <Field label="Lines that contain" value={typed} onChange={setTyped} placeholder="Any text" />
        <button type="submit" aria-busy={action.busy}>
          {typed.trim() ? "Search" : "Show transcript"}
        </button>
      </form>
      <Failure problem={action.problem} />
      {shown && <Lines loaded={shown} notes={caveats(session, shown)} />}
      {shown && <Command words={["session", "replay", session.CommandId, "--identity", "FILE", selection]} />}
    </Card>
  );
}

function Lines({ loaded: { transcript, search }, notes }: { loaded: Loaded; notes: string[] }) {
  return (
    <>
      <Notes notes={notes} />
      <p class="muted" role="status">
        {count(transcript.Lines, search ? "matching line" : "line")}. Text that was edited or overwritten is marked as erased.
      </p>
      {transcript.Text && (
        <section class="session-transcript" aria-label="Lines of the transcript">
          <Output text={transcript.Text} />
        </section>
      )}
    </>
  );
}
