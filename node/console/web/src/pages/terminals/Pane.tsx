import { RotateCw } from "lucide-preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { ApprovalsLease } from "../../../api.gen";
import { access } from "../../api/access";
import { useStore } from "../../store";
import { personalAccount } from "../../ui/names";
import { Failure, Notice } from "../../ui/states";
import { href } from "../../ui/url";
import { endings } from "../sessions/endings";
import { TouchKeys } from "./TouchKeys";
import type { Tab } from "./tabs";

/** A tab's terminal. Its session lasts as long as this is rendered. */
export function Pane({ tab, visible }: { tab: Tab; visible: boolean }) {
  const screen = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => tab.mount(screen.current as HTMLElement), [tab]);
  useLayoutEffect(() => {
    if (visible) tab.focus();
  }, [tab, visible]);

  return (
    <section class="terminal-pane" aria-label={`Terminal ${tab.title}`} hidden={!visible}>
      {tab.state.phase === "ended" && <Ending tab={tab} />}
      {tab.state.phase === "reconnecting" && (
        <Notice>The connection is lost. The shell stays open for two minutes, and what you type is sent when it is back.</Notice>
      )}
      {tab.state.inputRejected && (
        <Notice>
          Some input was not sent: it is larger than 16 MiB, or the host is not accepting input.{" "}
          <button type="button" class="link" onClick={() => tab.dismissWarning()}>
            Dismiss
          </button>
        </Notice>
      )}
      {tab.state.phase !== "ended" && <TouchKeys tab={tab} />}
      <div class="terminal-frame">
        <div class="terminal-screen" ref={screen} />
      </div>
    </section>
  );
}

function firstOfEachRole(leases: ApprovalsLease[]): ApprovalsLease[] {
  const byRole = new Map<string, ApprovalsLease>();
  for (const lease of leases) {
    if (!byRole.has(lease.Role)) byRole.set(lease.Role, lease);
  }
  return [...byRole.values()];
}

function Cause({ tab }: { tab: Tab }) {
  const { code, problem, report } = tab.state;
  const reported = endings[report?.Ending ?? ""];

  if (reported) return <Notice>{reported}</Notice>;
  if (problem) return <Failure problem={problem} />;
  return <Notice tone="info">The shell exited with code {code}.</Notice>;
}

/** Says why a session ended, and offers the ways to connect again. */
function Ending({ tab }: { tab: Tab }) {
  const { code, session, accounts = [] } = tab.state;
  const leases = firstOfEachRole(useStore(access)?.Leases ?? []);

  // Another role is offered unless the shell simply exited, and another account only if no session opened.
  const exited = code !== undefined;
  const otherLeases = exited ? [] : leases.filter((lease) => lease.Name !== tab.target.lease);
  const otherAccounts = session ? [] : accounts.filter((account) => account !== tab.user);

  return (
    <>
      <Cause tab={tab} />
      <div class="row">
        {otherLeases.map((lease) => (
          <button key={lease.Name} type="button" class="primary" onClick={() => tab.connect(undefined, lease.Name)}>
            Connect with role {lease.Role}
          </button>
        ))}
        {otherAccounts.map((account) => (
          <button key={account} type="button" class="primary" onClick={() => tab.connect(account)}>
            {account === personalAccount ? "Connect with your own account" : `Connect as ${account}`}
          </button>
        ))}
        <button type="button" onClick={() => tab.connect()}>
          <RotateCw />
          Reconnect
        </button>
        <a class="button" href={href(["terminals"], { host: tab.host, user: tab.user, reason: tab.target.reason })}>
          Change account or reason
        </a>
      </div>
    </>
  );
}
