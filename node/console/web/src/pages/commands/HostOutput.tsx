import { useEffect } from "preact/hooks";
import type { CommandSnapshot } from "../../../api.gen";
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

/** Shows one stream of one host. */
export function HostOutput({ id, host, title, stream, snapshot }: Props) {
  const [, setParams] = useParams();
  const request = { ID: id, Host: host, Stream: stream };
  const query = useQuery("commands.output", request);
  const unfinished = query.data?.Unfinished;
  const remaining = snapshot?.Unfinished.Count;
  useEffect(() => void (unfinished && query.reload()), [unfinished, remaining]);
  const running = snapshot?.Live?.find((g) => host === g.Example || host === g.Name);
  const live = running?.[stream === "stderr" ? "Stderr" : "Stdout"];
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
      <Load query={query}>
        {(output) =>
          unfinished ? (
            <>
              <Notice tone="info">
                The command {running || unfinished === "InProgress" ? "is still running" : "has not finished"} on this host.
                {live?.Cut && " This is its latest output."} {running?.OutputError}
              </Notice>
              {live?.Text && <Output text={live.Text} follow />}
            </>
          ) : (
            <>
              {output.Cut && (
                <Notice tone="info">
                  This is the start {output.End && "and the end "}of {count(output.Total, "byte")}. Download all that was stored.
                </Notice>
              )}
              {output.Text ? <Output text={output.Text} /> : <p class="muted">No output</p>}
              <End of={output} />
            </>
          )
        }
      </Load>
    </Card>
  );
}
