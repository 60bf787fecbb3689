// The columns that describe one way to reach a host.
import type { FleetHostAccess } from "../../../api.gen";
import type { Column } from "../../ui/Table";
import { sentence, Time } from "../../ui/values";
import { capitalized, permissionWords } from "../../ui/words";
import { PersonLink } from "./parts";
import { accountWords } from "./Rules";

function who({ Who, User, Kind }: FleetHostAccess) {
  switch (Kind) {
    case "root key":
      return "Anyone with the root key";
    case "event":
      return "Anyone who can trigger the runbook";
    case "group":
      return `Members of ${Who}`;
    default:
      return <PersonLink name={Who} user={User} />;
  }
}

/** Rewords the explanation that the CLI prints. */
function why({ How, Lease }: FleetHostAccess): string {
  let text = How.replace(/^permission (\w+)/, (_, name) => `permission to ${permissionWords(name)}`);
  if (Lease) text = text.replace(`lease ${Lease}`, `temporary access ${Lease}`);
  return capitalized(text);
}

export const whoColumn: Column<FleetHostAccess> = { title: "Who", class: "wrap tight", cell: who, value: (way) => way.Who };

const commonColumns: Column<FleetHostAccess>[] = [
  {
    title: "Account",
    class: "wrap tight",
    cell: (way) => (way.Accounts ? accountWords(way.Accounts, way.Groups) : "root or any other"),
  },
  { title: "Can run", class: "wrap tight", cell: (way) => capitalized(way.Allows) },
  { title: "Why", class: "wrap roomy", cell: why },
  { title: "Kind", class: "wide", cell: (way) => sentence(way.Kind) },
];

export const wayColumns: Column<FleetHostAccess>[] = [
  ...commonColumns,
  { title: "Ends", class: "wide", cell: (way) => <Time at={way.Until} /> },
];

// Access that began before a past period, or outlasted it, lacks that time.
const began = (way: FleetHostAccess) => (way.From ? <Time at={way.From} absolute /> : "Earlier");
const ended = (way: FleetHostAccess) => (way.Until ? <Time at={way.Until} absolute /> : "Not in this period");

export const pastWayColumns: Column<FleetHostAccess>[] = [
  ...commonColumns,
  {
    title: "When",
    cell: (way) => (
      <>
        <div>Began: {began(way)}</div>
        <div>Ended: {ended(way)}</div>
      </>
    ),
  },
];

export const pastDownloadColumns: Column<FleetHostAccess>[] = [
  ...commonColumns,
  { title: "Began", cell: began },
  { title: "Ended", cell: ended },
  { title: "User name", cell: (way) => way.User },
];
