import type { ComponentChildren } from "preact";
import { useMay } from "../../api/access";
import { Page, Tabs } from "../../ui/Page";
import type { Word } from "../../ui/text";

const tabs = [
  { id: "", title: "Operators", href: "/people" },
  { id: "logins", title: "Logins", href: "/people/logins" },
  { id: "roles", title: "Roles", href: "/people/roles" },
  { id: "providers", title: "Identity providers", href: "/people/providers" },
];

interface PeoplePageProps {
  tab: string;
  command: Word;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function PeoplePage(props: PeoplePageProps) {
  const may = useMay();
  const permittedTabs = tabs.filter((tab) => tab.id !== "providers" || may("ReadFleet"));
  const readOnly = may("ReadFleet") && !may("Own") && props.tab !== "logins";

  return (
    <Page title="People" command={props.command} actions={props.actions}>
      <Tabs label="People" current={props.tab} tabs={permittedTabs} />
      {readOnly && (
        <p class="muted">
          A login cannot change operators, roles or providers. To do that, run <code>fleet console</code> with an operator's key.
        </p>
      )}
      {props.children}
    </Page>
  );
}
