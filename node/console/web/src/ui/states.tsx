import { CircleAlert, Info, Lock, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { ApprovalsLease, FleetWarning } from "../../api.gen";
import { access, actWith, usedLease, useLimit } from "../api/access";
import type { Query } from "../api/hooks";
import type { Problem } from "../api/problem";
import { useStore } from "../store";
import { Message } from "./Message";
import { Command } from "./Page";
import { number } from "./text";
import { href } from "./url";
import { useWarningTitle } from "./warnings";

/** Renders a query's data, or that it is loading, was denied or has failed. */
export function Load<T>({ query, children }: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  const { data, problem, loading } = query;
  return (
    <div class="stack" aria-busy={loading}>
      {problem && <Failure problem={problem} retry={query.reload} outdated={data !== undefined} />}
      {data !== undefined ? children(data) : loading && <Loading />}
    </div>
  );
}

export const Loading = () => (
  <div class="loading" role="status">
    <span class="sr-only">Loading</span>
    <i />
    <i />
    <i />
  </div>
);

const titles: Record<string, string> = {
  denied: "Permission denied",
  "no quorum": "No quorum",
  "not found": "Not found",
  invalid: "Invalid input",
  conflict: "Conflict",
  "too large": "Too large",
  disconnected: "Disconnected",
  unavailable: "Unavailable",
  unauthenticated: "The fleet rejected your credential",
  expired: "Expired",
  "unknown outcome": "The outcome is unknown",
};

/** Makes this tab act with temporary access that was approved. */
export const UseAccessButton = ({ lease }: { lease: ApprovalsLease }) => (
  <button type="button" class="primary" onClick={() => actWith(lease)}>
    Use role {lease.Role}
  </button>
);

/** Offers a role that needs an approval: to use it if it has been approved, and otherwise to request it. */
export function RoleOffer({ role }: { role: string }) {
  const approved = useStore(access)?.Leases?.find((lease) => lease.Role === role);
  if (approved) return <UseAccessButton lease={approved} />;
  return <a href={href(["access"], { role })}>Request role {role}</a>;
}

/** Returns what the user can do about a problem. The fleet's own hint is for the CLI, so it is the last resort. */
function adviceFor(problem: Problem): ComponentChildren {
  const role = problem.subjectOf("NeedsApproval");
  if (role) return <RoleOffer role={role} />;

  if (problem.code === "ReadTimedOut") return "The voters are slow or unreachable. Try again in a moment.";
  if (problem.kind === "no quorum") return "Try again when a majority of the voters is back.";
  if (problem.hint) return <Message text={problem.hint} />;

  const adminCanHelp = problem.subjectOf("MissingPermission") && !usedLease.value;
  return adminCanHelp && "An administrator can add this to your roles.";
}

/** Shows a problem, if there is one, and what the user can do about it. */
export function Failure({ problem, retry, outdated }: { problem?: Problem; retry?: () => void; outdated?: boolean }) {
  if (!problem) return null;

  const denied = problem.kind === "denied";
  const lease = usedLease.value;
  const advice = adviceFor(problem);

  return (
    <div class={`notice ${denied ? "warn" : "bad"}`} role="alert">
      {denied ? <Lock /> : <CircleAlert />}
      <div>
        <strong>{titles[problem.kind] ?? "The request failed"}</strong>
        <p>
          <Message text={problem.message} />
        </p>
        {advice && <p>{advice}</p>}
        {denied && lease && <p>This tab uses only role {lease.Role}. Your own permissions may allow this.</p>}
        {outdated && <p>The data below is from an earlier request.</p>}
      </div>
      {retry && problem.kind !== "invalid" && (
        <button type="button" onClick={retry}>
          Retry
        </button>
      )}
    </div>
  );
}

export function Notice({ tone = "warn", children }: { tone?: "info" | "warn" | "bad"; children: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role="status">
      {tone === "info" ? <Info /> : <TriangleAlert />}
      <div>{children}</div>
    </div>
  );
}

/** Shows the library's warnings, if there are any. */
export function Notes({ notes }: { notes?: readonly string[] | null }) {
  if (!notes?.length) return null;
  return (
    <Notice>
      {notes.map((note) => (
        <p key={note}>
          <Message text={note} />
        </p>
      ))}
    </Notice>
  );
}

/** Shows warnings, if there are any. One that has a code starts with the title of that code. */
export function Warnings({ warnings }: { warnings?: readonly FleetWarning[] | null }) {
  const titleOf = useWarningTitle(warnings?.some((w) => w.Code) ?? false);
  if (!warnings?.length) return null;

  return (
    <Notice>
      {warnings.map(({ Code, Message: message, Remedy }, i) => (
        <p key={message} class="warning">
          {Code && Code !== warnings[i - 1]?.Code && <strong class="warning-title">{titleOf(Code)}</strong>}
          <Message text={[message, Remedy].filter(Boolean).join("\n")} />
        </p>
      ))}
    </Notice>
  );
}

/** Says that a list is cut, if it is. */
export function Cut({ shown, total, noun }: { shown?: readonly unknown[] | null; total: number; noun: string }) {
  if (total <= (shown?.length ?? 0)) return null;
  return (
    <p class="muted">
      Showing the first {number(shown?.length ?? 0)} of {number(total)} {noun}.
    </p>
  );
}

/** Says that there is nothing, and what to do next. limited means that roles can hide what would be listed. */
export function Empty({ title, limited, children }: { title: string; limited?: boolean; children?: ComponentChildren }) {
  const limit = useLimit();
  return (
    <div class="empty">
      <strong>{limited ? title + limit : title}</strong>
      {children}
    </div>
  );
}

export const NoHosts = () => (
  <Empty title="Your roles cover no hosts">
    <Command words="whoami" />
  </Empty>
);
