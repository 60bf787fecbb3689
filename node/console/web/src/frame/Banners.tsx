import { useEffect } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { Status } from "../../api.gen";
import { access, actWith, usedLease } from "../api/access";
import { omissions } from "../api/client";
import { type Query, useNow } from "../api/hooks";
import { expiry } from "../api/login";
import { Problem } from "../api/problem";
import { useStore } from "../store";
import { Message } from "../ui/Message";
import { announcement } from "../ui/outcome";
import { Failure, Notice, Warnings } from "../ui/states";
import { date } from "../ui/text";
import { href } from "../ui/url";
import { Renewal, RenewButton } from "./Renewal";

/** The pages whose totals depend on which hosts the user may see. */
const countsHosts = ["/", "/hosts", "/patching", "/compliance", "/query", "/cves", "/hardening"];

const expiryWarningMs = 600_000; // hosts warn in their terminals at the same time
const idleWarningMs = 60_000;

/** Returns the problem that a status reports, unless it is a denial or has a banner of its own. */
function problemIn(status?: Status): Problem | undefined {
  if (!status?.Problem) return undefined;
  if (status.NoQuorum || status.Problem.Kind === "denied") return undefined;
  return Problem.of(status.Problem);
}

/** Shows what affects every view. */
export function Banners({ status: { data, problem, reload } }: { status: Query<Status> }) {
  const { path } = useLocation();
  const failure = problem ?? problemIn(data);

  return (
    <div class="banners">
      <Failure problem={failure} retry={reload} />
      <IdleWarning />
      {data?.Until && <ExpiryWarning until={data.Until} />}
      {data?.Until && <Renewal person={data.Operator} until={data.Until} />}
      <UsedLease />
      <Omissions />
      <Announcement path={path} />
      {data?.Access?.Scope && countsHosts.includes(path) && <p class="muted">You see only hosts {data.Access.Scope}.</p>}
    </div>
  );
}

function UsedLease() {
  const lease = useStore(usedLease);
  const held = useStore(access)?.Leases;
  const now = useNow(5);
  if (!lease) return null;

  const until = held?.find((l) => l.Role === lease.Role)?.Until ?? lease.Until; // a renewal takes over
  const endsSoon = until * 1000 - now < expiryWarningMs;
  return (
    <Notice tone={endsSoon ? "warn" : "info"}>
      <p>
        This tab uses only role <b>{lease.Role}</b>, until {date(until)}.{" "}
        <a href={href(["access"], { role: lease.Role })}>Renew</a>{" "}
        <button type="button" class="link" onClick={() => actWith(null)}>
          Use my own permissions
        </button>
      </p>
    </Notice>
  );
}

function Omissions() {
  const byRoute = useStore(omissions);
  const onPage = Object.values(byRoute).filter((o) => o.names && o.path === location.pathname);
  const names = [...new Set(onPage.map((o) => o.names))];
  if (names.length === 0) return null;
  return (
    <Notice>This page is incomplete. It cannot read what a newer release stored: {names.join(", ")}. Upgrade the console.</Notice>
  );
}

function Announcement({ path }: { path: string }) {
  const last = useStore(announcement);
  useEffect(() => {
    if (announcement.value?.path !== path) announcement.set(undefined);
  }, [path]);
  if (last?.path !== path) return null;

  const paragraphs = [last.text, ...(last.outcome?.Notes ?? [])];
  return (
    <>
      <Notice tone="info">
        {paragraphs.map((text) => (
          <p key={text}>
            <Message text={text} />
          </p>
        ))}
      </Notice>
      <Warnings warnings={last.outcome?.Warnings} />
    </>
  );
}

function ExpiryWarning({ until }: { until: number }) {
  const now = useNow(5);
  if (until * 1000 - now > expiryWarningMs) return null;
  return (
    <Notice>
      Your login expires at {date(until)}, which closes your terminals. <RenewButton />
    </Notice>
  );
}

function IdleWarning() {
  const expiresAt = useStore(expiry);
  const now = useNow(1);
  if (expiresAt - now > idleWarningMs) return null;
  return <Notice>You will be logged out within a minute, which closes your terminals. Press a key or click to stay.</Notice>;
}
