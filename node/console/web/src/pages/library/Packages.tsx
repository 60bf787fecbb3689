import type { PackageRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand, size } from "../../ui/text";
import { href } from "../../ui/url";
import { Status, Time } from "../../ui/values";
import { edit } from "../run/draft";
import { ActionButton } from "../windows/ActionButton";

const installer = "AWS-ConfigureAWSPackage";

/** Fills in the Run page, where the user chooses the hosts. */
function prepare({ Name, Version }: PackageRow): void {
  edit(`${installer} action`, "Install");
  edit(`${installer} name`, Name);
  edit(`${installer} version`, Version);
}

const packageColumns: Column<PackageRow>[] = [
  { title: "Name", cell: (p) => <a href={href(["packages", p.Name])}>{p.Name}</a> },
  { title: "Default version", cell: (p) => p.Version },
];

const versionColumns: Column<PackageRow>[] = [
  { title: "Version", cell: (p) => (p.Default ? `${p.Version} (default)` : p.Version) },
];

/** Lists all packages, or the versions of one. */
export function Packages({ path: [name = ""] }: { path: string[] }) {
  const may = useMay();
  const query = useQuery("packages.list", { Name: name }, { every: 15 });

  const actions = (pkg: PackageRow) => (
    <span class="row end">
      {!pkg.Default && may("DefinePackage") && (
        <ActionButton
          verb="Make default"
          label={`Make default: ${pkg.Version}`}
          title={`Make ${pkg.Version} the default version of ${pkg.Name}?`}
          route="packages.setDefault"
          consequences
          request={{ Name: pkg.Name, Version: pkg.Version }}
          command={["package", "default", operand(pkg.Name), operand(pkg.Version)]}
          onDone={query.reload}
        >
          Associations that install this package without naming a version will change their hosts to this one.
        </ActionButton>
      )}
      {may("InstallPackages") && (
        <a
          class="button"
          aria-label={`Install ${pkg.Name} ${pkg.Version}`}
          href={href(["run"], { document: installer })}
          onClick={() => prepare(pkg)}
        >
          Install
        </a>
      )}
    </span>
  );

  const columns: Column<PackageRow>[] = [
    ...(name ? versionColumns : packageColumns),
    {
      title: "Status",
      class: "wide",
      cell: (pkg) => <Status value={pkg.Status} tone={pkg.Status === "available" ? "good" : "warn"} />,
    },
    { title: "Platforms", class: "wide wrap", cell: (pkg) => pkg.Platforms?.join(", ").replace("_any", "any") },
    { title: "Size", class: "wide number", cell: (pkg) => size(pkg.Size) },
    { title: "Stored", class: "wide", cell: (pkg) => <Time at={pkg.Modified} /> },
    { title: "By", class: "wide", cell: (pkg) => pkg.Operator },
    { title: "Actions", class: "actions", cell: actions },
  ];

  return (
    <Page
      title={name || "Packages"}
      parent={name ? { title: "Packages", href: "/packages" } : undefined}
      command={["package", name ? ["show", operand(name)] : "ls"]}
    >
      <Load query={query}>
        {(all) => (
          <Table
            label={name ? "Versions" : "Packages"}
            rows={all}
            columns={columns}
            rowKey={(pkg) => `${pkg.Name} ${pkg.Version}`}
            empty={
              <Empty title="No software packages">
                <p>
                  A package is your own software with its install scripts. Upload one with <code>fleet package put</code>.
                </p>
              </Empty>
            }
          />
        )}
      </Load>
    </Page>
  );
}
