// What the pages of windows and associations share.
import type { WindowTask } from "../../../api.gen";
import { Facts, Output } from "../../ui/Page";
import "./windows.css";

/** Shows what a task runs: its parameters and its script. */
export function TaskInput({ task }: { task: WindowTask }) {
  const facts = Object.entries(task.Parameters ?? {}).map(([name, list]) => {
    const value = <code class="task-value">{list?.join("\n")}</code>;
    return [name, value];
  });

  return (
    <>
      {facts.length > 0 && <Facts facts={Object.fromEntries(facts)} />}
      {task.Script && <Output text={task.Script} />}
    </>
  );
}
