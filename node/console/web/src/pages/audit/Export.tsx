import { useState } from "preact/hooks";
import type { AuditExport } from "../../../api.gen";
import type { Problem } from "../../api/problem";
import { openStream } from "../../api/stream";
import { download } from "../../ui/download";
import { Dialog, Field } from "../../ui/forms";
import { Command, Output } from "../../ui/Page";
import { Failure, Notice } from "../../ui/states";
import { commandLine, count, flag } from "../../ui/text";

const file = "audit.jsonl";

/** Saves every line of a period, with the voters' signatures. */
export function Export(props: { since: string; until: string; onClose(): void }) {
  const [Since, setSince] = useState(props.since);
  const [Until, setUntil] = useState(props.until);
  const [state, setState] = useState<{ busy?: boolean; problem?: Problem; saved?: AuditExport }>({});

  const save = (e: Event) => {
    e.preventDefault();
    const parts: BlobPart[] = [];
    let saved: AuditExport | undefined;
    setState({ busy: true });

    openStream(
      "audit.export",
      { Since, Until },
      {
        bytes: (b) => parts.push(b as Uint8Array<ArrayBuffer>),
        event(description) {
          saved = description;
        },
        end(problem) {
          // The description comes only after the console has verified the whole export.
          if (saved && !problem) download(file, "application/octet-stream", parts);
          setState(problem ? { problem } : { saved });
        },
      },
    );
  };

  return (
    <Dialog title="Export the audit trail" onClose={props.onClose}>
      <form class="stack" onSubmit={save}>
        <p>
          An export has every line of a period, whatever the other filters are. The voters sign it, so an auditor can verify it
          offline.
        </p>
        <div class="fields">
          <Field label="Since" value={Since} onChange={setSince} placeholder="The start of the trail" />
          <Field label="Until" value={Until} onChange={setUntil} placeholder="Now" />
        </div>
        <Command words={["audit", "export", file, flag("--since", Since), flag("--until", Until)]} />
        <div class="row">
          <button type="submit" class="primary" disabled={state.busy}>
            Export
          </button>
        </div>
      </form>
      {state.problem && <Failure problem={state.problem} />}
      {state.saved && <Saved export={state.saved} />}
    </Dialog>
  );
}

function Saved({ export: { Lines, FleetID, TrustFloor, Missing } }: { export: AuditExport }) {
  return (
    <>
      {Missing && (
        <Notice>The export lacks lines {Missing}, which the voter did not have. Its signed first line declares this.</Notice>
      )}
      <p role="status">Exported {count(Lines, "line")}. Give the auditor this command separately from the file:</p>
      <Output
        text={commandLine(["fleet", "audit", "verify", file, flag("--fleet-id", FleetID), flag("--trust-floor", TrustFloor)])}
      />
    </>
  );
}
