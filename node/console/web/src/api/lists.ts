// Completes the lists that the server bounds, for downloads.
//
// A table receives only an array of rows, which may be one page or the start of a longer list. So origins.ts remembers
// which call returned each array, and this file repeats that call, with its filters, for the whole list. An array that a
// view has mapped or filtered is a new one, and is not found here: that view must pass allRows or cut to its Table.
import type { Paging } from "../../api.gen";
import { type Call, call, type Result } from "./client";
import { type Origin, originOf } from "./origins";

export interface List<Row> {
  rows: readonly Row[];
  /** More rows may match than the server has returned. */
  cut: boolean;
}

/** As the Page of a request, it asks for all pages at once (allPages in bounds.go). */
export const allPages = -1;

/** The highest Limit that each route accepts. */
const maxLimits: { [N in Call]?: number } = {
  "associations.history": 200,
  "commands.list": 10_000,
  "runbooks.history": 200,
  "windows.history": 200,
};

type CutTest<Response> = (response: Response, length: number) => boolean;

const belowTotal: CutTest<{ Total: number }> = (response, length) => length < response.Total;
const atLimit: CutTest<{ Limit: number }> = (response, length) => length >= response.Limit;
const hasMore: CutTest<{ More: boolean }> = (response) => response.More;

/** For each list that can be truncated or lack some hosts, how its response shows that. */
const cutTests: { [N in Call]?: { [Field in keyof Result<N>]?: CutTest<Result<N>> } } = {
  "access.list": { Requests: belowTotal },
  "activations.list": { Activations: belowTotal },
  "associations.describe": {
    Groups: (detail, length) => length < detail.TotalGroups,
    Drift: (detail, length) => length < detail.Hosts.RecurringDrift,
  },
  "associations.history": { Runs: hasMore },
  "associations.list": { Associations: belowTotal },
  "commands.list": { Commands: hasMore },
  "cves.list": { Vulnerabilities: (page) => page.Unknowns > 0 },
  "cves.show": { Findings: (detail, length) => length < detail.Total || detail.Unknowns > 0 },
  "host.find": { Hosts: belowTotal },
  "patch.changes": { Changes: atLimit },
  "patch.commands": { Commands: atLimit },
  "patch.rollouts": { Rollouts: (list) => list.Cut },
  "patch.runs": { Runs: belowTotal },
  "runbooks.history": { Runs: hasMore },
  "runbooks.list": { Runbooks: belowTotal },
  "windows.freezes": { Freezes: belowTotal },
  "windows.history": { Runs: hasMore },
  "windows.list": { Windows: belowTotal },
};

const rowsOf = <Row>({ response, field }: Origin) => (response[field] ?? []) as Row[];

function isCut(origin: Origin): boolean {
  const tests = cutTests[origin.route] as Record<string, CutTest<unknown>> | undefined;
  const test = tests?.[origin.field];
  if (!test) return false;

  return test(origin.response, rowsOf(origin).length);
}

/** Repeats a call with some fields of its request changed. */
async function repeat(origin: Origin, changes: object): Promise<Origin> {
  const request = { ...origin.request, ...changes };
  const response = await call(origin.route, request);
  return { ...origin, request, response: response as Origin["response"] };
}

/** Returns the list of which rows is one page. It takes one call, so no row is lost or repeated if the list changes. */
export async function withOtherPages<Row>(rows: readonly Row[], paging: Paging): Promise<List<Row>> {
  const isOnlyPage = rows.length >= paging.Total;
  const origin = originOf(rows);
  if (!origin) return { rows, cut: !isOnlyPage };
  if (isOnlyPage) return { rows, cut: isCut(origin) };

  const whole = await repeat(origin, { Page: allPages });
  const all = rowsOf<Row>(whole);
  const { Total } = whole.response.Paging as Paging;
  return { rows: all, cut: all.length < Total || isCut(whole) };
}

/** Returns as much as the server allows of the list that starts with rows. */
export async function withLaterRows<Row>(rows: readonly Row[]): Promise<List<Row>> {
  const origin = originOf(rows);
  if (!origin || !isCut(origin)) return { rows, cut: false };

  const maxLimit = maxLimits[origin.route];
  if (!maxLimit) return { rows, cut: true };

  const longer = await repeat(origin, { Limit: maxLimit });
  return { rows: rowsOf(longer), cut: isCut(longer) };
}
