import { Play, RotateCw } from "lucide-preact";
import { useState } from "preact/hooks";
import type { SessionsReplay, SessionsView } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useAction } from "../../api/hooks";
import { shared } from "../../api/login";
import { Card, Command } from "../../ui/Page";
import { Empty, Failure, Notes } from "../../ui/states";
import { Player } from "./Player";

/** Offers the replay. Only a click fetches and decrypts the recording. */
export function Recording({ session: s, hasIdentity }: { session: SessionsView; hasIdentity: boolean }) {
  const action = useAction("sessions.replay");
  const may = useMay();
  const [loaded, setLoaded] = useState<{ replay: SessionsReplay; wasOpen: boolean }>();
  const load = async () => {
    const replay = await action.run({ ID: s.CommandId });
    if (replay) setLoaded({ replay, wasOpen: !s.Ended });
  };
  if (s.Recorded === "no")
    return (
      <Card title="Recording">
        <Empty title="This session was not recorded">
          To record future sessions on all hosts:
          <Command words={["session", "recording", "put", "everywhere", "--all", "--new-key", "auditor.key"]} />
        </Empty>
      </Card>
    );
  if (!may("ReplaySession")) return null;
  if (!hasIdentity)
    return (
      <Card title="Recording">
        <Empty title="The console has no key to decrypt recordings">
          <p>
            {shared ? "An administrator can start it" : "Restart it"} with an auditor's private key:{" "}
            <code>{shared ? "--replay-key" : "--identity"} FILE</code>
          </p>
          <Command words={["session", "replay", s.CommandId, "--identity", "FILE"]} />
        </Empty>
      </Card>
    );

  const replay = loaded?.replay;
  const notes = [
    s.Recorded === "partial" && "The host reports that some or all of this recording may be missing.",
    loaded?.wasOpen && "The session was still open when this recording was loaded.",
    replay && s.Ending === "unknown" && "The host has not reported how the session ended, so the end may be missing.",
    replay?.Cut && "This recording is too large for the console, which shows only its beginning.  The CLI plays all of it.",
    replay?.Damage && `The recording is incomplete: ${replay.Damage}`,
    replay?.OtherTerminals && "Only the session's first terminal is shown. To export all, add --cast to the CLI command.",
  ];
  return (
    <Card
      title="Recording"
      actions={
        (!loaded || loaded.wasOpen || replay?.Damage) && (
          <button type="button" class={loaded ? undefined : "primary"} aria-busy={action.busy} onClick={load}>
            {loaded ? <RotateCw /> : <Play />}
            {action.busy ? "Loading" : loaded ? "Reload" : "Replay"}
          </button>
        )
      }
    >
      <Failure problem={action.problem} />
      <Notes notes={notes.filter((note): note is string => !!note)} />
      {replay?.Frames && <Player frames={replay.Frames} />}
      <Command words={["session", "replay", s.CommandId, "--identity", "FILE"]} />
    </Card>
  );
}
