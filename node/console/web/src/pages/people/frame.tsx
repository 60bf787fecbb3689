import type { ComponentChildren } from "preact";
import { useMay } from "../../api/access";
import { Page, Tabs } from "../../ui/Page";
import type { Word } from "../../ui/text";

const tabs = Object.entries({ "": "Operators", logins: "Logins", roles: "Roles", providers: "Identity providers" }).map(
  ([id, title]) => ({ id, title, href: id ? `/people/${id}` : "/people" }),
);

export function PeoplePage(p: { tab: string; command: Word; actions?: ComponentChildren; children: ComponentChildren }) {
  const may = useMay();
  return (
    <Page title="People" command={p.command} actions={p.actions}>
      <Tabs label="People" current={p.tab} tabs={tabs.filter((t) => t.id !== "providers" || may("ReadFleet"))} />
      {may("ReadFleet") && !may("Own") && p.tab !== "logins" && (
        <p class="muted">
          A login cannot change operators, roles or providers. To do that, run <code>fleet console</code> with an operator's key.
        </p>
      )}
      {p.children}
    </Page>
  );
}
