import { useEffect } from "preact/hooks";
import type { CommandGroup, CommandHostOutput, CommandSnapshot } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Choice } from "../../ui/forms";
import { Card, Output } from "../../ui/Page";
import { Load, Notice } from "../../ui/states";
import { count } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { DownloadButton } from "./DownloadButton";
import { End } from "./Results";

interface Props {
  id: string;
  host: string;
  /** The host's name. */
  title: string;
  stream: string;
  snapshot?: CommandSnapshot;
}

const streams = [
  ["stdout", "stdout"],
  ["stderr", "stderr"],
] as const;

/** Shows one stream of one host. */
export function HostOutput({ id, host, title, stream, snapshot }: Props) {
  const [, setParams] = useParams();
  const request = { ID: id, Host: host, Stream: stream };
  const query = useQuery("commands.output", request);

  // Whenever some host finishes, it may have been this one.
  const unfinished = query.data?.Unfinished;
  const remaining = snapshot?.Unfinished.Count;
  useEffect(() => {
    if (unfinished) query.reload();
  }, [unfinished, remaining]);

  const running = snapshot?.Live?.find((g) => host === g.Example || host === g.Name);
  return (
    <Card
      title={`Output of ${title}`}
      actions={
        <>
          <Choice label="Stream" value={stream} options={streams} onChange={(s) => setParams({ stream: s === "stderr" && s })} />
          <DownloadButton
            request={request}
            file={`${title}-${id.slice(0, 8)}-${stream}.txt`}
            disabled={!query.data || !!unfinished}
          />
          <a class="button" href={href(["commands", id])}>
            All hosts
          </a>
        </>
      }
    >
      <Load query={query}>{(output) => (unfinished ? liveOutput(unfinished, stream, running) : storedOutput(output))}</Load>
    </Card>
  );
}

function liveOutput(status: string, stream: string, running?: CommandGroup) {
  const live = stream === "stderr" ? running?.Stderr : running?.Stdout;
  const isRunning = !!running || status === "InProgress";

  return (
    <>
      <Notice tone="info">
        The command {isRunning ? "is still running" : "has not finished"} on this host.
        {live?.Cut && " This is its latest output."} {running?.OutputError}
      </Notice>
      {live?.Text && <Output text={live.Text} follow />}
    </>
  );
}

function storedOutput(output: CommandHostOutput) {
  return (
    <>
      {output.Cut && (
        <Notice tone="info">
          This is the start {output.End && "and the end "}of {count(output.Total, "byte")}. Download all that was stored.
        </Notice>
      )}
      {output.Text ? <Output text={output.Text} /> : <p class="muted">No output</p>}
      <End of={output} />
    </>
  );
}
