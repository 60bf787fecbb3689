import type { SessionsView } from "../../../api.gen";

/** Lists the reasons why a loaded recording may lack the end of its session, or a part. */
export function missingParts(session: SessionsView, wasOpen: boolean, damage?: string): string[] {
  const notes: string[] = [];
  if (wasOpen) {
    notes.push("The session was still open when this recording was loaded.");
  }
  if (session.Ending === "unknown") {
    notes.push("The host has not reported how the session ended, so the end may be missing.");
  }
  if (damage) {
    notes.push(`The recording is incomplete: ${damage}`);
  }
  return notes;
}

/** Returns the note for a recording that its host could not deliver completely, if it is one. */
export const partial = (session: SessionsView) =>
  session.Recorded === "partial" ? ["The host reports that some or all of this recording may be missing."] : [];
