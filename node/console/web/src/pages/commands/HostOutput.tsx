import { Download } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import type { CommandSnapshot } from "../../../api.gen";
import { openStream } from "../../api/client";
import { useQuery } from "../../api/hooks";
import type { Problem } from "../../api/problem";
import { download } from "../../ui/download";
import { Choice } from "../../ui/forms";
import { Card, Output } from "../../ui/Page";
import { Failure, Load, Notice } from "../../ui/states";
import { count } from "../../ui/text";
import { href, useParams } from "../../ui/url";

interface Props {
  id: string;
  host: string;
  /** The host's name. */
  title: string;
  stream: string;
  snapshot?: CommandSnapshot;
}

/** Shows one stream of one host. */
export function HostOutput({ id, host, title, stream, snapshot }: Props) {
  const [, setParams] = useParams();
  const request = { ID: id, Host: host, Stream: stream };
  const query = useQuery("commands.output", request);
  const unfinished = query.data?.Unfinished;
  const remaining = snapshot?.Unfinished.Count;
  useEffect(() => void (unfinished && query.reload()), [unfinished, remaining]);
  const latest = snapshot?.LastLines?.find((l) => l.Host === title)?.Line;
  const [state, setState] = useState<{ busy?: boolean; problem?: Problem; note?: string }>({});
  const save = () => {
    const parts: BlobPart[] = [];
    let note = "";
    setState({ busy: true });
    openStream("commands.download", request, {
      bytes: (b) => parts.push(b as Uint8Array<ArrayBuffer>),
      event({ Kept, Total }) {
        if (Kept < Total) note = `The file is incomplete: fleet stored ${count(Kept, "byte")} of ${count(Total, "byte")}.`;
      },
      end(problem) {
        setState(problem ? { problem } : { note });
        if (!problem) download(`${title}-${id.slice(0, 8)}-${stream}.txt`, "application/octet-stream", parts);
      },
    });
  };
  return (
    <Card
      title={`Output of ${title}`}
      actions={
        <>
          <Choice
            label="Stream"
            value={stream}
            options={[
              ["stdout", "stdout"],
              ["stderr", "stderr"],
            ]}
            onChange={(s) => setParams({ stream: s === "stderr" && s })}
          />
          <button type="button" disabled={state.busy || !query.data || !!unfinished} onClick={save}>
            <Download />
            Download
          </button>
          <a class="button" href={href(["commands", id])}>
            All hosts
          </a>
        </>
      }
    >
      <Failure problem={state.problem} />
      {state.note && <Notice>{state.note}</Notice>}
      <Load query={query}>
        {({ Text, Cut, Total }) =>
          unfinished ? (
            <>
              <Notice tone="info">
                The command {unfinished === "InProgress" ? "is still running" : "has not finished"} on this host. Its output
                appears here when it ends.
              </Notice>
              {latest && <Output text={`Latest line: ${latest}`} />}
            </>
          ) : (
            <>
              {Cut && <Notice tone="info">This is the start of {count(Total, "byte")}. Download all that was stored.</Notice>}
              {Text ? <Output text={Text} /> : <p class="muted">No output</p>}
            </>
          )
        }
      </Load>
    </Card>
  );
}
