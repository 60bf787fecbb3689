import { Download } from "lucide-preact";
import { useState } from "preact/hooks";
import type { CommandStreamRef } from "../../../api.gen";
import type { Problem } from "../../api/problem";
import { openStream } from "../../api/stream";
import { download } from "../../ui/download";
import { Dialog } from "../../ui/forms";
import { announce } from "../../ui/outcome";
import { Failure } from "../../ui/states";
import { count } from "../../ui/text";

/** Saves one stream of one host or, without a host, the output of all that have finished. */
export function DownloadButton(props: { request: Partial<CommandStreamRef>; file: string; disabled?: boolean }) {
  const [state, setState] = useState<{ busy?: boolean; problem?: Problem }>({});

  const save = () => {
    const parts: BlobPart[] = [];
    setState({ busy: true });
    openStream("commands.download", props.request, {
      bytes: (b) => parts.push(b as Uint8Array<ArrayBuffer>),
      event({ Kept, Total }) {
        if (Kept < Total) {
          announce(
            `The file is incomplete: fleet stored the first ${count(Kept, "byte")} of ${count(Total, "byte")}, and the end.`,
          );
        }
      },
      end(problem) {
        setState({ problem });
        if (!problem) download(props.file, "application/octet-stream", parts);
      },
    });
  };

  return (
    <>
      <button type="button" disabled={state.busy || props.disabled} onClick={save}>
        <Download />
        {props.request.Host ? "Download" : "Download all"}
      </button>
      {state.problem && (
        <Dialog title="The download failed" onClose={() => setState({})}>
          <Failure problem={state.problem} />
        </Dialog>
      )}
    </>
  );
}
