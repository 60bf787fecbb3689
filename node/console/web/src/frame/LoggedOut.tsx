import { useEffect } from "preact/hooks";
import type { Login } from "../api/login";
import logo from "./logo.svg";

const titles: Record<Exclude<Login, "in">, string> = {
  none: "Log in to the fleet console",
  "bad link": "This login link was already used or has expired",
  expired: "Your console session has ended",
  "logged out": "You are logged out",
};

export function LoggedOut({ reason }: { reason: Exclude<Login, "in"> }) {
  useEffect(() => {
    document.title = "fleet";
  }, []);
  return (
    <main class="logged-out">
      <img src={logo} alt="" width={44} height={44} />
      <h1>{titles[reason]}</h1>
      <p>
        Press <kbd>Enter</kbd> in the terminal where <code>fleet console</code> is running, and open the link that it prints.
      </p>
      <p class="muted">If the console has stopped, start it again. It stops when nobody has used it for its idle timeout.</p>
    </main>
  );
}
