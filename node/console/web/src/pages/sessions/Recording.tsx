import { Download, Play, RotateCw } from "lucide-preact";
import { useState } from "preact/hooks";
import type { SessionsReplay, SessionsView } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction } from "../../api/hooks";
import { shared } from "../../api/login";
import { Card, Command } from "../../ui/Page";
import { Empty, Failure, Notes } from "../../ui/states";
import { missingParts, partial } from "./caveats";
import { downloadRawOutput } from "./download";
import { Player } from "./Player";
import { Transcript } from "./Transcript";

interface Loaded {
  replay: SessionsReplay;
  /** The session had not ended when it was loaded. */
  wasOpen: boolean;
}

/** Lists the reasons why a replay may not show the whole session. */
function caveats(session: SessionsView, loaded?: Loaded): string[] {
  if (!loaded) return partial(session);

  const { replay, wasOpen } = loaded;
  const notes = [...partial(session), ...missingParts(session, wasOpen, replay.Damage)];
  if (replay.Cut) {
    notes.push("This recording is too large for the console, which shows only its beginning.  The CLI plays all of it.");
  }
  if (replay.OtherTerminals) {
    notes.push("Only the session's first terminal is played. The transcript has all of them.");
  }
  return notes;
}

/** Offers the replay. Only a click fetches and decrypts the recording. */
export function Recording({ session, hasIdentity }: { session: SessionsView; hasIdentity: boolean }) {
  const action = useAction("sessions.replay");
  const may = useMay();
  const [loaded, setLoaded] = useState<Loaded>();

  const load = async () => {
    const replay = await action.run({ ID: session.CommandId });
    if (replay) setLoaded({ replay, wasOpen: !session.Ended });
  };

  if (session.Recorded === "no") {
    return (
      <Card title="Recording">
        <Empty title="This session was not recorded">
          To record future sessions on all hosts:
          <Command words={["session", "recording", "put", "everywhere", "--all", "--new-key", "auditor.key"]} />
        </Empty>
      </Card>
    );
  }

  if (!may("ReplaySession")) return null;
  if (!hasIdentity) {
    return (
      <Card title="Recording">
        <Empty title="The console has no key to decrypt recordings">
          <p>{shared ? "An administrator can start it" : "Restart it"} with an auditor's private key.</p>
          <Command words={["session", "replay", session.CommandId, "--identity", "FILE"]} />
        </Empty>
      </Card>
    );
  }

  const replay = loaded?.replay;
  const mayHaveMore = !loaded || loaded.wasOpen || replay?.Damage;
  const save = () => downloadRawOutput(session, replay?.Frames ?? [], caveats(session, loaded));
  const verb = loaded ? "Reload" : "Replay";
  return (
    <>
      <Card
        title="Recording"
        actions={
          <>
            {replay && (
              <button type="button" onClick={save}>
                <Download />
                Download raw output
              </button>
            )}
            {mayHaveMore && (
              <button type="button" class={loaded ? undefined : "primary"} aria-busy={action.busy} onClick={load}>
                {loaded ? <RotateCw /> : <Play />}
                {action.busy ? "Loading" : verb}
              </button>
            )}
          </>
        }
      >
        <Failure problem={action.problem} />
        <Notes notes={caveats(session, loaded)} />
        {replay?.Frames && <Player frames={replay.Frames} />}
        <Command words={["session", "replay", session.CommandId, "--identity", "FILE"]} />
      </Card>
      <Transcript session={session} />
    </>
  );
}
