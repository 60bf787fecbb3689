import type { SessionsFrame, SessionsView } from "../../../api.gen";
import { download } from "../../ui/download";
import { visible } from "../../ui/text";
import { personOf, reasonOf } from "./parts";

// These sequences set colors and modes. Others move the cursor or erase, so they stay visible in raw output.
// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal sequences start with ESC
const styles = /\x1b\[[0-9;:?]*[mhl]/g;
const lineEnd = /\r*\n\r?/;

/** Saves lines below a heading that identifies the session. caveats list what may be missing. */
function save(name: string, session: SessionsView, caveats: string[], body: string[]): void {
  const facts = {
    Session: session.CommandId,
    Person: personOf(session),
    Account: session.User,
    Host: session.Name,
    Began: new Date(session.Began * 1000).toJSON(),
    "Approved by": session.Approval?.ApprovedBy,
    Reason: reasonOf(session),
  };
  const known = Object.entries(facts).filter(([, value]) => value);
  const heading = known.map(([name, value]) => `${name}: ${JSON.stringify(value)}`);

  const lines = [...heading, ...caveats, "", ...body];
  const text = lines.map((line) => `${visible(line)}\n`).join("");
  download(name, "text/plain;charset=utf-8", [text]);
}

export function downloadTranscript(session: SessionsView, text: string, caveats: string[]): void {
  save(`session-${session.CommandId}.txt`, session, caveats, text.trimEnd().split("\n"));
}

/** Saves what a session's terminal received, without emulating it. */
export function downloadRawOutput(session: SessionsView, frames: readonly SessionsFrame[], caveats: string[]): void {
  const output = frames.map((frame) => frame.Text ?? "").join("");
  save(`session-${session.CommandId}-raw.txt`, session, caveats, output.replace(styles, "").split(lineEnd));
}
