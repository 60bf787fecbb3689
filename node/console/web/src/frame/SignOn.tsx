import { CircleAlert } from "lucide-preact";
import { useEffect, useId, useRef, useState } from "preact/hooks";
import { endReason, type Login } from "../api/login";
import { Problem } from "../api/problem";
import { listProviders, type Provider, redirectProblem, sendPassword, startSignOn } from "../api/signon";
import { verbatim } from "../ui/forms";
import { Empty, Failure, Loading, Notice } from "../ui/states";
import logo from "./logo.svg";

const retryMs = 5000;

interface ProviderList {
  providers?: Provider[];
  problem?: Problem;
}

async function loadProviders(): Promise<ProviderList> {
  try {
    return { providers: await listProviders() };
  } catch (e) {
    return { problem: Problem.from(e) };
  }
}

/** The login view of a shared console. */
export function SignOn({ state }: { state: Exclude<Login, "in"> }) {
  const [{ providers, problem }, setList] = useState<ProviderList>({});
  const root = useRef<HTMLElement>(null);

  useEffect(() => {
    document.title = "Log in · fleet";

    let timer: ReturnType<typeof setTimeout>;
    const load = async () => {
      const list = await loadProviders();
      setList(list);

      const mounted = root.current !== null;
      if (mounted && !list.providers?.length) timer = setTimeout(load, retryMs);
    };
    void load();
    return () => clearTimeout(timer);
  }, []);

  // After a session has ended, keys that were meant for a terminal must not start a login.
  useEffect(() => {
    if (state !== "expired") root.current?.querySelector<HTMLElement>("input, button")?.focus();
  }, [providers]);

  const reason = endReason()?.replace(/^the console session has ended$/, "Your session has ended.");
  const loading = !providers && !problem;
  return (
    <main class="logged-out sign-on" ref={root}>
      <img src={logo} alt="" width={44} height={44} />
      <h1>Log in to the fleet console</h1>
      <div class="stack" aria-busy={loading}>
        {state === "expired" && <Notice tone="info">{reason} Log in again to continue.</Notice>}
        {state === "logged out" && (
          <Notice tone="info">You are logged out. Your identity provider may still remember you.</Notice>
        )}
        {state === "none" && <Rejection problem={redirectProblem} />}
        <Failure problem={problem} />
        {loading && <Loading />}
        {providers?.length === 0 && (
          <Empty title="This fleet has no identity provider">
            An administrator can add one with <code>fleet sso put</code>
          </Empty>
        )}
        {providers?.map((p) => !p.Password && <Redirect key={p.Name} provider={p} />)}
        {providers?.map((p) => p.Password && <Directory key={p.Name} provider={p} />)}
      </div>
    </main>
  );
}

function Rejection({ problem }: { problem?: Problem }) {
  if (!problem) return null;
  return (
    <div class="notice bad" role="alert">
      <CircleAlert />
      <div>
        <strong>The login failed</strong>
        <p>{problem.message}</p>
        {problem.hint && <p>{problem.hint}</p>}
      </div>
    </div>
  );
}

/** Runs one attempt at a time. The button is not disabled, so that it keeps the focus. */
function useAttempt() {
  const [state, setState] = useState<{ busy: boolean; problem?: Problem }>({ busy: false });
  const run = async (attempt: () => Promise<void>) => {
    if (state.busy) return;
    setState({ busy: true });
    const problem = await attempt().then(() => undefined, Problem.from);
    setState({ busy: false, problem });
  };
  return { ...state, run };
}

function Redirect({ provider: { Name, Description } }: { provider: Provider }) {
  const { busy, problem, run } = useAttempt();
  return (
    <>
      <button type="button" class="primary" aria-disabled={busy} onClick={() => run(() => startSignOn(Name))}>
        Log in with {Description || Name}
      </button>
      <Rejection problem={problem} />
    </>
  );
}

function Directory({ provider: { Name, Description, Elsewhere } }: { provider: Provider }) {
  const { busy, problem, run } = useAttempt();
  const user = useRef<HTMLInputElement>(null);
  const password = useRef<HTMLInputElement>(null);
  const id = useId();

  const logIn = async () => {
    try {
      await sendPassword(Name, user.current?.value.trim() ?? "", password.current?.value ?? "");
    } catch (e) {
      if (password.current) {
        password.current.value = "";
        password.current.focus();
      }
      throw e;
    }
  };

  const submit = (e: Event) => {
    e.preventDefault();
    void run(logIn);
  };

  if (Elsewhere) {
    return (
      <p class="card">
        This console cannot check passwords for {Description || Name}.{" "}
        {Elsewhere === location.origin ? (
          "An administrator must start it with --credential."
        ) : (
          <a href={Elsewhere}>Use {Elsewhere}</a>
        )}
      </p>
    );
  }

  return (
    <form class="card" method="post" aria-labelledby={id} onSubmit={submit}>
      <h2 id={id}>{Description || Name}</h2>
      <div class="field">
        <label for={`${id}-user`}>User name</label>
        <input {...verbatim} id={`${id}-user`} ref={user} type="text" name="username" autocomplete="username" required />
      </div>
      <div class="field">
        <label for={`${id}-password`}>Password</label>
        <input id={`${id}-password`} ref={password} type="password" name="password" autocomplete="current-password" required />
      </div>
      <Rejection problem={problem} />
      <button type="submit" class="primary" aria-disabled={busy}>
        {busy ? "Logging in…" : "Log in"}
      </button>
    </form>
  );
}
