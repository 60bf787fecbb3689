import { useEffect } from "preact/hooks";
import { useLocation } from "preact-iso";
import type { Status } from "../../api.gen";
import { access, actWith, usedLease } from "../api/access";
import { omissions } from "../api/client";
import { type Query, useNow } from "../api/hooks";
import { expiry } from "../api/login";
import { Problem } from "../api/problem";
import { useStore } from "../store";
import { announcement } from "../ui/outcome";
import { Failure, Notice, Warnings } from "../ui/states";
import { date } from "../ui/text";
import { href } from "../ui/url";

const countsHosts = ["/", "/hosts", "/patching", "/compliance", "/query", "/cves", "/hardening"];

/** Shows what affects every view. */
export function Banners({ status: { data, problem, reload } }: { status: Query<Status> }) {
  const { path } = useLocation();
  const failure =
    problem ?? (data?.Problem && !data.NoQuorum && data.Problem.Kind !== "denied" ? Problem.of(data.Problem) : undefined);
  return (
    <div class="banners">
      <Failure problem={failure} retry={reload} />
      {data?.NoQuorum && !problem && (
        <Notice tone="bad">
          <strong>No quorum{data.Status && `: ${data.Status.Reachable} of ${data.Status.Voters} voters respond`}</strong>
          <p>
            Pages show one voter's copy, which may be outdated, as <code>--stale</code> does. Commands, new shells and changes
            fail until a majority of the voters is back. Find the missing ones with <code>fleet quorum ls</code>. For an emergency
            shell, use <code>fleet shell HOST --root-key FILE</code>.
          </p>
        </Notice>
      )}
      <IdleWarning />
      {data?.Until && <ExpiryWarning until={data.Until} />}
      <UsedLease />
      <Omissions />
      <Announcement path={path} />
      {data?.Access?.Scope && countsHosts.includes(path) && <p class="muted">You see only hosts {data.Access.Scope}.</p>}
    </div>
  );
}

function UsedLease() {
  const [lease, held] = [useStore(usedLease), useStore(access)?.Leases];
  const now = useNow(5);
  if (!lease) return null;
  const until = held?.find((l) => l.Role === lease.Role)?.Until ?? lease.Until; // a renewal takes over
  return (
    <Notice tone={until * 1000 - now < 300_000 ? "warn" : "info"}>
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
  const onPage = Object.values(useStore(omissions)).filter((o) => o.names && o.path === location.pathname);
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
  return (
    <>
      <Notice tone="info">
        {[last.text, ...(last.outcome?.Notes ?? [])].map((text) => (
          <p key={text}>{text}</p>
        ))}
      </Notice>
      <Warnings warnings={last.outcome?.Warnings} />
    </>
  );
}

function ExpiryWarning({ until }: { until: number }) {
  if (until * 1000 - useNow(5) > 300_000) return null;
  return <Notice>Your login expires at {date(until)}, which closes your terminals. You can then log in again.</Notice>;
}

function IdleWarning() {
  const left = useStore(expiry) - useNow(1);
  if (left > 60_000) return null;
  return <Notice>You will be logged out within a minute, which closes your terminals. Press a key or click to stay.</Notice>;
}
