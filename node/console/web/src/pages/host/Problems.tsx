// What is wrong with a host. Each problem has a title, a cause and one action.
import type { ComponentChildren } from "preact";
import type { ConditionProblem, FleetNodeView, FleetWarning } from "../../../api.gen";
import { useMay } from "../../api/access";
import { fleetStatus } from "../../api/status";
import { useStore } from "../../store";
import { Message } from "../../ui/Message";
import { Notice } from "../../ui/states";
import { href } from "../../ui/url";
import { useWarningTitle } from "../../ui/warnings";

export function Problems({ host, problems }: { host: FleetNodeView; problems?: ConditionProblem[] | null }) {
  return (
    <>
      {problems?.map((problem) => (
        <Notice key={problem.Kind} tone={problem.Severe ? "bad" : "warn"}>
          <strong>{problem.Title}</strong>
          <p data-verbatim>{problem.Cause}</p>
          <p>
            <Action host={host} kind={problem.Kind} />
          </p>
        </Notice>
      ))}
      {host.Warnings?.map((code) => (
        <Warning key={code} host={host} code={code} />
      ))}
    </>
  );
}

function Action({ host, kind }: { host: FleetNodeView; kind: string }): ComponentChildren {
  const may = useMay();
  if (kind === "StateFailed") return <a href={href(["hosts", host.InstanceId, "state"])}>See the results</a>;

  const task = kind === "DiskFull" ? "free some space" : "find the cause in the log";
  if (host.PingStatus !== "Online") return `When the host is back, ${task}.`;
  if (!may("StartSession")) return `Someone with access to the host needs to ${task}.`;
  return <a href={href(["terminals"], { host: host.InstanceId })}>Open a terminal to {task}</a>;
}

/** Reports whether a warning of the fleet names a host, and says more than its code. */
function explains(warning: FleetWarning, host: string, code: string): boolean {
  if (warning.Code !== code || warning.Message.endsWith(code)) return false;

  const words = warning.Message.split(/[\s,:()]+/);
  return words.includes(host);
}

/** The voters know only the code of most warnings. The fleet's status explains some. */
function Warning({ host, code }: { host: FleetNodeView; code: string }) {
  const warnings = useStore(fleetStatus)?.Status?.Warnings;
  const titleOf = useWarningTitle();
  const explained = warnings?.find((warning) => explains(warning, host.Name, code));

  return (
    <Notice>
      <strong>{titleOf(code)}</strong>
      {explained && (
        <p>
          <Message text={explained.Message} />
        </p>
      )}
      <p>
        {explained?.Remedy ? (
          <Message text={explained.Remedy} />
        ) : (
          <>
            For the cause and the remedy, run <code>fleet status</code> on the host.
          </>
        )}
      </p>
    </Notice>
  );
}
